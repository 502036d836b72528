"""How the members in a race reach their primary."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, TypeVar, cast

from etcdwire import messages as m
from etcdwire.protobuf import Message, decode
from kvclient import Client, RequestError, Unavailable
from raftkv.replica.state.standby import Phase
from raftkv.replication.proposals import NotAppliedError, Proposals
from raftkv.replication.session import ReplicaPosition, ReplicationSession
from raftkv.replication.source import TIMEOUT_S
from raftkv.replication.state import State
from raftkv.replication.tasks import Replication
from tests.simulation.promotions.replicated import Member
from tests.simulation.promotions.scheduler import (
    KilledError,
    Task,
)

if TYPE_CHECKING:
    from tests.simulation.promotions.races import Race

STOPS = (b"/Alarm", b"/HandOver", b"/Retire")
R = TypeVar("R", bound=Message)
T = TypeVar("T")


class Link(Client):
    """Calls to the primary. A request may still arrive when its sender has given up."""

    def __init__(self, race: Race) -> None:
        super().__init__("http://primary")
        self._race = race

    def call(self, path: bytes, request: Message, response: type[R], **_: Any) -> R:
        ask = partial(self._race.ask_primary, path, request, response)
        if isinstance(request, m.AlarmRequest):
            self._race.note_alarm(request)
        return self.send(ask, is_decisive=path.endswith(STOPS))

    def dial(self, timeout_s: float | None = None) -> Any:
        """For the ends of alarms, which arrive together."""

        def unary_many(path: bytes, bodies: Sequence[bytes], *_: object) -> list[object]:
            ask = partial(self._race.ask_primary, path, response=m.AlarmResponse)
            requests = [decode(m.AlarmRequest, body) for body in bodies]
            for request in requests:
                self._race.note_alarm(request)
            return self.send(lambda: [ask(one) for one in requests], is_decisive=True)

        return SimpleNamespace(unary_many=unary_many, close=lambda: None)

    def send(self, ask: Callable[[], T], *, is_decisive: bool = False) -> T:
        scheduler, answers = self._race.scheduler, list[T | RequestError]()
        hold_share = self._race.decisive_share * is_decisive

        def arrive() -> None:
            try:
                answer: T | RequestError = ask()
            except RequestError as error:
                answer = error
            if is_decisive:
                self._race.write()
                if scheduler.chance.random() < 0.3:
                    scheduler.hurry()
            scheduler.soon(partial(answers.append, answer), task.pace_s, hold_share)

        task = cast(Task, scheduler.task)
        if task.is_killed:
            raise KilledError
        if not is_decisive and scheduler.chance.random() < 0.7:  # more seeds in the same time
            return ask()
        scheduler.soon(arrive, task.pace_s, hold_share)
        if not scheduler.wait(lambda: answers, TIMEOUT_S):
            raise Unavailable("no answer in time", is_ambiguous=True)
        self._race.was_decisive = is_decisive
        if isinstance(answers[0], RequestError):
            raise answers[0]
        return answers[0]


class Reader:
    """Stands for ``Replicator``: it brings changes, and the primary is never replaced."""

    def __init__(self, race: Race, member: Member, replication: Replication) -> None:
        self._race, self._target = race, member
        self._is_over = replication.stopped.is_set
        replication.send(State.changes_applied)
        replication.send(State.verified, replication.state.epoch)

    def run(self) -> None:
        scheduler, term = self._race.scheduler, self._target.term
        ours, theirs = self._target.replicated, self._race.primary.machine.state.kv
        while scheduler.wait(lambda: self._is_over() or ours.kv.revision < theirs.revision):
            if self._is_over() or ours.standby.phase != Phase.FOLLOWING:
                return
            header = m.ResponseHeader(1, revision=theirs.revision)
            session = ReplicationSession(ReplicaPosition(ours.standby, ours.kv.revision), header)
            try:
                for command in session.take(1, list(theirs.history(session.revision))):
                    made = Proposals(cast(Any, self._target), term=term)
                    made.submit(command)
                    made.finish()
            except NotAppliedError:
                scheduler.sleep(0.5)
