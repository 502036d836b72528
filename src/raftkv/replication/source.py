"""The primary as a standby reads it: etcd through its public API, raftkvd through a cheaper one."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Generator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, Protocol, TypeVar

from etcdwire import messages as m
from etcdwire.changes.rows import Row
from etcdwire.messages_auth import AuthStatusResponse, Nothing
from etcdwire.own_services.standby import StandbyStatusResponse, is_stop_mark
from etcdwire.protobuf import Message, decode, encode
from etcdwire.texts.saved_text import decode_text
from kvclient import (
    Client,
    ClientTLS,
    CompactedError,
    KvClientError,
    RequestError,
    Unavailable,
)
from kvclient.archive.feed import ALL_KEYS, ChangeFeed, FeedCursor
from kvclient.archive.phases import read_status
from kvclient.archive.proxies import draw_range_end
from kvclient.client import receive_snapshot
from kvclient.connections.connection import Connection
from kvclient.errors import is_compacted
from kvclient.following import where_now
from kvclient.methods.lease_times import read_lease_times
from kvclient.watches import NEEDS_LEADER, is_too_large
from raftkv.replica.state.standby import TOOK_OVER
from raftkv.replication import etcd_stop
from raftkv.replication.full_copy import NewCopyNeeded
from raftkv.replication.proposals import STOPPED, NotAppliedError
from raftkv.replication.session import compare_header
from raftkv.replication.settings import FollowSettings
from raftkv.snapshot.source import check_hash

TIMEOUT_S: Final = 10.0
ASKS_MAX: Final = 6
"""Enough for a proxy that sends each call to another one of seven members."""
STALE: Final = (
    "the members of the primary that answer may be out of date: name each one in --follow"
)
REPLACED: Final = "another cluster answers than a moment ago, or one that has lost revisions"
UNCONFIRMED: Final = (
    "a member of the primary says that it has retired for {}, but no quorum confirms that: "
    "start its other members. Only if they are lost and no other cluster takes writes, take over with "
    "`standby promote --force`"
)
_RANGE: Final = b"/etcdserverpb.KV/Range"
_LEASES: Final = b"/etcdserverpb.Lease/LeaseLeases"
_STATUS: Final = b"/etcdserverpb.Maintenance/Status"
_AUTH_STATUS: Final = b"/etcdserverpb.Auth/AuthStatus"
_Answer = TypeVar("_Answer", bound=Message)
_Local = TypeVar(
    "_Local", bound=m.LeaseLeasesResponse | m.StatusResponse | StandbyStatusResponse | None
)


class _Call(Protocol):
    def __call__(self, path: bytes, request: Message, response: type[_Answer]) -> _Answer: ...


def _read_through_quorum(call: _Call) -> m.ResponseHeader:
    """The header of a linearizable read. A cluster that has retired refuses those of keys."""
    try:
        header = call(_RANGE, where_now(b"\0"), m.RangeResponse).header
    except RequestError as error:
        if TOOK_OVER not in error.message:
            raise
        header = call(_AUTH_STATUS, Nothing(), AuthStatusResponse).header
    return header or m.ResponseHeader()


def _read_password(file: str) -> str:
    """Read it at each login. Any call may log in, so a failure is a ``KvClientError``."""
    try:
        return decode_text(Path(file).read_bytes()).rstrip("\r\n") if file else ""
    except (OSError, ValueError) as error:  # the latter's text would show a byte of the password
        reason = error.strerror if isinstance(error, OSError) else "it is no text"
        raise KvClientError(f"cannot read {file}: {reason}") from None


class Source:
    """Calls of one thread."""

    def __init__(self, settings: FollowSettings, seen: m.ResponseHeader | None = None) -> None:
        """``seen``: changes and snapshots come only from this cluster, at this revision or later."""
        self._settings = settings
        self._seen = seen
        self.client = Client(
            settings.endpoints,
            tls=ClientTLS(settings.ca_file, settings.cert_file, settings.key_file),
            timeout_s=TIMEOUT_S,
            username=settings.user,
            password=partial(_read_password, settings.password_file),
        )
        self._feed: ChangeFeed | None = None
        self._is_broken_off = False

    def pin(self, seen: m.ResponseHeader) -> Source:
        """Another one, for the member that has just answered with this header."""
        pinned = Source(replace(self._settings, endpoints=(self.client.preferred_endpoint,)), seen)
        pinned.client.share_addresses(self.client)
        return pinned

    def _dial(self) -> Connection:
        """Connect to the cluster that was seen. Each new connection may lead to another one."""
        metadata, seen = (*self.client.metadata(), *NEEDS_LEADER), self._seen
        connection = self.client.dial()

        def call(path: bytes, request: Message, response: type[_Answer]) -> _Answer:
            return decode(response, connection.unary(path, encode(request), TIMEOUT_S, metadata))

        with contextlib.ExitStack() as on_failure:
            on_failure.callback(connection.close)
            # A member's own revision would not do: users and leases change without one.
            header = _read_through_quorum(call) if seen else m.ResponseHeader()
            if seen and compare_header(seen.cluster_id, seen.revision, header).is_forked:
                raise Unavailable(REPLACED, connection.endpoint)
            on_failure.pop_all()
        return connection

    def recover(self, error: Exception) -> None:
        """Make ready for another attempt after an error.

        Perhaps users were asked for only since we came. And an etcd that was restored gives no answer to
        a token from before: it waits for the entry that the token names.
        """
        if isinstance(error, Unavailable):
            self.client.close()  # if one connection hung, one that was idle may hang as long
            self.client.next_endpoint()
        if isinstance(error, Unavailable | RequestError):
            with contextlib.suppress(KvClientError):
                self.client.log_in_again()

    def break_off(self) -> None:
        """End ``changes`` for good; from any thread."""
        self._is_broken_off = True
        if self._feed is not None:
            self._feed.close()

    def _ask_current(self, read: m.ResponseHeader, ask: Callable[[], _Local]) -> _Local:
        """What members answer without a quorum, from one that has just answered a linearizable read.

        Any call may go to another member. One that was away lacks leases, or tells of a retirement that
        is over, as after a promotion and the way back.
        """
        current = {read.member_id}
        for count in range(ASKS_MAX):  # ever more reads, so as not to keep step with a round robin
            reads = [_read_through_quorum(self.client.call) for _ in range(count)]
            current.update(one.member_id for one in reads if one.cluster_id == read.cluster_id)
            answer = ask()
            if answer is None or (answer.header or read).member_id in current:
                return answer
        raise Unavailable(STALE)

    def read_part(self, read: m.ResponseHeader) -> StandbyStatusResponse | None:
        """What the primary says of its part, no earlier than a ``read_header``; None for an etcd."""
        return self._ask_current(read, partial(read_status, self.client))

    def list_errors(self, read: m.ResponseHeader) -> list[str]:
        """Its alarms, and the part of a raftkvd, in words; no earlier than a ``read_header``."""
        ask = partial(self.client.call, _STATUS, m.StatusRequest(), m.StatusResponse)
        return self._ask_current(read, ask).errors

    def list_leases(self, read: m.ResponseHeader) -> list[int]:
        """The IDs of its leases, no earlier than a ``read_header``."""
        ask = partial(self.client.call, _LEASES, m.LeaseLeasesRequest(), m.LeaseLeasesResponse)
        return [lease.ID for lease in self._ask_current(read, ask).leases]

    def has_retired(self, status: StandbyStatusResponse | None, successor_id: int = 0) -> bool:
        """Whether the primary stopped writing in favour of this cluster; without an ID, of any."""
        if status is not None and status.phase != "primary":
            return status.phase == "retired" and successor_id in (0, status.successor_id)
        marks = [stop.member_id for stop in etcd_stop.list_stops(self.client)]
        if successor_id:
            return any(etcd_stop.is_mark_of_id(mark, successor_id) for mark in marks)
        return any(map(is_stop_mark, marks))

    def read_header(self) -> m.ResponseHeader:
        """Of a linearizable read: which cluster this is, and its revision."""
        status = read_status(self.client)
        try:
            return _read_through_quorum(self.client.call)
        except Unavailable as error:
            if status is None or status.phase != "retired":
                raise
            text = UNCONFIRMED.format(status.other or "another cluster")
            raise Unavailable(text, error.endpoint) from None

    def changes(self, start_revision: int) -> Generator[tuple[int, list[Row]], None, None]:
        """Yield (cluster ID, rows of whole revisions) over one connection.

        Raises:
            NewCopyNeeded: the first revision is gone, or an answer would have gigabytes.
            TooManyChangesError: an etcd has deleted more than a million keys at once.
        """
        self._feed = feed = ChangeFeed(self.client, FeedCursor(start_revision), self._dial)
        try:
            if not self._is_broken_off:
                yield from feed.read(can_pull=read_status(self.client) is not None)
        except RequestError as error:
            if is_too_large(error):
                raise NewCopyNeeded("what comes next is too large for a watch") from None
            if not is_compacted(error):
                raise
            raise NewCopyNeeded("the primary has compacted what comes next") from None
        finally:
            self._feed = None  # it refers back to this source (ADR 17)

    def read_lease_times(self, lease_ids: Sequence[int]) -> dict[int, int]:
        """For how many seconds leases were granted; those that have ended are missing."""
        return read_lease_times(self.client, lease_ids)

    def save_snapshot(self, path: Path, is_over: Callable[[], bool]) -> None:
        """Write a snapshot to a file, and check that it is whole.

        Raises:
            DamagedDatabaseError: it is not.
            NotAppliedError: ``is_over`` said so: the next leader needs the way to the primary.
        """

        def write(piece: bytes) -> None:
            if is_over():
                raise NotAppliedError(STOPPED)
            file.write(piece)

        path.unlink(missing_ok=True)
        with path.open("xb") as file:
            metadata = self.client.metadata()
            receive_snapshot(self._dial(), write, metadata)
        check_hash(path)

    def has_compacted(self, revision: int) -> bool:
        """Whether a revision cannot be read any more."""
        return self.count_keys(revision, end=b"") is None

    def count_keys(self, revision: int, end: bytes = ALL_KEYS) -> int | None:
        """How many there are at a revision; None if that is compacted."""
        request = m.RangeRequest(ALL_KEYS, end, revision=revision, count_only=True)
        try:
            return self.client.range(request).count
        except RequestError as error:
            if not is_compacted(error):
                raise
            return None

    def find_compacted(self, known: int) -> int:
        """The revision of the last compaction; cheap while it is the known one."""
        revision = max(known, 1)
        if not self.has_compacted(revision):
            return known
        # etcd's proxy merges watches of the same keys: the end of this one would end the others.
        feed = ChangeFeed(self.client, FeedCursor(revision, draw_range_end()), self._dial)
        with contextlib.closing(feed.read(can_pull=False)) as answers:
            try:
                next(answers, None)
            except CompactedError as error:
                return error.compact_revision
        return known
