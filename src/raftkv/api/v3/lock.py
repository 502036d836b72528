"""The Lock and Election services: recipes on keys with leases, served here for thin clients.

A candidate's key is ``name/lease id``; whoever's key was created first below the name holds the
lock, or leads. Each waits for the deletion of the one before it, so that one release notifies one waiter.
Everything goes through the handlers of KV and Lease, with the rights of the caller. A caller that
gives up while it waits loses its place, unless it may have won through another member.

The deletion of a place that has become the first may reach the log at any later time, and its caller
may have asked again by then. So only the call that made the key deletes it then, and only if it is
unchanged; a call that finds such a key writes it before it wins.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import field
from operator import itemgetter
from typing import Final

from etcdwire import messages as m
from etcdwire import messages_lock as ml
from etcdwire.data_classes import changeable
from etcdwire.errors import PERMISSION_DENIED, USER_EMPTY, ApiError, Code, RequestError
from etcdwire.key_ranges import prefix_end
from etcdwire.protobuf import decode, decode_request, encode
from raftkv.api.access import Authorizer, Caller, note_deleted
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import (
    UNREAD_BYTES_MAX,
    BodyWriter,
    BufferedBody,
    Call,
    Identity,
    InterceptedCall,
    OutStream,
    StreamHandler,
)
from raftkv.api.headers import ResponseHeaders
from raftkv.api.interfaces import Consensus
from raftkv.api.scheduler import Scheduler
from raftkv.api.v3.kv import KVService
from raftkv.api.v3.lease import LeaseService
from raftkv.replica.state.replicated import CurrentStore
from raftkv.store.ranges import answer_range
from raftkv.watch.hub import Delivery, Watcher, WatchHub

SESSION_TTL_S: Final = 60
"""Of the lease that is granted to a caller without one; it is not kept alive."""
PROMPT_MS: Final = 500
"""A member that takes longer to give up a place was out of touch meanwhile."""
_SESSION_EXPIRED: Final = RequestError(Code.UNKNOWN, "mutex: session is expired")
_NO_LEADER: Final = RequestError(Code.UNKNOWN, "election: no leader")
_NOT_LEADER: Final = RequestError(Code.UNKNOWN, "election: not leader")
_MISSING_LEADER: Final = RequestError(Code.UNKNOWN, '"leader" field must be provided')
_UNREAD: Final = RequestError(Code.RESOURCE_EXHAUSTED, "election: too many answers were not read")


def _raise(_: Call, error: Exception) -> None:
    raise error


class _SubCall(InterceptedCall):
    """A KV or Lease call on behalf of another call, which fails with it."""

    __slots__ = ()

    def on_close(self, callback: Callable[[], None] | None) -> None:
        """Never needed: steps do not wait."""

    def begin(self, length: int) -> BodyWriter:  # noqa: ARG002 - see ``Call``
        return BufferedBody(self)

    def ok(self, body: bytes) -> None:
        try:
            self._respond(body)
        except ApiError as error:
            self.fail(error)


@changeable
class LockService:
    """Serves locks and elections, and owns the open Observe streams."""

    kv: KVService
    leases: LeaseService
    consensus: Consensus
    store: CurrentStore
    hub: WatchHub
    barrier: ReadBarrier
    authorizer: Authorizer
    headers: ResponseHeaders
    scheduler: Scheduler
    now_ms: Callable[[], int]
    observers: set[ObserveStream] = field(default_factory=set)

    def run_txn(self, call: Call, txn: m.TxnRequest) -> None:
        """Raise ``ApiError`` if the transaction does not pass its checks."""
        self.kv.txn([(call, encode(txn), None)], _raise)

    def find_candidate(self, prefix: bytes, before: int = 0) -> m.KeyValue | None:
        """Return the oldest key under a prefix, or the newest that was created ``before`` a revision.

        Raises ``RequestError`` while the store refuses reads.
        """
        kv = self.store()
        queue = self.kv.reader.cache.list_by_age(kv, prefix, prefix_end(prefix))
        at = bisect_left(queue, before, key=itemgetter(1)) - 1 if before else 0
        return decode(m.KeyValue, kv.rows.get(queue[at][0])) if 0 <= at < len(queue) else None

    def lock(self, call: Call, data: bytes) -> None:
        """Respond once the lock is held. Clients use the response's revision for fencing."""
        request = decode_request(ml.LockRequest, data)

        def won(held: _Candidacy) -> None:
            call.ok(encode(ml.LockResponse(self.headers.make(), held.key)))

        _Candidacy(self, call, request.name, request.lease, None, won).begin()

    def unlock(self, call: Call, data: bytes) -> None:
        request = decode_request(ml.UnlockRequest, data)

        def deleted(body: bytes) -> None:
            answer = decode(m.DeleteRangeResponse, body)
            note_deleted(call, [request.key] if answer.deleted else [])
            call.ok(encode(ml.UnlockResponse(answer.header)))

        message = encode(m.DeleteRangeRequest(request.key))
        self.kv.delete_range([(_SubCall(call, deleted), message, None)], _raise)

    def campaign(self, call: Call, data: bytes) -> None:
        """Respond once the caller is elected."""
        request = decode_request(ml.CampaignRequest, data)

        def won(elected: _Candidacy) -> None:
            leader = ml.LeaderKey(request.name, elected.key, elected.revision, elected.lease)
            call.ok(encode(ml.CampaignResponse(self.headers.make(elected.led_at), leader)))

        _Candidacy(self, call, request.name, request.lease, request.value, won).begin()

    def _as_leader(
        self,
        call: Call,
        leader: ml.LeaderKey,
        operation: m.RequestOp,
        then: Callable[[m.TxnResponse], None],
    ) -> None:
        guard = m.Compare(
            target=m.CompareTarget.CREATE, key=leader.key, create_revision=leader.rev
        )
        txn = m.TxnRequest([guard], [operation])
        self.run_txn(_SubCall(call, lambda body: then(decode(m.TxnResponse, body))), txn)

    def proclaim(self, call: Call, data: bytes) -> None:
        """Change the leader's value."""
        request = decode_request(ml.ProclaimRequest, data)
        leader = request.leader
        if leader is None:
            raise _MISSING_LEADER.copy()
        put = m.RequestOp(request_put=m.PutRequest(leader.key, request.value, leader.lease))

        def then(answer: m.TxnResponse) -> None:
            if answer.succeeded:
                call.ok(encode(ml.ProclaimResponse(answer.header)))
            else:
                call.fail(_NOT_LEADER)

        self._as_leader(call, leader, put, then)

    def resign(self, call: Call, data: bytes) -> None:
        """It is no error if another candidate leads already."""
        request = decode_request(ml.ResignRequest, data)
        leader = request.leader
        if leader is None:
            raise _MISSING_LEADER.copy()
        delete = m.RequestOp(request_delete_range=m.DeleteRangeRequest(leader.key))

        def then(answer: m.TxnResponse) -> None:
            is_deleted = answer.succeeded and leader.rev  # 0 is the revision of a missing key
            note_deleted(call, [leader.key] if is_deleted else [])
            call.ok(encode(ml.ResignResponse(answer.header)))

        self._as_leader(call, leader, delete, then)

    def leader(self, call: Call, data: bytes) -> None:
        prefix = decode_request(ml.LeaderRequest, data).name + b"/"
        identity = call.identity
        if identity is not None and not identity.rights.may_read(prefix, prefix_end(prefix)):
            raise PERMISSION_DENIED.copy()
        found = self.find_candidate(prefix)
        if found is None:
            raise _NO_LEADER.copy()
        call.ok(encode(ml.LeaderResponse(self.headers.make(), found)))


