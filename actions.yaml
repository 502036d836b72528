health:
  description: |
    Report the health of each member.
    The action fails if the cluster is unhealthy, or if a member answers a test request with an
    internal error. Results: `healthy`, and `output` with one line per member and the status message.
  additionalProperties: false
generate-client-certificates:
  description: |
    Issue a client certificate for an operator.
    The action writes etcd_client_credentials.tar.gz (mode 0600) to /home/ubuntu, and renames any
    earlier archive. The archive contains client.crt, client.key, ca.crt, README.txt, and client.p12
    for browsers. Results: `path`, `cn`, `serial`, and `copy.cmd`, a command that downloads the
    archive.
  params:
    cn:
      type: [string, number]
      default: operator
      description: The certificate's common name, which is also the user name.
    role:
      type: [string, number]
      default: all-keys
      description: |
        The user's role. `all-keys` can read and write every key, and `read-all-keys` can only read.
        Any other role must already exist. The role replaces the user's current roles, so it also
        applies to the user's earlier certificates.
    validity-days:
      type: integer
      default: 365
      description: Number of days until the certificate expires.
  additionalProperties: false
package-client-credentials:
  description: |
    Issue a client certificate for an operator.
    This is the former name of generate-client-certificates.
  params:
    cn:
      type: [string, number]
      default: operator
      description: The certificate's common name, which is also the user name.
    role:
      type: [string, number]
      default: all-keys
      description: |
        The user's role. `all-keys` can read and write every key, and `read-all-keys` can only read.
        Any other role must already exist. The role replaces the user's current roles, so it also
        applies to the user's earlier certificates.
    validity-days:
      type: integer
      default: 365
      description: Number of days until the certificate expires.
  additionalProperties: false
revoke-client-certificate:
  description: |
    Revoke an operator's client certificates.
    Run this action on the leader. All members then reject the certificates. A user with no
    certificates left is deleted. The action fails if no certificate matches.
  params:
    cn:
      type: [string, number]
      description: Revoke all certificates with this common name.
    serial:
      type: [string, number]
      description: |
        Revoke the certificate with this hexadecimal serial number. If you also give `cn`, both must
        match.
  additionalProperties: false
list-certificates:
  description: |
    List the client certificates that have not expired.
    The list includes revoked certificates, related applications, and certificates from a CA that is
    no longer trusted. Results: `output`, and `expires-in-days`, the days until this unit or a user
    first needs a new certificate.
  additionalProperties: false
rotate-certificates:
  description: |
    Renew the certificates of this unit.
    The charm reissues its own certificates, and asks a related TLS provider for a new one.
  additionalProperties: false
rotate-ca:
  description: |
    Replace one of the charm's own CAs.
    Run this action on the leader, and follow the progress in `juju status`. All units first trust the
    new CA, then get certificates from it, and finally stop trusting the old one. The old client CA
    stays trusted until you run the action with drop-old=true, because it signed your users'
    certificates. A client's `ca.crt` stays valid through one rotation of the server CA, but not
    through a second.
  params:
    plane:
      type: string
      description: The CA to replace, `peer`, `client` or `server`.
    drop-old:
      type: boolean
      default: false
      description: Stop trusting the old CA, instead of starting a rotation.
    force:
      type: boolean
      default: false
      description: Rotate the server CA even if that cuts off users with outdated credentials.
  required: [plane]
  additionalProperties: false
snapshot:
  description: |
    Save a snapshot of the cluster's data.
    The action writes etcd-snapshot-<time>.tar.gz on this unit, and uploads it if a bucket is related.
    Results: `snapshot.path`, `snapshot.sha256`, `snapshot.size`, `copy.cmd`, and `snapshot.id` after
    an upload. A `warning` appears if the member has no quorum. For a large database, add --wait=30m.
  params:
    target:
      type: string
      default: /home/ubuntu/etcd-snapshots
      description: Directory for the archive. It is created if it is missing.
  additionalProperties: false
