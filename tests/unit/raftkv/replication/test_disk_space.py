"""Full disks in a standby: who has one, and when no more changes are taken."""

from __future__ import annotations

import math
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdwire.messages import ResponseHeader
from raftkv.api.admission import Mode
from raftkv.replication import replicator
from raftkv.replication.disk_space import DiskSpace, ask_disks
from raftkv.replication.full_copy import LargeRevisions
from raftkv.replication.proposals import NotAppliedError, Proposals
from raftkv.replication.settings import FollowSettings
from raftkv.replication.state import State
from raftkv.replication.tasks import Replication
from raftkv.server.peers import disk_query
from raftkv.server.peers.url_file import PeerUrlsFile
from raftkv.values import Member, MemberId, Membership
from tests.kit.one_member import OneMember
from tests.unit.raftkv.replication import test_proposals

LEADER_FULL = DiskSpace(("m1",), has_quorum=False)
OTHERS_FULL = DiskSpace(("m2", "m3"), has_quorum=False)


class Leader(test_proposals.Leader):
    name = "m1"
    peer_context = None
    url_file = PeerUrlsFile("")
    is_disk_full = False

    @property
    def mode(self) -> Mode:
        return Mode.DISK_FULL if self.is_disk_full else Mode.NORMAL

    def probe_full_disk(self) -> bool:
        return self.is_disk_full


@pytest.fixture(autouse=True)
def without_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replicator, "ROOM_RETURNS_S", 0)
    monkeypatch.setattr(replicator, "ROOM_HOLDS_S", math.inf)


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
                self.wfile.write(member.api.http.v2.members.encode_peer_members())

    with HTTPServer(("127.0.0.1", 0), Answers) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            yield f"http://127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        ("room full full", DiskSpace(("m2", "m3"), has_quorum=False)),
        ("full room room", DiskSpace(("m1",))),
        ("full room silent", DiskSpace(("m1",), has_quorum=False)),
        ("room room foreign", DiskSpace()),
        ("room learner", DiskSpace()),
    ],
)
def test_each_voter_tells_of_its_own_disk(
    states: str, expected: DiskSpace, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(disk_query, "ANSWER_S", 60)
    leader: Any = Leader()
    leader.cluster_id, leader.is_disk_full = 1, states.startswith("full")
    with ExitStack() as stack:
        members = []
        for number, state in enumerate(states.split(), 1):
            url = stack.enter_context(serve_peer(state))
            members.append(Member(MemberId(number), f"m{number}", (url,), (), state == "learner"))
        leader.membership = Membership({member.member_id: member for member in members})
        assert ask_disks(leader, partial(disk_query.is_disk_full, leader)) == expected


def test_changes_do_not_wait_for_a_frozen_member(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(disk_query, "ANSWER_S", None)
    leader: Any = Leader()
    leader.cluster_id, leader.is_disk_full = 1, False
    with socket.create_server(("127.0.0.1", 0)) as frozen, serve_peer("room") as url:
        urls = url, f"http://127.0.0.1:{frozen.getsockname()[1]}", url
        members = [Member(MemberId(n), f"m{n}", (one,), ()) for n, one in enumerate(urls, 1)]
        leader.membership = Membership({member.member_id: member for member in members})
        assert (
            ask_disks(leader, partial(disk_query.is_disk_full, leader), is_brief=True)
            == DiskSpace()
        )


def test_no_question_keeps_a_member_from_ending() -> None:
    """Python waits for all threads but daemons, and a loop that has stopped answers nobody."""
    askers: list[threading.Thread] = []

    def note_asker(*_: object) -> None:
        askers.append(threading.current_thread())

    leader: Any = Leader()
    leader.cluster_id, leader.probe_full_disk = 1, note_asker
    with serve_peer("room") as url:
        members = [Member(MemberId(n), f"m{n}", (url,), ()) for n in (1, 2)]
        leader.membership = Membership({member.member_id: member for member in members})
        ask_disks(leader, note_asker)
    assert [one.daemon for one in askers if one is not threading.current_thread()] == [True]


def make_replicator(leader: Any, folder: Path, answers: list[DiskSpace]) -> replicator.Replicator:
    settings, ask = FollowSettings(("http://127.0.0.1:1",)), partial(answers.pop, 0)
    replication = Replication(State.begin(0))
    return replicator.Replicator(
        leader, settings, replication, folder / "copy", LargeRevisions(), ask
    )


@pytest.mark.parametrize(
    ("own_disk", "answers", "taken", "problem"),
    [
        ("full", [LEADER_FULL, LEADER_FULL], 0, "disk is full: free"),
        ("full", [DiskSpace(("m1",))], 3, ""),
        ("full", [LEADER_FULL, DiskSpace()], 3, ""),
        ("room", [OTHERS_FULL, OTHERS_FULL], 2, "disk is full on m2, m3: free"),
        ("room", [OTHERS_FULL, DiskSpace(("m2",))], 3, ""),
        ("room", [DiskSpace(has_quorum=False)], 3, ""),
    ],
)
def test_changes_are_taken_only_while_a_majority_has_room(
    own_disk: str, answers: list[DiskSpace], taken: int, problem: str, tmp_path: Path
) -> None:
    leader: Any = Leader()
    leader.is_disk_full, leader.term = own_disk == "full", 0
    leader.replicated = OneMember().replicated
    made = make_replicator(leader, tmp_path, list(answers))
    session: Any = SimpleNamespace(revision=1, take=lambda *_: [bytes(1 << 20)] * 3)
    backlog: Any = SimpleNamespace(stop=None, changes=lambda: [(1, [])])
    with pytest.raises(NotAppliedError, match=problem) if problem else nullcontext():
        made._apply(session, backlog)
    assert len(leader.waiting) == taken


def test_no_snapshot_is_fetched_for_a_full_majority(tmp_path: Path) -> None:
    made = make_replicator(Leader(), tmp_path, [OTHERS_FULL, OTHERS_FULL])
    with pytest.raises(NotAppliedError, match="disk is full on m2, m3"):
        made._copy("there is no complete copy", ResponseHeader())


@pytest.mark.parametrize("answers", [[OTHERS_FULL] * 5 + [DiskSpace()], [LEADER_FULL] * 2])
def test_a_copy_waits_only_for_the_disks_of_others(
    answers: list[DiskSpace], tmp_path: Path
) -> None:
    leader: Any = Leader()
    left = list(answers)
    made = make_replicator(leader, tmp_path, left)
    made._submit_copied(Proposals(leader), bytes(3 << 20))
    assert (left, len(leader.waiting), made._replication.state.error) == ([], 1, "")