class _Candidacy:
    """A caller that waits for a lock or for leadership."""

    def __init__(
        self,
        service: LockService,
        call: Call,
        name: bytes,
        lease: int,
        value: bytes | None,
        won: Callable[[_Candidacy], None],
    ) -> None:
        """``value``: what its key holds from now on; None for a lock, which changes no key that is there."""
        self._service = service
        self._call = call
        self._prefix = name + b"/"
        self._value = value
        self._won = won
        self._watchers: list[Watcher] = []
        self._is_gone = False
        self._written_at = 0
        """The revision at which this call wrote the key; 0 if it only found it."""
        self.lease = lease
        self.led_at: int | None = None
        """If it led already with another value, the revision before the new one: etcd answers that."""
        self.key = b""
        self.revision = 0

    def begin(self) -> None:
        """Get a lease if there is none, then a place in the queue."""
        if self.lease:
            self._enter()
            return
        request = encode(m.LeaseGrantRequest(SESSION_TTL_S))
        self._service.leases.grant(_SubCall(self._call, self._granted), request)

    def _granted(self, body: bytes) -> None:
        self.lease = decode(m.LeaseGrantResponse, body).ID
        self._enter()

    def _enter(self) -> None:
        self.key = self._prefix + b"%x" % (self.lease & (1 << 64) - 1)
        put = m.RequestOp(request_put=m.PutRequest(self.key, self._value or b"", self.lease))
        get = m.RequestOp(request_range=m.RangeRequest(self.key))
        queue = m.RequestOp(request_range=m.RangeRequest(self._prefix, prefix_end(self._prefix)))
        # A branch that is never taken: it needs the right to read all places, and reads none.
        right = m.RequestOp(request_txn=m.TxnRequest(failure=[queue]))
        guard = m.Compare(target=m.CompareTarget.CREATE, key=self.key, create_revision=0)
        txn = m.TxnRequest([guard], [put, right], [get])
        self._service.run_txn(_SubCall(self._call, self._entered), txn)

    def _entered(self, body: bytes) -> None:
        answer = decode(m.TxnResponse, body)
        self.revision = answer.header.revision if answer.header is not None else 0
        if answer.succeeded:
            self._written_at = self.revision
            self._check()
            return
        found = answer.responses[0].response_range
        assert found is not None
        self.revision = found.kvs[0].create_revision
        if self._value is None or found.kvs[0].value == self._value:
            self._check()
            return
        if self._service.find_candidate(self._prefix, self.revision) is None:
            self.led_at = self._service.store().revision
        self._write(m.PutRequest(self.key, self._value, self.lease), self._check)

    def _write(self, put: m.PutRequest, otherwise: Callable[[], None]) -> None:
        """Write the key again and go on, unless the place was given up meanwhile."""

        def written(body: bytes) -> None:
            answer = decode(m.TxnResponse, body)
            if answer.succeeded and answer.header is not None:
                self._written_at = answer.header.revision
                self._check()
            else:
                otherwise()

        guard = m.Compare(
            target=m.CompareTarget.CREATE, key=self.key, create_revision=self.revision
        )
        txn = m.TxnRequest([guard], [m.RequestOp(request_put=put)])
        self._service.run_txn(_SubCall(self._call, written), txn)

    def _win(self) -> None:
        """Be the first, once no former call with this lease can delete the key."""
        if self._written_at or not self._has_waited():
            self._won(self)
            return
        try:
            self._write(m.PutRequest(self.key, ignore_value=True, ignore_lease=True), self._enter)
        except ApiError as error:
            self._call.fail(error)

    def _has_waited(self) -> bool:
        """Whether another was in front when the key was made, or that is not known any more."""
        prefix, made = self._prefix, self.revision
        request = m.RangeRequest(
            prefix, prefix_end(prefix), 1, made, max_create_revision=made - 1, keys_only=True
        )
        try:
            return bool(decode(m.RangeResponse, answer_range(self._service.store(), request)).kvs)
        except RequestError:
            return True

    def _check(self) -> None:
        """Win, fail, or wait for the deletion of the preceding key."""
        service = self._service
        self._stop()
        own = service.store().latest(self.key)
        if own is None or decode(m.KeyValue, own).create_revision != self.revision:
            self._call.fail(_SESSION_EXPIRED)
            return
        before = service.find_candidate(self._prefix, self.revision)
        if before is None:
            self._win()
            return
        self._call.on_close(self._note_gone)
        if self._is_gone:
            self._withdraw()
            return
        for key in (before.key, self.key):
            watcher = Watcher(self, 0, key, b"", service.store().revision + 1, no_put=True)
            self._watchers.append(watcher)
            service.hub.add(watcher)

    def _stop(self) -> None:
        for watcher in self._watchers:
            self._service.hub.remove(watcher)
        self._watchers.clear()
        self._call.on_close(None)

    def deliver(self, delivery: Delivery, watch_ids: Sequence[int]) -> None:
        """A key that we wait for was deleted (as a stream of the hub)."""
        del delivery, watch_ids
        self._service.scheduler.call_later(0, self._check_if_waiting)

    def catch_up_later(self, watcher: Watcher) -> None:
        """The state was replaced by a snapshot: check again (as a stream of the hub)."""
        if watcher in self._watchers:
            self._service.scheduler.call_later(0, self._check_if_waiting)

    def _check_if_waiting(self) -> None:
        """Confirm with the leader first: a member that lags may not know that the place is lost."""
        if self._watchers:
            self._service.barrier.wait(self._confirmed, self._unconfirmed)

    def _confirmed(self) -> None:
        if not self._watchers:
            return
        refusal = self._service.barrier.find_stale_refusal()
        if refusal is not None:
            self.leave(refusal)
            return
        try:
            identity = self._identify()
            if identity is not None and not identity.rights.may_read(
                self._prefix, prefix_end(self._prefix)
            ):
                raise PERMISSION_DENIED.copy()
        except ApiError as error:
            self.leave(error)
            return
        self._check()

    def _identify(self) -> Identity | None:
        """Return the caller's current permissions. Raises ``RequestError`` if it is no user now."""
        auth, before = self._service.authorizer.auth(), self._call.identity
        if not auth.enabled:
            return None
        if before is None:
            raise USER_EMPTY.copy()
        rights = auth.rights_of(before.name)
        if rights is None:
            raise PERMISSION_DENIED.copy()
        return Identity(before.name, auth, rights)

    def leave(self, error: ApiError) -> None:
        """The caller is refused: leave the queue, as etcd does."""
        if self._watchers:
            self._stop()
            self._delete([], lambda: None)
            self._call.fail(error)

    def _unconfirmed(self, error: ApiError) -> None:
        """Whose turn it is cannot be confirmed, so the caller may ask another member."""
        if self._watchers:
            self._note_gone()
            self._call.fail(error)

    def _note_gone(self) -> None:
        self._is_gone = True
        if self._watchers:
            self._stop()
            self._withdraw(self._service.now_ms() + PROMPT_MS)

    def _withdraw(self, prompt_until_ms: int | None = None) -> None:
        """Leave the queue while another is still in front.

        This member may have hung or been cut off, and the caller have won through another one. So a
        place that has become the first is given up only if the caller has left just now.
        """
        service = self._service
        own = service.store().index.revisions(self.key)[1]
        if own != self.revision or service.barrier.find_stale_refusal() is not None:
            return
        before = service.find_candidate(self._prefix, self.revision)
        if before is None:
            is_prompt = prompt_until_ms is not None and service.now_ms() <= prompt_until_ms
            if (
                is_prompt
                and self._written_at == own
                and not service.consensus.was_recently_leaderless
            ):
                unchanged = m.Compare(target=m.CompareTarget.MOD, key=self.key, mod_revision=own)
                self._delete([unchanged], lambda: None)
            return
        guards = [
            m.Compare(target=m.CompareTarget.CREATE, key=key, create_revision=created)
            for key, created in ((before.key, before.create_revision), (self.key, own))
        ]
        self._delete(guards, lambda: self._withdraw(prompt_until_ms))

    def _delete(self, guards: list[m.Compare], then: Callable[[], None]) -> None:
        """Leave the queue if the guards hold. Without the right to, the lease will end it."""
        delete = m.RequestOp(request_delete_range=m.DeleteRangeRequest(self.key))
        with suppress(ApiError):
            step = _SubCall(_DiscardedCall(self._identify()), lambda _: then())
            self._service.run_txn(step, m.TxnRequest(guards, [delete]))


