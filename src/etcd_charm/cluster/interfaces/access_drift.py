"""Changes that somebody has made to the users, roles and authentication that the charm manages.

The charm restores what options and relations declare, and reports the rest. It never turns
authentication off because of a difference.

A certificate's user may be missing because a person deleted it, or because a restored snapshot predates it.
A deletion raises the auth revision. So the charm creates the user only if the revision and all names are
exactly as it saw them before the certificate was issued. In any other state the user counts as locked out.
"""

import hashlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from etcd_charm.cluster.ages import format_age, has_passed
from etcd_charm.cluster.clients import AuthHistory, ClientFacts
from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.damage import AccessRepair
from etcd_charm.cluster.facts import Access, Facts
from etcd_charm.cluster.interfaces.access import (
    OFF,
    describe_user,
    is_on,
    is_reserved,
    list_recorded,
)
from etcd_charm.cluster.interfaces.access_changes import AuthState, list_changes, list_edited_roles
from etcd_charm.cluster.notices import REPORTED_S
from etcd_charm.cluster.operations.tables import Work
from etcd_charm.cluster.steps import KeepAccess, Plan

RETRY_S: Final = 5
EDITS_MAX: Final = 3
"""A status has one line."""
HISTORY_CHARS: Final = 8192
"""Every hook reads the history from a databag. This holds some 300 states; the oldest give way."""


def find_expected(facts: Facts) -> Access | None:
    """Return the access that the cluster should have by now; `None` if there is nothing to check."""
    view, record = facts.view, facts.record
    if view is None or not view.has_quorum or view.standby is not None or view.is_fenced:
        return None
    if facts.is_dying or facts.forbids(Work.ACCESS_REPAIR):
        return None
    if record.cluster_id not in ("", f"{view.cluster_id:x}"):
        return None  # restored by hand: the record describes other data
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
    drift = [change.drift for change in changes if change.drift]
    locked_out_then = facts.record.auth_history.get(_digest(state))
    users = []
    for user in facts.clients.users:
        was_unknown = locked_out_then is not None and user.name not in locked_out_then
        if not user.keeps_roles:
            users.append(user)
        elif was_unknown and user.name not in state.users and user.roles:
            users.append(replace(user, is_newer_than_data=True))
            drift += [f"the data predates user {user.name}"] if expected.is_enabled else []
        else:
            # While auth was off, charms before 0.5.0 issued certificates without creating the user.
            has_existed = user.last_roles is not None or is_on(facts.record.access)
            roles = state.users.get(user.name, () if has_existed else None)
            users.append(replace(user, last_roles=roles))
    return replace(
        facts.clients,
        users=tuple(users),
        auth_history=_extend_history(facts, state),
        drift=tuple(dict.fromkeys(drift)),
        edited_roles=tuple(list_edited_roles(state)) if expected.is_enabled else (),
    )


def _digest(state: AuthState) -> str:
    content = (state.revision, sorted(state.users), sorted(state.roles))
    return hashlib.sha256(repr(content).encode()).hexdigest()[:16]


def _extend_history(facts: Facts, state: AuthState) -> AuthHistory:
    history = dict(facts.record.auth_history)
    if state.revision:
        issued = (user.name for user in facts.clients.users if user.keeps_roles)
        missing = {*issued, *facts.clients.users_gone} - state.users.keys()
        locked_out = sorted(name for name in missing if not is_reserved(name))
        history.setdefault(_digest(state), tuple(locked_out))
    while len(repr(history)) > HISTORY_CHARS:
        del history[next(iter(history))]
    return history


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
