"""Full disks in a standby: who has one, and when no more changes are taken."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftkv.api.v2.members import encode_peer_members
from raftkv.server.following import follower, room
from raftkv.server.following.course import LargeRevisions
from raftkv.server.following.proposals import NotAppliedError
from raftkv.server.following.room import Room, ask_room
from raftkv.server.following.status import Progress
from raftkv.server.settings.following import FollowSettings
from raftkv.values import Member, MemberId, Membership
from tests.kit.one_member import OneMember
from tests.unit.raftkv.server.following.test_proposals import Leader


@contextmanager
def serve_peer(state: str) -> Iterator[str]:
    member = OneMember()
    member.is_disk_full = state != "room"

    class Answers(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if state != "silent":
                self.send_response_only(200)
                self.send_header("X-Etcd-Cluster-Id", "2" if state == "foreign" else "1")
                self.end_headers()
                self.wfile.write(encode_peer_members(member))

    with HTTPServer(("127.0.0.1", 0), Answers) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            yield f"http://127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        ("room full full", Room(("m2", "m3"), has_quorum=False)),
        ("full room room", Room(("m1",))),
        ("full room silent", Room(("m1",), has_quorum=False)),
        ("room room foreign", Room()),
        ("room learner", Room()),
    ],
)
def test_each_voter_tells_of_its_own_disk(
    states: str, expected: Room, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(room, "ANSWER_S", 60)
    leader: Any = Leader()
    leader.cluster_id, leader.is_disk_full = 1, states.startswith("full")
    with ExitStack() as stack:
        members = []
        for number, state in enumerate(states.split(), 1):
            url = stack.enter_context(serve_peer(state))
            members.append(Member(MemberId(number), f"m{number}", (url,), (), state == "learner"))
        leader.membership = Membership({member.member_id: member for member in members})
        assert ask_room(leader, lambda: None) == expected


@pytest.mark.parametrize("who_has_room", ["nobody", "the others", "the leader, a moment later"])
def test_a_full_leader_takes_changes_only_where_there_is_room(
    who_has_room: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(follower, "ROOM_RETURNS_S", 0)
    leader: Any = Leader()
    leader.is_disk_full, leader.term = True, 0

    def ask() -> Room:
        leader.is_disk_full = not who_has_room.startswith("the leader")
        return Room(("m1",), who_has_room == "the others")

    settings, spool = FollowSettings(("http://p",)), tmp_path / "copy"
    made = follower.Follower(leader, settings, spool, Progress(0), LargeRevisions(), ask_room=ask)
    course: Any = SimpleNamespace(take=lambda *_: [b"rows"])
    backlog: Any = SimpleNamespace(stop=None, changes=lambda: [(1, [])])
    is_taken = who_has_room != "nobody"
    with nullcontext() if is_taken else pytest.raises(NotAppliedError, match="disk is full"):
        made._take(course, backlog)
    assert bool(leader.waiting) == is_taken
