"""Requests by client, user, method and prefix, in bounded memory (``raftkvctl top``).

Each table keeps the names with the most requests, as Space-Saving does: a name that takes the place
of others may have had as many requests as these, which is its ``error``. Rare names are dropped many
at a time, so that a request costs the same however many names there are.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from operator import attrgetter
from typing import Final

from etcdwire import messages as m
from etcdwire.hot import decode_txn
from etcdwire.own_services import usage as mu
from etcdwire.protobuf import DecodeError, decode
from raftkv.api.audit.lines import AuditedRequest
from raftkv.store.upkeep.usage import group_of

NAMES_MAX: Final = 1000
NAMES_KEPT: Final = 500
SAMPLES: Final = 10
SAMPLE_WINDOW_S: Final = 30.0
"""Samples of this window and the last one are shown: at least half a minute, at most a whole one."""
_KV: Final = b"/etcdserverpb.KV/"
_TXN: Final = _KV + b"Txn"
_COMPACT: Final = _KV + b"Compact"
_WATCH: Final = b"/etcdserverpb.Watch/Watch"
TABLES: Final = ("client", "user", "method", "prefix")


class CountTable:
    """Requests by one property."""

    def __init__(self) -> None:
        self._rows: dict[bytes, mu.RequestsRow] = {}
        self._floor = 0
        """A name that is not here had at most so many requests."""

    def note(self, name: bytes, received: int, sent: int, took_us: int) -> None:
        """Count a request."""
        row = self._rows.get(name)
        if row is None:
            if len(self._rows) >= NAMES_MAX:
                self._drop_rare()
            row = self._rows[name] = mu.RequestsRow(name, self._floor, self._floor)
        row.requests += 1
        row.received_bytes += received
        row.sent_bytes += sent
        row.took_us += took_us

    def _drop_rare(self) -> None:
        rows = self.rows()
        self._floor = rows[NAMES_KEPT].requests
        self._rows = {row.name: row for row in rows[:NAMES_KEPT]}

    def rows(self) -> list[mu.RequestsRow]:
        """Those with the most requests first."""
        return sorted(self._rows.values(), key=lambda row: (-row.requests, row.name))


class RequestCounts:
    """What one member was asked since somebody looks."""

    def __init__(self, now_s: float) -> None:
        self.began_s = now_s
        self._tables = {name: CountTable() for name in TABLES}
        self._window_s = now_s
        self._recent: list[mu.RequestSample] = []
        self._former: list[mu.RequestSample] = []
        self._slow_us = self._large_bytes = 0
        """What a sample must exceed to be kept."""

    def note(self, request: AuditedRequest) -> None:
        """Count a request that has ended."""
        took_us = max(int((request.ended_s - request.began_s) * 1_000_000), 0)
        received, sent = len(request.message), request.streamed_bytes or len(request.answer)
        key = _key_of(request)
        client = request.sender.remote.rpartition(":")[0].strip("[]") or request.sender.remote
        method = request.path.rpartition(b"/")[2] if request.path[:1] == b"/" else request.path
        prefix = group_of(key, b"", 0) or key
        user = request.sender.user
        for name, value in zip(
            TABLES, (client.encode(), user.encode(), method, prefix), strict=True
        ):
            self._tables[name].note(value, received, sent, took_us)
        if request.ended_s - self._window_s > SAMPLE_WINDOW_S:
            self._window_s = request.ended_s
            self._former, self._recent = self._recent, []
            self._slow_us = self._large_bytes = 0
        if took_us > self._slow_us or received + sent > self._large_bytes:
            ended_ms = int(request.ended_s * 1000)
            text = method.decode("utf-8", "replace")
            sample = mu.RequestSample(
                ended_ms, request.sender.remote, user, text, key, took_us, received + sent
            )
            self._keep(sample)

    def _keep(self, sample: mu.RequestSample) -> None:
        self._recent.append(sample)
        if len(self._recent) >= 10 * SAMPLES:
            slowest, largest = _slowest(self._recent), _largest(self._recent)
            self._slow_us, self._large_bytes = slowest[-1].took_us, largest[-1].size_bytes
            kept = {id(one): one for one in (*slowest, *largest)}
            self._recent = list(kept.values())

    def describe(self, now_s: float) -> mu.RequestsResponse:
        """All tables."""
        samples = self._former + self._recent
        return mu.RequestsResponse(
            None,
            int((now_s - self.began_s) * 1000),
            [mu.RequestsTable(name, table.rows()) for name, table in self._tables.items()],
            _slowest(samples),
            _largest(samples),
        )


def _key_of(request: AuditedRequest) -> bytes:
    """The first key that a request names."""
    message = request.message
    try:
        if request.path == _TXN:
            asked = decode_txn(message)
            for operation in (*asked.success, *asked.failure):
                for one in (
                    operation.request_put,
                    operation.request_range,
                    operation.request_delete_range,
                ):
                    if one is not None:
                        return one.key
            return asked.compare[0].key if asked.compare else b""
        if request.path == _WATCH:
            create = decode(m.WatchRequest, message).create_request
            return create.key if create is not None else b""
        if request.path.startswith(_KV) and request.path != _COMPACT:
            return decode(m.PutRequest, message).key  # the key is the first field of all of them
    except DecodeError:
        pass
    return b""


def _slowest(samples: Iterable[mu.RequestSample]) -> list[mu.RequestSample]:
    return heapq.nlargest(SAMPLES, samples, key=attrgetter("took_us"))


def _largest(samples: Iterable[mu.RequestSample]) -> list[mu.RequestSample]:
    return heapq.nlargest(SAMPLES, samples, key=attrgetter("size_bytes"))
