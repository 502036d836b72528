"""``Maintenance.Snapshot``: a consistent snapshot as a stream, never more than the client takes.

The member first catches up, as for a linearizable read: after a start its state may be days old. So does
a new leader, which knows what was acknowledged only once a majority has its log. Without a leader a member
writes what it has, which may be all that is left of the cluster.

It writes the whole file before it sends any, which takes minutes for a large store. Meanwhile it sends
answers without bytes: clients and load balancers give up on a silent stream.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from etcdwire import messages as m
from etcdwire.errors import PERMISSION_DENIED, ApiError, Code
from etcdwire.protobuf import encode
from raftkv.api import limits
from raftkv.api.access import Caller
from raftkv.api.calls import OutStream, StreamHandler
from raftkv.api.interfaces import SnapshotSource
from raftkv.api.turns import choose_pause_s
from raftkv.api.v3.maintenance import MaintenanceService
from raftkv.api.versions import STORAGE_VERSION
from raftkv.auth.state import ROOT
from raftkv.replica.effects import Rejected
from raftkv.replica.state.standby import COPY_INCOMPLETE, Phase
from raftkv.values import NO_MEMBER

PENDING_BYTES: Final = 1 << 20
UNREAD_MAX_S: Final = 600
"""Each call keeps a copy of the store on the disk: backup jobs that hang would fill it."""
UNREAD: Final = f"raftkv: the snapshot was not read for {UNREAD_MAX_S} s: ask for a new one"
ROUNDS_MAX: Final = 60
"""Reads, of two election timeouts each, for which a member tries to catch up."""
BEHIND: Final = "raftkv: this member has not caught up: try again later, or ask another one"


class SnapshotStream(StreamHandler):
    """One Snapshot call, and the waiter of its read barrier."""

    def __init__(self, service: MaintenanceService, stream: OutStream, caller: Caller) -> None:
        self._service = service
        self._stream = stream
        self._caller = caller
        self._name = ""
        """Kept, because a token may expire while the file is written."""
        self._auth_revision = 0
        self._is_waiting = True
        self._rounds_count = 0
        self._had_leader = False
        """When the last read began; a moment without a leader is no lost quorum."""
        self._cancel_export: Callable[[], object] = lambda: None

    def receive(self, data: bytes) -> None:  # noqa: ARG002 - the request has no fields
        """Serve a caller who was admitted just now."""
        auth = self._service.authorizer.auth()
        self._name = self._service.authorizer.identify(self._caller).name if auth.enabled else ""
        self._auth_revision = auth.revision
        self._catch_up()
        self._wait()

    def _catch_up(self) -> None:
        self._rounds_count += 1
        self._had_leader = self._has_leader()
        self._service.consensus.read(self)

    def _has_leader(self) -> bool:
        return self._service.consensus.leader_id != NO_MEMBER

    def ready(self) -> None:
        """Write the file, unless the keys are yet to come or the caller has gone."""
        if self._service.standby.state.phase == Phase.COPYING:  # its store may not know that yet
            self._deliver(COPY_INCOMPLETE.copy())
        elif self._stream.is_open:
            self._cancel_export = self._service.backend.export_snapshot(self._deliver)

    def rejected(self, rejection: Rejected) -> None:  # noqa: ARG002 - see ``waiters``
        """This member is still behind, or has no quorum."""
        if not (self._had_leader or self._has_leader()):
            self.ready()
        elif self._rounds_count < ROUNDS_MAX and self._stream.is_open:
            self._catch_up()
        else:
            self._deliver(ApiError(Code.UNAVAILABLE, BEHIND))

    def _wait(self) -> None:
        if self._is_waiting:
            self._service.scheduler.call_later(
                limits.SNAPSHOT_SILENCE_MS / 1000, self._send_keepalive
            )

    def _send_keepalive(self) -> None:
        if not self._is_waiting:
            return
        if self._stream.is_open:
            self._send(
                b"", max(self._service.backend.used_bytes(), 1)
            )  # clients take 0 for the end
            self._wait()
        else:
            self._cancel_export()

    def _deliver(self, found: SnapshotSource | ApiError) -> None:
        self._is_waiting = False
        if isinstance(found, ApiError):
            self._stream.finish(found)
        elif self._is_allowed():
            self._pump(found, found.size_bytes)
        else:
            found.close()
            self._stream.finish(PERMISSION_DENIED.copy())

    def _is_allowed(self) -> bool:
        """Whether the caller is still root, with the same password: the file holds later writes too."""
        auth = self._service.authorizer.auth()
        if not auth.enabled:
            return True
        user = auth.users.get(self._name)
        if self._caller.token and user and user.credential_revision > self._auth_revision:
            return False
        try:
            return auth.has_role(
                self._name or self._service.authorizer.identify(self._caller).name, ROOT
            )
        except ApiError:
            return False

    def _pump(self, source: SnapshotSource, left_bytes: int, unread_s: float = 0) -> None:
        """Send pieces until the client's window is full, then come back."""
        stream = self._stream
        if not stream.is_open:
            source.close()
            return
        if stream.pending_bytes() > PENDING_BYTES:
            if unread_s < UNREAD_MAX_S:
                pause_s = choose_pause_s(unread_s)
                again = partial(self._pump, source, left_bytes, unread_s + pause_s)
                self._service.scheduler.call_later(pause_s, again)
            else:
                source.close()
                stream.finish(ApiError(Code.UNAVAILABLE, UNREAD))
            return
        if not source.is_ready:
            source.when_ready(partial(self._pump, source, left_bytes))
            return
        chunk = source.next_chunk()
        if chunk is None:
            source.close()
            stream.finish()
            return
        left_bytes = max(left_bytes - len(chunk), 0)
        self._send(chunk, left_bytes)
        self._service.scheduler.call_later(0, lambda: self._pump(source, left_bytes))

    def _send(self, chunk: bytes, left_bytes: int) -> None:
        header = self._service.headers.make(revision=0)
        self._stream.send(encode(m.SnapshotResponse(header, left_bytes, chunk, STORAGE_VERSION)))
