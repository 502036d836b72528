"""Actions for maintenance: compaction, defragmentation, alarms, consistency, support bundle."""

import json
import time
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

import ops

from etcd_charm.cluster import status
from etcd_charm.cluster.facts import ClusterView, MemberView
from etcd_charm.cluster.plan import decide
from etcd_charm.reconcile.actions.context import (
    HOME,
    ActionContext,
    ActionRefused,
    demand_filled,
    demand_view,
    find_member,
    format_size,
    hash_at,
    limit_lines,
    list_urls,
    name_of,
    say_copy,
)
from etcd_charm.reconcile.actions.params import (
    REVISION_MAX,
    Params,
    number_field,
    text_field,
)

HASH_TRIES = 5
"""A compaction between two members' answers makes them incomparable; then all are asked again."""
ALARM_BACK_S = 25
"""NOSPACE comes back with the next write. The watch, which asks every 20 s, may not have seen it end."""


@dataclass
class CompactParams(Params):
    revision: int = number_field(0, 1, REVISION_MAX, takes_text=True)
    physical: bool = False


@dataclass
class DefragmentParams(Params):
    member: str = text_field()


@dataclass
class DiagnoseParams(Params):
    since: str = text_field("24h")
    at: str = text_field()


def compact(context: ActionContext, event: ops.ActionEvent) -> None:
    params = event.load_params(CompactParams)
    _, facts = context.observe()
    demand_filled(facts)
    view = demand_view(facts)
    if view.is_fenced:
        raise ActionRefused(f"nothing was compacted: this cluster {status.FENCED}")
    urls = list_urls(view)
    revision = context.workload.maintenance.compact(
        urls, params.revision, physical=params.physical
    )
    event.set_results({"output": f"compacted revision {revision}", "revision": str(revision)})


def defragment(context: ActionContext, event: ops.ActionEvent) -> None:
    """One member after the other, the leader last, each only while all are healthy."""
    _, facts = context.observe()
    view = demand_view(facts)
    chosen = _choose_members(view, event.load_params(DefragmentParams).member)
    lines: list[str] = []
    for member in chosen:
        silent = [name_of(m) for m in view.members if not m.is_reachable]
        if silent:
            raise ActionRefused(f"{', '.join(silent)} does not answer: " + "; ".join(lines))
        if apart := [m for m in view.members if not m.takes_part]:
            raise ActionRefused(f"{status.describe_absent(apart)}: " + "; ".join(lines))
        if member.is_learner and facts.settings.engine == "etcd":  # it refuses the call
            lines.append(f"{name_of(member)}: not defragmented, it is still joining")
            if chosen == [member]:
                raise ActionRefused(lines[-1])
            continue
        before, after = context.workload.maintenance.defragment(member.client_urls[0])
        lines.append(f"{name_of(member)}: {format_size(before)} -> {format_size(after)}")
        event.log(lines[-1])
        view = demand_view(context.observe()[1])
    event.set_results({"output": "\n".join(lines)})


def _choose_members(view: ClusterView, wanted: str) -> list[MemberView]:
    if wanted:
        return [find_member(view, wanted)]
    started = [member for member in view.members if member.client_urls]
    return sorted(started, key=lambda m: (m.member_id == view.leader_id, m.name))


def list_alarms(context: ActionContext, event: ops.ActionEvent) -> None:
    _, facts = context.observe()
    alarms = demand_view(facts).alarms
    event.set_results(
        {"count": str(len(alarms)), "output": "\n".join(alarms) or "no alarm is raised"}
    )


def disarm_alarms(context: ActionContext, event: ops.ActionEvent) -> None:
    _, facts = context.observe()
    members, urls = context.workload.maintenance, list_urls(demand_view(facts))
    replays = facts.settings.engine == "etcd"
    if replays:  # also before: a member may restart, or this action end, between the calls
        members.save_applied_index(urls)
    count = members.disarm_alarms(urls)
    if replays:
        members.save_applied_index(urls)
    if count:
        context.reconciler.wake("an alarm may be back", ALARM_BACK_S)
    event.set_results({"count": str(count), "output": f"{count} alarm(s) disarmed"})