class _DiscardedCall:
    """A call whose answer is discarded."""

    __slots__ = ("identity",)

    def __init__(self, identity: Identity | None) -> None:
        self.identity = identity

    def on_close(self, callback: Callable[[], None] | None) -> None:
        """There is no client that could disconnect."""

    def begin(self, length: int) -> BodyWriter:  # noqa: ARG002 - see ``Call``
        return BufferedBody(self)

    def ok(self, body: bytes) -> None:
        """Done."""

    def fail(self, error: ApiError) -> None:
        """The lease will end it."""


class ObserveStream(StreamHandler):
    """One Observe call: every leader, and every value that it proclaims."""

    def __init__(self, service: LockService, stream: OutStream, caller: Caller) -> None:
        self._service = service
        self._stream = stream
        self._caller = caller
        self._watcher: Watcher | None = None
        self._sent = m.KeyValue()
        """What was sent last."""
        self._user = ""
        """Like a watch, the call outlives the token that opened it, but not the user's right."""
        service.observers.add(self)

    def receive(self, data: bytes) -> None:
        prefix = decode_request(ml.LeaderRequest, data).name + b"/"
        self._note_user()
        self._service.barrier.wait(lambda: self._begin(prefix), self._stream.finish)

    def _note_user(self) -> None:
        if self._service.authorizer.auth().enabled and not self._user:
            self._user = self._service.authorizer.identify(self._caller).name

    def _begin(self, prefix: bytes) -> None:
        if not self._stream.is_open:
            return
        revision = self._service.store().revision
        self._watcher = Watcher(self, 0, prefix, prefix_end(prefix), revision + 1)
        self._subscribe(self._watcher)

    def _subscribe(self, watcher: Watcher) -> None:
        """Check the store and the user's permissions, then send the leader and watch for changes."""
        refusal = self._service.barrier.find_stale_refusal()
        if refusal is not None:
            self._stream.finish(refusal)
            return
        self.recheck()
        if self._stream.is_open:
            self._service.hub.add(watcher)
            self._send_current()

    def leave(self, error: ApiError) -> None:
        self._stream.finish(error)

    def recheck(self) -> None:
        """Users or roles changed, or the call begins: check the permission to read."""
        service, watcher = self._service, self._watcher
        if watcher is None or not service.authorizer.auth().enabled:
            return
        try:
            self._note_user()
            rights = service.authorizer.auth().rights_of(self._user)
            if rights is None or not rights.may_read(watcher.key, watcher.range_end):
                raise PERMISSION_DENIED.copy()
        except ApiError as error:
            self._stream.finish(error)

    def _send_current(self) -> None:
        if self._watcher is None or not self._stream.is_open:
            return
        found = self._service.find_candidate(self._watcher.key)
        if found is not None:
            self._send(found)

    def _send(self, found: m.KeyValue) -> None:
        if found.mod_revision != self._sent.mod_revision and self._stream.is_open:
            self._sent = found
            self._stream.send(encode(ml.LeaderResponse(self._service.headers.make(), found)))
            if self._stream.pending_bytes() > UNREAD_BYTES_MAX:
                self._stream.finish(_UNREAD)

    def deliver(self, delivery: Delivery, watch_ids: Sequence[int]) -> None:
        """Something changed below the name (as a stream of the hub).

        Several changes may come at once: each value of who led is sent, then who leads now.
        """
        del watch_ids
        for event in decode(m.WatchResponse, b"".join(delivery.events)).events:
            kv, sent = event.kv, self._sent
            is_known = kv is not None and kv.create_revision == sent.create_revision > 0
            if kv is not None and is_known and kv.mod_revision > sent.mod_revision:
                self._send(kv)
        self._send_current()

    def catch_up_later(self, watcher: Watcher) -> None:
        """The state was replaced by a snapshot: check again (as a stream of the hub)."""
        self._subscribe(watcher)

    def close(self) -> None:
        self._service.observers.discard(self)
        watcher, self._watcher = self._watcher, None  # it refers to this call: see ADR 17
        if watcher is not None:
            self._service.hub.remove(watcher)
