"""What follows from a flush that fails, and what has to keep pace with writes."""

from __future__ import annotations

from itertools import count
from pathlib import Path
from unittest.mock import Mock

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import encode
from raftkv.backend import limits
from raftkv.backend.environment import Environment
from raftkv.backend.key_index import entries_of
from raftkv.backend.schema import Table
from raftkv.replica.codecs.commands import CommandKind, encode_compact
from raftkv.server.disks import limits as disk_limits
from raftkv.server.disks.writing.flushing import FLUSH_EVERY_S
from raftkv.server.process import pace
from raftkv.store import limits as store_limits
from raftkv.store.lmdb_index import LmdbIndex
from raftkv.values import Index, Term
from tests.kit.stored_member import StoredMember, load_files


def put(key: bytes, value: bytes = b"v") -> bytes:
    return bytes((CommandKind.PUT,)) + encode(m.PutRequest(key, value))


@pytest.mark.parametrize("full_at", range(1, 9))
def test_an_index_that_a_full_disk_did_not_take_is_not_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, full_at: int
) -> None:
    monkeypatch.setattr(limits, "ROWS_IN_MEMORY", 3)
    member = StoredMember(tmp_path)
    for number in range(1, 10):
        member.apply((Index(number), Term(1), [put(b"k%d" % number)]))
        member.thread.is_disk_full = number == full_at
        member.run(1)
        assert len(member.machine.state.kv.row_ids(b"k", b"l", 0)) == number
    member.close()


def test_a_copy_takes_over_nothing_of_an_index_that_could_not_be_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "ROWS_IN_MEMORY", 3)
    environment = Environment(tmp_path / "store")
    left = entries_of((2).to_bytes(8, "big"), encode(m.KeyValue(b"left", 1, 1, 1)))
    environment.write_rows([(Table.INDEX, *entry) for entry in left])
    environment.commit()
    environment.close()
    with monkeypatch.context() as patch:  # as if the disk had been full at the start
        patch.setattr("tests.kit.stored_member.prepare_index", lambda _: None)
        member = StoredMember(tmp_path)
    release = member.files.read(lambda: None)  # the copy may not take over yet
    member.flushing.defragment(lambda _: None)
    member.write(copies=1000)
    for number in range(1, 10):
        member.apply((Index(number), Term(1), [put(b"k%d" % number)]))
        member.run(1)
    release()
    member.run(1)
    assert isinstance(member.machine.state.kv.index, LmdbIndex)
    assert len(member.machine.state.kv.row_ids(b"\0", b"\0", 0)) == 9
    member.close()


