"""The granted times of many leases."""

from __future__ import annotations

from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import decode, encode
from kvclient import Client, Unavailable
from kvclient.methods.lease_times import read_lease_times
from tests.kit.strict_server import Line, StrictServer

ANSWERS = {
    1: m.LeaseTimeToLiveResponse(ID=1, TTL=7, grantedTTL=9),
    2: m.LeaseTimeToLiveResponse(ID=2, TTL=-1, grantedTTL=5),
    3: m.LeaseTimeToLiveResponse(ID=3, TTL=-1),
}


class StoppedEtcdClient(Client):
    """Its leases run out, but an alarm keeps them from ending."""

    def call(self, path: bytes, request: Any, response: Any, **_: Any) -> Any:
        return ANSWERS[request.ID]

    def dial(self, timeout_s: float | None = None) -> Any:
        def unary_many(_path: bytes, bodies: Iterable[bytes], *_: object) -> list[bytes]:
            return [encode(ANSWERS[decode(m.LeaseTimeToLiveRequest, one).ID]) for one in bodies]

        return SimpleNamespace(unary_many=unary_many, close=lambda: None)


@pytest.mark.parametrize("asked", [(1, 2, 3), (2, 3, 1), (3, 1, 2)])
def test_a_lease_has_its_time_until_it_has_ended(asked: tuple[int, ...]) -> None:
    with StoppedEtcdClient("http://unused") as client:
        assert read_lease_times(client, asked) == {1: 9, 2: 5}


def limit_calls(calls_max: int) -> StrictServer:
    """As nginx: each connection but the first takes so many calls. Lease 1 lives a second, and so on."""
    answered: list[int] = []

    def behave(line: Line, stream_id: int) -> None:
        last_id = 2 * calls_max - 1 if line.number else 1
        if line.number and stream_id == max(last_id, 1):
            line.go_away(max(last_id, 0))
        if stream_id <= last_id:
            answered.append(len(answered) + 1)
            line.tell(
                stream_id, m.LeaseTimeToLiveResponse(ID=answered[-1], grantedTTL=answered[-1])
            )

    return StrictServer(behave, streams_max=4)


@pytest.mark.parametrize("calls_max", [1, 3, 4, 6, 8])
def test_more_leases_than_a_connection_takes_calls(calls_max: int) -> None:
    asked = range(1, 21)
    with limit_calls(calls_max) as proxy, Client(proxy.url) as client:
        assert read_lease_times(client, asked) == {lease_id: lease_id for lease_id in asked}


def test_a_connection_that_takes_no_call_ends_the_attempt() -> None:
    with limit_calls(0) as proxy, Client(proxy.url) as client:
        with pytest.raises(Unavailable, match="no more calls"):
            read_lease_times(client, (1, 2))
        assert len(proxy.lines) == 2