restore:
  description: |
    Replace the cluster's data with a snapshot.
    Run this action on the leader. The source is the `snapshot` resource, a file on this unit, or the
    related bucket. From the bucket, you can restore any time or revision that list-snapshots shows as
    restorable. The charm first tests the snapshot in a temporary member. It then stops all members,
    starts this one on the new data, and lets the others rejoin. If the new data fails to serve, the
    charm puts the old data back. Revisions continue above any that clients may have seen. Results:
    `restore.id`, `restore.state`, `restore.revision`, and `backup.path` if there is only one unit. A
    `warning` lists users whose roles change. For a large database, add --wait=30m.
  params:
    path:
      type: string
      description: Path of a snapshot on this unit, to use instead of the resource.
    id:
      type: string
      description: ID of a snapshot in the related bucket, as shown by list-snapshots.
    time:
      type: string
      description: |
        Restore the state at the start of this second, such as "2026-12-18 14:03:20". The time is UTC
        unless you add an offset such as +01:00.
    revision:
      type: integer
      description: |
        Restore the state at this revision. If an earlier restore made the number ambiguous, add
        `time` to select the history.
    target:
      type: string
      default: /home/ubuntu
      description: Directory for an archive of the old data.
    skip-backup:
      type: boolean
      default: false
      description: Do not archive the old data.
    allow-revision-rollback:
      type: boolean
      default: false
      description: Allow the revision to decrease. Needed with versions of etcd that cannot raise it.
    cancel:
      type: boolean
      default: false
      description: |
        Cancel a restore that is still waiting for members to stop. No data is lost. After a failed
        restore, this clears the note from the status.
  additionalProperties: false
list-snapshots:
  description: |
    List the snapshots on this unit and in the bucket.
    The newest snapshot comes first, and those in the bucket have an ID. A long list omits the oldest
    snapshots, but `count` includes them. The result `restorable` shows the times and revisions
    available for point-in-time recovery.
  params:
    target:
      type: string
      default: /home/ubuntu/etcd-snapshots
      description: Directory to search for snapshots. A `warning` appears if it is not a directory.
  additionalProperties: false
verify-snapshot:
  description: |
    Check that a member can start from a snapshot.
    The source is the `snapshot` resource, a file on this unit, or the related bucket. The action
    starts a temporary member and then deletes it. Results: `output`, `revision`. For a large
    database, add --wait=30m.
  params:
    path:
      type: string
      description: Path of a snapshot on this unit, to use instead of the resource.
    id:
      type: string
      description: ID of a snapshot in the related bucket, as shown by list-snapshots.
    time:
      type: string
      description: Verify the state that `restore` would recover for this time (UTC).
    revision:
      type: integer
      description: Verify the state that `restore` would recover for this revision.
  additionalProperties: false
restore-drill:
  description: |
    Test the newest backup in the related bucket now.
    The Juju leader restores it into a temporary member, and compares its keys with the cluster's. The
    charm does this once a week by itself. Results: `result` (`passed`, `inconclusive` or `failed`),
    `output`, `restore-seconds`. Large data takes minutes: use --wait=30m.
  additionalProperties: false
revert:
  description: |
    Return the keys with a prefix to an earlier state.
    The cluster keeps serving. Without apply=true the action only shows what would change. It reads the
    cluster's history, or the related bucket if that is compacted. Results: `revision`, `source`, `totals`,
    `keys`, `notes`, `output`, `undo-revision`.
    From the bucket, large data takes minutes: use --wait=30m.
  params:
    prefix:
      type: string
      description: The keys that begin with this text. Those created since then are deleted.
    time:
      type: string
      description: Go back to the start of this second, such as "2026-12-18 14:03:20", which is UTC.
    revision:
      type: integer
      description: Go back to this revision, instead of a time.
    id:
      type: string
      description: Start from this snapshot in the bucket, as list-snapshots names it.
    apply:
      type: boolean
      default: false
      description: Write the changes.
    ignore-lease:
      type: boolean
      default: false
      description: Write keys whose lease has expired without a lease, instead of skipping them.
  required: [prefix]
  additionalProperties: false
status-detail:
  description: |
    List every condition behind the status.
    Each condition has a code, a level, a message and a remedy. Results: `unit`, `app` (on the leader
    only), and `json` with both.
  additionalProperties: false
members:
  description: |
    List the members of the cluster.
    Results: `output` with each member's role, state, addresses and version, `cluster-id`, and
    `members` as JSON.
  additionalProperties: false
remove-member:
  description: |
    Remove a member that belongs to no unit.
    Use this action for a member that was added by hand, for example. It refuses to remove the member
    of a remaining unit, or to make a change that would lose the quorum.
  params:
    member:
      type: [string, number]
      description: Name or ID of the member, as shown by the `members` action.
  required: [member]
  additionalProperties: false
transfer-leadership:
  description: |
    Transfer Raft leadership to another member.
    By default, the most up-to-date member becomes the leader.
  params:
    to:
      type: [string, number]
      description: Unit name, member name or member ID of the new leader.
  additionalProperties: false
