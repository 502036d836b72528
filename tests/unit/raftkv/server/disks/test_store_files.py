"""The store's files are replaced under those who read them: everybody still gets an answer."""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from subprocess import PIPE

import pytest
from crc32c import crc32c

from etcdwire.errors import ApiError
from etcdwire.hot import encode_tombstone
from etcdwire.messages import PutRequest
from etcdwire.protobuf import encode
from raftkv.api.admission import Mode
from raftkv.api.measures.counters import Histogram
from raftkv.backend import environment as backend
from raftkv.backend import limits as backend_limits
from raftkv.backend.environment import Environment
from raftkv.backend.errors import NoSpaceError, StorageError
from raftkv.backend.index_building import prepare_index
from raftkv.backend.schema import Table
from raftkv.replica.codecs.commands import CommandKind
from raftkv.server.disks.checks.backend_hashes import BackendHashes
from raftkv.server.disks.directory.data_dir import StoreView
from raftkv.server.disks.limits import HASH_SLICE_ROWS
from raftkv.server.disks.snapshots.files import SnapshotFiles
from raftkv.server.disks.snapshots.writers import WriterError, Writers
from raftkv.server.disks.writing import threads
from raftkv.server.disks.writing.store_files import StoreFiles
from raftkv.server.disks.writing.threads import FlushBatch
from raftkv.server.process.pace import Pace
from raftkv.store.v2.tree import TreeV2
from raftkv.values import Index, Term
from tests.kit.entries import whole_state_of
from tests.kit.servers import SOURCES
from tests.kit.stored_member import StoredMember

ROWS = 5 * HASH_SLICE_ROWS


def make_store(directory: Path, value: bytes) -> Environment:
    environment = Environment(directory)
    rows = [(number.to_bytes(8, "big"), value) for number in range(ROWS)]
    environment.append_rows(Table.ROWS, rows)
    environment.commit()
    return environment


def hash_of(value: bytes) -> int:
    rows = (bytes((Table.ROWS,)) + number.to_bytes(8, "big") + value for number in range(ROWS))
    return crc32c(b"".join(rows))


async def until(condition: Callable[[], bool]) -> None:
    """Let the loop and the writing thread work; the test's own time limit ends it."""
    while not condition():  # noqa: ASYNC110 - the thread sets no events
        await asyncio.sleep(0.001)


class Owner:
    """The files of a member, and the part of its loop that hears of commits."""

    def __init__(self, member: Path) -> None:
        self._notify_fd = os.eventfd(0, os.EFD_NONBLOCK)
        environment = make_store(member / "store", b"old")
        view = StoreView(environment.view())
        self.files = StoreFiles(environment, view, self._notify_fd, Histogram((1.0,)))
        self.files.thread.start()
        self.next_row = ROWS
        loop = asyncio.get_running_loop()
        loop.add_reader(self._notify_fd, self._on_disk)
        self.hashes = BackendHashes(self.files, self.commit, loop.call_later)

    def _on_disk(self) -> None:
        os.eventfd_read(self._notify_fd)
        finished = self.files.thread.finished
        while finished:
            finished.popleft()()

    def commit(self, then: Callable[[], None]) -> None:
        rows = [(self.next_row.to_bytes(8, "big"), b"one more")]
        self.next_row += 1

        def done() -> None:
            self.files.committed()
            then()

        self.files.submit(FlushBatch(rows, done=done))

    async def hash(self) -> int:
        answered: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self.hashes.ask(answered.set_result)
        return await asyncio.wait_for(answered, 20)

    async def defragment(self) -> ApiError | None:
        ended: asyncio.Future[ApiError | None] = asyncio.get_running_loop().create_future()
        self.files.defragment(Pace(1 << 40, lambda: 0), self.commit, ended.set_result)
        return await asyncio.wait_for(ended, 20)

    def close(self) -> None:
        self.files.close()
        asyncio.get_running_loop().remove_reader(self._notify_fd)
        os.close(self._notify_fd)


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Path]:
    yield tmp_path
    assert not (tmp_path / "store.defrag").exists()


