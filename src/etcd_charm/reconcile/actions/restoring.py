"""Actions that start a member from a snapshot: verify-snapshot and restore."""

import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import ops

from etcd_charm.cluster.backups.small_quota import describe_small_quota
from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import Access, DataState, Facts
from etcd_charm.cluster.interfaces.access import list_role_changes
from etcd_charm.cluster.operations.restore.decisions import (
    cancel,
    find_seen_revision,
    refuse_cancel,
)
from etcd_charm.cluster.operations.restore.state import Restore
from etcd_charm.cluster.operations.tables import Work
from etcd_charm.cluster.plan import UNUSABLE
from etcd_charm.cluster.steps import GiveUpRestore
from etcd_charm.reconcile.actions.archives import Past
from etcd_charm.reconcile.actions.context import (
    HOME,
    ActionContext,
    ActionRefused,
    add_warnings,
    demand_allowed,
    limit_lines,
)
from etcd_charm.reconcile.actions.params import PointParams, path_field, text_field
from etcd_charm.reconcile.actions.salvaging import open_salvaged
from etcd_charm.reconcile.gather import JujuFacts
from etcd_charm.reconcile.observer import make_token
from etcd_charm.reconcile.relations import bags, operations
from etcd_charm.reconcile.resources import fetch_resource
from etcd_charm.workload.backups.room import open_sparing
from etcd_charm.workload.backups.snapshots import hash_stream
from etcd_charm.workload.engines.interface import (
    RestoreOptions,
    RestoreReport,
)
from kvbackup.errors import BackupError
from kvbackup.repository.latest import demand_current, describe_omitted
from kvbackup.snapshot_files import COPY_WARNING
from kvbackup.storage.encrypted import is_encrypted

TAKES_WRITES = "with the restored data this cluster takes writes, and follows no other one"
ROLES_CHANGE = "the snapshot has other users or roles. If a change below is unwanted, grant the former role again:"
V2_LEFT = (
    "the snapshot's keys of v2 are not restored, because v2 is not served: see the option enable-v2, "
    "then restore again. They are in {}"
)


@dataclass
class SourceParams(PointParams):
    """Which snapshot to use. Without any parameter it is the resource `snapshot`."""

    path: Path | None = path_field()
    repository: str = text_field()


@dataclass
class RestoreParams(SourceParams):
    target: Path = path_field(HOME)
    salvage: bool = False
    skip_backup: bool = False
    allow_revision_rollback: bool = False
    cancel: bool = False


def verify_snapshot(context: ActionContext, event: ops.ActionEvent) -> None:
    """Start a throw-away member on a snapshot: it has to serve."""
    params = event.load_params(SourceParams)
    juju, _ = context.observe()
    wanted = juju.describe_wanted()
    if wanted is None:
        raise ActionRefused("the unit is not set up yet: wait until it is active")
    with _find_source(context, event, params, verifies=True) as (source, warning):
        context.reconciler.adopt_options(juju)
        proof = context.workload.snapshots.verify_snapshot(wanted, juju.storage, source)
    quota = describe_small_quota(
        proof.size_bytes, wanted.settings.quota_bytes, context.charm.app.name
    )
    add_warnings(event, warning, COPY_WARNING if proof.is_copy else "", quota)
    name = params.time or params.revision or params.id or params.repository or source
    event.set_results({"output": f"a member serves from {name}", "revision": str(proof.revision)})


