"""From two voters to one: the removed member stays for as long as its vote may be needed."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from raftkv.log.wal import Wal
from raftkv.replica.codecs.batch import encode_batch
from raftkv.replica.effects import Persist
from raftkv.replica.members.membership import encode_change
from raftkv.server.disks.data_dir import found_cluster
from raftkv.server.settings import flags
from raftkv.server.settings.config import check
from raftkv.values import (
    NO_MEMBER,
    Entry,
    EntryKind,
    HardState,
    Index,
    MembershipChange,
    MembershipChangeKind,
    Term,
)
from tests.kit.servers import Cluster, Process
from tests.kit.waiting import wait_for


def found_with_removal(member: Process, removed: Process, *, is_committed: bool) -> None:
    config = check(flags.read(member.arguments[member.arguments.index("--name") :], {}))
    found_cluster(config)
    gone = next(one for one in config.founding_members() if one.name == removed.name)
    change = encode_change(MembershipChange(MembershipChangeKind.REMOVE, gone))
    entry = Entry(Term(2), Index(3), EntryKind.MEMBERSHIP, encode_batch(0, 0, 0, [change]))
    hard_state = HardState(Term(2), NO_MEMBER, Index(3 if is_committed else 2))
    with closing(Wal.open(config.wal_dir)[0]) as wal:
        wal.write([Persist(1, hard_state, [entry], None, must_sync=True)])
        wal.sync()


def test_a_last_voter_that_has_lost_the_commit_of_the_removal_leads_again(tmp_path: Path) -> None:
    cluster = Cluster("raftkv", tmp_path, size=2)
    cluster.make_members(["last", "removed"])
    last, removed = cluster.members
    found_with_removal(last, removed, is_committed=False)
    found_with_removal(removed, removed, is_committed=True)
    try:
        removed.start()
        wait_for(lambda: "the last voter confirms" in removed.log.read_text(), 20, "it stays")
        last.start()
        assert removed.process is not None
        assert removed.process.wait(60) == 0
        with cluster.client([last.client_url]) as client:
            client.put(b"k", b"v")
            assert [member.name for member in client.member_list()] == ["last"]
    finally:
        cluster.kill()