def test_a_hash_under_way_is_answered_when_a_snapshot_takes_the_files_place(member: Path) -> None:
    make_store(member / "store.next", b"new").close()

    async def run() -> None:
        owner = Owner(member)
        running = asyncio.ensure_future(owner.hash())
        await until(lambda: owner.hashes.is_running)
        owner.files.replace(member / "store.next")
        assert await running == hash_of(b"new")
        assert await owner.defragment() is None, "nobody holds the files any more"
        owner.close()

    asyncio.run(run())


def test_a_hundred_hashes_at_once_are_answered(member: Path) -> None:
    async def run() -> None:
        owner = Owner(member)
        found = await asyncio.gather(*(owner.hash() for _ in range(100)))
        assert len(found) == 100
        owner.close()

    asyncio.run(run())


def test_a_snapshot_ends_a_defragmentation(member: Path) -> None:
    make_store(member / "store.next", b"new").close()

    async def run() -> None:
        owner = Owner(member)
        release = owner.files.read(lambda: None)  # the copy may not take over yet
        running = asyncio.ensure_future(owner.defragment())
        await until(lambda: owner.files.thread.has_complete_twin)
        owner.files.replace(member / "store.next")
        release()
        error = await running
        assert error is not None
        assert "interrupted by a snapshot" in error.message
        assert owner.files.view.get_row(1) == b"new"
        assert await owner.defragment() is None
        assert owner.files.view.get_row(1) == b"new"
        owner.close()

    asyncio.run(run())


def test_the_copy_waits_for_readers_and_keeps_what_is_written_meanwhile(member: Path) -> None:
    async def run() -> None:
        owner = Owner(member)
        release = owner.files.read(lambda: None)
        running = asyncio.ensure_future(owner.defragment())
        await until(lambda: owner.files.thread.has_complete_twin)
        written = owner.next_row
        committed = asyncio.Event()
        owner.commit(committed.set)
        await committed.wait()
        assert not running.done()
        release()
        assert await running is None
        assert owner.files.view.get_row(written) == b"one more"
        owner.close()

    asyncio.run(run())


def test_a_member_may_stop_while_a_snapshot_is_written(member: Path) -> None:
    async def run() -> None:
        owner, writers = Owner(member), Writers()
        snapshots = SnapshotFiles(owner.files, owner.commit, writers)
        writing = asyncio.ensure_future(snapshots.write("export", member / "snapshot"))
        await until(lambda: bool(writers._running))
        writers.stop()
        writing.cancel()
        owner.close()
        with pytest.raises(asyncio.CancelledError):
            await writing

    asyncio.run(run())


def test_a_store_that_was_restored_in_the_place_of_ours_is_left_alone(member: Path) -> None:
    async def run() -> None:
        owner = Owner(member)
        (member / "store").rename(member / "moved")
        make_store(member / "store", b"restored").close()
        snapshots = SnapshotFiles(owner.files, owner.commit, Writers())
        with pytest.raises(WriterError, match="was moved or replaced"):
            await snapshots.write("spool", member / "snapshot")
        assert "was moved or replaced" in str(await owner.defragment())
        make_store(member / "store.next", b"of the leader").close()
        with pytest.raises(StorageError, match="was moved or replaced"):
            owner.files.replace(member / "store.next")
        owner.close()
        assert b"restored" in (member / "store/data.mdb").read_bytes()

    asyncio.run(run())


READ_AFTER_A_LINE = """
import pathlib, sys
from raftkv.backend import environment, schema
view = environment.Environment(pathlib.Path(sys.argv[1]), readonly=True).view()
print(flush=True)
input()
print({value for _, value in view.scan(schema.Table.ROWS)})
"""


class OvertakenWriters(Writers):
    """Their process opens the store, and reads it only after all rows have changed several times."""

    def __init__(self, owner: Owner) -> None:
        super().__init__()
        self._files = owner.files

    async def run(self, verb: str, source: Path, target: Path) -> bytes:
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-c", READ_AFTER_A_LINE, source,
            stdin=PIPE, stdout=PIPE, env={"PYTHONPATH": SOURCES},
        )  # fmt: skip
        assert process.stdout is not None
        await process.stdout.readline()
        for _ in range(5):
            committed = asyncio.Event()
            rows = [(Table.ROWS, number.to_bytes(8, "big"), b"new") for number in range(ROWS)]
            self._files.submit(FlushBatch(others=[*rows], done=committed.set))
            await committed.wait()
            self._files.committed()
        return (await process.communicate(b"\n"))[0]


