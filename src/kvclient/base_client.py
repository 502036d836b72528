"""The part of the blocking client that locks, kept leases and watches are built on."""

from __future__ import annotations

import time
from abc import abstractmethod
from collections.abc import Generator
from contextlib import closing

from etcdwire import messages as m
from etcdwire.protobuf import decode, encode
from kvclient.connections.login import is_ended
from kvclient.connections.session import Session
from kvclient.methods.answers import Metadata
from kvclient.methods.auth import AuthCalls
from kvclient.methods.keys import KeyCalls
from kvclient.methods.leases import LeaseCalls
from kvclient.methods.maintenance import MaintenanceCalls
from kvclient.methods.members import MemberCalls
from kvclient.text import Text, as_bytes


class BaseClient(KeyCalls, MemberCalls, AuthCalls, MaintenanceCalls, LeaseCalls, Session):
    """Use ``kvclient.Client``, which adds the methods that make them."""

    @abstractmethod
    def clone(self) -> BaseClient:
        """Another client like this one, with connections of its own."""

    def watch(
        self,
        key: Text,
        range_end: Text = b"",
        start_revision: int = 0,
        *,
        prev_kv: bool = False,
        progress_notify: bool = False,
        timeout_s: float | None = None,
    ) -> Generator[m.WatchResponse, None, None]:
        """Answers of one watch until the connection breaks; close the iterator to stop.

        ``timeout_s`` bounds the wait for each answer. ``watch_key``, ``watch_prefix`` and ``Watch`` go on
        after a break.

        Example: ``for answer in client.watch("app/port"): print(answer.events)``

        Raises:
            Unavailable: the connection broke, or nothing came in time.
        """
        wanted = m.WatchCreateRequest(
            as_bytes(key),
            as_bytes(range_end),
            start_revision,
            prev_kv=prev_kv,
            progress_notify=progress_notify,
        )
        metadata = self.metadata()
        with closing(self._watch_once(wanted, metadata, timeout_s)) as answers:
            first = next(answers)
            if not first.canceled or not self._username or not is_ended(first.cancel_reason):
                yield first
                yield from answers
                return
        self._login.forget(metadata)
        with closing(self._watch_once(wanted, self.metadata(), timeout_s)) as answers:
            yield from answers

    def _watch_once(
        self, wanted: m.WatchCreateRequest, metadata: Metadata, timeout_s: float | None
    ) -> Generator[m.WatchResponse, None, None]:
        limit_s = self._timeout_s if timeout_s is None else min(timeout_s, self._timeout_s)
        until_s = time.monotonic() + limit_s
        connection = self.dial_any(limit_s)
        first_s = max(min(self.share_s, until_s - time.monotonic()), 0.001)
        try:
            _, stream = connection.open(
                b"/etcdserverpb.Watch/Watch",
                encode(m.WatchRequest(create_request=wanted)),
                end=False,
                timeout_s=first_s,
                metadata=metadata,
            )
            for body in connection.messages(stream, timeout_s, first_timeout_s=first_s):
                yield decode(m.WatchResponse, body)
        finally:
            connection.close()
