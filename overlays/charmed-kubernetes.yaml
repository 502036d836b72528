# Deploys Charmed Kubernetes with this charm instead of Charmhub's etcd:
#   ./run pack
#   juju deploy charmed-kubernetes --overlay overlays/charmed-kubernetes.yaml
applications:
  etcd:
    charm: ../dist/etcd.charm  # relative to this file
    # The bundle's values for these describe Charmhub's charm.
    channel: null
    revision: null
    resources: null
