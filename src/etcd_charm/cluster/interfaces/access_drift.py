"""Changes that somebody has made to the users, roles and authentication that the charm manages.

The charm restores what options and relations declare, and reports the rest. It never turns
authentication off because of a difference.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from etcd_charm.cluster.ages import format_age, has_passed
from etcd_charm.cluster.clients import ClientFacts
from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.damage import AccessRepair
from etcd_charm.cluster.facts import Access, Facts
from etcd_charm.cluster.interfaces.access import OFF, describe_user, is_on, list_recorded
from etcd_charm.cluster.interfaces.access_changes import AuthState, list_changes, list_edited_roles
from etcd_charm.cluster.steps import KeepAccess, Plan

REPORTED_S: Final = 86_400
RETRY_S: Final = 5
EDITS_MAX: Final = 3
"""A status has one line."""


def find_expected(facts: Facts) -> Access | None:
    """Return the access that the cluster should have by now; `None` if there is nothing to check."""
    view, record = facts.view, facts.record
    if view is None or not view.has_quorum or view.standby is not None or view.is_fenced:
        return None
    if facts.is_dying or record.restore or record.rebuild:
        return None
    if record.cluster_id not in ("", f"{view.cluster_id:x}"):
        return None  # restored by hand: nobody has deleted the users that this data lacks
    if not is_on(record.access) and record.access not in ("", OFF):
        return None
    is_enforced = facts.settings.has_auth and is_on(record.access)
    recorded = set(list_recorded(record.access)) if is_enforced else set()
    users = tuple(
        user for user in facts.clients.users if user.keeps_roles or describe_user(user) in recorded
    )
    return Access(is_enforced, users, adds_issued=False) if is_enforced or users else None


def compare(facts: Facts, expected: Access, state: AuthState) -> ClientFacts:
    """Return the facts about clients, with what the cluster's users and roles show."""
    changes = sorted(list_changes(state, expected), key=lambda one: one.verb != "auth enable")
    users = []
    for user in facts.clients.users:
        # While auth was off, charms before 0.5.0 issued certificates without creating the user.
        has_existed = user.last_roles is not None or is_on(facts.record.access)
        roles = state.users.get(user.name, () if has_existed else None)
        users.append(replace(user, last_roles=roles) if user.keeps_roles else user)
    return replace(
        facts.clients,
        users=tuple(users),
        drift=tuple(dict.fromkeys(change.drift for change in changes if change.drift)),
        edited_roles=tuple(list_edited_roles(state)) if expected.is_enabled else (),
    )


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
    """Report the changes that stay, and for a day the last one that the charm has undone."""
    repair = facts.record.access_repair
    if repair is not None and not has_passed(REPORTED_S, repair.at_s, facts.now_s):
        age = format_age(facts.now_s - repair.at_s)
        yield Code.ACCESS_RESTORED.report(f"restored access {age} ago ({repair.drift})")
    for edit in facts.clients.edited_roles[:EDITS_MAX]:
        yield Code.ROLE_EDITED.report(edit)
    if more := facts.clients.edited_roles[EDITS_MAX:]:
        yield Code.ROLE_EDITED.report(f"and {len(more)} more edits of roles")


def _summarise(drift: Sequence[str]) -> str:
    return drift[0] + (f", and {len(drift) - 1} more" if drift[1:] else "")