def test_nothing_is_committed_after_a_flush_that_failed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    member = StoredMember(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr("raftkv.server.disks.writing.flushing.meta_rows", lambda *_: 1 / 0)
        member.apply((Index(1), Term(1), [put(b"k")]))
        with pytest.raises(ZeroDivisionError):  # the process ends with it
            member.run(1)
    member.apply((Index(2), Term(1), [put(b"k")]))
    member.run(5)
    member.close()
    machine, applied = load_files(tmp_path / "store")
    assert (applied, machine.state.kv.revision) == (0, 1), "the log has what is missing"


def test_who_waits_for_a_compaction_does_not_wait_for_later_ones(tmp_path: Path) -> None:
    member = StoredMember(tmp_path)
    member.apply((Index(1), Term(1), [put(b"%04d" % number) for number in range(2000)]))
    member.run(1)
    ended: list[bool] = []
    for number in range(2, 200):  # each comes before all keys were looked at for the former
        revision = member.machine.state.kv.revision + 1
        member.apply((Index(number), Term(1), [put(b"k"), encode_compact(revision)]))
        if number == 40:  # by now it is known that the store is written all the time
            member.flushing.when_forgotten(lambda: ended.append(True))
        member.run(0.05)
        if ended:
            break
    assert ended
    member.close()


@pytest.mark.long
@pytest.mark.parametrize("rows_in_memory", [3, 1 << 20], ids=["index on disk", "in memory"])
@pytest.mark.parametrize(
    ("rows", "value_bytes", "batches_left"),
    [(40, 1, 0), (3, 20_000, 0), (40, 1, 5)],
    ids=["many rows", "large rows", "a flush thread that lags"],
)
def test_memory_and_files_do_not_grow_under_steady_writes(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    rows_in_memory: int,
    rows: int,
    value_bytes: int,
    batches_left: int,
) -> None:
    """Each turn of the loop writes more than a slice of any work holds."""
    monkeypatch.setattr(limits, "ROWS_IN_MEMORY", rows_in_memory)
    monkeypatch.setattr(store_limits, "FORGET_SLICE_ROWS", 2)
    monkeypatch.setattr(store_limits, "RELEASED_ROWS", 2)
    for name, value in (("STEPS_BUSY", 2), ("STEPS_QUIET", 2), ("DUE_MAX", 100)):
        monkeypatch.setattr(pace, f"FORGET_{name}", value)
    member = StoredMember(tmp_path)
    member.apply((Index(1), Term(1), [put(b"first")] * 5))
    member.run(1)
    member.restart([])
    assert isinstance(member.machine.state.kv.index, LmdbIndex) == (rows_in_memory == 3)
    commands = [put(b"%d" % number, bytes(value_bytes)) for number in range(rows)]
    for turn in range(2, 600):
        compaction = [] if turn % 30 else [encode_compact(member.machine.state.kv.revision)]
        member.apply((Index(turn), Term(1), commands + compaction))
        member.run(FLUSH_EVERY_S, batches_left=batches_left)
    held = len(member.machine.state.kv.rows.overlay), member.files.view.view.count(Table.ROWS)
    member.close()
    assert held[0] <= 100 * rows, "in memory"
    assert held[1] <= 200 * rows, "in the files"


def test_a_store_that_grows_large_keeps_what_the_disk_has_yet_to_hear(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A key is deleted, and that compacted, while the commit is under way that completes the index."""
    monkeypatch.setattr(limits, "ROWS_IN_MEMORY", 3)
    member = StoredMember(tmp_path)
    entries = count(1)

    def apply(*commands: bytes) -> None:
        member.apply((Index(next(entries)), Term(1), list(commands)))

    apply(*(put(b"k%d" % number) for number in range(5)))
    member.run(1)
    apply(put(b"k0"))
    member.run(1)  # the rows are in the index now: the next commit says so
    assert not isinstance(member.machine.state.kv.index, LmdbIndex)
    apply(put(b"k0"))
    member.flushing.flush(commit=True)
    delete = bytes((CommandKind.DELETE_RANGE,)) + encode(m.DeleteRangeRequest(b"k1"))
    apply(delete, put(b"k0"))
    apply(encode_compact(member.machine.state.kv.revision))
    member.loop.advance(0.1)
    member.write(batches_left=len(member.thread._queue) - 1)
    assert isinstance(member.machine.state.kv.index, LmdbIndex)
    assert member.machine.state.kv.latest(b"k1") is None
    member.close()


@pytest.mark.parametrize("killed_at", [0, 4, 6])
def test_the_index_is_complete_soon_though_the_flush_thread_is_never_idle(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, killed_at: int
) -> None:
    monkeypatch.setattr(limits, "ROWS_IN_MEMORY", 3000)
    monkeypatch.setattr(disk_limits, "INDEX_SLICE_ROWS", 1)  # what it does when it has time
    member = StoredMember(tmp_path)
    keys = (b"%05d" % (number * 7919 % 10_007) for number in count())
    log = [(Index(1), Term(1), [put(next(keys)) for _ in range(3001)])]
    member.apply(log[0])
    for turn in range(2, 16):
        log.append((Index(turn), Term(1), [put(next(keys)) for _ in range(100)]))
        member.apply(log[-1])
        member.run(1)
        if turn == killed_at:
            member.restart(log)
            assert member.thread.is_indexing, "the start did not wait for it"
    kv = member.machine.state.kv
    assert isinstance(kv.index, LmdbIndex)
    assert kv.index.live_count == len(kv.row_ids(b"\0", b"\0", 0)) == 4401
    member.close()


@pytest.mark.parametrize(("puts_per_step", "looks"), [(1, range(9, 13)), (30, range(85, 101))])
def test_only_many_writes_need_frequent_looks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, puts_per_step: int, looks: range
) -> None:
    member = StoredMember(tmp_path)
    look = Mock(wraps=member.flushing._look)
    monkeypatch.setattr(member.flushing, "_look", look)
    for number in range(1, 101):
        member.apply((Index(number), Term(1), [put(b"k")] * puts_per_step))
        member.run(FLUSH_EVERY_S)
    assert look.call_count in looks
    assert member.flushing.durable_index >= 50
    member.close()
