"""Snapshots between members: who gets one, and putting one in place."""

from __future__ import annotations

import asyncio
import json
import logging
import secrets
import ssl
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any, Final, Protocol

from raftkv.backend import directory
from raftkv.backend.errors import StorageError
from raftkv.disk_answers import RESERVE_BYTES, free_bytes
from raftkv.raft.messages import Snapshot
from raftkv.replica.effects import SendSnapshot
from raftkv.replica.inputs import Input, PeerMessage, SnapshotSent
from raftkv.server.disks.member_store import MemberStore
from raftkv.server.disks.snapshots.leftovers import INCOMING_PREFIX, SPOOL_PREFIX
from raftkv.server.disks.snapshots.writers import WriterError
from raftkv.server.peers.links import MemberIds
from raftkv.server.peers.snapshots import (
    IncomingSnapshot,
    SnapshotRefused,
    Spool,
    adopt,
    send_snapshot,
)
from raftkv.server.process.large_files import remove
from raftkv.server.process.pace import Pace
from raftkv.values import Index, MemberId, Term

RETRY_S: Final = 0.5
GIVE_UP_S: Final = 600.0
"""How long a transfer that breaks off is tried again without getting any further."""
PAUSE_MIN_S: Final = 2.0
PAUSE_MAX_S: Final = 60.0
PAUSE_PART: Final = 4
"""After a transfer that failed nothing is sent for so many times as long as it took: where a disk is
full the next one fails as well, and each copy of the state slows the leader down."""
HAND_OVER_EVERY_S: Final = 600.0
"""How often this member lets another one lead because it has no room: perhaps nobody has."""
_LOG: Final = logging.getLogger("raftkv.snapshots")


class TransferHost(MemberIds, Protocol):
    """What snapshots need of the member besides."""

    peer_context: ssl.SSLContext | None

    @property
    def term(self) -> Term:
        """The current Raft term."""

    @property
    def applied_index(self) -> Index:
        """The applied index."""

    def is_removed(self, member_id: MemberId) -> bool:
        """Whether this id may never come back."""

    def peer_url(self, member_id: MemberId) -> str:
        """Where a member answered last, or is looked for now; empty if it is none."""

    def takes_pages(self, member_id: MemberId) -> bool:
        """Whether this member can open our store's files."""

    def feed(self, happened: Input) -> None:
        """Tell the replica in the next turn."""

    def step_down(self) -> None:
        """Let another member lead, if there is one."""


