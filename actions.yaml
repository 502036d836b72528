health:
  description: |
    Report the health of each member.
    The action fails if the cluster is unhealthy, or if a member answers a test request with an
    internal error. The result `healthy` says whether the cluster is healthy. The result `output`
    contains one line per member, and the status message.
  additionalProperties: false
generate-client-certificates:
  description: |
    Issue a client certificate for an operator.
    The action writes the archive etcd_client_credentials.tar.gz (mode 0600) to /home/ubuntu on this
    unit. If an archive with that name already exists, the action renames it. The archive contains
    client.crt, client.key, ca.crt, README.txt, and client.p12 for browsers. The results give the
    archive's `path`, and the certificate's `cn` and `serial`. The result `copy.cmd` is a command
    that downloads the archive.
  params:
    cn:
      type: [string, number]
      default: operator
      description: The certificate's common name, which is also the user name.
    role:
      type: [string, number]
      default: all-keys
      description: |
        The role to grant to the user. `all-keys` can read and write every key, and `read-all-keys`
        can only read. Any other role must already exist. This role replaces the user's current
        roles, so it also applies to certificates issued to the user earlier.
    validity-days:
      type: integer
      default: 365
      description: Number of days until the certificate expires.
  additionalProperties: false
package-client-credentials:
  description: |
    Issue a client certificate for an operator.
    The action does the same as `generate-client-certificates`. Like Charmhub's etcd charm, it also
    writes /home/ubuntu/etcd_credentials.tar.gz, with the files in the directory etcd_credentials.
  params:
    cn:
      type: [string, number]
      default: operator
      description: The certificate's common name, which is also the user name.
    role:
      type: [string, number]
      default: all-keys
      description: |
        The role to grant to the user. `all-keys` can read and write every key, and `read-all-keys`
        can only read. Any other role must already exist. This role replaces the user's current
        roles, so it also applies to certificates issued to the user earlier.
    validity-days:
      type: integer
      default: 365
      description: Number of days until the certificate expires.
  additionalProperties: false
revoke-client-certificate:
  description: |
    Revoke an operator's client certificates.
    Run this action on the Juju leader. All members then reject the revoked certificates. If a user
    has no certificates left, the charm deletes the user. The action fails if no certificate matches
    `cn` or `serial`.
  params:
    cn:
      type: [string, number]
      description: Revoke all certificates with this common name.
    serial:
      type: [string, number]
      description: |
        Revoke the certificate with this hexadecimal serial number. If you also give `cn`, the
        certificate must match both parameters.
  additionalProperties: false
list-certificates:
  description: |
    List the client certificates that have not expired.
    The list includes revoked certificates, certificates of related applications, and certificates
    from a CA that is no longer trusted. The result `output` contains the list. The result
    `expires-in-days` is the number of days until this unit or any user needs a new certificate.
  additionalProperties: false
rotate-certificates:
  description: |
    Renew the certificates of this unit.
    The charm reissues the certificates that its own CAs signed. If a TLS provider is related, the
    charm also requests a new certificate from the provider.
  additionalProperties: false
rotate-ca:
  description: |
    Replace one of the charm's own CAs.
    Run this action on the Juju leader, and follow the progress in `juju status`. All units first
    trust the new CA, then get certificates from it, and finally stop trusting the old CA. The old
    client CA is an exception, because it signed your users' certificates. The units trust the old
    client CA until you run this action with `drop-old=true`. A client's `ca.crt` file still works
    after one rotation of the server CA, but must be replaced before the second rotation.
  params:
    plane:
      type: string
      description: Which CA to replace (`peer`, `client` or `server`).
    drop-old:
      type: boolean
      default: false
      description: Stop trusting the old CA, instead of starting a rotation.
    force:
      type: boolean
      default: false
      description: |
        Rotate the server CA even if users with an outdated `ca.crt` file can then no longer connect.
  required: [plane]
  additionalProperties: false