@pytest.mark.parametrize("is_lock_removed", [False, True])
def test_a_snapshot_is_of_one_state(member: Path, *, is_lock_removed: bool) -> None:
    """On btrfs the lock file lies in ``/dev/shm``, from which systemd removes a user's files at logout."""

    async def run() -> bytes:
        owner = Owner(member)
        if is_lock_removed:
            (owner.files._environment._opened / "lock.mdb").unlink()
        snapshots = SnapshotFiles(owner.files, lambda then: then(), OvertakenWriters(owner))
        printed = await snapshots.write("export", member / "snapshot")
        owner.close()
        return printed

    assert asyncio.run(run()) == b"{b'old'}\n"


@pytest.mark.parametrize("turns", range(3))
def test_a_snapshot_that_is_given_up_at_its_commit_holds_no_files(
    member: Path, turns: int
) -> None:
    async def run() -> None:
        owner, waiting = Owner(member), list[Callable[[], None]]()
        snapshots = SnapshotFiles(owner.files, waiting.append, Writers())
        writing = asyncio.ensure_future(snapshots.write("export", member / "snapshot"))
        await until(lambda: bool(waiting))
        waiting[0]()
        for _ in range(turns):
            await asyncio.sleep(0)
        writing.cancel()
        await asyncio.wait([writing])
        assert await owner.defragment() is None
        owner.close()

    asyncio.run(run())


def test_a_restart_between_changes_of_v2_changes_no_hash(tmp_path: Path) -> None:
    """A member that starts goes on from the highest number in use: others may be further."""
    found = []
    for is_restarted in (False, True):
        tree, rows = TreeV2(), dict[int, bytes]()

        def write(tree: TreeV2, rows: dict[int, bytes] = rows) -> None:
            for number, row in tree.writes.items():
                rows.pop(number, None) if row is None else rows.update({number: row})
            tree.writes = {}

        for path in ("/dir/a", "/b", "/c"):
            tree.set(path, "v", 0, 0, is_dir=False)
        for path in ("/c", "/b"):
            tree.delete(path, 0, is_dir=False, recursive=False)
        write(tree)
        if is_restarted:
            tree = TreeV2.load(rows.items(), tree.index)
        tree.set("/d", "v", 0, 0, is_dir=False)
        write(tree)
        member = tmp_path / f"{is_restarted}"
        environment = Environment(member / "store")
        environment.write_rows((Table.V2, n.to_bytes(8, "big"), row) for n, row in rows.items())
        environment.commit()
        environment.close()

        async def ask(member: Path = member) -> int:
            owner = Owner(member)
            answer = await owner.hash()
            owner.close()
            return answer

        found.append(asyncio.run(ask()))
    assert found[0] == found[1]


def put_a(times: int) -> list[tuple[Index, Term, list[bytes]]]:
    """Entries that write one key again and again."""
    commands = [
        bytes((CommandKind.PUT,)) + encode(PutRequest(b"a", b"%d" % number))
        for number in range(1, times + 1)
    ]
    return [(Index(at), Term(1), [command]) for at, command in enumerate(commands, 1)]


def test_a_copy_takes_over_only_once_the_last_commit_is_in_it(tmp_path: Path) -> None:
    """The one before was lost to a full disk; what was to follow on it comes with the next one."""
    member = StoredMember(tmp_path)
    ended: list[ApiError | None] = []
    log = put_a(3)
    member.apply(log[0])
    member.flushing.defragment(ended.append)
    member.write(copies=1000)
    member.thread.is_disk_full = True
    member.write()
    assert ended
    assert ended[0] is not None
    member.flushing.defragment(ended.append)
    member.apply(log[1])
    member.flushing.flush(commit=False)
    member.thread.is_disk_full = False
    member.write(copies=1000)
    member.apply(log[2])
    member.run(1)
    assert ended[1:] == [None]
    expected = whole_state_of(member.machine)
    member.restart(log)
    assert whole_state_of(member.machine) == expected
    member.close()


