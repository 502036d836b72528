"""The action `revert`: writes the earlier state of a prefix back, while the cluster serves."""

import json
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

import ops

from etcd_charm.cluster.operations.tables import Work
from etcd_charm.reconcile.actions.archives import PROGRESS_S, Past
from etcd_charm.reconcile.actions.context import (
    ActionContext,
    ActionRefused,
    demand_allowed,
    demand_filled,
    demand_view,
    limit_lines,
    list_urls,
)
from etcd_charm.reconcile.actions.params import (
    PointParams,
    key_field,
)
from etcd_charm.reconcile.gather import JujuFacts
from etcd_charm.reconcile.relations.backups import find_relation
from etcdwire.messages import RangeRequest
from kvbackup.progress import Meter
from kvbackup.repository.planning import Point
from kvbackup.revert.difference import Change
from kvbackup.revert.live_history import read_header
from kvbackup.revert.noted_times import TIMEOUT_S, NotedTimes, RepeatedTimeError
from kvbackup.revert.states import LivePast
from kvbackup.revert.writing import Revert
from kvclient import Client, KvClientError, prefix_end
from kvclient.archive import ArchiveError
from kvclient.errors import is_compacted

LISTED_MAX: Final = 200
"""Of each list in the results. The totals count all keys."""


@dataclass
class RevertParams(PointParams):
    prefix: str = key_field()
    apply: bool = False
    ignore_lease: bool = False


def revert_prefix(context: ActionContext, event: ops.ActionEvent) -> None:
    """Read the cluster's history, or else a temporary member that is restored from the bucket."""
    params = event.load_params(RevertParams)
    point = params.point
    if not params.prefix or bool(point.second) == bool(point.revision):
        raise ActionRefused("give prefix=, and either time= or revision=")
    juju, facts = context.observe()
    demand_allowed(facts, Work.CLIENT_WRITE)
    demand_filled(facts)
    try:
        with (
            context.workload.api.connect(list_urls(demand_view(facts))) as client,
            _open_past(context, event, juju, client, point) as (revision, past),
        ):
            _carry_out(event, Revert(client, revision, past), params)
    except KvClientError as error:
        if is_compacted(error):
            raise ActionRefused("the cluster compacted meanwhile: run the action again") from error
        raise ActionRefused(error.message) from error


@contextmanager
def _open_past(
    context: ActionContext, event: ops.ActionEvent, juju: JujuFacts, client: Client, point: Point
) -> Iterator[tuple[int, LivePast]]:
    """Give the revision that is meant, and the keys as they were then."""
    revision, lack = _search_history(context, client, point)
    if not lack:
        event.set_results({"source": "cluster"})
        yield revision, LivePast(client, revision)
        return
    if find_relation(context.charm.model) is None:
        raise ActionRefused(f"{lack}, and no bucket is related")
    wanted, workload = juju.describe_wanted(), context.workload
    if wanted is None:
        raise ActionRefused("the unit is not set up yet: wait until it is active")
    event.log(f"{lack}: restoring from the bucket into a temporary member")
    point = Point(0, revision, point.snapshot_id) if revision else point
    past = Past(context.charm, workload, event.log)
    context.reconciler.adopt_options(juju)
    with (
        past.fetch(past.choose(point), point) as fetched,
        workload.snapshots.serve_snapshot(wanted, juju.storage, fetched.snapshot) as restored,
    ):
        warning = {"warning": fetched.warning} if fetched.warning else {}
        event.set_results({"source": "bucket", **warning})
        yield fetched.revision, LivePast(restored, fetched.revision, is_live_history=False)


def _search_history(context: ActionContext, client: Client, point: Point) -> tuple[int, str]:
    """Return the revision of a point, 0 if it is unknown; and why the cluster cannot give it."""
    revision, connect = point.revision, context.workload.api.connect
    if point.snapshot_id:
        return revision, "id= names a snapshot"
    try:
        if not revision:
            times = NotedTimes(client, lambda member: connect(member.client_urls, TIMEOUT_S))
            revision = times.find_revision(point.second)
    except RepeatedTimeError:
        raise
    except ArchiveError as error:
        return 0, str(error).partition(": name a revision")[0]
    now = read_header(client, b"\0").revision
    if revision > now:
        raise ActionRefused(f"revision {revision} is in the future: the last one is {now}")
    try:
        client.range(RangeRequest(b"\0", revision=revision, count_only=True))
    except KvClientError as error:
        if not is_compacted(error):
            raise
        return revision, f"revision {revision} is compacted"
    return revision, ""


def _carry_out(event: ops.ActionEvent, revert: Revert, params: RevertParams) -> None:
    """Show what differs, and write it if the operator has said so."""
    prefix = params.prefix.encode()
    notes: dict[bytes, str] = {}
    revert.report, revert.meter = notes.__setitem__, Meter(event.log, PROGRESS_S)
    revert.ignore_lease = params.ignore_lease
    revert.lease_option = "ignore-lease=true"
    before = read_header(revert.client, prefix).revision
    changes = revert.find_changes(prefix, prefix_end(prefix))
    counts = Counter(change.action for change in changes)
    totals = ", ".join(f"{action} {counts[action]}" for action in ("create", "change", "delete"))
    event.set_results(
        {"revision": str(revert.revision), "totals": totals, **_list_changes(changes)}
    )
    try:
        if not params.apply:
            event.set_results({"output": "nothing was written: add apply=true to write this"})
            return
        event.set_results({"undo-revision": str(before)})
        try:
            revert.write(changes)
        finally:
            text = f"{revert.written_count} of {len(changes)} keys are back at revision"
            event.set_results({"output": f"{text} {revert.revision}"})
    finally:
        if notes:
            lines = [f"{_quote(key)} is {note}" for key, note in notes.items()]
            event.set_results({"notes": _shorten(lines)})
    if revert.left:
        raise ActionRefused(f"{len(revert.left)} keys were left as they are: see the result notes")


def _list_changes(changes: Sequence[Change]) -> dict[str, str]:
    lines = [f"{change.action} {_quote(change.key)}" for change in changes]
    return {"keys": _shorten(lines)} if lines else {}


def _shorten(lines: list[str]) -> str:
    more = [f"… and {len(lines) - LISTED_MAX} more"] if len(lines) > LISTED_MAX else []
    return limit_lines([*lines[:LISTED_MAX], *more])


def _quote(key: bytes) -> str:
    return json.dumps(key.decode(errors="backslashreplace"), ensure_ascii=False)
