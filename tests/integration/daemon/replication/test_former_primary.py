"""After a planned promotion the former primary shows no key as if it were the latest."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire import messages_lock as ml
from etcdwire.protobuf import Message, encode
from kvclient import Client, RequestError
from tests.integration.daemon.replication.test_standby import (
    standby_command,
    standby_of,
    wait_equal,
)
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

RANGE_STREAM = b"/etcdserverpb.KV/RangeStream"
CAMPAIGN = b"/v3electionpb.Election/Campaign"
READS: dict[bytes, Message] = {
    b"/etcdserverpb.KV/Range": m.RangeRequest(b"a"),
    RANGE_STREAM: m.RangeRequest(b"a"),
    b"/etcdserverpb.KV/Txn": m.TxnRequest([m.Compare(key=b"a")]),
    b"/etcdserverpb.Lease/LeaseTimeToLive": m.LeaseTimeToLiveRequest(5),
    b"/etcdserverpb.Lease/LeaseLeases": m.LeaseLeasesRequest(),
    b"/v3electionpb.Election/Leader": ml.LeaderRequest(b"office"),
    b"/v3electionpb.Election/Observe": ml.LeaderRequest(b"office"),
}


@dataclass
class Former:
    client: Client
    candidate: Future[ml.CampaignResponse]
    """Waited for its turn when the other cluster took over."""

    def ask(self, path: bytes, request: Message) -> bytes:
        """The first message of the answer."""
        with closing(self.client.dial()) as connection:
            return next(iter(connection.stream(path, encode(request), self.client.timeout_s, ())))


@pytest.fixture(scope="module")
def former(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Former]:
    directory: Path = tmp_path_factory.mktemp("former")
    with (
        ThreadPoolExecutor(1) as threads,
        Cluster("raftkv", directory) as primary,
        primary.client() as source,
        primary.client() as waiting,
        standby_of(primary, directory / "standby") as standby,
        standby.client() as client,
    ):

        def campaign(by: Client) -> ml.CampaignResponse:
            request = ml.CampaignRequest(b"office", by.lease_grant(600).lease_id, b"me")
            return by.call(CAMPAIGN, request, ml.CampaignResponse, is_write=True)

        source.put("a", "old")
        campaign(source)
        candidate = threads.submit(campaign, waiting)
        wait_for(lambda: len(source.get_prefix("office/")) == 2, 10, "the second one waits")
        wait_equal(client, source)
        assert standby_command(standby, "promote") == 0
        client.put("a", "new")
        client.delete_prefix("office/")
        yield Former(source, candidate)


@pytest.mark.parametrize("path", READS)
def test_a_linearizable_read_is_sent_on(former: Former, path: bytes) -> None:
    with pytest.raises(RequestError, match="took over from this cluster"):
        former.ask(path, READS[path])


def test_a_serializable_stream_shows_what_there_was(former: Former) -> None:
    request = m.RangeRequest(b"a", serializable=True)
    assert b"old" in former.ask(RANGE_STREAM, request)


def test_who_waits_for_its_turn_is_sent_on(former: Former) -> None:
    with pytest.raises(RequestError, match="took over from this cluster"):
        former.candidate.result(timeout=10)
