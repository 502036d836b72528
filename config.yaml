options:
  engine:
    type: string
    default: raftkv
    description: |
      The server to run, `raftkv` or `etcd`. The `raftkv` engine is built into the charm. The `etcd`
      engine is installed from the `etcd` and `etcdctl` resources, or from the distribution's
      packages if those resources are not attached. Set this option when you deploy the application.
      To change engines later, restore a snapshot into a new application.
  compiled-engine:
    type: boolean
    default: true
    description: |
      Run the faster, compiled build of `raftkv` on each unit where the charm has one that works.
      `false` forces the interpreted build. A change restarts the members one at a time, as an
      upgrade does. This option has no effect on an attached `raftkv` resource, or with `engine=etcd`.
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
      How long a member waits for a heartbeat before it starts an election, in milliseconds. The
      value must be at least five times `heartbeat_interval`, and at most 50000 ms.
  snapshot_count:
    type: string
    default: auto
    description: |
      Value of the engine's `--snapshot-count` flag. The `etcd` engine takes a Raft snapshot after
      this many log entries. The `raftkv` engine keeps this many log entries for slow followers, but
      at least 1000 and at most 5000. `auto` means 100000.
  quota:
    type: string
    default: auto
    description: |
      Maximum database size, such as 8G. The cluster rejects writes when the database of any member
      reaches this size. `auto` means 2G.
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
      Compact the oldest history early if it would otherwise fill the quota and stop writes. The
      cluster then keeps less history than `auto-compaction-retention` specifies. This option has no
      effect when `auto-compaction-retention` is 0.
  log-level:
    type: string
    default: info
    description: Lowest severity that the engine logs (debug, info, warn or error).
  audit-log:
    type: string
    default: "off"
    description: |
      Which requests each unit records as JSON lines in /var/log/etcd/audit.log. `changes` records
      who changed keys, users, roles and members. `all` also records reads. `off` disables the log.
      The audit log requires the `raftkv` engine. Changing this option causes a rolling restart.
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
      Additional client port, such as 4001, that serves plain HTTP on the loopback interface only. 0
      disables this port.
  certificate-extra-sans:
    type: string
    default: ""
    description: |
      Comma-separated host names and IP addresses to add to the server certificates. The charm
      replaces `{unit}` with the unit's name, as in `{unit}.example.org`.
  certificate-expiry-warning-days:
    type: int
    default: 21
    description: Show a warning in `juju status` this many days before a certificate expires.
  network-profile:
    type: string
    default: lan
    description: |
      Preset for the heartbeat interval and election timeout. `lan` sets a 100 ms heartbeat interval
      and a 1000 ms election timeout. `wan` sets a 500 ms heartbeat interval and a 5000 ms election
      timeout. `measured` derives both values from the longest round-trip time between members. The
      preset is ignored if `heartbeat_interval` or `election_timeout` differs from its default.
  leader-zone:
    type: string
    default: ""
    description: |
      Preferred availability zone for the Raft leader, such as the zone that sends most writes. The
      charm transfers leadership to a member in this zone, provided that all members are healthy. If
      this option is empty, no zone is preferred.
  snapshot-schedule:
    type: string
    default: ""
    description: |
      Schedule on which the Juju leader takes and verifies snapshots. The value is a systemd calendar
      event, such as `hourly` or `*-*-* 03:00`, or the word `never`. If this option is empty, the
      charm takes daily snapshots when the application is related to an S3 bucket, and none
      otherwise. Regardless of the schedule, the charm also takes a snapshot whenever point-in-time
      recovery needs a new base snapshot.
  snapshot-retention:
    type: int
    default: 7
    description: |
      Number of scheduled snapshots to keep. If `recovery-window` is set, the S3 bucket may keep
      additional snapshots.
  recovery-window:
    type: string
    default: ""
    description: |
      How far back point-in-time recovery from the S3 bucket must reach, such as `36h`, `30d` or
      `8w`. The charm keeps the last snapshot taken before this window, and all changes made after
      that snapshot. Within the window, the charm keeps one snapshot per day for the last 14 days,
      and one per week before that. If this option is empty, only `snapshot-retention` determines
      which backups are kept. If you roll the charm back to release 0.2, that release ignores this
      option and deletes the backups that exceed `snapshot-retention`.
  restore-drill:
    type: boolean
    default: true
    description: |
      Test the newest backup once a week. The Juju leader restores the backup from the S3 bucket into
      a temporary member, and compares the restored keys with the keys in the cluster.
  archive-age:
    type: int
    default: 10
    description: |
      Maximum delay before a change is uploaded to the S3 bucket, in seconds. Point-in-time recovery
      uses these archived changes. 0 disables archiving.
  snapshot-key:
    type: secret
    description: |
      Juju secret that holds the encryption key for backups in the S3 bucket. The secret must have a
      field named `key`, with a value of at least 16 characters. Grant the secret to the application.
  old-snapshot-keys:
    type: secret
    description: |
      Juju secret that holds earlier values of `snapshot-key`, one in each field. The fields can have
      any names. The charm uses these keys only to read backups. Grant the secret to the application.
  follow:
    type: secret
    description: |
      Juju secret with the connection details of a primary cluster. Setting this option makes this
      cluster a read-only standby of that primary. The standby copies the primary's data, and then
      replicates its changes until you run the `promote` action. The secret's fields are `endpoints`,
      `ca-certificate`, `certificate`, `private-key`, `username` and `password`. Grant the secret to
      the application. This option requires the `raftkv` engine.
  memory-limit:
    type: string
    default: ""
    description: |
      Maximum memory for the engine, such as 4G. If the engine exceeds this limit, systemd kills and
      restarts it. If this option is empty, there is no limit. Lowering the limit causes a rolling
      restart.
  metrics-port:
    type: int
    default: 2381
    description: |
      Loopback port that serves the engine's metrics over plain HTTP. 0 disables this port. When the
      application has a `cos-agent` relation, the charm serves its own metrics on the next higher
      port. If either port number is already used by `port`, `management_port` or `legacy-port`, the
      charm takes the next unused number.
  pause-after-unit-refresh:
    type: string
    default: none
    description: |
      Whether an engine upgrade pauses between units. `first` pauses after the first unit, `all`
      pauses after every unit, and `none` does not pause. To continue a paused upgrade, run the
      `resume-refresh` action. Regardless of this option, an upgrade stops if one of its checks
      fails.
  remove-dead-members-after:
    type: string
    default: ""
    description: |
      Remove a member from the cluster after this long without contact. Write one number with `s`,
      `m` or `h`, such as `90m` or `24h`. The minimum is `1m`; choose a time well above that of a
      reboot. If empty, the charm removes no member whose unit still exists. The charm keeps at
      least three voters, and never removes the member of a paused unit or one that the Raft leader
      hears from. After `systemctl stop`, the time begins 16 minutes later. If the machine returns, its
      unit rejoins with a fresh copy of the data.
  auth-enabled:
    type: boolean
    default: true
    description: |
      Enable v3 authentication and role-based access control. The server uses the common name in a
      client's certificate as the user name. This option has no effect when `tls` is false.
  reserved-prefixes:
    type: string
    default: ""
    description: |
      Comma-separated key prefixes that applications on `etcd-client` cannot get, such as
      `/registry/`. The charm refuses a new request whose prefix overlaps one of them, as `/` does.
      An application that already has such a prefix keeps it, and `status-detail` names it.
  enable-v2:
    type: boolean
    default: false
    description: |
      Serve the v2 API from the `etcd` engine even when `auth-enabled` is true. In etcd, v2 requests
      bypass v3 access control. The `raftkv` engine always serves v2, but only to users who have
      access to all keys.
  tls_cipher_suites:
    type: string
    default: ""
    description: |
      Comma-separated TLS 1.2 cipher suites that members accept from clients and peers, by Go's
      names. If empty, the engine's defaults apply. TLS 1.3 is not affected. The charm's own
      certificates have ECDSA keys, so TLS 1.2 clients need an ECDSA suite unless a TLS provider
      supplies RSA keys. With the `etcd` engine, the list must include
      `TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256` and `TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256`. Changing
      this option causes a rolling restart.
  bind_with_insecure_http:
    type: boolean
    default: false
    description: |
      Also serve plain HTTP on 127.0.0.1:4001, as `legacy-port=4001` does. Requests on that port carry
      no certificate, so set `auth-enabled=false` to let them read and write keys.
  channel:
    type: string
    default: auto
    description: |
      Has no effect, because this charm installs no snap. It exists so that bundles for Charmhub's
      etcd charm can be deployed.
  snapd_refresh:
    type: string
    default: max
    description: Has no effect, because this charm installs no snap.
  nagios_context:
    type: string
    default: juju
    description: Has no effect. Use the `cos-agent` relation for monitoring.
  nagios_servicegroups:
    type: string
    default: ""
    description: Has no effect. Use the `cos-agent` relation for monitoring.
