"""A standby's leader dies in a promotion, just before a raftkvd answers it: one cluster takes writes."""

from __future__ import annotations

import os
import signal
import threading
from pathlib import Path

import pytest

from etcdwire.own_services import standby as api
from kvclient import RequestError, Unavailable
from kvclient.archive.phases import read_part
from tests.integration.daemon.replication.test_standby import (
    standby_command,
    takes_writes,
    wait_equal,
)
from tests.kit.servers import Cluster, Process
from tests.kit.switchboard import Switchboard
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


def kill_in_call(leader: Process, board: Switchboard, primary: Cluster, call: bytes) -> None:
    """Begin a promotion, in which the primary carries out this call and the leader never hears of it."""
    assert leader.process is not None
    pid, phase = leader.process.pid, "retired" if call == b"Retire" else "handing-over"

    def freeze(sent: bytes) -> bool:
        if api.SERVICE + call in sent and leader.process and leader.process.pid == pid:
            os.kill(pid, signal.SIGSTOP)
            os.waitid(os.P_PID, pid, os.WSTOPPED)
        return False

    board.switch(primary.endpoints[0], freeze)
    with primary.client() as source, primary.client([leader.client_url]) as client:

        def promote() -> None:
            request = api.PromoteRequest()
            with pytest.raises(Unavailable):
                client.call(api.SERVICE + b"Promote", request, api.PromoteResponse, is_write=True)

        asking = threading.Thread(target=promote)
        asking.start()
        try:
            wait_for(lambda: read_part(source).phase == phase, 20, f"the primary is {phase}")
        finally:
            leader.kill()
            asking.join()


@pytest.mark.parametrize("size", [1, 3])
def test_a_stop_ends_and_a_retirement_is_completed(size: int, tmp_path: Path) -> None:
    (tmp_path / "standby").mkdir()
    with (
        Cluster("raftkv", tmp_path) as primary,
        Switchboard(primary.endpoints[0]) as board,
        Cluster("raftkv", tmp_path / "standby", size, ("--follow", board.url)) as standby,
        primary.client() as source,
        standby.client() as client,
    ):
        leader = standby.members[-1]
        standby.wait_published()
        for call, goes_on in ((b"HandOver", source), (b"Retire", client)):
            source.put("a", call)
            wait_equal(client, source)
            standby.lead(leader)
            wait_for(lambda: not standby_command(standby, "promote", "--dry-run"), 60, "it may")
            kill_in_call(leader, board, primary, call)
            if size == 1:
                leader.start()
            wait_for(lambda c=goes_on: takes_writes(c), 60, "one goes on")
            if size > 1:
                leader.start()
            standby.wait_healthy()
        assert client.get("a") == b"Retire"
        client.put("a", "2")
        with pytest.raises(RequestError, match="took over"):
            source.put("a", "3")
