"""Taking and listing snapshots, for actions and for the schedule."""

import logging
import time
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import ops

from etcd_charm.cluster.backups.jobs import Job, is_trigger_due, record_snapshot
from etcd_charm.cluster.backups.source import choose_source, would_read_other_files
from etcd_charm.cluster.backups.status import describe_drill
from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.errors import NeedsOperator, Retry
from etcd_charm.cluster.facts import (
    Facts,
)
from etcd_charm.cluster.interfaces.buckets import choose_second
from etcd_charm.cluster.operations.tables import Work
from etcd_charm.reconcile.actions.archives import Past
from etcd_charm.reconcile.actions.context import (
    ActionContext,
    ActionRefused,
    add_warnings,
    demand_allowed,
    demand_filled,
    format_size,
    hash_at,
    limit_lines,
    say_copy,
)
from etcd_charm.reconcile.actions.params import (
    Params,
    path_field,
)
from etcd_charm.reconcile.gather import JujuFacts
from etcd_charm.reconcile.relations import bags
from etcd_charm.reconcile.relations.backups import (
    keep_archiver,
)
from etcd_charm.reconcile.relations.branches import begin_branch, read_branch, read_present
from etcd_charm.reconcile.relations.drills import read_drill
from etcd_charm.workload.backups.snapshots import AUTOMATIC, describe_new_folder
from etcd_charm.workload.engines.interface import (
    Proof,
    SnapshotFile,
)
from etcd_charm.workload.machine.host import ProgramFailed
from etcd_charm.workload.machine.paths import SNAPSHOT_FOLDER
from kvbackup.errors import BackupError
from kvbackup.repository.forks import record_losses
from kvbackup.repository.histories import name_history
from kvbackup.repository.layout import Kind, format_place
from kvbackup.repository.lineage import Lineage, is_fork
from kvbackup.repository.repository import Repository

logger = logging.getLogger(__name__)

SCHEDULED_FOLDER = SNAPSHOT_FOLDER / Kind.SCHEDULED.value
AUTOMATIC_FOLDER = SNAPSHOT_FOLDER / AUTOMATIC
UNVERIFIED_FOLDER = SCHEDULED_FOLDER / "unverified"
"""Has the last scheduled snapshot until a member has served from it: it takes no good one's place."""
CUT_OFF = "this member has no quorum: the snapshot lacks what the others have written without it"


@dataclass
class TargetParams(Params):
    target: Path = path_field(SNAPSHOT_FOLDER)


@dataclass
class SnapshotParams(TargetParams):
    keys_version: str = "v3"
    """Ignored: a snapshot holds the keys of both APIs."""


def take_snapshot(context: ActionContext, event: ops.ActionEvent) -> None:
    juju, facts = context.observe()
    source = choose_source(facts)
    if not source and (not facts.engine.is_running or facts.member is None):
        raise ActionRefused("this unit has no running member, and the others have no quorum")
    if not source and would_read_other_files(facts):
        raise ActionRefused(
            "etcd cannot save a snapshot of files that were moved: see juju status"
        )
    demand_filled(facts)
    target = event.load_params(SnapshotParams).target
    _update_archiver(context, juju, facts)
    now_s = time.time()
    second = choose_second(facts.unit, facts.units_known, int(now_s))
    context.workload.host.sleep(second - now_s)
    new_folder = describe_new_folder(target)
    written, place = _save(context, facts, source or facts.serving_url, target, second)
    add_warnings(event, "" if source else CUT_OFF, new_folder)
    shown = {
        "path": str(written.path),
        "sha256": written.sha256,
        "size": format_size(written.size_bytes),
        "size-bytes": str(written.size_bytes),
        "version": (facts.view.version if facts.view else "") or "unknown",
    }
    try:
        if repository := Past(context.charm, context.workload, event.log).open():
            shown["id"] = _upload(context, facts, repository, written.path, Kind.MANUAL, place)
    except (NeedsOperator, BackupError) as error:
        raise ActionRefused(f"the snapshot is on this unit only: {error}") from error
    finally:
        copy = say_copy(juju.unit, written.path)
        event.set_results({"snapshot": shown, "copy": copy})


