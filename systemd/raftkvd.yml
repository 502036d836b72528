# Settings of raftkvd.service. The keys are the flags in `raftkvd --help`.
name: "@NAME@"
data-dir: /var/lib/raftkv
listen-client-urls: https://@ADDRESS@:2379
advertise-client-urls: https://@ADDRESS@:2379
listen-peer-urls: https://@ADDRESS@:2380
# Create this file only when members' addresses have changed.
peer-urls-file: /etc/raftkv/peer-urls

# These apply only to the first start.
initial-advertise-peer-urls: https://@ADDRESS@:2380
initial-cluster: "@CLUSTER@"
initial-cluster-state: "@STATE@"

# Without compaction, history fills the quota and the cluster refuses writes.
auto-compaction-mode: periodic
auto-compaction-retention: 1h
quota-backend-bytes: 2147483648

client-transport-security:
  cert-file: /etc/raftkv/@NAME@.crt
  key-file: /etc/raftkv/@NAME@.key
  trusted-ca-file: /etc/raftkv/ca.crt
  client-cert-auth: true
peer-transport-security:
  cert-file: /etc/raftkv/peer-@NAME@.crt
  key-file: /etc/raftkv/peer-@NAME@.key
  trusted-ca-file: /etc/raftkv/peer-ca.crt
  client-cert-auth: true
