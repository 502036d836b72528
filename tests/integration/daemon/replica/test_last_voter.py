"""From two voters to one: the removed member stays for as long as its vote may be needed."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from raftkv.log.wal import Wal
from raftkv.member_ids import cluster_id_of
from raftkv.replica.codecs.batch import encode_batch
from raftkv.replica.effects import Persist
from raftkv.replica.members.membership import encode_change
from raftkv.server.disks.directory.data_dir import create_files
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

pytestmark = pytest.mark.long


def found_with_removal(cluster: Cluster, member: Process, *, is_committed: bool) -> None:
    """Write the files of a member whose log ends with the removal of the one named "removed"."""
    config = check(flags.read(member.arguments[member.arguments.index("--name") :], {}))
    founders = [
        replace(one, is_learner=one.name == "learner") for one in config.founding_members()
    ]
    named = {one.name: one for one in founders}
    create_files(config, cluster_id_of(founders), named[member.name].member_id, founders)
    change = encode_change(MembershipChange(MembershipChangeKind.REMOVE, named["removed"]))
    index = Index(cluster.size + 1)
    entry = Entry(Term(2), index, EntryKind.MEMBERSHIP, encode_batch(0, 0, 0, [change]))
    hard_state = HardState(Term(2), NO_MEMBER, index if is_committed else Index(cluster.size))
    with closing(Wal.open(config.wal_dir)[0]) as wal:
        wal.write([Persist(1, hard_state, [entry], None, must_sync=True)])
        wal.sync()


@pytest.mark.parametrize("learners", [[], ["learner"]])
def test_a_last_voter_that_has_lost_the_commit_of_the_removal_leads_again(
    tmp_path: Path, learners: list[str]
) -> None:
    cluster = Cluster("raftkv", tmp_path, size=2 + len(learners))
    cluster.make_members(["last", "removed", *learners])
    last, removed, *_ = cluster.members
    for member in cluster.members:
        found_with_removal(cluster, member, is_committed=member is not last)
    try:
        for member in cluster.members[1:]:
            member.start()
        wait_for(lambda: "the last voter confirms" in removed.log.read_text(), 20, "it stays")
        if learners:
            wait_for(lambda: "refused us" in removed.log.read_text(), 20, "the learner answers")
            assert "refused us: removed" not in removed.log.read_text()
        last.start()
        assert removed.process is not None
        assert removed.process.wait(60) == 0
        with cluster.client([last.client_url]) as client:
            client.put(b"k", b"v")
            assert sorted(member.name for member in client.member_list()) == ["last", *learners]
    finally:
        cluster.kill()