def _update_archiver(context: ActionContext, juju: JujuFacts, facts: Facts) -> None:
    """Give the changes after a snapshot the same key and bucket, if this unit archives them.

    An action may come before the hook for a new option, and Juju 4.0 runs none for a reset.
    """
    if (
        facts.is_leader
        and juju.has_settings
        and not facts.is_dying
        and not facts.forbids(Work.ARCHIVER_CHANGE)
    ):
        with suppress(OSError, ProgramFailed):  # the snapshot is wanted all the more
            keep_archiver(context.charm, context.workload.archive, facts)


def _save(
    context: ActionContext, facts: Facts, url: str, target: Path, second: int
) -> tuple[SnapshotFile, str]:
    """Write a snapshot; return where in the cluster's history it is, too."""
    workload = context.workload
    cluster_id = facts.view.cluster_id if facts.view and not facts.forbids(Work.HISTORY) else 0
    stored, saved = _find_unwatched_end(context, facts, cluster_id)
    first = workload.api.read_revision([url])
    written = workload.snapshots.save_snapshot(url, target, second)
    last = workload.api.read_revision([url])
    present = _read_lineage(context, facts)
    has_forked = present is not None and is_fork(saved, present, has_archived_keys=False)
    if last and (last < stored or has_forked):  # a member that gives a revision has caught up
        begin_branch(context.charm)
    if last and cluster_id and (branch := read_branch(context.charm)):
        with suppress(NeedsOperator, BackupError):  # the upload reports it
            if repository := Past(context.charm, workload).open():
                look = partial(workload.api.read_revision, [url])
                record_losses(repository, name_history(cluster_id, branch), look, point=first)
    return written, format_place(cluster_id, first, last, read_branch(context.charm))


def _read_lineage(context: ActionContext, facts: Facts) -> Lineage | None:
    if facts.view is None or not facts.view.has_quorum:
        return None
    voters = frozenset(one.member_id for one in facts.view.voters)
    is_etcd = read_present(context.charm).reuses_revisions
    return Lineage(facts.view.term, voters, states_timeline=not is_etcd)


def _find_unwatched_end(
    context: ActionContext, facts: Facts, cluster_id: int
) -> tuple[int, Lineage | None]:
    """Return the revision and lineage that the cluster must continue, unless an archiver checks that."""
    if (
        facts.is_leader
        and cluster_id
        and not facts.settings.archive_age_s
        and choose_source(facts)
    ):
        with suppress(NeedsOperator, BackupError):  # the upload reports it
            if repository := Past(context.charm, context.workload).open():
                history = name_history(cluster_id, read_branch(context.charm))
                return repository.find_snapshot_end(history)
    return 0, None


def _upload(
    context: ActionContext,
    facts: Facts,
    repository: Repository,
    path: Path,
    kind: Kind,
    place: str,
) -> str:
    with context.workload.snapshots.open_snapshot(path) as stream:
        return repository.add_snapshot(
            path.name, stream, kind, place, _read_lineage(context, facts)
        )


def take_scheduled(context: ActionContext, job: Job) -> None:
    """Take a snapshot by itself, start a member on it, compare, and record how that went.

    A snapshot that has never been tried is none: its member has to serve, and its data has to
    have the hash that the live member has at that revision.

    Raises:
        Retry: there is no present data now; `catch_up` sees to it later.
    """
    juju, facts = context.observe()
    if not juju.is_leader or not juju.record.cluster_id:
        return
    if job is Job.TRIGGERED_SNAPSHOT:
        facts = context.reconciler.hook.observe_backups(facts)
        if not is_trigger_due(facts):  # another snapshot came first
            return
    demand_allowed(facts, Work.BACKUP_JOB)
    if facts.engine.is_running and not choose_source(facts):
        raise Retry("this member has no quorum")
    demand_filled(facts)
    bag = context.lead(juju)
    problem, is_compared = "", False
    try:
        is_compared = _try_scheduled(context, juju, facts, job)
    except (Retry, NeedsOperator) as error:
        problem = str(error)
    except OSError as error:
        problem = f"{error.filename or SCHEDULED_FOLDER}: {error.strerror or error}"
    if problem:
        logger.warning("scheduled snapshot: %s", problem)
    record = record_snapshot(facts, job, problem, int(time.time()))
    bag[bags.SNAPSHOT] = bags.encode_snapshot(replace(record, is_compared=is_compared))