def restore(context: ActionContext, event: ops.ActionEvent) -> None:
    """Prepare and prove the new data here, then have all units take part in the swap."""
    juju, facts = context.observe()
    bag = context.lead(juju)
    params = event.load_params(RestoreParams)
    if params.cancel:
        _cancel_restore(context, event, facts, bag)
        return
    if facts.record.restore is not None:
        raise ActionRefused(
            f"{facts.record.restore.unit} restores already: cancel=true gives it up"
        )
    demand_allowed(facts, Work.OPERATION)
    if facts.engine.restore.is_unrecorded:  # only its record tells that the data is ours
        raise ActionRefused("a restore was cut short and is being ended: try again shortly")
    wanted = juju.describe_wanted()
    if wanted is None or juju.record.claim is None:
        raise ActionRefused("the unit is not set up yet: wait until it is active")
    if facts.engine.data is DataState.FOREIGN or facts.engine.data in UNUSABLE:
        raise ActionRefused("the storage is not this cluster's, or is not there: see juju status")
    if facts.engine.is_paused:
        raise ActionRefused("this unit is paused: run the action resume first")
    order = Restore(secrets.token_hex(4), juju.unit, make_token(), gathers=True)
    # Its time counts from when all is ready: to prepare large data takes long.
    salvaged = open_salvaged(context, event, facts) if params.salvage else None
    # Only an etcd that cannot raise its revision serves the history from before a restore.
    compacts = not (params.allow_revision_rollback and juju.record.claim.engine == "etcd")
    with salvaged or _find_source(context, event, params, compacts=compacts) as (source, warning):
        stored, unlisted = _find_stored_revision(context, event, params)
        options = _read_restore_options(params, facts, order, source, stored)
        context.reconciler.adopt_options(juju)
        report = context.workload.snapshots.prepare_restore(wanted, juju.storage, options)
    changes = _describe_role_changes(context, facts, report)
    event.log(f"the snapshot is good: revision {report.revision}; stopping the members")
    order = replace(order, ordered_s=int(time.time()))
    bags.write(bag, operations.encode_restore(order))
    bags.write_created_users(bag, order.token, _list_restored_users(facts, report))
    # Now, because the restored member may be lost before a hook has asked it.
    bags.write(bag, {bags.REVISION: str(max(report.revision, find_seen_revision(facts)))})
    obstacle = context.reconcile()
    if obstacle:
        # What cannot begin now must not begin hours later.
        reconciler = context.reconciler
        reconciler.publisher.withdraw_restore(reconciler.observer.read_juju(), obstacle)
        if not bag.get(operations.RESTORE):
            bags.write(bag, operations.encode_restore(None))
            raise ActionRefused(f"nothing was restored: {obstacle}")
    _say_restored(context, event, juju, order, report.revision)
    v2_left = V2_LEFT.format(report.v2_left) if report.v2_left else ""
    took_no_writes = facts.view and (facts.view.standby or facts.view.is_fenced)
    copy = COPY_WARNING if report.is_copy else ""
    writes = TAKES_WRITES if took_no_writes else ""
    quota = describe_small_quota(
        report.size_bytes, facts.settings.quota_bytes, context.charm.app.name
    )
    add_warnings(event, quota, warning, unlisted, copy, v2_left, writes, changes)


def _list_restored_users(facts: Facts, report: RestoreReport) -> set[str]:
    """Return the users of issued certificates that the restored data has from its first moment on."""
    issued = {user.name for user in facts.clients.users if user.keeps_roles}
    if report.roles is None:
        return issued if facts.settings.has_auth else set()
    return issued.intersection(report.roles)


def _describe_role_changes(context: ActionContext, facts: Facts, report: RestoreReport) -> str:
    """Return whose access the restored data changes. Without a quorum, go by the last known roles."""
    if report.roles is None or not facts.settings.has_auth:
        return ""
    after = report.roles
    try:
        before = context.read_roles(facts)
    except Retry:
        before = {**after, **{user.name: user.roles for user in facts.clients.users}}
    lines = list_role_changes(before, after)
    return limit_lines([ROLES_CHANGE, *lines]) if lines else ""


def _read_restore_options(
    params: RestoreParams, facts: Facts, order: Restore, source: Path, stored_revision: int
) -> RestoreOptions:
    if not source.is_file():
        raise ActionRefused(f"there is no file {source}")
    users = tuple(
        replace(user, was_created=False) for user in facts.clients.users
    )  # in other data
    return RestoreOptions(
        restore_id=order.restore_id,
        token=order.token,
        source=source,
        target=params.target,
        keeps_backup=not params.skip_backup,
        allows_rollback=params.allow_revision_rollback,
        seen_revision=max(find_seen_revision(facts), stored_revision),
        access=Access(facts.settings.has_auth, users, facts.clients.users_gone),
    )


def _say_restored(
    context: ActionContext, event: ops.ActionEvent, juju: JujuFacts, order: Restore, revision: int
) -> None:
    done = context.workload.snapshots.read_restore()
    if done.progress.has_failed:
        raise ActionRefused(f"{done.progress.problem}; the former data is back")
    is_done = done.progress.has_succeeded
    results: dict[str, object] = {
        "restore": {
            "id": order.restore_id,
            "state": "restored" if is_done else "started",
            "revision": str(revision),
        }
    }
    if done.backup is not None:
        backup = results["backup"] = {"path": str(done.backup)}
        # The restore has succeeded, even if this file cannot be read.
        with suppress(OSError), context.workload.snapshots.open_snapshot(done.backup) as stream:
            backup["sha256sum"] = hash_stream(stream)
    if len(juju.units) > 1:
        results["message"] = "the other members stop and join again: see juju status"
    event.set_results(results)


