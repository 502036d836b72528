"""Reading history from an etcd that puts requests for progress off until the next change."""

from __future__ import annotations

import math
import time

import pytest

from etcdwire import messages as m
from kvbackup.revert.live_history import read_changes
from kvclient import Client
from kvclient.watches import ALL_WATCHES
from tests.kit.strict_server import Line, StrictServer

pytestmark = pytest.mark.long

HEADER = m.ResponseHeader(revision=9)


class DeferringEtcd:
    """A watch from an earlier revision is behind for a while. A request for progress that comes then
    waits for a change, and later ones are ignored. No change comes.
    """

    def __init__(self, version: str, behind_s: float) -> None:
        self._version, self._behind_s = version, behind_s
        self._ready_s: dict[Line, float] = {}

    def behave(self, line: Line, stream_id: int) -> None:
        request = line.watches.get(stream_id)
        if request is None:
            is_status = line.paths[stream_id].endswith(b"/Status")
            status = m.StatusResponse(HEADER, self._version)
            line.tell(stream_id, status if is_status else m.MemberListResponse(HEADER))
        elif request.create_request:
            behind_s = self._behind_s if request.create_request.start_revision else 0
            self._ready_s[line] = time.monotonic() + behind_s
        elif time.monotonic() >= self._ready_s[line]:
            created = m.WatchResponse(HEADER, created=True)
            line.tell(stream_id, created, m.WatchResponse(HEADER, ALL_WATCHES))
        else:
            self._ready_s[line] = math.inf


@pytest.mark.parametrize(("version", "behind_s"), [("3.4.30", 0.1), ("3.5.12", 0.5)])
def test_the_history_of_a_key_without_changes_ends(version: str, behind_s: float) -> None:
    with (
        StrictServer(DeferringEtcd(version, behind_s).behave) as server,
        Client([server.url], timeout_s=10) as client,
    ):
        assert not list(read_changes(client, b"a", b"", 2, HEADER.revision))
