"""A lease that is kept alive by a thread, and that knows when it may be gone."""

from __future__ import annotations

import contextlib
import math
import os
import threading
import time
from collections.abc import Callable
from types import TracebackType
from typing import Final

from kvclient.base_client import BaseClient
from kvclient.coordination import forks, renewal
from kvclient.coordination.clocks import lease_time_s
from kvclient.coordination.exits import at_end, sure
from kvclient.coordination.flags import Flag
from kvclient.coordination.renewal import Renewal
from kvclient.methods.calls import take_steps
from kvclient.methods.leases import begin_kept, choose_lease_id, end_kept, renew_kept
from kvclient.methods.limited import LimitedCalls

RETRY_S: Final = renewal.RETRY_S
"""The released name."""
ABANDON_S: Final = 1.0
"""How long a caller that has failed or was interrupted waits until its lease is revoked."""


class KeptLease:
    """``with KeptLease(client, 10) as lease: client.put(key, value, lease=lease.lease_id)``.

    ``is_lost`` turns true *before* the server can end the lease: time counts from the moment at
    which the last answered keep-alive was sent, by a clock that does not jump. Whoever acts on what
    the lease protects looks there first, and again after whatever took long.

    The lease belongs to the process that made it: in a forked one it counts as lost, and closing it
    there does not end it.
    """

    def __init__(
        self,
        client: BaseClient,
        ttl_s: int,
        *,
        until_s: float | None = None,
        take: Callable[[KeptLease], None] = lambda _: None,
    ) -> None:
        """Grant a lease and begin to keep it alive, on a connection of its own.

        The grant may take until ``until_s`` of the monotonic clock. ``take`` gets this object before it
        is kept alive: an interrupt can come before the caller has it.

        Raises:
            KvClientError: it could not be granted.
        """
        self._client = client.clone()
        self._stop = Flag()
        self._is_abandoned = False
        self._process_id = os.getpid()
        self.lost = threading.Event()
        """Set once the lease has, or may have, expired."""
        self._is_revoked = False
        try:
            steps = begin_kept(ttl_s, choose_lease_id(), lease_time_s)
            lease, sent_s = take_steps(LimitedCalls(self._client, until_s), steps)
        except BaseException:
            self._client.close()
            raise
        self.lease_id = lease.lease_id
        self.ttl_s = lease.ttl_s
        self._renewal = Renewal(sent_s, lease.ttl_s)
        self._thread = threading.Thread(target=self._run, name="kvclient-lease", daemon=True)
        forks.own(self)
        try:
            take(self)
            self._thread.start()
        except BaseException:  # an interrupted caller has no object to close
            self._is_abandoned = True
            self._stop.set()
            if not self._thread.is_alive():  # the system may have none for us
                self._revoke(ABANDON_S)
            raise

    @property
    def is_lost(self) -> bool:
        """Whether the lease has, or may have, ended."""
        return (
            self._is_revoked
            or self._is_inherited
            or self.lost.is_set()
            or not self._renewal.left_s(lease_time_s())
        )

    @property
    def _is_inherited(self) -> bool:
        """Whether a parent keeps it. Not every fork runs Python's hooks: uWSGI's does not."""
        return self._process_id != os.getpid()

    def _run(self) -> None:
        try:
            self._keep_alive()
            if self._is_abandoned:
                self._revoke()
        finally:
            if self._is_abandoned or self.lost.is_set():
                self._client.close()

    def _revoke(self, limit_s: float = math.inf) -> None:
        """Without a word: its time runs out if no member answers."""
        self._is_revoked = True
        with contextlib.suppress(Exception), contextlib.closing(self._client) as client:
            calls = LimitedCalls(client, time.monotonic() + limit_s)
            take_steps(calls, end_kept(self.lease_id))

    def _keep_alive(self) -> None:
        while not self._stop.wait(self._renewal.pause_s(lease_time_s())):
            sent = lease_time_s()
            if not self._renewal.left_s(sent):
                self.lost.set()
                return
            count = len(self._client.endpoints)
            attempt_s = self._renewal.attempt_s(sent, count)
            calls = LimitedCalls(self._client, time.monotonic() + attempt_s)
            steps = renew_kept(self.lease_id, count, self._client.next_endpoint)
            try:
                answer = take_steps(calls, steps)
            except Exception:  # noqa: BLE001, S112 - the caller's functions raise what they like
                continue  # no member serves, or no password is to be had: retry while there is time
            if answer is None:
                self.lost.set()
                return
            self._renewal.renewed(sent, answer.TTL)

    def close(self, *, revoke: bool = True) -> None:
        """Stop renewing it. With ``revoke`` it ends now, otherwise when it expires."""
        if self._is_inherited:
            return
        try:
            self._stop.set()
            if revoke and not self.lost.is_set():  # also while it is being renewed
                self._is_revoked = True
                take_steps(self._client, end_kept(self.lease_id))
        except Exception:
            raise
        except BaseException:  # an interrupt (Ctrl-C) must not leave to others what it protects
            if revoke:
                thread = threading.Thread(target=self._revoke, name="kvclient-revoke", daemon=True)
                thread.start()
                thread.join(ABANDON_S)
            raise
        finally:
            self._await_thread()
            self._client.close()

    def abandon(self) -> None:
        """Stop keeping it alive, for a caller that has failed or was interrupted.

        Its thread revokes it; if no member answers, its time runs out. Waits for that only briefly,
        and raises no error of the cluster's, which would hide the caller's.
        """
        if self._is_inherited:
            return
        self.let_go()
        self._await_thread()
        self._client.close()

    def _await_thread(self) -> None:
        if self._thread.is_alive():  # not if an interrupt came before it was started
            self._thread.join(ABANDON_S)

    def let_go(self) -> None:
        """As ``abandon``, without waiting."""
        if not self._is_inherited:
            self._is_abandoned = True
            self._stop.set()

    def disown(self) -> None:
        """In a forked process: the parent keeps the lease, and the thread does not exist here."""
        self.lost = threading.Event()  # a thread may have held the former one's lock
        self.lost.set()

    def __enter__(self) -> KeptLease:  # noqa: PYI034 - Self needs Python 3.11
        at_end(self, self.let_go)
        return self

    @sure
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()
