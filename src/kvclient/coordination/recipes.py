"""Requests of etcd's recipes for locks and elections, without any I/O.

A candidate's key is ``name/lease id``, and the one that was created first holds the lock.
"""

from __future__ import annotations

import logging
import math
import warnings
from collections.abc import Iterable

from etcdwire import messages as m
from etcdwire.data_classes import frozen, immutable
from etcdwire.errors import TOO_MANY_REQUESTS, Code
from kvclient.errors import KvClientError, RequestError, Unavailable
from kvclient.methods.calls import Question, Steps

_RANGE = b"/etcdserverpb.KV/Range"
_TXN = b"/etcdserverpb.KV/Txn"


class LockLostError(KvClientError):
    """The lease under a lock has ended, or may have: somebody else may hold it by now."""


@immutable
class Leader:
    """Who leads."""

    key: bytes
    value: bytes
    revision: int
    """That made its key."""


@frozen
class Predecessor:
    """The candidate right before another one."""

    key: bytes
    next_revision: int
    """A watch of the key from there on misses nothing."""


def warn_release_ignored(key: bytes) -> None:
    """A caller whose ``acquire`` failed has released a lock that another thread or task holds."""
    logging.getLogger("kvclient").warning(
        "%r stays held: release() was ignored, because this caller's last acquire() failed. "
        "Call release() again only if another thread or task acquired the lock for this caller",
        key,
    )


def warn_still_held(key: bytes) -> None:
    """A program has dropped the only object that could release a lock or resign."""
    text = f"{key!r} was never released: it stays held until the program ends"
    logging.getLogger("kvclient").warning("%s", text)  # Python hides a ResourceWarning by default
    warnings.warn(text, ResourceWarning, stacklevel=3)


def enter_queue(key: bytes, value: bytes | None, lease_id: int) -> Steps[int]:
    """Make a candidate's key, or find it made; return the revision that made it.

    Without a value, what its owner wrote into a key that is there stays.

    Raises:
        LockLostError: there is no such lease any more.
    """
    put = m.RequestOp(request_put=m.PutRequest(key, value or b"", lease_id))
    get = m.RequestOp(request_range=m.RangeRequest(key))
    guard = m.Compare(target=m.CompareTarget.CREATE, key=key, create_revision=0)
    try:
        # Not as a write: done twice it is the same, so another endpoint may be asked.
        answer: m.TxnResponse = yield _txn(m.TxnRequest([guard], [put], [get]), is_write=False)
        if answer.succeeded:
            return _revision(answer.header)
        found = answer.responses[0].response_range
        assert found is not None
        row = found.kvs[0]
        if value is not None and row.value != value:
            guard = m.Compare(
                target=m.CompareTarget.CREATE, key=key, create_revision=row.create_revision
            )
            yield _txn(m.TxnRequest([guard], [put]), is_write=True)
    except RequestError as error:
        if error.code != Code.NOT_FOUND:
            raise
        raise LockLostError("the lease has ended") from None
    return row.create_revision


def ask_who_is_before(prefix: bytes, revision: int) -> m.RangeRequest:
    """For the candidate that came last before the one created at this revision."""
    return m.RangeRequest(
        *_candidates(prefix),
        1,
        sort_order=m.SortOrder.DESCEND,
        sort_target=m.SortTarget.CREATE,
        keys_only=True,
        max_create_revision=revision - 1,
    )


def find_predecessor(prefix: bytes, key: bytes, revision: int) -> Question[Predecessor | None]:
    """For the candidate whose ``key`` was made at ``revision``; None when it is the first.

    Raises:
        LockLostError: there is no such key any more, so others do not wait for this candidate.
    """
    request = ask_who_is_before(prefix, revision + 1)
    request.limit = 2  # itself, too

    def read(answer: m.RangeResponse) -> Predecessor | None:
        # After a restore the revision may be that of another candidate's key.
        if not answer.kvs or (answer.kvs[0].key, answer.kvs[0].create_revision) != (key, revision):
            raise LockLostError("its key was deleted while it waited")
        if len(answer.kvs) == 1:
            return None
        return Predecessor(answer.kvs[1].key, _revision(answer.header) + 1)

    return Question(_RANGE, request, m.RangeResponse, read)


class Patience:
    """Of a candidate whose looks at the queue fail: it waits on, for as long as its lease's whole time.

    If the lease lives all the same, say over a connection from before a certificate expired, the
    candidate would hold up all others for ever.
    """

    def __init__(self, ttl_s: int) -> None:
        self._ttl_s = ttl_s
        self._until_s = math.inf

    def answered(self) -> None:
        """A look has succeeded."""
        self._until_s = math.inf

    def outlasts_failure(self, error: KvClientError, now_s: float) -> bool:
        """A look has failed: whether to go on.

        Also after a permanent ``Unavailable``: a learner may be all that is up.
        """
        if not isinstance(error, Unavailable) and error.message != TOO_MANY_REQUESTS.message:
            return False
        self._until_s = min(self._until_s, now_s + self._ttl_s)
        return now_s < self._until_s


