"""A member notices damage to its own data, stops before it serves it, and says why."""

import itertools
import os
import shutil
import urllib.request

import pytest

from kvclient import KvClientError, Unavailable
from raftkv.backend.key_index import read_state
from raftkv.backend.schema import Table
from raftkv.server.disks.snapshots.writers import Writer
from raftkv.snapshot.export import reading
from raftkvctl.__main__ import run
from tests.integration.daemon.server.disks.test_lost_disks import (
    is_stored,
    read_reason,
    start_refused,
)
from tests.kit.bit_flips import Parts, flip, misdirect_lookups
from tests.kit.releases import unpack_release
from tests.kit.servers import SOURCES, Cluster
from tests.kit.waiting import wait_for

WITHOUT_CHECKSUMS = "6cec0a17"
VALUE = b"precious-value"


def store_of(member):
    return member.log.with_suffix("") / "member" / "store"


def overwrite(path, old=VALUE, new=b"poisoned-value"):
    """Change bytes in place, as a disk would."""
    data = path.read_bytes()
    assert old in data
    with path.open("r+b") as file:
        at = -1
        while (at := data.find(old, at + 1)) >= 0:
            os.pwrite(file.fileno(), new, at)


def fill(cluster, count=50):
    with cluster.client() as client:
        client.put(b"state", VALUE)
        for number in range(count):
            client.put(b"k%d" % number, b"v" * 200)


def wait_logged(member, text):
    wait_for(lambda: text in member.log.read_text(), 30, text)


def wait_stopped_as_damaged(member):
    assert member.process.wait(30) == 1
    assert read_reason(member) == "damaged"


def use_release(tmp_path):
    (tmp_path / "release").mkdir()
    if not unpack_release(WITHOUT_CHECKSUMS, tmp_path / "release", "src"):
        pytest.skip("this clone lacks the release")
    return str(tmp_path / "release" / "src")


def test_a_changed_value_stops_the_start_until_good_data_is_back(tmp_path):
    with Cluster("raftkv", tmp_path) as cluster:
        (member,) = cluster.members
        fill(cluster)
        member.stop()
        data = store_of(member) / "data.mdb"
        overwrite(data)
        for _ in range(2):
            assert "the stored keys differ from their checksum" in start_refused(member)
            assert read_reason(member) == "damaged"
        Writer("salvage", store_of(member), tmp_path / "saved.db").run()
        assert b"poisoned-value" in (tmp_path / "saved.db").read_bytes()
        overwrite(data, b"poisoned-value", VALUE)
        cluster.start_members()
        assert read_reason(member) is None
        with cluster.client() as client:
            assert client.get(b"state") == VALUE


def first_segment(member):
    return min((store_of(member).parent / "wal").glob("*.wal"))


def break_page(member):
    """Give the row of the value a size that reaches far beyond the file."""
    path = store_of(member) / "data.mdb"
    with reading(path.parent) as view:
        key, row = next(one for one in list(view.scan(Table.ROWS)) if VALUE in one[1])
    tail = b"\0\0\x08\0" + key
    overwrite(path, len(row).to_bytes(4, "little") + tail, (1 << 28).to_bytes(4, "little") + tail)


DAMAGE = {
    "flipped log": lambda member: overwrite(first_segment(member)),
    "log without its head": lambda member: os.truncate(first_segment(member), 10),
    "deleted log": lambda member: first_segment(member).unlink(),
    "truncated store": lambda member: os.truncate(store_of(member) / "data.mdb", 12288),
    "store of one page": lambda member: os.truncate(store_of(member) / "data.mdb", 4096),
    "store of no bytes": lambda member: os.truncate(store_of(member) / "data.mdb", 0),
    "deleted store": lambda member: shutil.rmtree(store_of(member)),
    "renamed table": lambda member: overwrite(store_of(member) / "data.mdb", b"rows", b"rowz"),
}


@pytest.mark.long
def test_unreadable_files_are_called_damaged(tmp_path):
    with Cluster("raftkv", tmp_path) as cluster:
        (member,) = cluster.members
        fill(cluster)
        member.stop()
        (tmp_path / "m0").rename(tmp_path / "good")
        for name, damage in DAMAGE.items():
            shutil.copytree(tmp_path / "good", tmp_path / "m0")
            damage(member)
            assert "Traceback" not in start_refused(member), name
            assert read_reason(member) == "damaged", name
            shutil.rmtree(tmp_path / "m0")


@pytest.mark.long
def test_damage_that_kills_the_reader_is_named_by_the_second_start(tmp_path):
    with Cluster("raftkv", tmp_path) as cluster:
        (member,) = cluster.members
        fill(cluster)
        member.stop()
        break_page(member)
        member.start()
        assert member.process.wait(30) != 0
        assert "is damaged" in start_refused(member)
        assert read_reason(member) == "damaged"


