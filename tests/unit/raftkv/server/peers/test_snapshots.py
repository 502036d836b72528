"""A transfer that breaks off says so in a way that lets it go on; one without room does not begin."""

from __future__ import annotations

import asyncio
import socket
import struct
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftkv.backend import schema
from raftkv.backend.environment import Environment
from raftkv.backend.schema import Table
from raftkv.replica.effects import SendSnapshot
from raftkv.replica.inputs import SnapshotSent
from raftkv.server.disks.snapshots.writers import WriterError
from raftkv.server.peers import snapshot_traffic, snapshots
from raftkv.server.peers.snapshot_traffic import SnapshotTraffic
from raftkv.server.peers.snapshots import Spool, send_snapshot
from raftkv.server.process.event_loop import new_event_loop
from raftkv.server.process.pace import Pace
from raftkv.values import Index, MemberId, Term

PIECE_BYTES = 1000
TCP_REPAIR = 19
"""Of Linux: a socket in this mode closes without telling the other side."""


def leader_of(told: asyncio.Queue[Any], *, takes_pages: bool) -> Any:
    return SimpleNamespace(
        term=Term(1),
        feed=told.put_nowait,
        takes_pages=lambda _: takes_pages,
        peer_url=lambda _: "http://127.0.0.1",
        is_removed=lambda _: False,
        peer_context=None,
    )