@pytest.mark.parametrize("way", ["defragmentation", "snapshot"])
def test_the_former_files_go_although_nothing_is_written(tmp_path: Path, way: str) -> None:
    member = StoredMember(tmp_path)
    member.apply(put_a(1)[0])
    if way == "snapshot":
        member.install(member.copy_files(tmp_path / "store.next"))
    else:
        member.flushing.defragment(lambda _: None)
        member.write(copies=1000)
        member.write()
    assert (tmp_path / "store.old").exists(), "until the names are durable"
    member.thread.is_disk_full = True
    member.run(1)
    assert not (tmp_path / "store.old").exists()
    member.close()


def test_defragmentations_leave_no_descriptor_open(tmp_path: Path) -> None:
    member = StoredMember(tmp_path)
    counts = []
    for _ in range(3):
        member.flushing.defragment(lambda _: None)
        member.write(copies=1000)
        member.run(1)
        member.run(1)
        counts.append(len(list(Path("/proc/self/fd").iterdir())))
    member.close()
    assert counts[-1] <= counts[0]


def test_no_full_disk_is_blamed_when_all_keys_went_just_before_a_defragmentation(
    tmp_path: Path,
) -> None:
    member = StoredMember(tmp_path)
    ended: list[ApiError | None] = []
    member.machine.forget_keys()
    member.flushing.flush(commit=False)
    member.flushing.defragment(ended.append)
    member.run(1)
    assert "interrupted" in str(ended)
    member.close()


def test_a_defragmentation_is_interrupted_when_all_keys_go(tmp_path: Path) -> None:
    member = StoredMember(tmp_path)
    ended: list[ApiError | None] = []
    log = put_a(2)
    member.apply(log[0])
    member.run(1)
    member.flushing.defragment(ended.append)
    member.write(copies=1)
    member.machine.forget_keys()  # as a standby that has to copy its primary again
    member.apply(log[1])
    member.run(1)
    assert "interrupted" in str(ended)
    member.flushing.defragment(ended.append)
    member.write(copies=1000)
    member.run(1)
    assert ended[1:] == [None]
    member.close()


@pytest.mark.parametrize("refused", ["prepare", "commit", "append_rows", "write_rows"])
def test_a_disk_without_room_for_the_copy_costs_the_copy_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, refused: str
) -> None:
    """What the original has taken is not written to it once more: it refuses the same rows."""
    member = StoredMember(tmp_path)
    ended: list[ApiError | None] = []
    log = put_a(10)
    member.apply(log[0])
    member.run(1)
    owner = backend if refused == "prepare" else Environment
    usual = getattr(owner, refused)

    def refuse(at: Path | Environment, *arguments: object, **options: object) -> object:
        if at == tmp_path / "store.defrag":
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        if isinstance(at, Environment) and at.directory == tmp_path / "store.defrag":
            raise NoSpaceError
        return usual(at, *arguments, **options)

    member.flushing.defragment(ended.append)
    for entry in log[1:]:
        member.apply(entry)
    if refused != "prepare":
        member.write(copies=1000)  # the copy is complete: the next commit has the new rows
    monkeypatch.setattr(owner, refused, refuse)
    member.write(copies=1000)
    assert ended
    assert ended[0] is not None
    assert "no room" in ended[0].message
    assert not member.thread.is_out_of_space
    assert not (tmp_path / "store.defrag").exists()
    monkeypatch.undo()
    member.flushing.defragment(ended.append)
    member.write(copies=1000)
    member.run(1)
    assert ended[1:] == [None]
    expected = whole_state_of(member.machine)
    member.restart(log)
    assert whole_state_of(member.machine) == expected
    member.close()


