"""A primary that is lost while its snapshot is imported: the real follower, on a member in this process."""

from __future__ import annotations

import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any, cast

import pytest

from raftkv.api.host import Waiter
from raftkv.server.following.course import LargeRevisions
from raftkv.server.following.follower import Follower
from raftkv.server.following.room import Room
from raftkv.server.following.status import Progress
from raftkv.server.settings.following import FollowSettings
from tests.kit.one_member import OneMember
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

ASKED = 'grpc_server_started_total{grpc_method="Changes"[^}]*}'


class HeldImport(OneMember):
    """Applies no row of a copy until it may. It is its own event loop."""

    def __init__(self) -> None:
        super().__init__()
        self.loop = self
        self.has_begun, self.may_go_on = threading.Event(), threading.Event()

    def call_soon_threadsafe(self, callback: Callable[..., None], *arguments: object) -> None:
        callback(*arguments)

    def propose(self, command: bytes, waiter: Waiter) -> None:
        if self.machine.standby.source_id:
            self.has_begun.set()
            self.may_go_on.wait()
        super().propose(command, waiter)


@pytest.mark.parametrize("history", ["whole", "compacted"])
def test_changes_that_were_read_meanwhile_are_kept(history: str, tmp_path: Path) -> None:
    host = HeldImport()
    with Cluster("raftkv", tmp_path) as primary, primary.client() as source:
        revision = source.put("a", "1")
        if history == "compacted":
            source.compact(revision)
        settings, member = FollowSettings(tuple(primary.endpoints)), primary.members[0]
        follower = Follower(
            cast(Any, host),
            settings,
            tmp_path / "spool",
            Progress(0),
            LargeRevisions(),
            ask_room=Room,
        )
        follower.start()
        try:
            wait_for(host.has_begun.is_set, 60, "the snapshot is here")
            last = source.put("a", "2")
            asked = member.read_metric(ASKED)
            wait_for(lambda: member.read_metric(ASKED) >= asked + 2, 60, "the change was read")
            primary.kill()
            host.may_go_on.set()
            wait_for(lambda: host.machine.kv.revision == last, 20, "the change is applied")
        finally:
            follower.stop()
            host.may_go_on.set()
            primary.start_members()  # else a last call waits for its timeout
            follower.join()
