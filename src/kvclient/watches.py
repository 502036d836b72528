"""Watches that resume after a lost connection, without gaps, duplicates or partial revisions.

``Cursor`` is the arithmetic, without any I/O; ``Watch`` and ``aio.Watch`` carry it out.
"""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Generator, Iterator
from typing import Final, SupportsInt

from etcdwire import messages as m
from etcdwire.errors import Code
from etcdwire.protobuf import decode, encode
from kvclient.base_client import BaseClient
from kvclient.connections import resumption as policy
from kvclient.connections.connection import Connection
from kvclient.connections.login import is_ended
from kvclient.connections.resumption import LoginEndedError, Resumption
from kvclient.errors import KvClientError, RequestError, Unavailable
from kvclient.methods.answers import Metadata
from kvclient.releases import keeps_deletions, orders_progress
from kvclient.text import Text, as_bytes

WATCH_PATH: Final = b"/etcdserverpb.Watch/Watch"
NEEDS_LEADER: Final[Metadata] = ((b"hasleader", b"true"),)
"""A member that has lost its leader ends the stream, and we go on at another."""
ALL_WATCHES: Final = -1
"""The watch that an answer to a request for progress names."""
RESUME_PAUSE_S: Final = policy.PAUSE_S
RESUME_PAUSE_MAX_S: Final = policy.PAUSE_MAX_S
"""The released names."""


class WatchCanceledError(RequestError):
    """The cluster cancelled a watch; ``answer`` has the reason."""

    def __init__(self, code: int, message: str, answer: m.WatchResponse, endpoint: str) -> None:
        super().__init__(code, message, endpoint)
        self.answer = answer


class CompactedError(WatchCanceledError):
    """The next revision was compacted: read the range again, and watch from its revision on."""

    @property
    def compact_revision(self) -> int:
        """Watches can begin after it."""
        return self.answer.compact_revision


class Cursor:
    """Where one watch is.

    A revision is shown whole or not at all: fragments are put together, and what a stream repeats is
    left out.

    It begins one revision early. Where a cluster was compacted exactly at the next one, etcd before
    3.4.34 and 3.5.16 would serve the watch without that revision's deletions; from the one before, it
    refuses.

    It avoids fragments until an answer is too large. etcd measures a fragment anew for each event that
    it adds: 60,000 deletions take it half a minute instead of 0.1 s.
    """

    endpoint = ""
    """Where the watch has its stream."""

    def __init__(
        self,
        key: Text,
        range_end: Text = b"",
        start_revision: int | None = 0,
        *,
        prev_kv: bool = False,
        progress_notify: bool = False,
        is_exact: bool = False,
    ) -> None:
        """``is_exact``: who watches has the first revision already, and wants to compare it."""
        if start_revision and not isinstance(start_revision, SupportsInt):
            raise TypeError(f"`start_revision` takes a number, not {start_revision!r}")
        self._wanted = m.WatchCreateRequest(
            as_bytes(key),
            as_bytes(range_end),
            prev_kv=prev_kv,
            progress_notify=progress_notify,
            fragment=prev_kv,  # then one revision may be as large as the whole store
        )
        self.next_revision = int(start_revision or 0)
        """The first that was not shown; 0 until it is known what "from now on" means."""
        self._fragments: list[m.Event] = []
        self._is_exact = is_exact
        """Whether the next request begins at the next revision itself."""
        self._is_server_trusted = False
        """Whether that is so because of this endpoint's version."""

    def move_to(self, endpoint: str) -> None:
        """Hear where the next request goes."""
        if self._is_server_trusted and endpoint != self.endpoint:  # members may differ in version
            self._is_exact = self._is_server_trusted = False
        self.endpoint = endpoint

    def request(self) -> bytes:
        """The message that opens the watch."""
        self._fragments.clear()
        start = self.next_revision
        self._wanted.start_revision = max(start - 1, 1) if start and not self._is_exact else start
        return encode(m.WatchRequest(create_request=self._wanted))

    def can_begin_there(self, error: CompactedError, version: str) -> bool:
        """Whether a refused watch can go on all the same: nothing is lost at a server that keeps the
        deletions of the compacted revision. The next request to that server then says so.
        """
        if self._is_exact or error.compact_revision != self.next_revision:
            return False
        self._is_exact = self._is_server_trusted = keeps_deletions(version)
        return self._is_exact

    def can_go_on_in_fragments(self, error: KvClientError) -> bool:
        """Whether fragments help against what ended the stream. The next requests then ask for them."""
        if self._wanted.fragment or not is_too_large(error):
            return False
        self._wanted.fragment = True
        return True

    def take(self, body: bytes, endpoint: str = "") -> m.WatchResponse | None:
        """One message of the stream; what there is to show of it.

        Raises:
            CompactedError: the next revision is gone.
            LoginEndedError: the token ended.
            WatchCanceledError: refused for another reason.
        """
        answer = decode(m.WatchResponse, body)
        if answer.canceled:
            raise _canceled(answer, endpoint)
        self._is_exact = False
        revision = answer.header.revision if answer.header is not None else 0
        if answer.created:
            self.next_revision = self.next_revision or revision + 1
            return None
        if answer.fragment:
            self._fragments += answer.events
            return None
        if self._fragments:
            answer.events = self._fragments + answer.events
            self._fragments = []
        if not answer.events:
            if answer.watch_id != ALL_WATCHES:
                self.reach(revision)
            return answer
        answer.events = [e for e in answer.events if _revision(e) >= self.next_revision]
        if not answer.events:
            return None
        self.next_revision = _revision(answer.events[-1]) + 1
        return answer

    def reach(self, revision: int) -> None:
        """Nothing comes any more up to a revision. Who got an answer to a request for progress says so,
        if the server is one that ``orders_progress``.
        """
        self.next_revision = max(self.next_revision, revision + 1)


