"""Users, roles and permissions that the charm maintains.

The Juju leader keeps users, roles and the switch as they should be, and records what it did.
`access_drift` compares that record with the cluster. Users come before the switch, so that no client that has a
certificate is shut out when auth goes on in a running cluster.

Plain http has no certificates. So auth goes off before the first member speaks it, and comes on
again when the last one speaks TLS. Otherwise it goes off when no unit lets in a certificate of
`etcd-client` any more: without users such a certificate would open every key.

So would a certificate for a role that may do less. A standby has the users of its primary, maybe none.
So members let such certificates in only while users are known to count, and a cluster stops to let them
in before it begins to follow.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, Literal

from etcd_charm.cluster.clients import UserSpec
from etcd_charm.cluster.facts import Access, DataState, Facts, StandbyView
from etcd_charm.cluster.settings import Settings
from etcd_charm.cluster.steps import KeepAccess
from etcdwire.data_classes import frozen

ROOT: Final = "root"
ALL_KEYS: Final = "all-keys"
"""The role that reads and writes every key."""
READ_ALL_KEYS: Final = "read-all-keys"
"""The role that reads every key. It is created when a user first needs it."""
ALL_KEY_ROLES: Mapping[str, Literal["read", "readwrite"]] = {
    ALL_KEYS: "readwrite",
    READ_ALL_KEYS: "read",
}
"""The built-in roles, and their permission on every key."""
EVERY_KEY = b"\0"
"""As beginning and as end: from the first key on, without an end."""
OFF: Final = "off"
UNKNOWN: Final = "unknown"
"""Recorded before the switch is turned, and for data that came with one of its own, as a snapshot does."""
NO_USERS: Final = "on  without "
"""Recorded after a restore by hand. Unlike `UNKNOWN`, it creates a certificate's user only on evidence."""
GUARDED: Final = "guarded"
"""Recorded for a standby whose primary has users, and auth on."""


@frozen
class AccessDecision:
    """What the leader does about access in this hook, and what it records if that succeeds."""

    step: KeepAccess | None = None
    record: str | None = None


def describe_access(access: Access) -> str:
    """Return the text that stands for users, roles and the switch."""
    if not access.is_enabled:
        return OFF
    users = ",".join(map(describe_user, sorted(access.users, key=_by_name)))
    return f"on {users} without {','.join(sorted(access.gone))}"


def _by_name(user: UserSpec) -> str:
    return user.name


def describe_user(user: UserSpec) -> str:
    """Return a user with its role, and a mark of the prefixes that it is limited to."""
    if not user.prefixes:
        return f"{user.name}={user.role}"
    mark = hashlib.sha256("\0".join(user.prefixes).encode()).hexdigest()[:12]
    return f"{user.name}={user.role}#{mark}"


def is_on(record: str) -> bool:
    """Whether a record says that auth is on."""
    return record.startswith("on ")


def is_reserved(name: str) -> bool:
    """Whether a name is one of those that the charm itself gives to users."""
    return name == ROOT or name.startswith(("db-", "proxy-"))


def is_user(record: str, name: str) -> bool:
    """Whether somebody of that name is let in: as a user, or because there are none."""
    if not is_on(record):
        return True
    return name in {user.partition("=")[0] for user in list_recorded(record)}


def is_limited_user(record: str, user: UserSpec) -> bool:
    """Whether a user has its own role, on its own prefixes."""
    return is_on(record) and describe_user(user) in list_recorded(record)


def list_deleted(record: str) -> frozenset[str]:
    """Return the users that were deleted when auth was last seen to."""
    return frozenset(record.partition(" without ")[2].split(",")) - {""}


def list_recorded(record: str) -> list[str]:
    """Return the users in a record, as `describe_user` writes them."""
    return record.removeprefix("on ").partition(" without ")[0].split(",")


def choose_access(facts: Facts) -> Access:
    """Return what should be: auth only where every member speaks TLS to clients."""
    view = facts.view
    urls = [url for member in view.members for url in member.client_urls] if view else []
    has_tls = bool(urls) and all(url.startswith("https://") for url in urls)
    is_enabled = facts.settings.auth_enabled and facts.settings.tls and has_tls
    adds_issued = not is_on(facts.record.access)
    return Access(is_enabled, facts.clients.users, facts.clients.users_gone, adds_issued)


