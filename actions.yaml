health:
  description: |
    Report the health of each member.
    Results: `output`, with one line per member and the status message, and `healthy`. Fails if the
    cluster is not healthy, or a member answers test requests with an internal error.
  additionalProperties: false
generate-client-certificates:
  description: |
    Issue a client certificate for an operator.
    It is written to etcd_client_credentials.tar.gz in the home of the user `ubuntu` (mode 0600; an
    archive from before is renamed): client.crt, client.key, ca.crt, README.txt, and client.p12 for
    browsers. Results: `path`, `cn`, `serial`, and `copy.cmd`, which fetches the archive.
  params:
    cn:
      type: [string, number]
      default: operator
      description: Common name of the certificate, which is the name of its user.
    role:
      type: [string, number]
      default: all-keys
      description: |
        `all-keys` reads and writes every key, and `read-all-keys` only reads. Any other role must
        exist. It replaces the user's roles, for earlier certificates too.
    validity-days:
      type: integer
      default: 365
      description: For how long the certificate is valid.
  additionalProperties: false
package-client-credentials:
  description: |
    Do the same as generate-client-certificates.
    This is the former name of that action.
  params:
    cn:
      type: [string, number]
      default: operator
      description: Common name of the certificate, which is the name of its user.
    role:
      type: [string, number]
      default: all-keys
      description: |
        `all-keys` reads and writes every key, and `read-all-keys` only reads. Any other role must
        exist. It replaces the user's roles, for earlier certificates too.
    validity-days:
      type: integer
      default: 365
      description: For how long the certificate is valid.
  additionalProperties: false
revoke-client-certificate:
  description: |
    Revoke certificates of generate-client-certificates.
    Run it on the leader. Every member refuses the certificates, and their user is deleted when it has
    none left. Fails if there is no such certificate.
  params:
    cn:
      type: [string, number]
      description: All certificates of this common name.
    serial:
      type: [string, number]
      description: The one with this serial number, hexadecimal. With `cn`, only if it has that name.
  additionalProperties: false
list-certificates:
  description: |
    List the client certificates that have not expired.
    The list includes revoked certificates, those of related applications, and those of a dropped CA.
    Results: `output`, and `expires-in-days`, the time until this unit's first certificate expires.
  additionalProperties: false
rotate-certificates:
  description: |
    Renew the certificates of this unit.
    The charm reissues its own certificates, and asks a related TLS provider for a new one.
  additionalProperties: false
rotate-ca:
  description: |
    Replace one of the charm's own CAs.
    Run it on the leader. First all units trust the new CA, then it issues certificates, then the old
    one is dropped. The old client CA stays trusted until `drop-old`, because it signed the
    certificates that you handed out. A client's `ca.crt` survives one rotation of the server CA, but
    not a second. `juju status` shows the progress.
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
    It is written to etcd-snapshot-<time>.tar.gz on this unit. Results: `snapshot.path`,
    `snapshot.sha256`, `snapshot.size` and `copy.cmd`. With a bucket related as `s3-parameters` it goes
    there too, with the result `snapshot.id`. The result `warning` says if the member has no quorum. Large
    data takes minutes: use --wait=30m.
  params:
    target:
      type: string
      default: /home/ubuntu/etcd-snapshots
      description: Directory for the archive. It is created if it is missing.
  additionalProperties: false
restore:
  description: |
    Replace the cluster's data with a snapshot.
    The snapshot is the resource `snapshot`, a file on this unit, or one of the related bucket, from
    where `time` or `revision` go to any point that list-snapshots calls restorable. Run the action on
    the leader; the application may have any number of units. The snapshot is checked and
    started once as a temporary member before anything stops. Then all members stop, this one
    starts on the new data, and the others join it again. If the new data does not serve, the former
    data comes back. Revisions continue above those that clients may have seen. Results: `restore.id`,
    `restore.state`, `restore.revision`, and with a single unit `backup.path`. A `warning` names the
    users whose roles change. Large data takes minutes: use --wait=30m.
  params:
    path:
      type: string
      description: A snapshot on this unit, instead of the resource.
    id:
      type: string
      description: A snapshot in the related bucket, as list-snapshots names it.
    time:
      type: string
      description: |
        Restore what was there when this second began, such as "2026-12-18 14:03:20". It is UTC unless
        an offset such as +01:00 follows.
    revision:
      type: integer
      description: |
        Restore what was there at this revision. With `time`, in the history that the cluster had then.
    target:
      type: string
      default: /home/ubuntu
      description: Directory for an archive of the old data.
    skip-backup:
      type: boolean
      default: false
      description: Do not archive the data as it was before.
    allow-revision-rollback:
      type: boolean
      default: false
      description: |
        Restore although revisions go back, with an etcd that cannot raise them.
    cancel:
      type: boolean
      default: false
      description: |
        Give up a restore that still waits for members to stop; nothing is lost. After a restore that
        failed, take its note out of the status.
  additionalProperties: false
list-snapshots:
  description: |
    List the snapshots on this unit and in the bucket.
    The newest comes first. Those in the related bucket have an id. A long list ends with the number of
    older snapshots that it leaves out; `count` includes them. The result `restorable` says to which
    times and revisions `restore` can go by archived changes.
  params:
    target:
      type: string
      default: /home/ubuntu/etcd-snapshots
      description: Directory of the archives. If it is not a directory, the result `warning` says so.
  additionalProperties: false
