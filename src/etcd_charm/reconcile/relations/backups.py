"""Snapshots in object storage, and their encryption key.

A provider of the interface `s3`, in both versions, is asked and answers. The key is an operator's.
"""

import contextlib
import json
from dataclasses import replace
from typing import Final

import ops

from etcd_charm.cluster.ages import has_passed
from etcd_charm.cluster.backups.drills import is_drill_due, plan_first_drill
from etcd_charm.cluster.backups.jobs import Job, can_back_up, decide_snapshot
from etcd_charm.cluster.backups.records import BackupFacts, BackupSummary, DrillRecord
from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.facts import AppRecord, Facts
from etcd_charm.cluster.interfaces.buckets import (
    KEYS,
    SECRET_FIELD,
    decode_bucket,
    decode_snapshot_key,
    is_version_0,
    name_folder,
)
from etcd_charm.cluster.interfaces.consumers import list_client_urls
from etcd_charm.cluster.operations.tables import Work
from etcd_charm.cluster.settings import Settings, describe_unreadable
from etcd_charm.cluster.steps import Waiting, WokenBy
from etcd_charm.reconcile.relations import bags
from etcd_charm.reconcile.relations.branches import begin_branch, read_branch
from etcd_charm.reconcile.relations.drills import read_drill, write_drill
from etcd_charm.reconcile.relations.endpoints import find_peer_relation, list_relations
from etcd_charm.workload.engines.interface import Archiving
from etcd_charm.workload.interfaces import Archive
from kvbackup.storage.bucket import Bucket

ENDPOINT: Final = "s3-parameters"
VERSIONS: Final = {"version": "1", "lib-version": "1.0"}
"""Of the interface, for providers with its published library and for those with its copies."""
KEY_OPTION: Final = "snapshot-key"
OLD_KEYS_OPTION: Final = "old-snapshot-keys"
SILENT_SINCE: Final = "provider-silent-since"
SILENCE_S: Final = 30
"""Longer than a provider takes for its relation-created hook, in which it names its version."""


def find_relation(model: ops.Model) -> ops.Relation | None:
    """Return the relation, unless it is ending."""
    return next(iter(list_relations(model, ENDPOINT)), None)


def choose_folder(charm: ops.CharmBase) -> str:
    """Return where this application's snapshots lie in a bucket."""
    peers = find_peer_relation(charm.model)
    suffix = peers.data[charm.app].get(bags.FOLDER, "") if peers else ""
    return name_folder(charm.model.name, charm.app.name, suffix)


def request_bucket(charm: ops.CharmBase, now_s: int) -> Waiting | None:
    """Ask for keys in a secret, and name a bucket only if the provider needs that to answer.

    Version 0 needs it. So does ceph-radosgw, which sends nothing first. A provider of version 1 may
    create and use a bucket that we name, so a silent provider gets time to show its version.
    """
    relation = find_relation(charm.model)
    if relation is None or not charm.unit.is_leader():
        return None
    request, answer = relation.data[charm.app], relation.data[relation.app]
    bags.write(request, {**VERSIONS, "requested-secrets": json.dumps(KEYS)})
    if "bucket" in request:
        return None
    if is_version_0(answer):
        request["bucket"] = f"relation-{relation.id}"
    elif relation.units and not answer:
        since_s = int(relation.data[charm.unit].setdefault(SILENT_SINCE, str(now_s)))
        if not has_passed(SILENCE_S, since_s, now_s):
            return Waiting("waiting for the s3 provider", WokenBy.TIMER, SILENCE_S)
        # All users of a RADOS gateway share one namespace of buckets.
        request["bucket"] = f"etcd-{charm.model.uuid[:8]}-{relation.id}"
    return None


def read_bucket(model: ops.Model) -> Bucket | None:
    """Return the related bucket, if there is a relation.

    Raises:
        NeedsOperator: there is no answer, or none that can be used.
    """
    relation = find_relation(model)
    if relation is None:
        return None
    bag = relation.data[relation.app]
    secret: dict[str, str] = {}
    if bag.get(SECRET_FIELD):
        with contextlib.suppress(ops.SecretNotFoundError, ops.ModelError):  # not granted yet
            secret = model.get_secret(id=bag[SECRET_FIELD]).get_content(refresh=True)
    bucket = decode_bucket(bag, secret)
    if bucket is None:
        raise NeedsOperator(
            Code.BUCKET_PENDING,
            f"{relation.app.name} has given no keys for a bucket: see its status",
        )
    return bucket


def look_at_bucket(charm: ops.CharmBase, archive: Archive, facts: Facts) -> Facts:
    """Add what keeps snapshots and changes from the related bucket: the leader says it for all units."""
    if not facts.is_leader:
        return facts
    obstacles = filter(None, (find_key_error(charm), _find_bucket_error(charm.model, archive)))
    backups = BackupFacts(
        tuple(obstacles), archive.read_archiver(), _read_drill(charm, facts.settings)
    )
    return replace(facts, backups=backups)


