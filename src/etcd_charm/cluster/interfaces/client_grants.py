"""Access for applications on the endpoint `etcd-client`.

Each asks for the keys below a prefix and shows a client certificate. The certificate's common name
becomes a user with a role on that prefix only. The certificate itself is trusted, never who signed
it: an authority could sign any name.

The Juju leader decides and records. Who has a grant keeps it when a later request is at odds with
it. Units trust what is recorded, as long as users count.
"""

from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import Final

from etcd_charm.cluster.clients import ClientGrant, UserSpec
from etcd_charm.cluster.facts import Facts, MemberId
from etcd_charm.cluster.interfaces.access import is_reserved
from etcd_charm.cluster.interfaces.client_messages import Asked, Refusal
from etcd_charm.cluster.settings import Settings
from etcdwire.data_classes import frozen

ROLE: Final = "etcd-client:"
"""Begins the name of a user's own role; the user's name follows."""
SHARED_PREFIX: Final = "/rollingops/"
"""Keys by which units of several applications take turns: `charmlibs-rollingops` has them there."""

INCOMPLETE: Final = 4001
UNREADABLE: Final = 4002
UNFIT: Final = 4003
TAKEN: Final = 4004
SWITCHED_OFF: Final = 4005
NOT_UNDERSTOOD: Final = 5001
OVERLAPPING: Final = 5002


@frozen
class ClientRequest:
    """One request of a related application, with what its secret holds."""

    relation_id: int
    application: str
    asked: Asked
    user: str = ""
    """The common name of its certificate."""
    certificate: str = ""
    signer: str = ""
    """The common name of who signed it."""
    flaw: Refusal | None = None
    """What is wrong with the request by itself."""

    def to_grant(self) -> ClientGrant:
        """Return what is recorded once it is granted."""
        return ClientGrant(
            self.relation_id,
            self.asked.request_id,
            self.user,
            self.asked.prefix,
            self.certificate,
        )


@frozen
class Verdict:
    """A request, and why it is refused; `None` for a grant."""

    request: ClientRequest
    refusal: Refusal | None


def keep_standing(request: ClientRequest, standing: Iterable[ClientGrant]) -> ClientRequest:
    """Return a request with what it was granted for, as long as its secret cannot be read."""
    if request.flaw is None or request.flaw.code != UNREADABLE:
        return request
    for grant in standing:
        present = (grant.relation_id, grant.request_id, grant.prefix)
        if present == (request.relation_id, request.asked.request_id, request.asked.prefix):
            return replace(request, user=grant.user, certificate=grant.certificate, flaw=None)
    return request


def decide_grants(
    requests: Iterable[ClientRequest],
    standing: Iterable[ClientGrant],
    taken: Collection[str],
    settings: Settings,
) -> tuple[Verdict, ...]:
    """Judge all requests; grants that stand come first, then the oldest relations.

    `taken` are names of users that are somebody else's.
    """
    grants = tuple(standing)
    known = {identify(grant) for grant in grants}
    held = {(grant.relation_id, grant.prefix) for grant in grants}

    def rank(request: ClientRequest) -> tuple[bool, int, str]:
        is_new = identify(request.to_grant()) not in known
        return is_new, request.relation_id, request.asked.request_id

    off = _find_switch(settings)
    granted: list[ClientRequest] = []
    verdicts = []
    for request in sorted((keep_standing(asked, grants) for asked in requests), key=rank):
        is_new = rank(request)[0]
        refusal = request.flaw or off
        if (request.relation_id, request.asked.prefix) not in held:
            refusal = refusal or _refuse_reserved(request.asked.prefix, settings)
        refusal = refusal or _find_clash(request, granted, taken, is_new=is_new)
        if refusal is None:
            granted.append(request)
        verdicts.append(Verdict(request, refusal))
    return tuple(verdicts)


def identify(grant: ClientGrant) -> tuple[int, str, str, str]:
    """Return what makes a grant the same after its certificate was renewed."""
    return grant.relation_id, grant.request_id, grant.user, grant.prefix