class SnapshotTraffic:
    """All snapshots under way to and from this member."""

    def __init__(
        self,
        host: TransferHost,
        store: MemberStore,
        given_bytes_per_s: int,
    ) -> None:
        """The rate is as ``Pace`` takes it."""
        self._host = host
        self._store = store
        self._member = store.files.member
        self._given_bytes_per_s = given_bytes_per_s
        self._sending: set[MemberId] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._incoming: list[IncomingSnapshot] = []
        self._answer: Callable[[bool], None] | None = None
        self._unpacking = asyncio.Lock()
        """Held for as long as ``unpacked`` may exist."""
        self._may_hand_over_at_s = 0.0

    # --- sending ----------------------------------------------------------------------------

    def send(self, wanted: SendSnapshot) -> None:
        """Stream the present state to a follower that needs more than the log holds."""
        if wanted.to not in self._sending:
            self._sending.add(wanted.to)
            self._start(self._send(wanted))

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _send(self, wanted: SendSnapshot) -> None:
        loop = asyncio.get_running_loop()
        index, ok, began_s = wanted.at_least, False, loop.time()
        pause_s = PAUSE_MAX_S
        used_bytes = self._store.files.used_bytes
        try:
            # Large values leave up to half of their pages empty; the writer stops if it is more.
            if self._has_room(used_bytes // 2):
                index, ok = await self._copy_and_send(wanted)
            if not ok:
                if self._has_room(used_bytes):
                    took_s = loop.time() - began_s
                    pause_s = min(max(PAUSE_PART * took_s, PAUSE_MIN_S), PAUSE_MAX_S)
                else:
                    self._hand_over(began_s)
                await self._pause(wanted.term, pause_s)
        finally:
            self._sending.discard(wanted.to)
            self._host.feed(SnapshotSent(wanted.to, index, ok))

    async def _copy_and_send(self, wanted: SendSnapshot) -> tuple[Index, bool]:
        """(index of what was sent, whether it was installed)."""
        spool: Spool | None = None
        try:
            spool = await self._spool(wanted.to)
            return spool.index, await self._send_spool(wanted, spool)
        except (OSError, WriterError, SnapshotRefused, ValueError) as error:
            _LOG.warning("snapshot to %x failed: %s", wanted.to, error)
            return wanted.at_least, False
        finally:
            if spool is not None:
                remove(spool.path)

    def _has_room(self, size_bytes: int) -> bool:
        """Whether a copy of this size leaves something: a full disk would refuse clients' writes."""
        return free_bytes(self._member) >= size_bytes + RESERVE_BYTES

    def _hand_over(self, now_s: float) -> None:
        """Make what room there is, for the next time; and perhaps another member has more."""
        self._store.log.drop_kept()
        _LOG.warning(
            "%s: a member needs a copy of the state, and there is no room for it: it takes up to %d MiB",
            self._member, self._store.files.used_bytes >> 20,
        )  # fmt: skip
        if now_s >= self._may_hand_over_at_s:
            self._may_hand_over_at_s = now_s + HAND_OVER_EVERY_S
            self._host.step_down()

    async def _pause(self, term: Term, seconds: float) -> None:
        """Wait before the state is asked for again, as long as this member leads."""
        for _ in range(round(seconds / RETRY_S)):
            if self._host.term != term:
                return
            await asyncio.sleep(RETRY_S)

    async def _spool(self, to: MemberId) -> Spool:
        """Write all that is applied now to a file: pages, if the member takes them and they fit."""
        if self._host.takes_pages(to) and self._has_room(self._store.files.size_bytes()):
            try:
                return await self._write("pages")
            except WriterError as error:
                _LOG.warning("the store's pages cannot be copied, its rows are: %s", error)
        return await self._write("spool")

    async def _write(self, verb: str) -> Spool:
        snapshot_id = secrets.token_hex(8)
        path = self._member / f"{SPOOL_PREFIX}{snapshot_id}"
        try:
            printed = json.loads(await self._store.snapshots.write(verb, path))
        except BaseException:
            remove(path)
            raise
        index, term = Index(printed["index"]), Term(printed["term"])
        return Spool(path, snapshot_id, index, term, path.stat().st_size)

    async def _send_spool(self, wanted: SendSnapshot, spool: Spool) -> bool:
        """Send it, and go on where it broke for as long as there is sense in it.

        Only then the leader is notified: until then it keeps the log that follows on this snapshot.
        """
        host = self._host
        loop = asyncio.get_running_loop()
        give_up = loop.time() + GIVE_UP_S
        while True:
            url = host.peer_url(wanted.to)
            if not url or host.is_removed(wanted.to) or host.term != wanted.term:
                return False
            _LOG.info("sending snapshot at index %d to %x", spool.index, wanted.to)
            pace = Pace(self._given_bytes_per_s, lambda: host.applied_index)
            sent_bytes = spool.sent_bytes
            try:
                return await send_snapshot(
                    host, wanted.to, url, spool, wanted.term, host.peer_context, pace
                )
            except (OSError, asyncio.TimeoutError, ValueError) as error:
                _LOG.warning("snapshot to %x broke off: %s", wanted.to, error)
                if spool.sent_bytes > sent_bytes:
                    give_up = loop.time() + GIVE_UP_S
                elif loop.time() >= give_up:
                    return False
            await asyncio.sleep(RETRY_S)

    def close(self) -> None:
        """Stop what is on its way."""
        for task in self._tasks:
            task.cancel()

    # --- receiving --------------------------------------------------------------------------

    @property
    def unpacked(self) -> Path:
        """Where a verified snapshot waits to be installed."""
        return self._member / "store.next"

    def open_incoming(self, sender: MemberId, named: dict[str, Any]) -> IncomingSnapshot:
        """A peer sends a snapshot; see ``IncomingSnapshot``."""
        incoming = IncomingSnapshot(self._member, sender, named, self._received)
        self._incoming = [one for one in self._incoming if one.path.exists()] + [incoming]
        return incoming

    def describe_incoming(self) -> str:
        """Say how far the latest snapshot for this member has come; empty if none is under way."""
        if self._unpacking.locked():
            return "installing a snapshot"
        percent = self._incoming[-1].percent if self._incoming else None
        return "" if percent is None else f"receiving a snapshot: {percent} %"

    def _received(self, incoming: IncomingSnapshot, answer: Callable[[bool], None]) -> None:
        self._start(self._unpack(incoming, answer))

    async def _unpack(self, incoming: IncomingSnapshot, answer: Callable[[bool], None]) -> None:
        """One at a time. What is damaged, incomplete or not wanted goes: it may fill the disk."""
        async with self._unpacking:
            await self._offer(incoming, answer)
            await asyncio.to_thread(directory.remove, self.unpacked)

    async def _offer(self, incoming: IncomingSnapshot, answer: Callable[[bool], None]) -> None:
        """Verify it in another process, then let the replica install it."""
        host = self._host
        try:
            await self._store.writers.run("unpack", incoming.path, self.unpacked)
            await asyncio.to_thread(
                adopt, self.unpacked, host.cluster_id, host.member_id, incoming.index
            )
        except (StorageError, WriterError, OSError) as error:
            _LOG.warning("refused a snapshot of %x: %s", incoming.sender, error)
            answer(False)
            return
        finally:
            remove(incoming.path)
        self._answer = answer
        message = Snapshot(incoming.leader_term, incoming.index, incoming.term)
        host.feed(PeerMessage(incoming.sender, message))
        await asyncio.sleep(0)  # the replica's turn comes first
        self.installed()  # or it was not wanted any more: then nothing else answers the sender

    def installed(self) -> None:
        """Tell the sender that this member needs nothing more: no leader of before will go on with its own."""
        answer, self._answer = self._answer, None
        if answer is None:
            return
        answer(True)
        coming = {one.path for one in self._incoming if not one.has_broken_off}
        for path in set(self._member.glob(f"{INCOMING_PREFIX}*")) - coming:
            remove(path)