def _find_bucket_error(model: ops.Model, archive: Archive) -> Condition | None:
    try:
        bucket = read_bucket(model)
        problem = archive.check_bucket(bucket) if bucket else ""
    except NeedsOperator as need:
        if need.condition.code is Code.BUCKET_PENDING:
            return need.condition
        problem = str(need)
    return (
        Code.BUCKET_UNUSABLE.report(f"snapshots stay on the units: {problem}") if problem else None
    )


def catch_up(charm: ops.CharmBase, archive: Archive, facts: Facts) -> None:
    """Start the backup job that is due, if there is one. It runs after this hook."""
    scheduled_s = None
    if can_back_up(facts) and (calendar := facts.settings.snapshot_schedule):
        last_s = facts.record.snapshot.taken_s if facts.record.snapshot else 0
        scheduled_s = archive.find_scheduled(facts.unit, calendar, last_s)
    if job := decide_snapshot(facts, scheduled_s):
        archive.start_job(facts.unit, job)
    elif is_drill_due(facts):
        archive.start_job(facts.unit, Job.RESTORE_DRILL)
    if facts.is_leader and not facts.is_dying and facts.backups.drill is None:
        write_drill(
            charm, plan_first_drill(facts.now_s) if _has_drills(charm, facts.settings) else None
        )


def _has_drills(charm: ops.CharmBase, settings: Settings) -> bool:
    return settings.has_drill and find_relation(charm.model) is not None


def _read_drill(charm: ops.CharmBase, settings: Settings) -> DrillRecord | None:
    return read_drill(charm) if _has_drills(charm, settings) else None


def summarise_backups(
    charm: ops.CharmBase, settings: Settings, record: AppRecord
) -> BackupSummary:
    """Return what the metrics say about backups."""
    is_archiving = find_relation(charm.model) is not None and bool(settings.archive_age_s)
    return BackupSummary(
        record.snapshot, settings.snapshot_schedule, is_archiving, _read_drill(charm, settings)
    )


def read_snapshot_key(charm: ops.CharmBase) -> str:
    """Return what snapshots in a bucket are encrypted with; nothing without the option.

    Raises:
        NeedsOperator: the option's secret is of no use.
    """
    uri = str(charm.config.get(KEY_OPTION) or "")
    return decode_snapshot_key(uri, _read_secret(charm, KEY_OPTION)) if uri else ""


def read_old_keys(charm: ops.CharmBase) -> list[str]:
    """Return the keys that only read backups: each field of the option's secret is one.

    Raises:
        NeedsOperator: the secret cannot be read.
    """
    if not charm.config.get(OLD_KEYS_OPTION):
        return []
    return [key.strip() for key in _read_secret(charm, OLD_KEYS_OPTION).values()]


def _read_secret(charm: ops.CharmBase, option: str) -> dict[str, str]:
    uri = str(charm.config[option])
    try:
        return charm.model.get_secret(id=uri).get_content(refresh=True)
    except ops.ModelError as error:
        reason = describe_unreadable(uri, charm.app.name)
        raise NeedsOperator(Code.SNAPSHOT_KEY_UNUSABLE, f"option {option}: {reason}") from error


def find_key_error(charm: ops.CharmBase) -> Condition | None:
    """Return what is wrong with the option's secret, if anything is."""
    try:
        read_snapshot_key(charm)
    except NeedsOperator as need:
        return need.condition
    return None


def keep_archiver(charm: ops.CharmBase, archive: Archive, facts: Facts) -> None:
    """Have the Juju leader archive changes while there is a bucket.

    A leader from before brings what it has into the bucket. That both archive for a while does no
    harm: names of segments say revisions. During a rebuild nobody takes changes: their branch is not
    recorded yet.
    """
    unit = charm.unit.name
    if not facts.is_leader or facts.forbids(Work.HISTORY):
        archive.end_archiver(unit, brings_rest=True)
        return
    try:
        bucket = read_bucket(charm.model) if facts.settings.archive_age_s else None
        key = read_snapshot_key(charm) if bucket else ""
    except NeedsOperator:
        return  # said elsewhere; what was archived until now goes on
    if bucket is None:
        archive.end_archiver(unit, brings_rest=False)
        return
    if facts.view is None or not facts.view.voters:
        return  # there is no cluster yet, or a timer looks again for one
    if archive.read_archiver().ended_branch == read_branch(charm):
        begin_branch(charm)
    archive.keep_archiver(
        unit,
        Archiving(
            bucket=bucket,
            folder=choose_folder(charm),
            key=key,
            age_s=facts.settings.archive_age_s,
            kept=facts.settings.snapshot_retention,
            urls=list_client_urls(facts.view),
            branch=read_branch(charm),
            cluster_id=facts.view.cluster_id or int(facts.record.cluster_id or "0", 16),
            window_s=facts.settings.recovery_window_s,
        ),
    )
