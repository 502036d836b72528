"""Random calls to the Lock and Election services: who wins, who waits, and what observers see.

A call may wait for others, so each has a thread. After every step both servers have the same keys,
and their calls the same answers.
"""

from __future__ import annotations

import random
import threading
from typing import Any, Final, NamedTuple

from etcdwire import messages as m
from etcdwire import messages_lock as ml
from etcdwire.protobuf import Message, decode, encode
from kvclient import Client, RequestError, Unavailable
from tests.differential.comparison import Difference, settle

_LOCK: Final = b"/v3lockpb.Lock/"
_ELECTION: Final = b"/v3electionpb.Election/"
_WAYS: Final = (
    "lock", "unlock", "campaign", "campaign", "proclaim", "resign", "leader", "observe",
    "write", "delete", "revoke", "give up",
)  # fmt: skip
LEASES: Final = (7201, 7202, 7203, 7204)
PATIENT_S: Final = 10.0
QUIET_S: Final = 0.05
"""What would differ has come by then."""


class Step(NamedTuple):
    """What somebody does."""

    way: str
    name: bytes
    lease: int
    value: bytes
    number: int
    """Of the call that is given up, counted from the last one."""

    @property
    def key(self) -> bytes:
        """The candidate's."""
        return b"%b/%x" % (self.name, self.lease)


def make_steps(seed: int, length: int) -> list[Step]:
    """So many steps; a lease that was revoked goes on being used."""
    chance = random.Random(seed)
    names = (b"c%d/a" % seed, b"c%d/b" % seed)
    return [
        Step(
            chance.choice(_WAYS), chance.choice(names), chance.choice(LEASES),
            chance.choice((b"", b"1", b"%d" % number)), chance.randrange(1, 6),
        )
        for number in range(length)
    ]  # fmt: skip


class Asked:
    """One call under way."""

    def __init__(self, side: Side, path: bytes, request: Message, answer: type[Message]) -> None:
        self._side = side
        self._connection = side.client.dial()
        self.bodies: list[Any] = []
        self.end: str | None = None
        self.is_given_up = False
        arguments = path, encode(request), answer
        self._thread = threading.Thread(target=self._follow, args=arguments, daemon=True)
        self._thread.start()

    def _follow(self, path: bytes, request: bytes, answer: type[Message]) -> None:
        try:
            for body in self._connection.stream(path, request, 6 * PATIENT_S):
                self.bodies.append(self._side.normalise(decode(answer, body)))
            self.end = "done"
        except RequestError as error:
            self.end = error.message.rpartition(": ")[2]
        except (Unavailable, OSError, ValueError) as error:  # perhaps it was given up
            self.end = repr(error)

    def give_up(self) -> None:
        """Whatever comes of it."""
        self.is_given_up = True
        self._connection.close()

    @property
    def state(self) -> Any:
        """What is known of it now."""
        return None if self.is_given_up else [list(self.bodies), self.end]


class Side:
    """One of the servers."""

    def __init__(self, url: str, seed: int) -> None:
        self.client = Client([url], timeout_s=PATIENT_S)
        self._prefix = b"c%d/" % seed
        self.calls: list[Asked] = []
        for lease in LEASES:
            request = m.LeaseGrantRequest(600, lease)
            path = b"/etcdserverpb.Lease/LeaseGrant"
            self.client.call(path, request, m.LeaseGrantResponse, is_write=True)
        self._base = self.client.put("base", "")

    def close(self) -> None:
        """Leave nothing behind."""
        for call in self.calls:
            call.give_up()
        for lease in self.client.lease_list():
            self.client.lease_revoke(lease)
        self.client.delete_prefix(self._prefix)
        self.client.close()

    def normalise(self, found: Message | None) -> Any:
        """Revisions count from the beginning."""
        if isinstance(found, m.KeyValue):
            revisions = found.create_revision - self._base, found.mod_revision - self._base
            return [repr(found.key), repr(found.value), *revisions, found.version, found.lease]
        if isinstance(found, ml.LeaderResponse):
            return self.normalise(found.kv)
        if isinstance(found, ml.CampaignResponse) and found.leader is not None:
            return [repr(found.leader.key), found.leader.rev - self._base, found.leader.lease]
        return repr(found.key) if isinstance(found, ml.LockResponse) else type(found).__name__

    @property
    def state(self) -> list[Any]:
        """All keys, then each call."""
        rows = self.client.get_entries(self._prefix)
        keys = [[repr(e.key), repr(e.value), e.revision - self._base, e.lease] for e in rows]
        return [keys, *(call.state for call in self.calls)]

    def _has_waited(self, step: Step, created: int) -> bool:
        request = m.RangeRequest(step.name + b"/", step.name + b"0", revision=created)
        return self.client.range(request).count > 1

    def do(self, step: Step) -> None:
        """Take one step, which may leave a call that waits."""
        client, key, lease = self.client, step.key, step.lease
        entry = client.get_entry(key)
        created = entry.create_revision if entry is not None else self._base
        leader = ml.LeaderKey(step.name, key, created, lease)
        calls: dict[str, tuple[bytes, Message, type[Message]]] = {
            "lock": (_LOCK + b"Lock", ml.LockRequest(step.name, lease), ml.LockResponse),
            "unlock": (_LOCK + b"Unlock", ml.UnlockRequest(key), ml.UnlockResponse),
            "campaign": (
                _ELECTION + b"Campaign",
                ml.CampaignRequest(step.name, lease, step.value),
                ml.CampaignResponse,
            ),
            "proclaim": (
                _ELECTION + b"Proclaim", ml.ProclaimRequest(leader, step.value), ml.ProclaimResponse
            ),
            "resign": (_ELECTION + b"Resign", ml.ResignRequest(leader), ml.ResignResponse),
            "leader": (_ELECTION + b"Leader", ml.LeaderRequest(step.name), ml.LeaderResponse),
            "observe": (_ELECTION + b"Observe", ml.LeaderRequest(step.name), ml.LeaderResponse),
        }  # fmt: skip
        is_same = step.way == "lock" or (entry is not None and entry.value == step.value)
        if (
            step.way in ("lock", "campaign")
            and entry
            and is_same
            and self._has_waited(step, created)
        ):
            return  # here such a call writes its key when it wins
        if step.way in calls:
            self.calls.append(Asked(self, *calls[step.way]))
        elif step.way == "write" and entry is not None:
            client.put(key, step.value, lease=lease)
        elif step.way == "delete":
            client.delete(key)
        elif step.way == "revoke" and lease == LEASES[0] and lease in client.lease_list():
            client.lease_revoke(lease)
        elif step.way == "give up" and len(self.calls) >= step.number:
            self.calls[-step.number].give_up()


def compare_candidates(theirs: str, ours: str, seed: int, length: int) -> Difference | None:
    """The first difference, or None."""
    sides = Side(theirs, seed), Side(ours, seed)
    try:
        for number, step in enumerate(make_steps(seed, length)):
            for side in sides:
                side.do(step)
            states = _settle(*sides)
            if states[0] != states[1]:
                return Difference(seed, number, step, *states)
    finally:
        for side in sides:
            side.close()
    return None


def _settle(theirs: Side, ours: Side) -> tuple[list[Any], list[Any]]:
    def read() -> tuple[list[Any], list[Any]]:
        for first, second in zip(theirs.calls, ours.calls, strict=True):
            # Without its key nobody can win: etcd lets a campaign go on.
            if first.state == [[], None] and second.end == "session is expired":
                first.give_up()
                second.give_up()
        return theirs.state, ours.state

    return settle(read, QUIET_S, PATIENT_S)