def _find_switch(settings: Settings) -> Refusal | None:
    """Return the option without which a certificate would open every key."""
    if not settings.tls:
        return Refusal(
            SWITCHED_OFF, "etcd serves plain http", "set the option tls of etcd to true"
        )
    if not settings.auth_enabled:
        return Refusal(
            SWITCHED_OFF,
            "etcd has its users switched off, so a certificate would open every key",
            "set the option auth-enabled of etcd to true",
        )
    if settings.engine == "etcd" and settings.enable_v2:
        return Refusal(
            SWITCHED_OFF,
            "etcd serves version 2, which knows nothing of users",
            "set the option enable-v2 of etcd to false",
        )
    return None


def find_reserved(prefix: str, settings: Settings) -> str:
    """Return a reserved prefix that shares keys with this one; empty if none does."""
    reserved = settings.reserved_prefixes
    return next((one for one in reserved if one.startswith(prefix) or prefix.startswith(one)), "")


def _refuse_reserved(prefix: str, settings: Settings) -> Refusal | None:
    if reserved := find_reserved(prefix, settings):
        return Refusal(
            OVERLAPPING,
            f"prefix {prefix!r} overlaps the reserved {reserved!r}",
            "ask for another prefix, or change the option reserved-prefixes of etcd",
        )
    return None


def _find_clash(
    request: ClientRequest,
    granted: Collection[ClientRequest],
    taken: Collection[str],
    *,
    is_new: bool,
) -> Refusal | None:
    others = [other for other in granted if other.relation_id != request.relation_id]
    is_taken = is_reserved(request.user) or request.user in taken
    if is_taken or any(other.user == request.user for other in others):
        return Refusal(
            TAKEN,
            f"another user of etcd is called {request.user!r}",
            "give the client certificate another common name",
        )
    # OpenSSL looks for a signer by name, ignoring case, and would take one for the other. What an
    # earlier charm has granted in another case stays: the names may differ in other parts.
    for other in granted:
        pairs = ((request.user, other.signer), (request.signer, other.user))
        is_alike = any(a.lower() == b.lower() if is_new else a == b for a, b in pairs)
        if request.user != other.user and is_alike:
            return Refusal(
                TAKEN,
                f"its certificate is called like the signer of another's ({other.application}), or "
                "the other way round",
                "give the client certificate another common name",
            )
    prefix = request.asked.prefix
    for other in others:
        if _is_overlapping(prefix, other.asked.prefix):
            return Refusal(
                OVERLAPPING,
                f"prefix {prefix!r} overlaps {other.asked.prefix!r} of {other.application}",
                "relate the application again with another prefix",
            )
    return None


def _is_overlapping(one: str, other: str) -> bool:
    if one.startswith(SHARED_PREFIX) and other.startswith(SHARED_PREFIX):
        return False
    return one.startswith(other) or other.startswith(one)


def list_limited_users(grants: Iterable[ClientGrant]) -> tuple[UserSpec, ...]:
    """Return the users of grants, each with all its prefixes."""
    prefixes: dict[str, set[str]] = {}
    for grant in grants:
        prefixes.setdefault(grant.user, set()).add(grant.prefix)
    return tuple(
        UserSpec(user, f"{ROLE}{user}", tuple(sorted(prefixes[user]))) for user in sorted(prefixes)
    )


def list_untrusting(facts: Facts, fingerprints: frozenset[str]) -> tuple[str, ...]:
    """Return the units that serve and do not show yet that they trust these certificates."""
    answering: set[MemberId] = set()
    if facts.view is not None:
        answering = {member.member_id for member in facts.view.members if member.is_reachable}
    shown = {peer.unit: peer.client_trust for peer in facts.peers if peer.member_id in answering}
    shown[facts.unit] = facts.shown.client_trust
    return tuple(sorted(unit for unit, trusted in shown.items() if not fingerprints <= trusted))