snapshot:
  description: |
    Save a snapshot of the cluster's data.
    The action writes the archive etcd-snapshot-<time>.tar.gz on this unit. If the application is
    related to an S3 bucket, the action also uploads the archive. The results `snapshot.path`,
    `snapshot.sha256` and `snapshot.size` describe the archive, and `copy.cmd` is a command that
    downloads it. After an upload, `snapshot.id` identifies the snapshot in the bucket. The data comes
    from any healthy voter. Without a quorum, it comes from this unit's member, and the results
    include a `warning`. `snapshot.version` is the cluster's API version. For a large database, add
    `--wait=30m` to `juju run`.
  params:
    target:
      type: string
      default: /home/ubuntu/etcd-snapshots
      description: Directory for the archive. The action creates the directory if necessary.
    keys-version:
      type: string
      enum: [v2, v3]
      default: v3
      description: |
        Accepted for scripts written for Charmhub's etcd charm. With either value, the archive holds
        the keys of every API that the cluster serves.
  additionalProperties: false
restore:
  description: |
    Replace the cluster's data with a snapshot.
    Run this action on the Juju leader. The snapshot can come from the `snapshot` resource, a file on
    this unit, or the S3 bucket. From the bucket, you can restore the data as of any time or revision
    that `list-snapshots` shows as restorable. The charm first tests the snapshot in a temporary
    member. The charm then stops all members, starts this unit's member with the restored data, and
    lets the other members rejoin. If the member cannot serve requests with the restored data, the
    charm puts the old data back. After the restore, the cluster's revision is higher than any
    revision that clients may have seen. The results are `restore.id`, `restore.state` and
    `restore.revision`. If the application has only one unit, the result `backup.path` names the
    archive of the old data, and `backup.sha256sum` is its checksum. If the restore changes the roles
    of any users, a `warning` lists those users. For a large database, add `--wait=30m` to `juju run`.
  params:
    path:
      type: string
      description: Path of a snapshot file on this unit, to use instead of the `snapshot` resource.
    id:
      type: string
      description: |
        ID of a snapshot in the S3 bucket, as shown by `list-snapshots`. Without `time` or `revision`,
        later changes are left out, and a `warning` says so.
    repository:
      type: string
      description: |
        An application's repository in the S3 bucket, as shown by `list-snapshots`. Selects its latest
        state, unless you set `time` or `revision`.
    time:
      type: string
      description: |
        Restore the data as it was at this time, such as "2026-12-18 14:03:20". Changes made during
        that second are not included. The time is in UTC unless you add an offset such as +01:00.
    revision:
      type: integer
      description: |
        Restore the data as it was at this revision. After an earlier restore or rebuild, the bucket
        can hold two histories that use the same revision number. In that case, also set `time` to
        select the history that was current at that time.
    target:
      type: string
      default: /home/ubuntu
      description: Directory in which to archive the data that the restore replaces.
    salvage:
      type: boolean
      default: false
      description: |
        Use this unit's own damaged data instead of a snapshot. This is the last resort for a lone
        `raftkv` member. The charm keeps the current value of each readable key, and lists what it
        drops in the result `salvage.dropped`. If the damage is in a current value, that value stays
        wrong.
    skip-backup:
      type: boolean
      default: false
      description: Do not archive the old data.
    allow-revision-rollback:
      type: boolean
      default: false
      description: |
        Allow the cluster's revision to decrease. This parameter is required with versions of etcd
        that cannot raise the revision during a restore.
    cancel:
      type: boolean
      default: false
      description: |
        Cancel a restore that is still waiting for members to stop. Cancelling loses no data. After a
        failed restore, this parameter clears the failure message from `juju status`.
  additionalProperties: false
list-snapshots:
  description: |
    List the snapshots on this unit and in the S3 bucket.
    The newest snapshot is listed first. Each snapshot in the bucket is shown with its ID. If the
    list is too long, the oldest snapshots are omitted, but the result `count` still includes them.
    The result `restorable` shows the times and revisions available for point-in-time recovery. The
    result `repositories` shows them for every application in the bucket, with its latest state.
  params:
    target:
      type: string
      default: /home/ubuntu/etcd-snapshots
      description: |
        Directory to search for snapshots. The results include a `warning` if this path is not a
        directory.
  additionalProperties: false
