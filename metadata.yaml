name: etcd
display-name: etcd
summary: A distributed, consistent key/value store with etcd's API.
description: |
  etcd keeps small amounts of data that a cluster must agree on: configuration, service
  addresses, locks. This charm operates a cluster of `raftkv`, which replicates
  with Raft and serves the API of etcd 3.7 (gRPC and JSON), and version 2 over HTTP.

  It founds and grows the cluster, secures it with TLS, hands credentials to related applications,
  takes and restores snapshots, and leaves the cluster in order when units are removed.
maintainers:
  - The raftkv developers
tags:
  - database
  - keyvalue
assumes:
  - juju >= 3.6
peers:
  cluster:
    interface: etcd
    description: The units among themselves.
provides:
  db:
    interface: etcd
    optional: true
    description: Addresses of the members and a client certificate, the same from every unit.
  proxy:
    interface: etcd-proxy
    optional: true
    description: The peers of the cluster and a client certificate, for a proxy of version 2.
  cos-agent:
    interface: cos_agent
    limit: 1
    optional: true
    description: |
      An agent of the Canonical Observability Stack on each machine. It gets the
      addresses of the metrics, alert rules and a dashboard.
  etcd-client:
    interface: etcd_client
    optional: true
    description: |
      The keys below a prefix, for an application that brings its own client certificate; the
      charmed etcd's interface, in both versions.
requires:
  certificates:
    interface: tls-certificates
    limit: 1
    optional: true
    description: |
      A TLS provider for the server certificates. Without one, the charm's own CA signs them.
  s3-parameters:
    interface: s3
    limit: 1
    optional: true
    description: A bucket where snapshots go as well.
storage:
  data:
    type: filesystem
    description: The data of the member. Attach it when the unit is deployed.
    minimum-size: 1G
    multiple:
      range: 0-1
resources:
  raftkv:
    type: file
    filename: raftkv.tar.gz
    description: The engine's wheels, to be used instead of those in the charm.
  etcd:
    type: file
    filename: etcd
    description: |
      An etcd of your own for the engine `etcd`: the program, or a release archive with all three
      programs, renamed to a name without an extension, as Juju demands. Version 3.4 or newer, for
      the machine's architecture.
  etcdctl:
    type: file
    filename: etcdctl
    description: The etcdctl that belongs to it; a release archive has its own.
  snapshot:
    type: file
    filename: snapshot.tar.gz
    description: What the action `restore` restores, as the action `snapshot` wrote it.
