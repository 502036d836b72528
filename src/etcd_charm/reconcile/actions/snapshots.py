"""Actions for snapshots: take, list, verify, restore."""

import logging
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import ops

from etcd_charm.cluster.backups.jobs import Job, is_trigger_due, record_snapshot
from etcd_charm.cluster.backups.status import describe_drill
from etcd_charm.cluster.errors import NeedsOperator, Retry
from etcd_charm.cluster.facts import (
    Access,
    DataState,
    Facts,
    Restore,
    RestoreState,
)
from etcd_charm.cluster.interfaces.access import list_role_changes
from etcd_charm.cluster.interfaces.buckets import choose_second
from etcd_charm.cluster.members.restore import SWAPPED, cancel, find_seen_revision, read_state
from etcd_charm.cluster.plan import UNUSABLE
from etcd_charm.cluster.steps import GiveUpRestore
from etcd_charm.reconcile.actions.archives import Past, read_point
from etcd_charm.reconcile.actions.context import (
    HOME,
    ActionContext,
    ActionRefused,
    demand_filled,
    format_size,
    hash_at,
    limit_lines,
    read_path,
    read_target,
    read_text,
    say_copy,
)
from etcd_charm.reconcile.gather import JujuFacts
from etcd_charm.reconcile.loop import make_token
from etcd_charm.reconcile.relations import bags
from etcd_charm.reconcile.relations.backups import (
    find_key_problem,
    keep_archiver,
    look_at_bucket,
    read_bucket,
)
from etcd_charm.reconcile.relations.branches import read_branch
from etcd_charm.reconcile.relations.drills import read_drill
from etcd_charm.reconcile.resources import fetch_resource
from etcd_charm.workload.backups.room import open_sparing
from etcd_charm.workload.backups.snapshots import AUTOMATIC, describe_new_folder
from etcd_charm.workload.engines.interface import (
    Proof,
    RestoreOptions,
    RestoreReport,
    SnapshotFile,
)
from etcd_charm.workload.machine.host import ProgramFailed
from etcd_charm.workload.machine.paths import SNAPSHOT_FOLDER
from kvbackup.errors import BackupError
from kvbackup.repository.layout import Kind, format_place
from kvbackup.repository.repository import Repository, list_snapshots
from kvbackup.storage.encrypted import is_encrypted

logger = logging.getLogger(__name__)

SCHEDULED_FOLDER = SNAPSHOT_FOLDER / Kind.SCHEDULED.value
AUTOMATIC_FOLDER = SNAPSHOT_FOLDER / AUTOMATIC
UNVERIFIED_FOLDER = SCHEDULED_FOLDER / "unverified"
"""Has the last scheduled snapshot until a member has served from it: it takes no good one's place."""
CUT_OFF = "this member has no quorum: the snapshot lacks what the others have written without it"
TAKES_WRITES = "with the restored data this cluster takes writes, and follows no other one"
ROLES_CHANGE = (
    "the snapshot has other users or roles. Create and grant again those that you still need:"
)
V2_LEFT = (
    "the snapshot's keys of v2 are not restored, because v2 is not served: see the option enable-v2, "
    "then restore again. They are in {}"
)


def _is_cut_off(facts: Facts) -> bool:
    """Whether this unit's member may lack acknowledged writes, as far as it sees the others."""
    if facts.view is None or not facts.view.has_quorum:
        return True
    return facts.member is not None and facts.member.is_cut_off


def _demand_voter(facts: Facts) -> None:
    """Leave snapshots to the voters while they have a quorum: nothing tells how far behind a learner is.

    Raises:
        Retry: this unit's member runs, and is none of them.
    """
    is_voter = facts.member is not None and not facts.member.is_learner
    if facts.engine.is_running and not is_voter and not _is_cut_off(facts):
        raise Retry("this unit has not joined yet, and may lack data: run this on another unit")


def _warn(event: ops.ActionEvent, *warnings: str) -> None:
    if any(warnings):
        event.set_results({"warning": "\n".join(filter(None, warnings))})