verify-snapshot:
  description: |
    Check that a member can start from a snapshot.
    The snapshot can come from the `snapshot` resource, a file on this unit, or the S3 bucket. The
    action starts a temporary member from the snapshot, and then deletes that member. The results are
    `output` and the verified `revision`. For a large database, add `--wait=30m` to `juju run`.
  params:
    path:
      type: string
      description: Path of a snapshot file on this unit, to use instead of the `snapshot` resource.
    id:
      type: string
      description: |
        ID of a snapshot in the S3 bucket, as shown by `list-snapshots`. Without `time` or `revision`,
        later changes are left out, and a `warning` says so.
    repository:
      type: string
      description: |
        An application's repository in the S3 bucket, as shown by `list-snapshots`. Selects its latest
        state, unless you set `time` or `revision`.
    time:
      type: string
      description: Verify the data that the `restore` action would recover for this time (UTC).
    revision:
      type: integer
      description: Verify the data that the `restore` action would recover for this revision.
  additionalProperties: false
restore-drill:
  description: |
    Test the newest backup in the S3 bucket now.
    The Juju leader restores the backup into a temporary member, and compares the restored keys with
    the keys in the cluster. By default, the charm also runs this test once a week. The results are
    `result` (`passed`, `inconclusive` or `failed`), `output`, and `restore-seconds` (how long the
    restore took). For a large database, add `--wait=30m` to `juju run`.
  additionalProperties: false
revert:
  description: |
    Revert the keys under a prefix to their earlier values.
    The cluster continues to serve requests during the revert. Unless you set `apply=true`, the
    action only shows what would change. The action reads the earlier values from the cluster's
    history. If that history has been compacted, the action reads the values from the S3 bucket. The
    results are `revision`, `source`, `totals`, `keys`, `notes`, `output` and `undo-revision`. To
    undo the revert, run the action again with `revision` set to the value of `undo-revision`.
    Reading a large database from the bucket takes minutes, so add `--wait=30m` to `juju run`.
  params:
    prefix:
      type: string
      description: |
        Revert the keys that begin with this prefix. Keys with this prefix that were created after
        the chosen time or revision are deleted.
    time:
      type: string
      description: |
        Revert the keys to their values at this time (UTC), such as "2026-12-18 14:03:20". Changes
        made during that second are reverted too.
    revision:
      type: integer
      description: Revert the keys to their values at this revision. Set either `revision` or `time`.
    id:
      type: string
      description: |
        ID of the snapshot in the S3 bucket from which to recover the earlier values, as shown by
        `list-snapshots`.
    apply:
      type: boolean
      default: false
      description: Write the changes, instead of only showing them.
    ignore-lease:
      type: boolean
      default: false
      description: |
        If a key's lease has expired, restore the key without a lease. By default, the action skips
        such keys.
  required: [prefix]
  additionalProperties: false
status-detail:
  description: |
    List all conditions that determine the Juju status.
    Each condition has a code, a status level, a message and a remedy. The result `unit` lists the
    conditions of this unit. On the Juju leader, the result `app` lists the conditions of the
    application. The result `json` contains both lists.
  additionalProperties: false
members:
  description: |
    List the members of the cluster.
    The result `output` shows each member's role, state, addresses and version. The result `members`
    lists the members as JSON, and `cluster-id` is the ID of the cluster.
  additionalProperties: false
remove-member:
  description: |
    Remove a member that does not belong to any Juju unit.
    For example, use this action to remove a member that was added manually. The action fails if the
    member's unit still exists, or if the cluster would lose its quorum.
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
    The result `revision` is the oldest revision that remains, and `output` is a summary.
  params:
    revision:
      type: [integer, string]
      description: The oldest revision to keep. If omitted or empty, the current revision.
    physical:
      type: boolean
      default: false
      description: |
        Wait until the compacted history has been physically removed from the database, if the engine
        supports waiting.
  additionalProperties: false
defrag:
  description: |
    Return free space in the database to the file system.
    The action defragments one member at a time, and the Raft leader last. The action stops if any
    member is unhealthy. For a large database, add `--wait=30m` to `juju run`.
  params:
    member:
      type: [string, number]
      description: Defragment only this member. Give its unit name, member name or ID.
  additionalProperties: false
alarm-list:
  description: |
    List the active alarms.
    The result `output` lists the alarms, and `count` is the number of alarms.
  additionalProperties: false
