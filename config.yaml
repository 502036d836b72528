options:
  engine:
    type: string
    default: raftkv
    description: |
      The server to run. `raftkv` is built into the charm. `etcd` comes from the resources `etcd` and
      `etcdctl`, or from the distribution's packages if none are attached. Set this option at
      deployment. To change engines later, restore a snapshot into a new application.
  port:
    type: int
    default: 2379
    description: TCP port for client connections.
  management_port:
    type: int
    default: 2380
    description: TCP port for peer connections between members.
  heartbeat_interval:
    type: int
    default: 100
    description: Interval between the Raft leader's heartbeats, in milliseconds (10 to 5000).
  election_timeout:
    type: int
    default: 1000
    description: |
      How long a member waits for a heartbeat before it starts an election, in milliseconds. It must
      be at least five times `heartbeat_interval`, and at most 50000.
  snapshot_count:
    type: string
    default: auto
    description: Number of log entries that trigger a Raft snapshot. `auto` means 100000.
  quota:
    type: string
    default: auto
    description: |
      Maximum database size, such as 8G. The cluster rejects writes when a member reaches it. `auto`
      means 2G.
  auto-compaction-mode:
    type: string
    default: periodic
    description: |
      How to interpret `auto-compaction-retention`. Use `periodic` for a duration, or `revision` for a
      number of revisions.
  auto-compaction-retention:
    type: string
    default: 1h
    description: |
      How much v3 history to keep, as a duration (1h, 30m) or a number of revisions. Older history is
      compacted automatically. 0 disables automatic compaction.
  early-compaction:
    type: boolean
    default: true
    description: |
      Discard the oldest history ahead of `auto-compaction-retention` when it would otherwise fill
      the quota and stop writes. Has no effect when the retention is 0.
  log-level:
    type: string
    default: info
    description: Lowest severity that the engine logs (debug, info, warn or error).
  audit-log:
    type: string
    default: "off"
    description: |
      Which requests each unit records as JSON lines in /var/log/etcd/audit.log. `changes` records who
      changed keys, users, roles and members. `all` also records reads. `off` disables the log.
      Requires the `raftkv` engine. Changing this option causes a rolling restart.
  bind_to_all_interfaces:
    type: boolean
    default: true
    description: |
      Listen on all network interfaces. If false, members listen only on the addresses of the
      `cluster`, `db` and `etcd-client` bindings. Clients can always connect on loopback.
  tls:
    type: boolean
    default: true
    description: |
      Require TLS for client connections. Peer connections always use TLS. If false, anyone who can
      reach the client port has full access. Changing this option causes a rolling restart.
  legacy-port:
    type: int
    default: 0
    description: |
      Additional client port that serves plain HTTP on loopback only, such as 4001. 0 disables it.
  certificate-extra-sans:
    type: string
    default: ""
    description: |
      Comma-separated host names and IP addresses to add to the server certificates. The charm
      replaces `{unit}` with the unit's name, as in `{unit}.example.org`.
  certificate-expiry-warning-days:
    type: int
    default: 21
    description: Show a warning in the status this many days before a certificate expires.
  network-profile:
    type: string
    default: lan
    description: |
      Preset for the heartbeat interval and election timeout. `lan` uses 100 and 1000 ms, and `wan`
      uses 500 and 5000 ms. `measured` derives both from the slowest round trip between members.
      Changing `heartbeat_interval` or `election_timeout` overrides the preset.
  leader-zone:
    type: string
    default: ""
    description: |
      Preferred availability zone for the Raft leader, such as the zone that sends most writes. The
      charm moves leadership there while all members are healthy. Empty means no preference.
  snapshot-schedule:
    type: string
    default: ""
    description: |
      When the Juju leader takes and verifies a snapshot. Give a systemd calendar event, such as
      `hourly` or `*-*-* 03:00`, or `never`. Empty means `daily` while a bucket is related, and
      `never` otherwise. With any schedule, the charm also takes a snapshot when point-in-time
      recovery needs a new starting point.
  snapshot-retention:
    type: int
    default: 7
    description: Number of scheduled snapshots to keep. `recovery-window` can keep more in the bucket.
  recovery-window:
    type: string
    default: ""
    description: |
      How far back you can restore from the bucket to any time, such as `36h`, `30d` or `8w`. The charm
      keeps the last snapshot before the window, all changes since, and a snapshot for each day or week
      in between. Empty keeps only what `snapshot-retention` says. A rollback to release 0.2 prunes the
      bucket to `snapshot-retention` again.
  restore-drill:
    type: boolean
    default: true
    description: |
      Test the newest backup once a week. The Juju leader restores it from the bucket into a temporary
      member, and compares its keys with the cluster's.
  archive-age:
    type: int
    default: 10
    description: |
      Maximum delay before a change is uploaded to the related bucket, in seconds. Point-in-time
      recovery uses these archived changes. 0 disables archiving.
  snapshot-key:
    type: secret
    description: |
      Juju secret with the key that encrypts backups in the related bucket. The secret needs a field
      `key` of at least 16 characters. Grant the secret to the application.
  follow:
    type: secret
    description: |
      Juju secret that makes this cluster a standby of another. The standby copies the primary and
      replicates its changes until you run `promote`. The secret's fields are `endpoints`,
      `ca-certificate`, `certificate`, `private-key`, `username` and `password`. Grant the secret to
      the application. Requires the `raftkv` engine.
  memory-limit:
    type: string
    default: ""
    description: |
      Maximum memory for the engine, such as 4G. systemd kills and restarts an engine that exceeds it.
      Empty means no limit. A lower limit takes effect through a rolling restart.
  metrics-port:
    type: int
    default: 2381
    description: |
      Loopback port that serves the engine's metrics over plain HTTP. 0 disables it. While `cos-agent`
      is related, the next port serves the charm's metrics. The charm skips ports that other options
      use.
  pause-after-unit-refresh:
    type: string
    default: none
    description: |
      When an engine upgrade pauses until you run `resume-refresh`. `first` pauses after the first
      unit, `all` after every unit, and `none` never. An upgrade that fails its checks always stops.
  auth-enabled:
    type: boolean
    default: true
    description: |
      Enable v3 authentication and role-based access control. The common name of a client's
      certificate is its user name. Has no effect when `tls` is false.
  enable-v2:
    type: boolean
    default: false
    description: |
      Serve the v2 API from the `etcd` engine even when `auth-enabled` is true. In etcd, v2 requests
      bypass v3 access control. The `raftkv` engine always serves v2, but only to users with access to
      all keys.