@pytest.mark.long
def test_a_log_that_lost_acknowledged_entries_is_outdated(tmp_path):
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        leader, member, _ = cluster.members
        member.stop()
        shutil.copytree(store_of(member), tmp_path / "store")
        cluster.lead(leader)
        member.start()
        cluster.wait_healthy()  # a member that catches up may answer before it has acknowledged
        fill(cluster)
        with cluster.client([member.client_url]) as client:
            client.get(b"state")
        member.kill()
        shutil.copy(tmp_path / "store" / "data.mdb", store_of(member))  # as if it was not flushed
        segment = first_segment(member)
        os.truncate(segment, segment.read_bytes().index(VALUE))
        start_refused(member)
        assert read_reason(member) == "outdated"


@pytest.mark.long
def test_what_a_rejoin_would_not_cure_leaves_no_reason(tmp_path):
    with Cluster("raftkv", tmp_path) as cluster:
        (member,) = cluster.members
        assert "another process uses this log" in start_refused(member)
        member.stop()
        member.arguments.append(f"--wal-dir={tmp_path / 'elsewhere'}")
        assert "its log is not in" in start_refused(member)
        assert read_reason(member) is None


@pytest.mark.long
@pytest.mark.parametrize("finder", ["snapshot", "scrub"])
def test_damage_under_a_running_member_stops_it(tmp_path, finder):
    flags = ["--experimental-corrupt-check-time=1s"] if finder == "scrub" else []
    with Cluster("raftkv", tmp_path, flags=flags) as cluster:
        (member,) = cluster.members
        fill(cluster)
        wait_for(lambda: is_stored(store_of(member), VALUE), 15, "the value is in the store")
        overwrite(store_of(member) / "data.mdb")
        if finder == "snapshot":
            with cluster.client() as client, pytest.raises(Unavailable):
                client.snapshot(lambda _: None)
        wait_stopped_as_damaged(member)


@pytest.mark.long
def test_a_row_that_a_read_misses_stops_the_member(tmp_path):
    with Cluster("raftkv", tmp_path, may_fail=True) as cluster, cluster.client() as client:
        (member,) = cluster.members
        fill(cluster, 200)
        member.stop()
        cluster.start_members()
        misdirect_lookups(store_of(member) / "data.mdb")
        with pytest.raises(KvClientError):
            client.get(b"k199")
        wait_stopped_as_damaged(member)


@pytest.mark.long
def test_a_large_store_is_checked_in_the_background_and_then_at_every_start(tmp_path, monkeypatch):
    monkeypatch.setenv("ROWS_IN_MEMORY", "20")
    with Cluster("raftkv", tmp_path) as cluster:
        (member,) = cluster.members
        fill(cluster)

        def has_index():
            with cluster.client() as client:
                client.put(b"commit", b"")  # the index reaches the disk with the next one
            with reading(store_of(member)) as view:
                return read_state(view) is not None

        wait_for(has_index, 20, "the store counts as large")
        member.stop()
        overwrite(store_of(member) / "data.mdb")
        for _ in range(3):
            member.start()
            wait_stopped_as_damaged(member)
        assert member.log.read_text().count("starting member") == 2


@pytest.mark.long
def test_defragmentation_hides_no_damage(tmp_path):
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        (member,) = cluster.members
        fill(cluster)
        wait_for(lambda: is_stored(store_of(member), VALUE), 15, "the value is in the store")
        overwrite(store_of(member) / "data.mdb")
        client.defragment()
        member.stop()
        assert "differ from their checksum" in start_refused(member)


def write_everything(cluster, turn):
    with cluster.client() as client:
        for number in range(30):
            revision = client.put(
                b"k%d" % number, b"%d" % turn, lease=client.lease_grant(600).lease_id
            )
        client.delete(b"k0")
        client.role_add(f"role{turn}")
        client.compact(revision, physical=True)
    url = f"{cluster.endpoints[0]}/v2/keys/turn"
    urllib.request.urlopen(urllib.request.Request(url, b"value=%d" % turn, method="PUT")).close()


@pytest.mark.long
def test_a_busy_large_store_raises_no_alarm(tmp_path, monkeypatch):
    monkeypatch.setenv("ROWS_IN_MEMORY", "20")
    flags = ["--experimental-corrupt-check-time=1s"]
    with Cluster("raftkv", tmp_path, flags=flags) as cluster, cluster.client() as client:
        turns = itertools.count()

        def is_checked_often():
            write_everything(cluster, turn := next(turns))
            client.put(b"k1" + bytes(600 + turn), b"")
            client.lease_revoke(client.lease_grant(600).lease_id)
            if turn % 3 == 2:
                client.delete_prefix(b"k1")
                client.defragment()
            return cluster.members[0].log.read_text().count("matches its checksums") >= 5

        wait_for(is_checked_often, 60, "checks pass among writes")