def test_requests_wait_for_the_index_of_a_large_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(threads, "BACKLOG_BYTES", threads.ROW_OVERHEAD_BYTES)
    monkeypatch.setattr(backend_limits, "ROWS_IN_MEMORY", 1)
    environment = Environment(tmp_path / "store")
    rows = [((1 << 21 | i << 1).to_bytes(8, "big"), encode_tombstone(b"k", i)) for i in range(99)]
    environment.append_rows(Table.ROWS, rows[:9])
    environment.commit()
    prepare_index(environment)
    notify = os.eventfd(0)
    thread = threads.FlushThread(environment, notify, Histogram())
    for row in rows[9:]:
        thread.submit(FlushBatch([row]))
    thread.let_catch_up()  # not for ever: it has not been started
    assert thread.backlog == 90
    thread.start()
    while thread.backlog > 1:
        thread.let_catch_up()
    thread.stop()
    environment.close()
    os.close(notify)


def test_commits_that_wait_at_a_stop_use_each_other_s_pages(tmp_path: Path) -> None:
    environment = make_store(tmp_path / "store", bytes(400))
    size_bytes = environment.size_bytes()
    notify = os.eventfd(0)
    files = StoreFiles(environment, StoreView(environment.view()), notify, Histogram())
    for round_ in range(20):
        again = [(Table.ROWS, n.to_bytes(8, "big"), bytes([round_]) * 400) for n in range(ROWS)]
        files.submit(FlushBatch(others=[*again], done=lambda: None))
    files.thread.start()
    files.close()
    os.close(notify)
    assert files.size_bytes() < 10 * size_bytes


@pytest.mark.parametrize("part", ["rows", "others", "events"])
def test_all_that_waits_for_the_disk_counts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, part: str
) -> None:
    monkeypatch.setattr(threads, "BACKLOG_BYTES", 10_000)
    value = "v" * 12_000
    waiting = {
        "rows": (bytes(8), value.encode()),
        "others": (Table.V2, bytes(8), value.encode()),
        "events": TreeV2().set("/k", value, 0, 0, is_dir=False),
    }
    environment = Environment(tmp_path / "store")
    thread = threads.FlushThread(environment, -1, Histogram())
    thread.submit(FlushBatch(**{part: [waiting[part]]}))
    assert thread.find_stall(0) is Mode.NORMAL
    thread.submit(FlushBatch(**{part: [waiting[part]]}))
    assert thread.find_stall(0) is Mode.BACKLOG
    thread.close()
    environment.close()


TAKE_ALL_PLACES = """
import contextlib, lmdb, os, pathlib, sys
from raftkv.backend.environment import Environment
environment, views = Environment(pathlib.Path(sys.argv[1]), readonly=True), []
with contextlib.suppress(lmdb.ReadersFullError):
    while True:
        views.append(environment.view())
os._exit(0)
"""


def test_killed_readers_leave_the_member_a_place_in_the_lock_file(member: Path) -> None:
    async def run() -> None:
        owner = Owner(member)
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-c", TAKE_ALL_PLACES, member / "store", env={"PYTHONPATH": SOURCES}
        )
        assert await process.wait() == 0
        owner.files.committed()
        owner.close()

    asyncio.run(run())


@pytest.mark.parametrize("way", ["defragmentation", "snapshot"])
def test_other_files_take_over_beside_former_ones_that_cannot_be_removed(
    member: Path, monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    """As when root has copied the store to ``store.old``."""
    make_store(member / "store.old", b"of root").close()
    make_store(member / "store.next", b"new").close()
    remove_any = shutil.rmtree

    def remove_own(path: Path, *, ignore_errors: bool) -> None:
        if path != member / "store.old":
            remove_any(path, ignore_errors=ignore_errors)

    async def run() -> None:
        owner = Owner(member)
        if way == "snapshot":
            owner.files.replace(member / "store.next")
        else:
            assert await owner.defragment() is None
        assert owner.files.view.get_row(1) == (b"new" if way == "snapshot" else b"old")
        assert owner.files.is_in_place()
        owner.close()

    with monkeypatch.context() as patch:
        patch.setattr(shutil, "rmtree", remove_own)
        asyncio.run(run())
