# The metadata and actions of each stand-in.
control_plane:
  metadata:
    name: kubernetes-control-plane
    summary: A stand-in
    description: A stand-in.
    requires:
      etcd: {interface: etcd}
old_etcd:
  metadata:
    name: etcd
    summary: A stand-in
    description: A stand-in.
    provides:
      db: {interface: etcd}
    requires:
      certificates: {interface: tls-certificates}
    storage:
      data: {type: block, multiple: {range: 0-1}}
    resources:
      etcd: {type: file, filename: etcd}
      etcdctl: {type: file, filename: etcdctl}
      snapshot: {type: file, filename: snapshot.tar.gz}
  actions:
    package-client-credentials: {description: Pack the credentials.}
    restore: {description: Restore the resource.}
    snapshot:
      description: Pack a copy of the database.
      params:
        keys-version: {type: string, enum: [v3]}
