"""Changes that somebody has made to the users, roles and authentication that the charm manages.

The operator's own users and roles stay, and the charm never turns authentication off because of a
difference.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from etcd_charm.cluster.ages import format_age, has_passed
from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.damage import AccessRepair
from etcd_charm.cluster.facts import Access, Facts
from etcd_charm.cluster.interfaces.access import describe_user, is_on, list_recorded
from etcd_charm.cluster.steps import KeepAccess, Plan

REPORTED_S: Final = 86_400
RETRY_S: Final = 5


def find_expected(facts: Facts) -> Access | None:
    """Return the access that the cluster should have by now; `None` if there is nothing to check."""
    view, record = facts.view, facts.record
    if view is None or not view.has_quorum or view.standby is not None or view.is_fenced:
        return None
    if facts.is_dying or record.restore or record.rebuild:
        return None
    if not facts.settings.has_auth or not is_on(record.access):
        return None
    recorded = set(list_recorded(record.access))
    users = tuple(user for user in facts.clients.users if describe_user(user) in recorded)
    return Access(is_enabled=True, users=users)


def add_repair(facts: Facts, plan: Plan) -> Plan:
    """Have the Juju leader restore what is missing before anything else, whatever ails its own member."""
    if not facts.is_leader or not facts.clients.drift or not (access := find_expected(facts)):
        return plan
    repair = AccessRepair(facts.now_s, _summarise(facts.clients.drift))
    steps = (KeepAccess(access), *plan.steps)
    return replace(plan, steps=steps, app=replace(plan.app, access_repair=repair))


def list_problems(facts: Facts) -> Iterator[Condition]:
    """Report a difference that still exists."""
    if facts.clients.drift:
        text = f"restoring access: {_summarise(facts.clients.drift)}"
        yield Code.ACCESS_CHANGED.report(text, retry_after_s=RETRY_S)


def list_notes(facts: Facts) -> Iterator[Condition]:
    """Report a repair for a day: clients may have had too much access before it."""
    repair = facts.record.access_repair
    if repair is not None and not has_passed(REPORTED_S, repair.at_s, facts.now_s):
        age = format_age(facts.now_s - repair.at_s)
        yield Code.ACCESS_RESTORED.report(f"restored access {age} ago ({repair.drift})")


def _summarise(drift: Sequence[str]) -> str:
    return drift[0] + (f", and {len(drift) - 1} more" if drift[1:] else "")
