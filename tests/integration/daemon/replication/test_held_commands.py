"""What a standby's leader holds back for its store's disk never comes behind what its successor does."""

from __future__ import annotations

import signal
from contextlib import closing
from pathlib import Path

import pytest

from etcdwire.http import grpc
from etcdwire.own_services import standby as api
from etcdwire.protobuf import encode
from kvclient import Client, RequestError, Unavailable
from kvclient.archive.phases import read_status
from kvclient.connections.connection import request_headers
from raftkv.backend.environment import Environment
from raftkv.backend.schema import Table
from tests.integration.daemon.replication.test_standby import standby_of
from tests.kit.servers import Cluster, Process
from tests.kit.waiting import wait_for
from tests.kit.wire import Wire

pytestmark = pytest.mark.long

BACKLOG_BYTES = 10_000


def phase_of(client: Client) -> str:
    status = read_status(client)
    assert status is not None
    return status.phase


def is_holding(member: Process) -> bool:
    """Else a standby refuses the write at once."""
    with Client([member.client_url], timeout_s=1) as client:
        with pytest.raises((RequestError, Unavailable)) as raised:
            client.delete("nothing")
        return "standby" not in str(raised.value)


@pytest.mark.parametrize("has_hung", [False, True])
def test_a_promotion_does_not_outlast_the_leader_that_held_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, has_hung: bool
) -> None:
    """The next leader lets a primary go on that was stopped: then both clusters would take writes."""
    with Cluster("raftkv", tmp_path) as primary, primary.client() as source:
        monkeypatch.setenv("BACKLOG_BYTES", str(BACKLOG_BYTES))
        with standby_of(primary, tmp_path / "standby", 3) as standby:
            former, other, _ = standby.members
            assert former.process is not None
            here, there = (standby.client([one.client_url]) for one in (former, other))
            with here, there, closing(Wire(former.client_url)) as wire:
                wait_for(lambda: phase_of(here) == "following", 30, "it follows")
                standby.lead(former)
                former_id = here.status().leader_id
                with closing(
                    Environment(standby.directory / former.name / "member/store")
                ) as store:
                    store.count_written(Table.ROWS)  # takes the lock that the flush thread needs
                    while not is_holding(former):
                        source.put("k", bytes(BACKLOG_BYTES))
                    headers = request_headers(b"http", b"x", api.SERVICE + b"Promote", ())
                    body = grpc.frame(encode(api.PromoteRequest(force=True)))
                    stream = wire.session.streams[wire.session.request(headers, body, end=True)]
                    wire.flush()
                    assert is_holding(former)
                    if has_hung:
                        former.process.send_signal(signal.SIGSTOP)
                        wait_for(
                            lambda: there.status().leader_id not in (0, former_id),
                            20,
                            "another one",
                        )
                    else:
                        standby.lead(other)
                former.process.send_signal(signal.SIGCONT)
                while not stream.is_ended:
                    wire.receive()
                assert stream.headers[b"grpc-status"] != b"0"
                wait_for(lambda: not is_holding(former), 20, "its store has caught up")
                assert phase_of(here) == "following"
