options:
  engine:
    type: string
    default: raftkv
    description: |
      The engine that serves, chosen when the application is deployed: `raftkv`, which is part of
      the charm, or `etcd`, from the resources `etcd` and `etcdctl`, else from the distribution's
      packages. It cannot be changed later: restore a snapshot in another application.
  port:
    type: int
    default: 2379
    description: Port for clients.
  management_port:
    type: int
    default: 2380
    description: Port between members.
  heartbeat_interval:
    type: int
    default: 100
    description: Milliseconds between two heartbeats of the Raft leader, 10 to 5000.
  election_timeout:
    type: int
    default: 1000
    description: |
      Milliseconds without a heartbeat until a member stands for election: at least five
      heartbeats, at most 50000.
  snapshot_count:
    type: string
    default: auto
    description: Log entries between two snapshots of the state, or `auto` (100000).
  quota:
    type: string
    default: auto
    description: |
      Size of the data at which a member refuses further writes, such as 8G, or `auto` (2G).
  auto-compaction-mode:
    type: string
    default: periodic
    description: What the retention counts, `periodic` (time) or `revision`.
  auto-compaction-retention:
    type: string
    default: 1h
    description: |
      History of v3 that is kept: a duration such as 1h or 30m, or a number of revisions; 0 keeps
      all. Older history is forgotten by itself.
  early-compaction:
    type: boolean
    default: true
    description: |
      Discard the oldest history ahead of `auto-compaction-retention` when it would otherwise fill
      the quota and stop writes. Has no effect when the retention is 0.
  log-level:
    type: string
    default: info
    description: One of debug, info, warn, error.
  audit-log:
    type: string
    default: "off"
    description: |
      What each unit logs in /var/log/etcd/audit.log, a line of JSON for a request: `changes` (of
      keys, users, roles and members, with who made them), `all` (reads, too) or `off`. Needs the
      engine `raftkv`. A change restarts the members, one at a time.
  bind_to_all_interfaces:
    type: boolean
    default: true
    description: |
      Listen on every address of the machine. When false, only on the addresses of the spaces
      that the endpoints `cluster`, `db` and `etcd-client` are bound to, and on loopback for clients.
  tls:
    type: boolean
    default: true
    description: |
      Whether clients speak TLS. Members among themselves always do. A change is rolled through
      the members; plain http has no certificates, so every client that reaches the port may do
      anything.
  legacy-port:
    type: int
    default: 0
    description: |
      A second port for clients in plain http, on loopback only, such as the old 4001; 0 for none.
  certificate-extra-sans:
    type: string
    default: ""
    description: |
      Further host names and addresses for the servers' certificates, separated by commas;
      `{unit}` stands for the unit's name, as in `{unit}.example.org`.
  certificate-expiry-warning-days:
    type: int
    default: 21
    description: How many days before a certificate expires the status starts to warn.
  network-profile:
    type: string
    default: lan
    description: |
      Timing by distance: `lan` (100 and 1000 ms), `wan` (500 and 5000 ms), or `measured` from the
      slowest round trip between two members. Own values of heartbeat_interval and
      election_timeout win.
  leader-zone:
    type: string
    default: ""
    description: |
      Availability zone whose members lead while all are healthy, such as the one that most writes come
      from; empty for any.
  snapshot-schedule:
    type: string
    default: ""
    description: |
      When the Juju leader takes and verifies a snapshot: a systemd calendar event, such as `hourly` or
      `*-*-* 03:00`, or `never`. Empty means `daily` while a bucket is related, and `never` otherwise.
      Whatever the schedule, the charm takes a snapshot when the archived changes need a new base.
  snapshot-retention:
    type: int
    default: 7
    description: How many scheduled snapshots are kept. `recovery-window` keeps more in the bucket.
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
      Whether the Juju leader restores the newest backup from the bucket into a temporary member once a
      week, and compares its keys with the cluster's.
  archive-age:
    type: int
    default: 10
    description: |
      How many seconds old a change may be before it is in the bucket related as `s3-parameters`, from
      where the action `restore` goes back to any time; 0 archives no changes.
  snapshot-key:
    type: secret
    description: |
      A secret with the field `key`, of 16 characters or more, that the application was granted:
      snapshots in the related bucket are encrypted with it.
  follow:
    type: secret
    description: |
      A secret that names another cluster and holds credentials for it, and that the application
      was granted. This cluster then copies the other one and follows every change, until the
      action `promote`. Its fields: `endpoints`, `ca-certificate`, `certificate`, `private-key`,
      `username` and `password`. Needs the engine `raftkv`.
  memory-limit:
    type: string
    default: ""
    description: |
      Most memory that the engine may take, such as 4G, before the system ends and restarts it;
      empty for no limit. A lower limit reaches the members one at a time, with their restarts.
  metrics-port:
    type: int
    default: 2381
    description: |
      Port on loopback only where each unit shows its engine's metrics in plain http; 0 for none.
      With `cos-agent` related, the next port shows the charm's own. A port that another option has
      is skipped.
  pause-after-unit-refresh:
    type: string
    default: none
    description: |
      When an upgrade of the engine waits for the action `resume-refresh`: after the `first` unit, after
      `all` units, or after `none`. An upgrade that fails its checks always stops.
  auth-enabled:
    type: boolean
    default: true
    description: |
      Whether users and roles of v3 count. Each client certificate names its user. Without TLS
      there are no certificates, and so no users.
  enable-v2:
    type: boolean
    default: false
    description: |
      With the engine `etcd`, serve version 2 of the API although `auth-enabled`: it knows nothing
      of users and roles of v3. The engine `raftkv` always serves it, to users with all keys.