compact:
  description: |
    Discard the v3 history before a revision.
    Results: `output`, `revision`.
  params:
    revision:
      type: integer
      description: The oldest revision to keep. Defaults to the current revision.
    physical:
      type: boolean
      default: false
      description: Wait until the space is free inside the database, if the engine supports that.
  additionalProperties: false
defrag:
  description: |
    Return free space in the database to the file system.
    The action defragments one member at a time, and the Raft leader last. It continues only while all
    members are healthy. For a large database, add --wait=30m.
  params:
    member:
      type: [string, number]
      description: Defragment only this member. Give its unit name, member name or ID.
  additionalProperties: false
alarm-list:
  description: |
    List the active alarms.
    Results: `count`, `output`.
  additionalProperties: false
alarm-disarm:
  description: |
    Disarm all alarms.
    A NOSPACE alarm returns if the database is still over its quota.
  additionalProperties: false
check-consistency:
  description: |
    Compare the data of all members.
    The action compares each member's hash at the same revision. It fails if the hashes differ, or if
    a member does not answer. The charm then repairs any member that differs from the majority.
    Results: `consistent`, `revision`, and `hashes` as JSON.
  additionalProperties: false
diagnose:
  description: |
    Report when the cluster was slow, and why.
    Requires the `raftkv` engine, which keeps performance samples for the last 24 hours.
  params:
    since:
      type: string
      default: 24h
      description: How far to look back, such as 30m or 2h.
    at:
      type: string
      description: Report only on the period around this time, such as "2026-12-18 02:10" (UTC).
  additionalProperties: false
promote:
  description: |
    Promote this standby cluster to primary.
    The old primary stops accepting writes first, so no data is lost. Results: `revision`, the last
    revision copied from the old primary.
  params:
    force:
      type: boolean
      default: false
      description: |
        Promote without the old primary, because it is lost. Changes that were not yet replicated are
        lost too.
  additionalProperties: false
pause:
  description: |
    Stop this unit's member until you run resume.
    Use this action before maintenance on the machine. A Raft leader transfers its leadership first.
    The action fails if another member is unhealthy, or is about to leave or restart.
  params:
    force:
      type: boolean
      default: false
      description: Stop the member even if others are unhealthy, or the cluster would lose its quorum.
  additionalProperties: false
resume:
  description: |
    Start a paused member again.
  additionalProperties: false
debug:
  description: |
    Write a support bundle.
    The action writes an archive to /home/ubuntu. It contains the status, members, options, disks and
    addresses, and the engine's configuration and log. It contains no keys or values. Results: `path`,
    `copy.cmd`.
  additionalProperties: false
pre-refresh-check:
  description: |
    Check that the cluster is ready for an upgrade.
    Run this action on the leader. It changes nothing. It fails if a member is unhealthy or another
    operation is in progress. Results: `result`, and `rollback`, the command that undoes the upgrade.
  additionalProperties: false
resume-refresh:
  description: |
    Continue a paused upgrade, or retry a failed one.
    Run this action on the leader.
  params:
    check-health-of-refreshed-units:
      type: boolean
      default: true
      description: |
        If false, the rest of this upgrade skips all checks of the new engine and of the quorum. That
        can take the cluster down.
  additionalProperties: false
rebuild-cluster:
  description: |
    Recover a cluster that has permanently lost its quorum.
    Run this action on the leader. All members stop, and the one with the most recent log starts a new
    cluster from its data. The others set their data aside and join it. The rebuild waits for every
    unit in the model, so first start or force-remove any unit that is down. The action fails if the
    cluster still has a quorum.
  params:
    confirm:
      type: [string, number]
      description: The cluster's ID. Run the action without this parameter to see it.
    cancel:
      type: boolean
      default: false
      description: Cancel a rebuild that is still waiting for units.
  additionalProperties: false
adopt-data:
  description: |
    Bootstrap the cluster from data on attached storage.
    Use this action when the storage holds the data of another cluster with the same engine. It works
    only on the bootstrapping unit, and only before the cluster exists. For a large database, add
    --wait=30m.
  params:
    confirm:
      type: boolean
      default: false
      description: Confirm that this application takes over the data.
  additionalProperties: false
bootstrap-again:
  description: |
    Bootstrap an empty cluster after the first unit was lost.
    Run this action on the leader, which replaces the unit that was chosen to bootstrap the cluster.
    The action fails if there is any sign that the cluster exists.
  params:
    confirm:
      type: [string, number]
      description: |
        The token of the abandoned bootstrap. Run the action without this parameter to see it.
  additionalProperties: false
