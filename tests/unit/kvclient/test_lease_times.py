"""The granted times of many leases."""

from __future__ import annotations

from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import decode, encode
from kvclient import Client
from kvclient.methods.lease_times import read_lease_times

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