def check_consistency(context: ActionContext, event: ops.ActionEvent) -> None:
    """Compare a hash over the data of all members at one revision."""
    _, facts = context.observe()
    view = demand_view(facts)
    demand_filled(facts)
    silent = [name_of(m) for m in view.members if not m.is_reachable]
    if silent:
        raise ActionRefused(f"{', '.join(silent)} does not answer, so not all can be compared")
    if apart := [m for m in view.members if not m.takes_part]:
        raise ActionRefused(f"{status.describe_absent(apart)}, so not all can be compared")
    members = context.workload.maintenance
    urls = {name_of(member): member.client_urls[0] for member in view.voters}
    for _ in range(HASH_TRIES):
        revision = min(members.read_revision(url) for url in urls.values())
        found = {name: hash_at(members, url, revision) for name, url in urls.items()}
        if len({(entry.compact_revision, entry.revision) for entry in found.values()}) == 1:
            break
        context.workload.host.sleep(1.0)
    else:
        raise ActionRefused("compactions keep coming between the answers: try again later")
    rows = {name: f"{entry.hash:08x}" for name, entry in sorted(found.items())}
    results = {"revision": str(revision), "hashes": json.dumps(rows)}
    if len(set(rows.values())) > 1:
        event.set_results({**results, "consistent": "false"})
        outcome = _replace_minority(context, view, rows)
        raise ActionRefused(
            f"the members differ at revision {revision}: {json.dumps(rows)}. {outcome}"
        )
    text = f"{len(rows)} member(s) are equal at revision {revision}"
    event.set_results({**results, "consistent": "true", "output": text})


def _replace_minority(context: ActionContext, view: ClusterView, hashes: Mapping[str, str]) -> str:
    """Have the members repaired that differ from a majority; return what follows."""
    ((usual, count),) = Counter(hashes.values()).most_common(1)
    if count <= len(hashes) // 2:
        return "No majority agrees, so nothing is repaired: restore a snapshot"
    minority = [voter for voter in view.voters if hashes[name_of(voter)] != usual]
    context.reconciler.publisher.write_diverged(voter.member_id for voter in minority)
    context.reconciler.wake("members were compared")
    return f"Replacing {', '.join(map(name_of, minority))}: see juju status"


def diagnose(context: ActionContext, event: ops.ActionEvent) -> None:
    _, facts = context.observe()
    if facts.settings.engine != "raftkv":
        raise ActionRefused(f"the engine {facts.settings.engine} keeps no record of its last day")
    params = event.load_params(DiagnoseParams)
    urls = list_urls(facts.view) if facts.view else []
    if not urls:
        raise ActionRefused("no member answers: see juju status")
    report = context.workload.maintenance.diagnose(urls, since=params.since, at=params.at)
    event.set_results({"output": limit_lines(report.splitlines())})


def pack_debug_bundle(context: ActionContext, event: ops.ActionEvent) -> None:
    _, facts = context.observe()
    report = status.describe(facts, decide(facts))
    texts = {
        "status.txt": f"{report.level.value}: {report.message}\n",
        "members.txt": "\n".join(map(str, facts.view.members)) if facts.view else "",
        "engine.txt": f"{facts.engine}\n",
        "plan.txt": f"{decide(facts)}\n",
        "settings.txt": f"{facts.settings}\n",
    }
    stamp = time.strftime("%Y-%m-%d-%H.%M.%S", time.gmtime())
    name = f"etcd-debug-{facts.unit.replace('/', '-')}-{stamp}.tar.gz"
    context.workload.host.pack_debug(HOME / name, texts)
    copy = say_copy(facts.unit, HOME / name)
    event.set_results({"path": str(HOME / name), "copy": copy})
    event.set_results({"command": copy["cmd"], "message": f"the archive is on {facts.unit}"})