def decide_access(facts: Facts) -> AccessDecision:
    """Return the step of the Juju leader, if what is recorded is not what should be."""
    may_adopt = facts.engine.data in (DataState.FOREIGN, DataState.UNKNOWN)
    if facts.is_leader and may_adopt and not facts.is_cluster_known:
        # Recorded with the claim: by the time of `adopt-data` another unit may lead.
        return AccessDecision(record=None if facts.record.access == UNKNOWN else UNKNOWN)
    if not facts.is_leader or facts.view is None or not facts.view.has_quorum:
        return AccessDecision()
    if facts.view.standby is not None:
        return _decide_for_standby(facts, facts.view.standby)
    if is_about_to_follow(facts):
        return AccessDecision(record=None if facts.record.access == UNKNOWN else UNKNOWN)
    access = choose_access(facts)
    wanted = describe_access(access)
    if wanted == (facts.record.access or OFF):
        return AccessDecision()
    if not access.is_enabled and facts.settings.auth_enabled and facts.settings.tls:
        return AccessDecision()  # on its way to TLS: nothing to take back, nothing to give yet
    if awaits_distrust(facts):
        return AccessDecision()
    if knows_users(facts.record.access) != access.is_enabled and facts.record.access != UNKNOWN:
        # The hook that turns the switch may fail afterwards. No later one may then take the former
        # record for the truth, because the option is what it was.
        return AccessDecision(record=UNKNOWN)
    return AccessDecision(KeepAccess(access), wanted)


def _decide_for_standby(facts: Facts, standby: StandbyView) -> AccessDecision:
    """It takes no changes, and has the users of its primary: they are seen to afterwards.

    One in plain http keeps its record, because any other would restart its members with TLS.
    """
    if not standby.has_auth and not must_serve_tls(facts.settings, facts.record.access):
        return AccessDecision()
    record = GUARDED if standby.has_auth else UNKNOWN
    return AccessDecision(record=None if facts.record.access == record else record)


def is_about_to_follow(facts: Facts) -> bool:
    """Whether users are to count, and those of another cluster will take the place of these."""
    view = facts.view
    if not (facts.is_to_follow and facts.settings.has_auth) or view is None:
        return False
    if view.follow_problem:  # it may have keys of version 2, which no revision shows
        return False
    return view.has_quorum and view.is_empty and view.standby is None and not view.is_promoted


def knows_users(record: str) -> bool:
    """Whether a record says that each client may do what its user may, and nothing else."""
    return is_on(record) or record == GUARDED


def awaits_distrust(facts: Facts) -> bool:
    """Whether auth stays on because a unit still trusts a certificate that is for one user only."""
    if facts.settings.has_auth or not facts.is_leader or not is_on(facts.record.access):
        return False
    # A leaver serves to its end with the files that it has.
    others = (*facts.peers, *facts.leavers)
    return bool(facts.shown.client_trust) or any(peer.client_trust for peer in others)


def must_serve_tls(settings: Settings, record: str) -> bool:
    """Whether members speak TLS to clients: until auth is off, whatever the option `tls` says.

    Plain http has no certificates that name users. With auth on it would lock out every client,
    and this charm, which then could not switch auth off any more.
    """
    return settings.tls or record not in ("", OFF)


def list_users(
    consumers: Iterable[str],
    issued: Iterable[tuple[str, str]],
    limited: Iterable[UserSpec] = (),
) -> tuple[UserSpec, ...]:
    """Return the users of related applications and of the certificates that were handed out.

    Of several certificates of one name, the last one says the role.
    """
    users = {user.name: user for user in limited}
    users.update({name: UserSpec(name, ALL_KEYS) for name in consumers})
    users.update(
        {name: UserSpec(name, role or ALL_KEYS, keeps_roles=True) for name, role in issued}
    )
    return tuple(users[name] for name in sorted(users))


def list_role_changes(
    before: Mapping[str, Sequence[str]], after: Mapping[str, Sequence[str]]
) -> list[str]:
    """Return a line for each user whose roles differ, given the roles by user."""
    lines = []
    for name in sorted({*before, *after} - {ROOT}):
        old, new = set(before.get(name, ())), set(after.get(name, ()))
        if old and not new:
            lines.append(f"{name} loses all access (had {_join(old)})")
        elif old != new:
            lines.append(f"{name} gets {_join(new)} (had {_join(old)})")
    return lines


def describe_roles(issued: str, present: Sequence[str]) -> str:
    """Return a user's roles in the cluster, and the certificate's own if that differs."""
    text = _join(present) if present else "locked out: no role"
    return text if list(present) == [issued] else f"{text} (issued with role {issued})"


def _join(roles: Iterable[str]) -> str:
    names = ",".join(sorted(roles))
    return f"role {names}" if names else "no role"
