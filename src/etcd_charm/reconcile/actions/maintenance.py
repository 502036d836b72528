"""Actions for maintenance: compaction, defragmentation, alarms, consistency, support bundle."""

import json
import time
from collections import Counter
from collections.abc import Callable, Mapping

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
    read_revision,
    read_text,
    say_copy,
)

HASH_TRIES = 5
"""A compaction between two members' answers makes them incomparable; then all are asked again."""
ALARM_BACK_S = 25
"""NOSPACE comes back with the next write. The watch, which asks every 20 s, may not have seen it end."""


class MaintenanceActions:
    """Actions that keep a cluster well."""

    def __init__(self, context: ActionContext) -> None:
        self.context = context

    def list_work(self) -> dict[str, Callable[[ops.ActionEvent], None]]:
        """Return the actions by name."""
        return {
            "compact": self._compact,
            "defrag": self._defrag,
            "alarm-list": self._list_alarms,
            "alarm-disarm": self._disarm,
            "check-consistency": self._check_consistency,
            "diagnose": self._diagnose,
            "debug": self._debug,
        }

    def _compact(self, event: ops.ActionEvent) -> None:
        revision = read_revision(event)
        _, facts = self.context.observe()
        demand_filled(facts)
        view = demand_view(facts)
        if view.is_fenced:
            raise ActionRefused(f"nothing was compacted: this cluster {status.FENCED}")
        urls = list_urls(view)
        physical = bool(event.params.get("physical", False))
        revision = self.context.workload.maintenance.compact(urls, revision, physical=physical)
        event.set_results({"output": f"compacted revision {revision}", "revision": str(revision)})

    def _defrag(self, event: ops.ActionEvent) -> None:
        """One member after the other, the leader last, each only while all are healthy."""
        _, facts = self.context.observe()
        view = demand_view(facts)
        chosen = self._choose(event, view)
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
            before, after = self.context.workload.maintenance.defragment(member.client_urls[0])
            lines.append(f"{name_of(member)}: {format_size(before)} -> {format_size(after)}")
            event.log(lines[-1])
            view = demand_view(self.context.observe()[1])
        event.set_results({"output": "\n".join(lines)})

    def _choose(self, event: ops.ActionEvent, view: ClusterView) -> list[MemberView]:
        wanted = read_text(event, "member")
        if wanted:
            return [find_member(view, wanted)]
        started = [member for member in view.members if member.client_urls]
        return sorted(started, key=lambda m: (m.member_id == view.leader_id, m.name))

    def _list_alarms(self, event: ops.ActionEvent) -> None:
        _, facts = self.context.observe()
        alarms = demand_view(facts).alarms
        event.set_results(
            {"count": str(len(alarms)), "output": "\n".join(alarms) or "no alarm is raised"}
        )

    def _disarm(self, event: ops.ActionEvent) -> None:
        _, facts = self.context.observe()
        members, urls = self.context.workload.maintenance, list_urls(demand_view(facts))
        replays = facts.settings.engine == "etcd"
        if replays:  # also before: a member may restart, or this action end, between the calls
            members.save_applied_index(urls)
        count = members.disarm_alarms(urls)
        if replays:
            members.save_applied_index(urls)
        if count:
            self.context.reconciler.wake("an alarm may be back", ALARM_BACK_S)
        event.set_results({"count": str(count), "output": f"{count} alarm(s) disarmed"})

    def _check_consistency(self, event: ops.ActionEvent) -> None:
        """Compare a hash over the data of all members at one revision."""
        _, facts = self.context.observe()
        view = demand_view(facts)
        demand_filled(facts)
        silent = [name_of(m) for m in view.members if not m.is_reachable]
        if silent:
            raise ActionRefused(f"{', '.join(silent)} does not answer, so not all can be compared")
        if apart := [m for m in view.members if not m.takes_part]:
            raise ActionRefused(f"{status.describe_absent(apart)}, so not all can be compared")
        members = self.context.workload.maintenance
        urls = {name_of(member): member.client_urls[0] for member in view.voters}
        for _ in range(HASH_TRIES):
            revision = min(members.read_revision(url) for url in urls.values())
            found = {name: hash_at(members, url, revision) for name, url in urls.items()}
            if len({(entry.compact_revision, entry.revision) for entry in found.values()}) == 1:
                break
            self.context.workload.sleep(1.0)
        else:
            raise ActionRefused("compactions keep coming between the answers: try again later")
        rows = {name: f"{entry.hash:08x}" for name, entry in sorted(found.items())}
        results = {"revision": str(revision), "hashes": json.dumps(rows)}
        if len(set(rows.values())) > 1:
            event.set_results({**results, "consistent": "false"})
            outcome = self._replace_minority(view, rows)
            raise ActionRefused(
                f"the members differ at revision {revision}: {json.dumps(rows)}. {outcome}"
            )
        text = f"{len(rows)} member(s) are equal at revision {revision}"
        event.set_results({**results, "consistent": "true", "output": text})

    def _replace_minority(self, view: ClusterView, hashes: Mapping[str, str]) -> str:
        """Have the members repaired that differ from a majority; return what follows."""
        ((usual, count),) = Counter(hashes.values()).most_common(1)
        if count <= len(hashes) // 2:
            return "No majority agrees, so nothing is repaired: restore a snapshot"
        minority = [voter for voter in view.voters if hashes[name_of(voter)] != usual]
        self.context.reconciler.report_diverged(voter.member_id for voter in minority)
        return f"Replacing {', '.join(map(name_of, minority))}: see juju status"

    def _diagnose(self, event: ops.ActionEvent) -> None:
        _, facts = self.context.observe()
        if facts.settings.engine != "raftkv":
            raise ActionRefused(
                f"the engine {facts.settings.engine} keeps no record of its last day"
            )
        since, at = read_text(event, "since"), read_text(event, "at")
        urls = list_urls(facts.view) if facts.view else []
        if not urls:
            raise ActionRefused("no member answers: see juju status")
        text = self.context.workload.maintenance.diagnose(urls, since=since or "24h", at=at)
        event.set_results({"output": limit_lines(text.splitlines())})

    def _debug(self, event: ops.ActionEvent) -> None:
        _, facts = self.context.observe()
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
        self.context.workload.pack_debug(HOME / name, texts)
        event.set_results({"path": str(HOME / name), "copy": say_copy(facts.unit, HOME / name)})
