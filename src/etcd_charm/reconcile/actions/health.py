"""Actions that report the state of the unit and the cluster."""

import json
from collections.abc import Sequence

import ops

from etcd_charm.cluster import status
from etcd_charm.cluster.code_aliases import ALIASES
from etcd_charm.cluster.conditions import Condition, Level
from etcd_charm.cluster.facts import name_member
from etcd_charm.cluster.plan import decide
from etcd_charm.reconcile.actions.context import ActionContext, ActionRefused


def check_health(context: ActionContext, event: ops.ActionEvent) -> None:
    juju, facts = context.probe()
    if not facts.is_leader:  # the leader checks at every look
        facts = context.reconciler.observer.add_access(facts)
        if facts.clients.drift:
            context.reconciler.publisher.wake_peers("access has changed")
    context.reconciler.describe((juju, facts))  # the status then needs no second probe
    report = status.describe_service(facts, decide(facts))
    lines, failing = [], set(map(name_member, facts.internal_errors))
    for member in facts.view.members if facts.view else ():
        word = "without room to write" if member.is_full else "healthy"
        word = "answering with internal errors" if member.name in failing else word
        word = word if member.takes_part else status.CUT_OFF
        word = "stalled in a log sync" if member.is_unsound else word
        word = word if member.is_reachable else "unreachable"
        role = " (learner)" if member.is_learner else ""
        urls = ",".join(member.client_urls) or "no client address yet"
        lines.append(f"member {member.member_id:x} {member.name} is {word}{role}: {urls}")
    is_healthy = report.level is Level.ACTIVE
    message = report.message.removeprefix("(leader) ")
    lines.append(message)
    event.set_results({"output": "\n".join(lines), "healthy": str(is_healthy).lower()})
    if not is_healthy:
        raise ActionRefused(message)


def list_conditions(context: ActionContext, event: ops.ActionEvent) -> None:
    reconciler = context.reconciler
    reports = {"unit": reconciler.describe().unit}
    if context.charm.unit.is_leader() and (whole := reconciler.describe().app):
        reports["app"] = whole
    rows = {scope: _list_rows(report.conditions) for scope, report in reports.items()}
    texts = {scope: "\n".join(map(_format_condition, rows[scope])) for scope in rows}
    event.set_results({**texts, "json": json.dumps(rows)})


def _list_rows(conditions: Sequence[Condition]) -> list[dict[str, str]]:
    aliases = [
        _describe_condition(one) | {"code": ALIASES[one.code], "alias-of": str(one.code)}
        for one in conditions
        if one.code in ALIASES
    ]
    return [*map(_describe_condition, conditions), *aliases]


def _describe_condition(condition: Condition) -> dict[str, str]:
    return {
        "code": str(condition.code),
        "level": condition.level.value,
        "message": condition.message,
        "remedy": condition.remedy or condition.code.general_remedy,
    }


def _format_condition(row: dict[str, str]) -> str:
    line = f"{row['level']} [{row['code']}] {row['message']}"
    if "alias-of" in row:
        return f"{line}\n  An alias of {row['alias-of']}."
    return f"{line}\n  {row['remedy']}" if row["remedy"] else line