def test_a_member_that_hangs_up_during_a_pause_has_broken_off(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        snapshots, "PIECE_BYTES", PIECE_BYTES
    )  # sent at once, then comes the pause
    path = tmp_path / "spool"
    path.write_bytes(bytes(3 * PIECE_BYTES))
    spool = Spool(path, "1a", Index(1), Term(1), 3 * PIECE_BYTES)
    host = SimpleNamespace(cluster_id=1, member_id=1)

    async def hang_up(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readline()
        await reader.readline()
        writer.write(b'{"ok": true, "offset": 0}\n')
        await reader.readexactly(4 + PIECE_BYTES)
        linger = struct.pack("ii", 1, 0)  # with a reset, as a machine that is gone
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        writer.transport.abort()

    async def send() -> None:
        server = await asyncio.start_server(hang_up, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        url = f"http://127.0.0.1:{port}"
        async with server:
            a_piece_in_half_a_second = Pace(2 * PIECE_BYTES, lambda: 0)
            await send_snapshot(
                host, MemberId(2), url, spool, Term(1), None, a_piece_in_half_a_second
            )

    loop = new_event_loop()
    try:
        with pytest.raises(ConnectionResetError, match="hung up"):
            loop.run_until_complete(send())
    finally:
        loop.close()


def test_a_machine_that_goes_down_while_it_installs_is_not_waited_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftkv.dialling.PROBE_EVERY_S", 1)
    monkeypatch.setattr(snapshots, "INSTALL_TIMEOUT_S", 30)
    with socket.socket() as probe:
        try:
            probe.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
        except OSError:
            pytest.skip("only root can end a connection without a word")
    path = tmp_path / "spool"
    path.write_bytes(bytes(PIECE_BYTES))
    spool = Spool(path, "1a", Index(1), Term(1), PIECE_BYTES)
    host = SimpleNamespace(cluster_id=1, member_id=1)

    async def go_down(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readline()
        await reader.readline()
        writer.write(b'{"ok": true, "offset": 0}\n')
        await reader.readexactly(4 + PIECE_BYTES + 4)
        raw = writer.get_extra_info("socket")
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)  # nothing is sent again
        raw.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
        writer.transport.abort()

    async def send() -> None:
        async with await asyncio.start_server(go_down, "127.0.0.1", 0) as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            await send_snapshot(host, MemberId(2), url, spool, Term(1), None, Pace(0, lambda: 0))

    with closing(new_event_loop()) as loop, pytest.raises(ConnectionResetError):
        loop.run_until_complete(send())


def test_who_has_no_room_for_a_copy_hands_over_once_and_waits(tmp_path: Path) -> None:
    told: asyncio.Queue[object] = asyncio.Queue()
    hand_overs: list[Term] = []
    host: Any = SimpleNamespace(
        term=Term(1),
        feed=told.put_nowait,
        step_down=lambda: hand_overs.append(host.term),
    )
    files = SimpleNamespace(member=tmp_path, used_bytes=1 << 60)
    store: Any = SimpleNamespace(files=files, log=SimpleNamespace(drop_kept=lambda: None))

    async def ask_twice() -> None:
        traffic = SnapshotTraffic(host, store, 0)
        for term in (Term(1), Term(3)):
            host.term = term
            traffic.send(SendSnapshot(MemberId(2), Index(7), term))
            await asyncio.sleep(0)
            assert told.empty(), "a leader would ask for the next one at once"
            host.term = Term(term + 1)  # another member leads
            assert await told.get() == SnapshotSent(MemberId(2), Index(7), ok=False)

    loop = new_event_loop()
    loop.run_until_complete(ask_twice())
    loop.close()
    assert hand_overs == [1], "perhaps nobody has room"
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("takes_pages", "size_bytes", "tried"),
    [(True, 1, ["pages", "spool"]), (True, 1 << 60, ["spool"]), (False, 1, ["spool"])],
    ids=["the pages are damaged", "the pages do not fit", "the member takes none"],
)
def test_rows_are_sent_where_pages_cannot(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    takes_pages: bool,
    size_bytes: int,
    tried: list[str],
) -> None:
    told: asyncio.Queue[object] = asyncio.Queue()
    verbs: list[str] = []

    async def write(verb: str, path: Path) -> bytes:
        verbs.append(verb)
        if verb == "pages":
            raise WriterError("page leak or corrupt DB")
        await asyncio.to_thread(path.write_bytes, b"rows")
        return b'{"index": 9, "term": 1}'

    async def send(*arguments: Any) -> bool:
        return bool(arguments[3].path.read_bytes() == b"rows")

    monkeypatch.setattr(snapshot_traffic, "send_snapshot", send)
    host = leader_of(told, takes_pages=takes_pages)
    files = SimpleNamespace(member=tmp_path, used_bytes=1, size_bytes=lambda: size_bytes)
    store: Any = SimpleNamespace(files=files, snapshots=SimpleNamespace(write=write))

    async def ask() -> None:
        SnapshotTraffic(host, store, 0).send(SendSnapshot(MemberId(2), Index(7), Term(1)))
        assert await told.get() == SnapshotSent(MemberId(2), Index(9), ok=True)

    loop = new_event_loop()
    loop.run_until_complete(ask())
    loop.close()
    assert verbs == tried


@pytest.mark.parametrize("gets_further", [True, False])
def test_a_transfer_goes_on_for_as_long_as_it_gets_further(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, gets_further: bool
) -> None:
    told: asyncio.Queue[SnapshotSent] = asyncio.Queue()
    attempts: list[int] = []

    async def write(_: str, path: Path) -> bytes:
        await asyncio.to_thread(path.write_bytes, b"rows")
        return b'{"index": 9, "term": 1}'

    async def send(*arguments: Any) -> bool:
        spool = arguments[3]
        attempts.append(spool.sent_bytes)
        spool.sent_bytes += gets_further
        if len(attempts) < 3:
            raise ConnectionResetError
        return True

    monkeypatch.setattr(snapshot_traffic, "send_snapshot", send)
    for name in ("GIVE_UP_S", "PAUSE_MAX_S"):  # as if each attempt took hours
        monkeypatch.setattr(snapshot_traffic, name, 0)
    files = SimpleNamespace(member=tmp_path, used_bytes=1)
    store: Any = SimpleNamespace(files=files, snapshots=SimpleNamespace(write=write))

    async def ask() -> None:
        host = leader_of(told, takes_pages=False)
        SnapshotTraffic(host, store, 0).send(SendSnapshot(MemberId(2), Index(7), Term(1)))
        assert (await told.get()).ok == gets_further

    loop = new_event_loop()
    loop.run_until_complete(ask())
    loop.close()
    assert attempts == ([0, 1, 2] if gets_further else [0])


def test_what_a_former_leader_began_goes_when_another_state_has_come(tmp_path: Path) -> None:
    host: Any = SimpleNamespace(cluster_id=1, member_id=1, feed=lambda _: None)

    async def unpack(_: str, __: Path, target: Path) -> None:
        environment = Environment(target)
        environment.write_rows([(Table.META, schema.META_APPLIED_INDEX, schema.encode_number(7))])
        environment.commit()
        environment.close()

    files = SimpleNamespace(member=tmp_path)
    store: Any = SimpleNamespace(files=files, writers=SimpleNamespace(run=unpack))

    async def receive() -> None:
        traffic = SnapshotTraffic(host, store, 0)
        named = {"index": 7, "term": 1, "leader_term": 1, "size": 100}
        broken_off, whole, coming = (
            traffic.open_incoming(MemberId(sender), {**named, "id": f"{sender}a"})
            for sender in (2, 3, 4)
        )
        broken_off.write(b"some")
        broken_off.abandon()
        answered = asyncio.get_running_loop().create_future()
        whole.finish(answered.set_result)
        assert await answered
        await asyncio.gather(*traffic._tasks)
        await asyncio.get_running_loop().shutdown_default_executor()  # it removes files
        coming.abandon()
        kept.append(coming.path)

    kept: list[Path] = []
    loop = new_event_loop()
    loop.run_until_complete(receive())
    loop.close()
    assert list(tmp_path.glob("incoming-*")) == kept


@pytest.mark.parametrize("fate", ["installed", "unwanted", "no room", "another index"])
def test_nothing_stays_of_snapshots_that_came_together(tmp_path: Path, fate: str) -> None:
    installed: list[Path] = []

    def install() -> None:
        if fate == "installed":
            installed.append((tmp_path / "store.next").rename(tmp_path / f"{len(installed)}"))

    async def unpack(_: str, __: Path, target: Path) -> None:
        index = schema.encode_number(8 if fate == "another index" else 7)
        environment = Environment(target)
        environment.write_rows([(Table.META, schema.META_APPLIED_INDEX, index)])
        environment.commit()
        environment.close()
        await asyncio.sleep(0)
        if fate == "no room":
            raise WriterError("No space left on device")

    loop = new_event_loop()
    host: Any = SimpleNamespace(cluster_id=1, member_id=1, feed=lambda _: loop.call_soon(install))
    files = SimpleNamespace(member=tmp_path)
    store: Any = SimpleNamespace(files=files, writers=SimpleNamespace(run=unpack))
    answers: list[bool] = []

    async def receive() -> None:
        traffic = SnapshotTraffic(host, store, 0)
        for sender in (2, 3):
            named = {"index": 7, "term": 1, "leader_term": 1, "size": 0, "id": f"{sender}a"}
            traffic.open_incoming(MemberId(sender), named).finish(answers.append)
        await asyncio.gather(*traffic._tasks)
        await loop.shutdown_default_executor()  # it removes files

    loop.run_until_complete(receive())
    loop.close()
    assert sorted(tmp_path.iterdir()) == installed
    assert len(installed) == (2 if fate == "installed" else 0)
    assert answers == 2 * [fate in ("installed", "unwanted")]