class SnapshotActions:
    """Actions on snapshots."""

    def __init__(self, context: ActionContext) -> None:
        self.context = context

    def list_work(self) -> dict[str, Callable[[ops.ActionEvent], None]]:
        """Return the actions by name."""
        return {
            "snapshot": self._take_snapshot,
            "list-snapshots": self._list_snapshots,
            "verify-snapshot": self._verify_snapshot,
            "restore": self._restore,
        }

    def _take_snapshot(self, event: ops.ActionEvent) -> None:
        juju, facts = self.context.observe()
        if not facts.engine.is_running or facts.member is None:
            raise ActionRefused("this unit has no running member")
        _demand_voter(facts)
        demand_filled(facts)
        target = read_target(event, SNAPSHOT_FOLDER)
        self._update_archiver(juju, facts)
        now_s = time.time()
        second = choose_second(facts.unit, facts.units_known, int(now_s))
        self.context.workload.sleep(second - now_s)
        new_folder = describe_new_folder(target)
        written, place = self._save(facts, target, second)
        _warn(event, CUT_OFF if _is_cut_off(facts) else "", new_folder)
        shown = {
            "path": str(written.path),
            "sha256": written.sha256,
            "size": format_size(written.size_bytes),
            "size-bytes": str(written.size_bytes),
        }
        try:
            if repository := self._open_past(event.log).open():
                shown["id"] = self._upload(repository, written.path, Kind.MANUAL, place)
        except (NeedsOperator, BackupError) as error:
            raise ActionRefused(f"the snapshot is on this unit only: {error}") from error
        finally:
            copy = say_copy(juju.unit, written.path)
            event.set_results({"snapshot": shown, "copy": copy})

    def _update_archiver(self, juju: JujuFacts, facts: Facts) -> None:
        """Give the changes after a snapshot the same key and bucket, if this unit archives them.

        An action may come before the hook for a new option, and Juju 4.0 runs none for a reset.
        """
        if facts.is_leader and juju.has_settings and not facts.is_dying and facts.restore is None:
            with suppress(OSError, ProgramFailed):  # the snapshot is wanted all the more
                keep_archiver(self.context.charm, self.context.workload, facts)

    def _save(self, facts: Facts, target: Path, second: int) -> tuple[SnapshotFile, str]:
        """Write a snapshot; return where in the cluster's history it is, too."""
        workload, url = self.context.workload, facts.serving_url
        first = workload.read_revision([url])
        written = workload.save_snapshot(url, target, second)
        # During a rebuild no branch is recorded for what the survivor has.
        cluster_id = facts.view.cluster_id if facts.view and facts.rebuild is None else 0
        branch = read_branch(self.context.charm)
        return written, format_place(cluster_id, first, workload.read_revision([url]), branch)

    def _open_past(self, say: Callable[[str], None] = logger.info) -> Past:
        return Past(self.context.charm, self.context.workload, say)

    def _upload(self, repository: Repository, path: Path, kind: Kind, place: str) -> str:
        with self.context.workload.open_snapshot(path) as stream:
            return repository.add_snapshot(path.name, stream, kind, place)

    def take_scheduled(self, job: Job) -> None:
        """Take a snapshot by itself, start a member on it, compare, and record how that went.

        A snapshot that has never been tried is none: its member has to serve, and its data has to
        have the hash that the live member has at that revision.

        Raises:
            Retry: there is no present data now; `catch_up` sees to it later.
        """
        juju, facts = self.context.observe()
        if not juju.is_leader or not juju.cluster_id:
            return
        if job is Job.TRIGGERED_SNAPSHOT:
            facts = look_at_bucket(self.context.charm, self.context.workload, facts)
            if not is_trigger_due(facts):  # another snapshot came first
                return
        if facts.restore is not None or facts.rebuild is not None:
            raise Retry("a restore or a rebuild is under way")
        if facts.engine.is_running and _is_cut_off(facts):
            raise Retry("this member has no quorum")
        _demand_voter(facts)
        demand_filled(facts)
        bag = self.context.lead(juju)
        problem, is_compared = "", False
        try:
            is_compared = self._try_scheduled(juju, facts, job)
        except (Retry, NeedsOperator) as error:
            problem = str(error)
        except OSError as error:
            problem = f"{error.filename or SCHEDULED_FOLDER}: {error.strerror or error}"
        if problem:
            logger.warning("scheduled snapshot: %s", problem)
        record = record_snapshot(facts, job, problem, int(time.time()))
        bag[bags.SNAPSHOT] = bags.encode_snapshot(replace(record, is_compared=is_compared))

    def _try_scheduled(self, juju: JujuFacts, facts: Facts, job: Job) -> bool:
        """Take, try and store a snapshot. Return whether it could be compared with the live member."""
        wanted = juju.describe_wanted()
        if wanted is None:
            raise NeedsOperator("wrong option " + "; ".join(map(str, juju.problems)))
        if not facts.engine.is_running:
            raise Retry(f"{juju.unit}, which leads, runs no member")
        workload = self.context.workload
        self._update_archiver(juju, facts)
        taken, place = self._save(facts, UNVERIFIED_FOLDER, int(time.time()))
        workload.keep_snapshot(taken.path, UNVERIFIED_FOLDER, 1)
        self.context.reconciler.adopt_options(juju)
        proof = workload.verify_snapshot(wanted, juju.storage, taken.path)
        is_compared = self._compare(facts, proof)
        retention = juju.settings.retention
        kind = Kind.DAILY if juju.settings.has_default_schedule else Kind.SCHEDULED
        kind = Kind.TRIGGERED if job is Job.TRIGGERED_SNAPSHOT else kind
        local = (
            (SCHEDULED_FOLDER, retention.count)
            if kind is Kind.SCHEDULED
            else (AUTOMATIC_FOLDER, 1)
        )
        path = workload.keep_snapshot(taken.path, *local)
        try:
            if repository := self._open_past().open():
                repository.prune_snapshots(self._upload(repository, path, kind, place), retention)
        except (NeedsOperator, BackupError) as error:
            raise NeedsOperator(f"it is on {juju.unit} only: {error}") from error
        return is_compared

    def _compare(self, facts: Facts, proof: Proof) -> bool:
        """Return whether the live member confirms a snapshot's data. After a compaction it cannot tell.

        Raises:
            NeedsOperator: the data differs.
        """
        if not proof.hash:
            return False
        live = hash_at(self.context.workload.maintenance, facts.serving_url, proof.revision)
        if live.revision != proof.revision or live.compact_revision != proof.compact_revision:
            return False
        if live.hash != proof.hash:
            raise NeedsOperator(
                f"the snapshot's data differs from the member's at revision {proof.revision}"
            )
        return True

    def _list_snapshots(self, event: ops.ActionEvent) -> None:
        target = read_target(event, SNAPSHOT_FOLDER)
        try:
            found = self.context.workload.list_snapshots(target)
        except NeedsOperator as need:  # those in the bucket are still wanted
            found = ()
            event.set_results({"warning": str(need)})
        lines = [
            f"{entry.path} {format_size(entry.size_bytes)} {entry.made_at}" for entry in found
        ]
        if not found:
            event.log(f"this unit has no snapshot in {target}; target= lists another folder")
        charm = self.context.charm
        drill = read_drill(charm)
        past = {"restore-drill": describe_drill(drill, int(time.time()))} if drill else {}
        try:
            bucket = read_bucket(charm.model)
            stored = list_snapshots(self.context.workload.open_store(bucket)) if bucket else []
            lines += [
                f"id={entry.name} {format_size(entry.size_bytes)} {entry.modified_at}"
                for entry in stored
            ]
            past |= self._open_past().describe()
        except (NeedsOperator, BackupError) as need:
            raise ActionRefused(f"the list is incomplete: {need}") from need
        finally:
            event.set_results({"count": str(len(lines)), "output": limit_lines(lines), **past})

    def _verify_snapshot(self, event: ops.ActionEvent) -> None:
        """Start a throw-away member on a snapshot: it has to serve."""
        juju, _ = self.context.observe()
        wanted = juju.describe_wanted()
        if wanted is None:
            raise ActionRefused("the unit is not set up yet: wait until it is active")
        with self._find_source(event) as (source, warning):
            self.context.reconciler.adopt_options(juju)
            proof = self.context.workload.verify_snapshot(wanted, juju.storage, source)
        _warn(event, warning)
        given = [event.params[name] for name in ("time", "revision", "id") if name in event.params]
        name = given[0] if given else source
        event.set_results(
            {"output": f"a member serves from {name}", "revision": str(proof.revision)}
        )

    def _restore(self, event: ops.ActionEvent) -> None:
        """Prepare and prove the new data here, then have all units take part in the swap."""
        juju, facts = self.context.observe()
        bag = self.context.lead(juju)
        if event.params.get("cancel"):
            self._cancel_restore(event, facts, bag)
            return
        if facts.rebuild is not None:
            raise ActionRefused("a rebuild is under way")
        if facts.restore is not None:
            raise ActionRefused(f"{facts.restore.unit} restores already: cancel=true gives it up")
        if facts.engine.is_swap_unrecorded:  # only its record tells that the data is ours
            raise ActionRefused("a restore was cut short and is being ended: try again shortly")
        wanted = juju.describe_wanted()
        if wanted is None or juju.claim is None:
            raise ActionRefused("the unit is not set up yet: wait until it is active")
        if facts.engine.data is DataState.FOREIGN or facts.engine.data in UNUSABLE:
            raise ActionRefused(
                "the storage is not this cluster's, or is not there: see juju status"
            )
        if facts.engine.is_paused:
            raise ActionRefused("this unit is paused: run the action resume first")
        order = Restore(secrets.token_hex(4), juju.unit, make_token(), gathers=True)
        # Its time counts from when all is ready: to prepare large data takes long.
        with self._find_source(event) as (source, warning):
            options = self._read_restore_options(event, facts, order, source)
            self.context.reconciler.adopt_options(juju)
            report = self.context.workload.prepare_restore(wanted, juju.storage, options)
        changes = self._describe_role_changes(facts, report)
        event.log(f"the snapshot is good: revision {report.revision}; stopping the members")
        order = replace(order, ordered_s=int(time.time()))
        bags.write(bag, {bags.RESTORE: bags.encode_restore(order), bags.RESTORE_FAILURE: ""})
        # Now, because the restored member may be lost before a hook has asked it.
        bags.write(bag, {bags.REVISION: str(max(report.revision, find_seen_revision(facts)))})
        obstacle = self.context.reconcile()
        if obstacle:
            # What cannot begin now must not begin hours later.
            self.context.reconciler.withdraw_restore(obstacle)
            if not bag.get(bags.RESTORE):
                bags.write(bag, {bags.RESTORE_FAILURE: ""})
                raise ActionRefused(f"nothing was restored: {obstacle}")
        self._say_restored(event, juju, order, report.revision)
        v2_left = V2_LEFT.format(report.v2_left) if report.v2_left else ""
        took_no_writes = facts.view and (facts.view.standby or facts.view.is_fenced)
        _warn(event, warning, v2_left, TAKES_WRITES if took_no_writes else "", changes)

    def _describe_role_changes(self, facts: Facts, report: RestoreReport) -> str:
        """Return whose access the restored data changes. Without a quorum, go by the certificates."""
        if report.roles is None or not facts.settings.has_auth:
            return ""
        after = report.roles
        try:
            before = self.context.read_roles(facts)
        except Retry:
            before = {**after, **{user.name: [user.role] for user in facts.users}}
        lines = list_role_changes(before, after)
        return limit_lines([ROLES_CHANGE, *lines]) if lines else ""

    def _read_restore_options(
        self, event: ops.ActionEvent, facts: Facts, order: Restore, source: Path
    ) -> RestoreOptions:
        if not source.is_file():
            raise ActionRefused(f"there is no file {source}")
        return RestoreOptions(
            restore_id=order.restore_id,
            token=order.token,
            source=source,
            target=read_target(event, HOME),
            keeps_backup=not bool(event.params.get("skip-backup", False)),
            allows_rollback=bool(event.params.get("allow-revision-rollback", False)),
            seen_revision=find_seen_revision(facts),
            access=Access(facts.settings.has_auth, facts.users, facts.users_gone),
        )

    def _say_restored(
        self, event: ops.ActionEvent, juju: JujuFacts, order: Restore, revision: int
    ) -> None:
        done = self.context.workload.read_restore()
        if done.state is RestoreState.FAILED:
            raise ActionRefused(f"{done.problem}; the former data is back")
        is_done = done.state is RestoreState.RESTORED
        results: dict[str, object] = {
            "restore": {
                "id": order.restore_id,
                "state": "restored" if is_done else "started",
                "revision": str(revision),
            }
        }
        if done.backup is not None:
            results["backup"] = {"path": str(done.backup)}
        if len(juju.units) > 1:
            results["message"] = "the other members stop and join again: see juju status"
        event.set_results(results)

    def _cancel_restore(
        self, event: ops.ActionEvent, facts: Facts, bag: ops.RelationDataContent
    ) -> None:
        order = facts.restore
        if order is None and facts.restore_failure:
            bags.write(bag, {bags.RESTORE_FAILURE: ""})
            event.set_results({"output": "the status names the failed restore no more"})
            return
        if order is None:
            raise ActionRefused("there is no restore under way")
        state = read_state(facts, order)
        if state == RestoreState.RESTORED.value:
            raise ActionRefused(
                "the restored data serves already: restore another snapshot instead"
            )
        if state == SWAPPED:
            raise ActionRefused(f"{order.unit} is starting on the restored data: see juju status")
        rest = cancel(facts, order)
        bag[bags.RESTORE] = bags.encode_restore(rest) if rest else ""
        if order.unit == facts.unit:
            with suppress(OSError):  # a full disk keeps what was prepared, until the next restore
                step = GiveUpRestore(order.restore_id, "it was cancelled")
                self.context.workload.execute(step, None)
        self.context.reconciler.wake("the restore was cancelled")
        text = "the members start again on the data that they have"
        if rest is not None:
            text = (
                f"{order.unit} is asked to give up, and does unless it has the restored data already: "
                f"see juju status. If its machine is lost: juju remove-unit --force {order.unit}"
            )
        event.set_results({"output": text})

    @contextmanager
    def _find_source(self, event: ops.ActionEvent) -> Iterator[tuple[Path, str]]:
        """Give the snapshot that an action is about, and any warning; one from the bucket goes again."""
        path = read_path(event, "path")
        if "time" in event.params or "revision" in event.params:
            if path is not None:
                raise ActionRefused("path= is one snapshot, without the changes that follow it")
            past, point = self._open_past(event.log), read_point(event)
            with past.fetch(past.choose(point), point) as fetched:
                yield fetched.snapshot, fetched.warning
            return
        snapshot_id = read_text(event, "id")
        if not snapshot_id:
            yield path or self._fetch_snapshot(), ""
            return
        if path is not None:
            raise ActionRefused("say either path= or id=")
        # A renamed one may be encrypted as well; one that is not needs no usable key.
        reads_key = is_encrypted(snapshot_id) or not find_key_problem(self.context.charm)
        repository = self._open_past(event.log).open(reads_key=reads_key)
        if repository is None:
            raise ActionRefused("id= is for snapshots in a bucket: relate s3-parameters first")
        with self.context.workload.open_scratch_folder() as folder:
            source = folder / "snapshot.tar.gz"
            try:
                with open_sparing(source) as stream:
                    repository.fetch_snapshot(snapshot_id, stream)
            except OSError as error:
                raise ActionRefused(
                    f"no room for {snapshot_id} at {folder}: {error.strerror}"
                ) from error
            yield source, ""

    def _fetch_snapshot(self) -> Path:
        source = fetch_resource(self.context.charm.model, "snapshot")
        if source is None:
            raise ActionRefused("attach the resource `snapshot` first, or name a file with path=")
        if source.stat().st_size == 0:
            raise ActionRefused("the resource `snapshot` is empty: attach a snapshot to it")
        return source