def find_leader(prefix: bytes) -> Question[tuple[Leader | None, int]]:
    """Who is the first, and the revision after which that may change."""

    def read(answer: m.RangeResponse) -> tuple[Leader | None, int]:
        revision = _revision(answer.header)
        if not answer.kvs:
            return None, revision
        return name_leader(answer), revision

    request = m.RangeRequest(
        *_candidates(prefix),
        1,
        sort_order=m.SortOrder.ASCEND,
        sort_target=m.SortTarget.CREATE,
    )
    return Question(_RANGE, request, m.RangeResponse, read)


def name_leader(news: m.RangeResponse) -> Leader:
    """From an answer whose first row is the leader's."""
    row = news.kvs[0]
    return Leader(row.key, row.value, row.create_revision)


class Succession:
    """Everybody who leads, and all that they proclaim, from one revision to the next.

    Each piece of news is an answer with the leader's row.
    """

    def __init__(self, prefix: bytes) -> None:
        self._range = _candidates(prefix)
        self._rows: dict[bytes, m.KeyValue] = {}
        self._next_revision = 0
        self._shown: Leader | None = None

    @property
    def watched(self) -> tuple[bytes, bytes, int]:
        """The range and the revision at which a watch goes on."""
        return *self._range, self._next_revision

    def look(self) -> Question[list[m.RangeResponse]]:
        """Who leads now, if that is news."""

        def read(answer: m.RangeResponse) -> list[m.RangeResponse]:
            self._rows = {row.key: row for row in answer.kvs}
            self._next_revision = _revision(answer.header) + 1
            return self._news(answer.header)

        return Question(_RANGE, m.RangeRequest(*self._range), m.RangeResponse, read)

    def follow(self, answer: m.WatchResponse) -> list[m.RangeResponse]:
        """What whole revisions have changed."""
        found = []
        revision = 0
        for event in answer.events:
            row = event.kv
            if row is None:
                continue
            if row.mod_revision != revision:
                found += self._news(answer.header)
                revision = row.mod_revision
            if event.type == m.EventType.DELETE:
                self._rows.pop(row.key, None)
            else:
                self._rows[row.key] = row
        return found + self._news(answer.header)

    def _news(self, header: m.ResponseHeader | None) -> list[m.RangeResponse]:
        if not self._rows:
            return []
        first = min(self._rows.values(), key=lambda row: row.create_revision)
        news = m.RangeResponse(header, [first])
        leader = name_leader(news)
        if leader == self._shown:
            return []
        self._shown = leader
        return [news]


class _FailedGuard(m.TxnResponse):
    """The response after a failed guard. It is false, like the result of ``Client.txn``."""

    def __bool__(self) -> bool:
        return False


def write_guarded(
    key: bytes,
    fencing_token: int,
    operations: Iterable[m.RequestOp],
    guards: Iterable[m.Compare],
) -> Question[m.TxnResponse]:
    """Write while a candidate's key is the one that was made at ``fencing_token``.

    Raises:
        LockLostError: the lock is not held.
    """

    def read(answer: m.TxnResponse) -> m.TxnResponse:
        done = answer.responses[0].response_txn
        if not answer.succeeded or done is None:
            raise LockLostError("the lock is not held any more")
        return done if done.succeeded else _FailedGuard(done.header, False, done.responses)

    if not fencing_token:
        raise LockLostError("the lock is not held")
    held = m.Compare(target=m.CompareTarget.CREATE, key=key, create_revision=fencing_token)
    check = m.RequestOp(request_range=m.RangeRequest(key, count_only=True))
    inner = m.RequestOp(request_txn=m.TxnRequest(list(guards), list(operations)))
    return Question(
        _TXN, m.TxnRequest([held], [inner], [check]), m.TxnResponse, read, is_write=True
    )


def _txn(request: m.TxnRequest, *, is_write: bool) -> Question[m.TxnResponse]:
    return Question(_TXN, request, m.TxnResponse, lambda answer: answer, is_write)


def _candidates(prefix: bytes) -> tuple[bytes, bytes]:
    """The range of all candidates below ``name/``."""
    return prefix, prefix[:-1] + b"0"


def _revision(header: m.ResponseHeader | None) -> int:
    return header.revision if header is not None else 0