def _cancel_restore(
    context: ActionContext, event: ops.ActionEvent, facts: Facts, bag: ops.RelationDataContent
) -> None:
    order = facts.record.restore
    if order is None and facts.record.restore_failure:
        bags.write(bag, operations.encode_restore(None))
        event.set_results({"output": "the status names the failed restore no more"})
        return
    if order is None:
        raise ActionRefused("there is no restore under way")
    if refusal := refuse_cancel(facts, order):
        raise ActionRefused(refusal)
    rest = cancel(facts, order)
    bags.write(bag, operations.encode_restore(rest))
    if order.unit == facts.unit:
        with suppress(OSError):  # a full disk keeps what was prepared, until the next restore
            step = GiveUpRestore(order.restore_id, "it was cancelled")
            context.workload.service.execute(step, None)
    context.reconciler.wake("the restore was cancelled")
    text = "the members start again on the data that they have"
    if rest is not None:
        text = (
            f"{order.unit} is asked to give up, and does unless it has the restored data already: "
            f"see juju status. If its machine is lost: juju remove-unit --force {order.unit}"
        )
    event.set_results({"output": text})


def _open_past(context: ActionContext, event: ops.ActionEvent, params: SourceParams) -> Past:
    folder = params.repository.strip("/") or params.repository
    return Past(context.charm, context.workload, event.log, folder)


def _find_stored_revision(
    context: ActionContext, event: ops.ActionEvent, params: RestoreParams
) -> tuple[int, str]:
    """Return the highest revision in the source's repository, and any warning.

    A new application has no other record of what the clients of a lost one have seen.
    """
    has_changes = params.time or params.revision or params.repository
    if params.salvage or not (has_changes or params.id):
        return 0, ""
    try:
        return _open_past(context, event, params).find_highest_revision(params.id), ""
    except BackupError as error:
        if has_changes:
            raise
        return 0, f"the bucket may have higher revisions than the restored cluster: {error}"


@contextmanager
def _find_source(
    context: ActionContext,
    event: ops.ActionEvent,
    params: SourceParams,
    *,
    compacts: bool = True,
    verifies: bool = False,
) -> Iterator[tuple[Path, str]]:
    """Give the snapshot that an action is about, and any warning; one from the bucket goes again."""
    file, snapshot_id = params.path, params.id
    if params.repository and (snapshot_id or file):
        raise ActionRefused("say only one of repository=, id= and path=")
    past = _open_past(context, event, params)
    if params.time or params.revision or params.repository:
        if file is not None:
            raise ActionRefused("path= is one snapshot, without the changes that follow it")
        chosen = past.choose(params.point)
        is_latest = not (params.time or params.revision)
        if verifies and is_latest:
            demand_current(past.open_for_reading(), chosen)
        doubts = past.list_doubts(chosen) if is_latest else []
        with past.fetch(chosen, params.point, compacts=compacts) as fetched:
            yield fetched.snapshot, "\n".join(filter(None, (*doubts, fetched.warning)))
        return
    if not snapshot_id:
        yield file or _fetch_snapshot(context), ""
        return
    if file is not None:
        raise ActionRefused("say either path= or id=")
    # A renamed one may be encrypted as well; one that is not needs no usable key.
    repository = past.open_for_reading(snapshot_id, needs_keys=is_encrypted(snapshot_id))
    with context.workload.snapshots.open_scratch_folder() as folder:
        source = folder / "snapshot.tar.gz"
        try:
            with open_sparing(source) as stream:
                repository.fetch_snapshot(snapshot_id, stream)
        except OSError as error:
            raise ActionRefused(
                f"no room for {snapshot_id} at {folder}: {error.strerror}"
            ) from error
        yield source, describe_omitted(repository, snapshot_id, f"repository={repository.folder}")


def _fetch_snapshot(context: ActionContext) -> Path:
    source = fetch_resource(context.charm.model, "snapshot")
    if source is None:
        raise ActionRefused("attach the resource `snapshot` first, or name a file with path=")
    if source.stat().st_size == 0:
        raise ActionRefused("the resource `snapshot` is empty: attach a snapshot to it")
    return source
