"""Choosing the steps that restore the charm's own lost records. All other facts rest on those."""

from collections.abc import Iterator

from etcd_charm.cluster import steps
from etcd_charm.cluster.identity import Identity, KnownMember
from etcdwire.data_classes import frozen


@frozen
class Records:
    """Where the records disagree with the machine or with Juju. The defaults need no step."""

    known: KnownMember | None = None
    lacks_account: bool = False
    returned_storage: str = ""
    candidates: tuple[tuple[str, Identity | None], ...] = ()
    """If the state file names no home: each possible one and its member, the likeliest first."""
    foreign: tuple[str, Identity | None, str] | None = None
    """If the token file does not name this cluster: the home, its member, and that token."""
    unrecorded_certificates: str = ""


def decide_recovery(records: Records) -> Iterator[steps.Recovery | steps.RecordIssued]:
    """Yield the next steps. A token is judged only once the data's home is known."""
    known = records.known
    if records.lacks_account:
        yield steps.CreateAccount()
    if records.returned_storage:
        yield steps.RelinkStorage(records.returned_storage)
    elif known and (homes := [home for home, ids in records.candidates if ids == known.identity]):
        yield steps.RewriteState(homes[0], known)
    elif known and records.foreign:
        home, identity, token = records.foreign
        if known.owns(identity, token):
            yield steps.RewriteToken(home, known.token)
    if records.unrecorded_certificates:
        yield steps.RecordIssued(records.unrecorded_certificates)