@pytest.mark.long
@pytest.mark.parametrize("name", [b"member_id", b"cluster_id", b"format_version"])
def test_a_flipped_bit_in_a_row_without_a_checksum_is_damage(tmp_path, name):
    with Cluster("raftkv", tmp_path) as cluster:
        (member,) = cluster.members
        member.stop()
        path = store_of(member) / "data.mdb"
        parts = Parts(path)
        keys = {parts.data[one.start : one.stop]: one for one in parts.ranges["meta leaf key"]}
        flip(path, keys[name].stop * 8)
        start_refused(member)
        assert read_reason(member) == "damaged"


@pytest.mark.parametrize("rows_in_memory", [None, pytest.param("20", marks=pytest.mark.long)])
def test_a_rollback_and_the_next_upgrade_raise_no_alarm(tmp_path, monkeypatch, rows_in_memory):
    if rows_in_memory:
        monkeypatch.setenv("ROWS_IN_MEMORY", rows_in_memory)
    release = use_release(tmp_path)
    with Cluster("raftkv", tmp_path, sources=release) as cluster:
        (member,) = cluster.members
        for turn, sources in enumerate([SOURCES, release, SOURCES]):
            write_everything(cluster, turn)
            with cluster.client() as client:
                before = client.hash_kv(0).hash
            assert member.stop() == 0
            member.sources = sources
            member.log.write_text("")
            cluster.start_members()
            with cluster.client() as client:
                assert client.hash_kv(0).hash == before
        fill(cluster)
        if rows_in_memory:
            wait_logged(member, "rebuilt the store's checksums")
        member.stop()
        assert Writer("check", store_of(member)).run() == b"{}\n"
        overwrite(store_of(member) / "data.mdb")
        member.start()
        wait_stopped_as_damaged(member)


@pytest.mark.long
def test_a_rollback_without_any_entry_raises_no_alarm(tmp_path):
    release = use_release(tmp_path)
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        leader, member, _ = cluster.members
        cluster.lead(leader)
        write_everything(cluster, 0)
        for sources in (SOURCES, release, SOURCES):
            assert member.stop() == 0
            member.sources = sources
            member.start()
            cluster.wait_healthy()


@pytest.mark.long
@pytest.mark.parametrize("bump", [[], ["--bump-revision=1000", "--mark-compacted"]])
def test_a_rollback_of_a_restored_member_without_a_quorum_raises_no_alarm(tmp_path, bump):
    release, saved = use_release(tmp_path), str(tmp_path / "saved.db")
    with Cluster("raftkv", tmp_path, size=2) as cluster:
        write_everything(cluster, 0)
        assert run(["--endpoints", cluster.endpoints[0], "snapshot", "save", saved]) == 0
        cluster.kill()
        founders = ",".join(f"{one.name}={one.peer_url}" for one in cluster.members)
        for member in cluster.members:
            shutil.rmtree(tmp_path / member.name)
            flags = [
                f"--name={member.name}", f"--data-dir={tmp_path / member.name}",
                f"--initial-cluster={founders}", f"--initial-advertise-peer-urls={member.peer_url}",
            ]  # fmt: skip
            assert run(["snapshot", "restore", saved, *flags, *bump]) == 0
        member.sources = release
        member.log.write_text("")
        member.start()
        wait_logged(member, "starting member")
        assert member.stop() == 0
        member.sources = SOURCES
        cluster.start_members()
        with cluster.client([member.client_url]) as client:
            assert client.get(b"k1") == b"0"
        member.stop()
        assert Writer("check", store_of(member)).run() == b"{}\n"


@pytest.mark.long
def test_restarts_do_not_postpone_the_scrub(tmp_path):
    with Cluster("raftkv", tmp_path) as cluster:
        (member,) = cluster.members
        with cluster.client() as client:
            client.compact(client.put(b"state", VALUE))
        member.stop()
        note = store_of(member).parent / "scrubbed"
        two_hours_ago = note.stat().st_mtime - 7200
        os.utime(note, (two_hours_ago, two_hours_ago))
        member.start()
        wait_logged(member, "scrubbed the rows of revision 2")
        wait_for(lambda: note.stat().st_mtime > two_hours_ago + 3600, 10, "the scrub is noted")


@pytest.mark.long
def test_compactions_do_not_postpone_the_scrub(tmp_path):
    flags = ["--experimental-corrupt-check-time=2s"]
    with Cluster("raftkv", tmp_path, flags=flags) as cluster, cluster.client() as client:
        (member,) = cluster.members
        for number in range(15):  # one slice each
            client.put(b"k%d" % number, bytes(1 << 20))
        member.log.write_text("")

        def is_scrubbed():
            client.compact(client.put(b"busy", b""))
            return member.log.read_text().count("scrubbed the rows") >= 2

        wait_for(is_scrubbed, 60, "scrubs end among compactions")