verify-snapshot:
  description: |
    Check that a member starts on a snapshot.
    The snapshot is the resource `snapshot`, a file on this unit, or one of the related bucket. The
    member is thrown away afterwards. Results: `output`, `revision`. Large data takes minutes: use
    --wait=30m.
  params:
    path:
      type: string
      description: A snapshot on this unit, instead of the resource.
    id:
      type: string
      description: A snapshot in the related bucket, as list-snapshots names it.
    time:
      type: string
      description: What `restore` would bring back with the same time, which is UTC.
    revision:
      type: integer
      description: The same by revision.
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
    Each has a code, a level, a message and a remedy. Results: `unit`, on the leader also
    `app`, and both as `json`.
  additionalProperties: false
members:
  description: |
    List the members of the cluster.
    Results: `output`, with role, state, addresses and version, `cluster-id`, and `members` as JSON.
  additionalProperties: false
remove-member:
  description: |
    Remove a member that belongs to no unit.
    That is for instance one that was added by hand. Refused for a unit that stays, and where the
    members that answer would lose their majority.
  params:
    member:
      type: [string, number]
      description: Its name or its id, as the action `members` shows them.
  required: [member]
  additionalProperties: false
transfer-leadership:
  description: |
    Hand Raft leadership to another member.
    Without `to` the most caught-up member leads.
  params:
    to:
      type: [string, number]
      description: Unit, member name or id that is to lead.
  additionalProperties: false
compact:
  description: |
    Delete the history of v3 below a revision.
    Results: `output`, `revision`.
  params:
    revision:
      type: integer
      description: The revision; without it the present one.
    physical:
      type: boolean
      default: false
      description: Answer only when the space is free inside the database, where the engine can.
  additionalProperties: false
defrag:
  description: |
    Return free space in the database to the disk.
    One member follows the other, the Raft leader last, each only while all are healthy. Large data
    takes minutes: use --wait=30m.
  params:
    member:
      type: [string, number]
      description: Only this one, by unit, name or id.
  additionalProperties: false
alarm-list:
  description: |
    List the alarms that are raised.
    Results: `count`, `output`.
  additionalProperties: false
alarm-disarm:
  description: |
    Disarm all alarms.
    NOSPACE comes back while there is no space.
  additionalProperties: false
check-consistency:
  description: |
    Compare the data of all members.
    The action compares a hash over the data at one revision. Results: `consistent`, `revision`,
    `hashes` as JSON. Fails if members differ, or if one does not answer.
  additionalProperties: false
diagnose:
  description: |
    Tell what was slow, and why.
    Needs the engine `raftkv`, whose members keep a record of their last day.
  params:
    since:
      type: string
      default: 24h
      description: How far to look back, such as 30m or 2h.
    at:
      type: string
      description: Only around this time, such as "2026-12-18 02:10" (UTC).
  additionalProperties: false
promote:
  description: |
    Take over from the cluster that this one follows.
    The other cluster stops taking writes first, so that nothing is lost. Results: `revision`, the last
    one of the other cluster's data.
  params:
    force:
      type: boolean
      default: false
      description: With the data that is here, because the other cluster is lost.
  additionalProperties: false
pause:
  description: |
    Stop this unit's member until the action resume.
    Use it for work on the machine. Leadership is handed over first. Refused unless all other members
    are healthy, and none is about to leave or restart.
  params:
    force:
      type: boolean
      default: false
      description: Stop it although other members are not healthy, or are no quorum.
  additionalProperties: false
resume:
  description: |
    Start a paused member again.
  additionalProperties: false
debug:
  description: |
    Write a support bundle.
    It is written to the home of the user `ubuntu`: status, members, settings, the engine's
    configuration and log, disks and addresses; no keys and no values. Results: `path`, `copy.cmd`.
  additionalProperties: false
pre-refresh-check:
  description: |
    Check that the cluster is ready for an upgrade.
    Run it on the leader. It fails while a member is unhealthy or another change is under way, and changes
    nothing. Results: `result`, and the `rollback` command to keep at hand.
  additionalProperties: false
resume-refresh:
  description: |
    Continue a paused upgrade, or retry a failed one.
    Run it on the leader.
  params:
    check-health-of-refreshed-units:
      type: boolean
      default: true
      description: |
        With false, the rest of this upgrade runs without testing the new engine, and also without a
        quorum. That can take the cluster down.
  additionalProperties: false
rebuild-cluster:
  description: |
    Recover a cluster that lost its quorum for good.
    Run it on the leader. All units stop and compare the ends of their logs. The one with the most
    recent log continues alone with all its data, and the others join it again, their former data set
    aside. A unit that is in the model and does not answer is waited for: start its machine, or remove
    the unit by force first. Refused while a quorum answers.
  params:
    confirm:
      type: [string, number]
      description: The id of the cluster; the refusal without it names it.
    cancel:
      type: boolean
      default: false
      description: Give up a rebuild that still waits for units.
  additionalProperties: false
adopt-data:
  description: |
    Found the cluster from the data on attached storage.
    The data comes from another cluster. Only for the unit that is to found the cluster, and only
    before there is one. Refused for data of the other engine. Large data takes minutes: use
    --wait=30m.
  params:
    confirm:
      type: boolean
      default: false
      description: The data becomes this application's.
  additionalProperties: false
bootstrap-again:
  description: |
    Found an empty cluster when the founder is gone.
    This unit, the leader, takes the place of the unit that was to found the cluster. Refused as long as
    anything shows that the cluster exists.
  params:
    confirm:
      type: [string, number]
      description: The token of the claim that is given up; the refusal without it names it.
  additionalProperties: false
