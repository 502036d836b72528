"""What passes on all changes over one connection, to standbys and archivers."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, cast

import pytest

from etcdwire.changes.rows import encode_rows, revision_of
from etcdwire.hot import encode_key_value
from etcdwire.http import grpc
from kvclient import Client, Unavailable
from kvclient.archive import changes
from kvclient.archive.changes import ANSWER_S, pull_changes
from raftkv.api.access import Caller
from raftkv.api.services import UNARY
from raftkv.replica.state.standby import StandbyCommand, StandbyOp, encode_standby
from tests.kit.one_member import OneMember
from tests.kit.strict_server import StrictServer

METHODS = {method.path: method for method in UNARY}


class Standby(OneMember):
    """Also the client and the connection to it."""

    endpoint = "http://standby"
    limits_s: tuple[float, float | None]
    """Of the last call: for a silence, and for all of it."""

    def fill(self, value: bytes) -> None:
        """Make a copy of a primary at revision 3, which has one key."""
        self.apply(encode_standby(StandbyCommand(StandbyOp.BEGIN)))
        rows = [
            (revision << 21, encode_key_value(b"k", 2, revision, revision - 1, value, 0))
            for revision in (2, 3)
        ]
        number = self.machine.state.standby.number
        last = StandbyCommand(StandbyOp.COMPLETE, number, rows=encode_rows(rows), revision=3)
        assert isinstance(self.apply(encode_standby(last)), tuple)

    def dial(self) -> Standby:
        return self

    def metadata(self) -> tuple[()]:
        return ()

    def stream(
        self, path: bytes, body: bytes, timeout_s: float, _: object, until_s: float | None = None
    ) -> Iterator[bytes]:
        self.limits_s = timeout_s, until_s
        answer = self.call_bytes(METHODS[path], body, Caller())
        while self.later:
            self.run_later()
        assert answer.body is not None
        yield answer.body

    def close(self) -> None:
        pass


def test_a_new_copy_ends_it_even_if_it_was_made_between_two_answers() -> None:
    """It may be of another history: who goes on has to compare."""
    standby = Standby()
    standby.fill(b"old")
    answers = pull_changes(cast(Client, cast(Any, standby)), 2)
    assert [revision_of(row) for row in next(answers)[1]] == [2, 3]
    assert not next(answers)[1]
    standby.fill(b"new")
    with pytest.raises(Unavailable, match="made a new copy"):
        next(answers)


def test_an_answer_may_take_as_long_as_parts_of_it_arrive() -> None:
    """On a slow link a large revision would be given up at each attempt."""
    standby = Standby()
    standby.fill(b"large")
    next(pull_changes(cast(Client, cast(Any, standby)), 2))
    assert standby.limits_s == (ANSWER_S, None)


@pytest.mark.parametrize("part_bytes", [0, 10])
def test_pings_are_no_parts_of_an_answer(monkeypatch: pytest.MonkeyPatch, part_bytes: int) -> None:
    """A proxy may send them for as long as the member behind it hangs."""
    monkeypatch.setattr(changes, "ANSWER_S", 0.2)
    part = grpc.frame(bytes(100))[:part_bytes]
    with (
        StrictServer(lambda line, stream_id: line.stall(stream_id, part)) as server,
        Client([server.url]) as client,
        pytest.raises(Unavailable, match="no answer within"),
    ):
        next(pull_changes(client, 2))