alarm-disarm:
  description: |
    Disarm all alarms.
    A NOSPACE alarm is raised again if the database is still over its quota.
  additionalProperties: false
check-consistency:
  description: |
    Compare the data of all members.
    The action compares the hashes of the members' data at the same revision. The action fails if the
    hashes differ, or if a member does not answer. After the action, the charm repairs any member
    whose data differs from the majority. The results are `consistent`, `revision`, and `hashes` (as
    JSON).
  additionalProperties: false
diagnose:
  description: |
    Report when the cluster was slow, and why.
    This action requires the `raftkv` engine, which keeps performance samples for the last 24 hours.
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
    The old primary stops accepting writes first, so no data is lost. The result `revision` is the
    last revision copied from the old primary.
  params:
    force:
      type: boolean
      default: false
      description: |
        Promote this cluster even if the primary is unreachable. Use this parameter when the primary
        is permanently lost. Changes that were not yet replicated to this cluster are lost.
  additionalProperties: false
pause:
  description: |
    Stop this unit's member until you run the resume action.
    Use this action before maintenance on the machine. If the member is the Raft leader, it first
    transfers leadership to another member. The action fails if another member is unhealthy, or is
    about to leave or restart.
  params:
    force:
      type: boolean
      default: false
      description: |
        Stop the member even if other members are unhealthy, or if the cluster would lose its quorum.
  additionalProperties: false
resume:
  description: |
    Start a member that is paused, or was stopped by hand.
  additionalProperties: false
debug:
  description: |
    Write a support bundle.
    The action writes an archive to /home/ubuntu on this unit. The archive contains the status, the
    member list, the charm's options, disk and address information, and the engine's configuration
    and log. The archive contains none of the stored keys or values. The result `path` is the
    location of the archive, and `copy.cmd` is a command that downloads it. `command` and `message`
    repeat this for scripts written for Charmhub's etcd charm.
  additionalProperties: false
pre-refresh-check:
  description: |
    Check that the cluster is ready for an upgrade.
    Run this action on the Juju leader. The action changes nothing. It fails if a member is unhealthy
    or another operation is in progress. The results are `result` (the outcome of the check) and
    `rollback` (the command that undoes the upgrade).
  additionalProperties: false
resume-refresh:
  description: |
    Continue a paused upgrade, or retry a failed one.
    Run this action on the Juju leader.
  params:
    check-health-of-refreshed-units:
      type: boolean
      default: true
      description: |
        If false, the rest of this upgrade skips all checks of the new engine and of the quorum.
        Skipping these checks can make the cluster unavailable.
  additionalProperties: false
rebuild-cluster:
  description: |
    Recover a cluster that has permanently lost its quorum.
    Run this action on the Juju leader. The charm stops all members. The member with the most recent
    Raft log then starts a new cluster from its own data. The other members move their data to a
    backup directory and join the new cluster. The rebuild waits for every unit in the model, so
    first start or force-remove any unit that is down. The action fails if the cluster still has a
    quorum. If only other units can see that quorum, their members keep running, and the rebuild is
    called off.
  params:
    confirm:
      type: [string, number]
      description: |
        The cluster's ID, as confirmation. To see the ID, run the action without this parameter.
    cancel:
      type: boolean
      default: false
      description: Cancel a rebuild that is still waiting for units, or clear the note of one that was called off.
  additionalProperties: false
adopt-data:
  description: |
    Bootstrap the cluster from data on attached storage.
    Use this action when the storage holds the data of another cluster that used the same engine. Run
    the action on the unit that was chosen to bootstrap the cluster. The action fails if the cluster
    already exists. For a large database, add `--wait=30m` to `juju run`.
  params:
    confirm:
      type: boolean
      default: false
      description: Confirm that this application should take over the data on the storage.
  additionalProperties: false
bootstrap-again:
  description: |
    Bootstrap an empty cluster after the first unit was lost.
    Run this action on the Juju leader. The leader then bootstraps the cluster in place of the lost
    unit. The action fails if there is any sign that the cluster already exists.
  params:
    confirm:
      type: [string, number]
      description: |
        The token of the unfinished bootstrap, as confirmation. To see the token, run the action
        without this parameter.
  additionalProperties: false