def is_too_large(error: KvClientError) -> bool:
    """Whether gRPC refused to carry an answer: etcd sends up to 2 GiB, a proxy may allow less."""
    is_exhausted = isinstance(error, RequestError) and error.code == Code.RESOURCE_EXHAUSTED
    return is_exhausted and "large" in error.message


def _revision(event: m.Event) -> int:
    return event.kv.mod_revision if event.kv is not None else 0


def _canceled(answer: m.WatchResponse, endpoint: str) -> KvClientError:
    if answer.compact_revision:
        text = "etcdserver: mvcc: required revision has been compacted"
        return CompactedError(Code.OUT_OF_RANGE, text, answer, endpoint)
    # A refusal comes as Go prints it: "rpc error: code = PermissionDenied desc = etcdserver: …".
    reason = answer.cancel_reason.rpartition(" desc = ")[2] or "watch is canceled by the server"
    if is_ended(reason):
        return LoginEndedError(reason, endpoint)
    if "no leader" in reason:
        return Unavailable(reason, endpoint)
    code = Code.PERMISSION_DENIED if "permission denied" in reason else Code.CANCELLED
    return WatchCanceledError(code, reason, answer, endpoint)


class Watch:
    """One watch of a blocking client, over connections of its own.

    The first connection must succeed within the client's time limit. After that the watch reconnects
    for as long as it takes, at any endpoint.
    """

    def __init__(
        self,
        client: BaseClient,
        key: Text,
        range_end: Text = b"",
        start_revision: int | None = 0,
        *,
        prev_kv: bool = False,
        progress_notify: bool = False,
    ) -> None:
        self._client = client.clone()
        self.cursor = Cursor(
            key, range_end, start_revision, prev_kv=prev_kv, progress_notify=progress_notify
        )
        self._connection: Connection | None = None
        self._metadata: Metadata = ()
        """That the stream was opened with."""
        self._stream_id = 0
        self._has_ordered_progress: bool | None = None
        """Whether the present server ``orders_progress``; None until that is needed."""
        self._is_closed = False
        self.until_s = math.inf
        """When it ends, by the monotonic clock."""

    @property
    def _is_over(self) -> bool:
        return self._is_closed or time.monotonic() >= self.until_s

    def events(self) -> Generator[m.Event, None, None]:
        """Every change, one by one; see ``answers``."""
        for answer in self.answers():
            yield from answer.events

    def answers(self) -> Generator[m.WatchResponse, None, None]:
        """Changes by whole revisions, and progress (without events) where it was asked for.

        Ends after ``close``.

        Raises:
            CompactedError: what comes next is gone.
            WatchCanceledError: refused.
            Unavailable: no endpoint answered within the client's time limit at the beginning.
        """
        client = self._client
        resumption = Resumption(time.monotonic() + client.timeout_s, len(client.endpoints))
        try:
            while not self._is_over:
                try:
                    for answer in self._stream():
                        resumption.answered()
                        if answer is not None:
                            yield answer
                except CompactedError as error:
                    if not self._can_begin_there(error):
                        raise
                    continue
                except (LoginEndedError, RequestError) as error:
                    if self.cursor.can_go_on_in_fragments(error):
                        continue
                    if not client.needs_login(error, self._metadata):
                        raise
                    ended = LoginEndedError(error.message, error.endpoint)
                    resumption.failed(ended, time.monotonic())
                except Unavailable as error:
                    self._recover(error, resumption)
                if not self._is_closed:
                    left_s = max(self.until_s - time.monotonic(), 0)
                    time.sleep(min(resumption.next_pause_s(), left_s))
        finally:
            self._client.close()

    def _recover(self, error: Unavailable, resumption: Resumption) -> None:
        """Go on at the next endpoint, unless there is no use in it."""
        if self._is_over:  # that may be why
            return
        resumption.failed(error, time.monotonic())
        if not resumption.has_begun:
            self._client.on_retry(error)
        self._client.doubt_login(error, self._metadata)
        self._client.next_endpoint()

    def _can_begin_there(self, error: CompactedError) -> bool:
        with contextlib.suppress(KvClientError):
            return self.cursor.can_begin_there(error, self._client.status(error.endpoint).version)
        return False

    def _dial(self, limit_s: float) -> Connection:
        return self._client.dial(limit_s)

    def _stream(self) -> Iterator[m.WatchResponse | None]:
        self._metadata = self._client.metadata(self.until_s - time.monotonic())
        limit_s = max(min(self._client.share_s, self.until_s - time.monotonic()), 0.001)
        connection = self._dial(limit_s)
        try:
            self.cursor.move_to(connection.endpoint)
            self._stream_id, stream = connection.open(
                WATCH_PATH,
                self.cursor.request(),
                end=False,
                timeout_s=self._client.timeout_s,
                metadata=(*self._metadata, *NEEDS_LEADER),
            )
            connection.until_s = self.until_s
            self._has_ordered_progress = None
            self._connection = connection
            # Within this limit the server says that the watch stands.
            for body in connection.messages(stream, None, first_timeout_s=limit_s):
                if self._is_over:
                    return
                answer = self.cursor.take(body, connection.endpoint)
                if answer is not None and answer.watch_id == ALL_WATCHES:
                    self._take_progress(answer, connection.endpoint)
                yield answer
        finally:
            self._connection = None
            connection.close()

    def _take_progress(self, answer: m.WatchResponse, endpoint: str) -> None:
        """Believe the answer to a request for progress, or correct it."""
        if self._has_ordered_progress is None:
            with contextlib.suppress(KvClientError):
                self._has_ordered_progress = orders_progress(self._client.status(endpoint).version)
        header = answer.header or m.ResponseHeader()
        if self._has_ordered_progress:
            self.cursor.reach(header.revision)
        else:
            header.revision = self.cursor.next_revision - 1

    def request_progress(self) -> None:
        """Ask how far the stream is, from any thread; answered by an answer without events.

        The revision of its header is one up to which all changes have come. A server that
        ``defers_progress`` may not answer before the next change.
        """
        connection = self._connection
        if connection is not None:
            request = m.WatchRequest(progress_request=m.WatchProgressRequest())
            connection.send_soon(self._stream_id, encode(request))

    def close(self) -> None:
        """End it, from any thread."""
        self._is_closed = True
        connection = self._connection
        if connection is not None:
            connection.interrupt()