def _try_scheduled(context: ActionContext, juju: JujuFacts, facts: Facts, job: Job) -> bool:
    """Take, try and store a snapshot. Return whether it could be compared with the live member."""
    wanted = juju.describe_wanted()
    if wanted is None:
        raise NeedsOperator(
            Code.BACKUP_FAILING, "wrong option " + "; ".join(map(str, juju.problems))
        )
    source = choose_source(facts)
    if not source:
        raise Retry(f"{juju.unit}, which leads, runs no member, and the others have no quorum")
    workload = context.workload
    _update_archiver(context, juju, facts)
    taken, place = _save(context, facts, source, UNVERIFIED_FOLDER, int(time.time()))
    workload.snapshots.keep_snapshot(taken.path, UNVERIFIED_FOLDER, 1)
    context.reconciler.adopt_options(juju)
    proof = workload.snapshots.verify_snapshot(wanted, juju.storage, taken.path)
    is_compared = _compare(context, source, proof)
    retention = juju.settings.retention
    kind = Kind.DAILY if juju.settings.has_default_schedule else Kind.SCHEDULED
    kind = Kind.TRIGGERED if job is Job.TRIGGERED_SNAPSHOT else kind
    local = (
        (SCHEDULED_FOLDER, retention.count) if kind is Kind.SCHEDULED else (AUTOMATIC_FOLDER, 1)
    )
    path = workload.snapshots.keep_snapshot(taken.path, *local)
    try:
        repository = Past(context.charm, context.workload, logger.info).open()
        snapshot_id = _upload(context, facts, repository, path, kind, place) if repository else ""
    except (NeedsOperator, BackupError) as error:
        raise NeedsOperator(Code.BACKUP_FAILING, f"it is on {juju.unit} only: {error}") from error
    try:
        if repository:
            repository.prune_snapshots(snapshot_id, retention, partial(logger.info, "deleted %s"))
    except BackupError as error:
        text = f"it is in the bucket, but expired snapshots remain: {error}"
        raise NeedsOperator(Code.BACKUP_FAILING, text) from error
    return is_compared


def _compare(context: ActionContext, url: str, proof: Proof) -> bool:
    """Return whether the live member confirms a snapshot's data. After a compaction it cannot tell.

    Raises:
        NeedsOperator: the data differs.
    """
    if not proof.hash:
        return False
    live = hash_at(context.workload.maintenance, url, proof.revision)
    if live.revision != proof.revision or live.compact_revision != proof.compact_revision:
        return False
    if live.hash != proof.hash:
        raise NeedsOperator(
            Code.BACKUP_FAILING,
            f"the snapshot's data differs from the member's at revision {proof.revision}",
        )
    return True


def list_snapshots(context: ActionContext, event: ops.ActionEvent) -> None:
    target = event.load_params(TargetParams).target
    try:
        found = context.workload.snapshots.list_snapshots(target)
    except NeedsOperator as need:  # those in the bucket are still wanted
        found = ()
        event.set_results({"warning": str(need)})
    lines = [f"{entry.path} {format_size(entry.size_bytes)} {entry.made_at}" for entry in found]
    if not found:
        event.log(f"this unit has no snapshot in {target}; target= lists another folder")
    charm = context.charm
    drill = read_drill(charm)
    past = {"restore-drill": describe_drill(drill, int(time.time()))} if drill else {}
    try:
        stored = Past(charm, context.workload).list_snapshots()
        lines += [
            f"id={entry.name} {format_size(entry.size_bytes)} {entry.modified_at}"
            for entry in stored
        ]
        past |= Past(context.charm, context.workload, logger.info).describe()
    except (NeedsOperator, BackupError) as need:
        raise ActionRefused(f"the list is incomplete: {need}") from need
    finally:
        event.set_results({"count": str(len(lines)), "output": limit_lines(lines), **past})
