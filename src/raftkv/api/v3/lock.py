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
from operator import itemgetter
from typing import Final

from etcdwire import messages as m
from etcdwire import messages_lock as ml
from etcdwire.errors import PERMISSION_DENIED, USER_EMPTY, ApiError, Code, RequestError
from etcdwire.key_ranges import prefix_end
from etcdwire.protobuf import decode, decode_request, encode
from raftkv.api.access import Caller, identify, note_deleted
from raftkv.api.calls import (
    UNREAD_BYTES_MAX,
    AlteredCall,
    BodyWriter,
    Call,
    GatheredBody,
    Identity,
    OutStream,
    StreamHandler,
    find_stale_refusal,
    make_header,
    when_current,
)
from raftkv.api.host import Host
from raftkv.api.v3 import kv as v3_kv
from raftkv.api.v3 import lease as v3_lease
from raftkv.store.ranges import answer_range
from raftkv.watch.hub import Delivery, Watcher

SESSION_TTL_S: Final = 60
"""Of the lease that is granted to a caller without one; it is not kept alive."""
PROMPT_MS: Final = 500
"""A member that takes longer to give up a place was out of touch meanwhile."""
_SESSION_EXPIRED: Final = RequestError(Code.UNKNOWN, "mutex: session is expired")
_NO_LEADER: Final = RequestError(Code.UNKNOWN, "election: no leader")
_NOT_LEADER: Final = RequestError(Code.UNKNOWN, "election: not leader")
_MISSING_LEADER: Final = RequestError(Code.UNKNOWN, '"leader" field must be provided')
_UNREAD: Final = RequestError(Code.RESOURCE_EXHAUSTED, "election: too many answers were not read")


class _Step(AlteredCall):
    """A call made on behalf of another: its answer goes on, its error ends the whole."""

    __slots__ = ()

    def on_close(self, callback: Callable[[], None] | None) -> None:
        """Never needed: steps do not wait."""

    def begin(self, length: int) -> BodyWriter:  # noqa: ARG002 - see ``Call``
        """See ``Call``."""
        return GatheredBody(self)

    def ok(self, body: bytes) -> None:
        """Go on."""
        try:
            self._answer(body)
        except ApiError as error:
            self.fail(error)


def _first(host: Host, prefix: bytes, before: int = 0) -> m.KeyValue | None:
    """The oldest key below a prefix; with ``before`` the youngest older than that revision.

    Raises:
        RequestError: nothing may be read now.
    """
    kv = host.machine.kv
    queue = host.range_cache.list_by_age(kv, prefix, prefix_end(prefix))
    at = bisect_left(queue, before, key=itemgetter(1)) - 1 if before else 0
    return decode(m.KeyValue, kv.rows.get(queue[at][0])) if 0 <= at < len(queue) else None


class _Candidacy:
    """One caller on its way to a lock or to leadership."""

    def __init__(
        self,
        host: Host,
        call: Call,
        name: bytes,
        lease: int,
        value: bytes | None,
        won: Callable[[_Candidacy], None],
    ) -> None:
        """``value``: what its key holds from now on; None for a lock, which changes no key that is there."""
        self._host = host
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
        v3_lease.grant(self._host, _Step(self._call, self._granted), request)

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
        v3_kv.txn(self._host, _Step(self._call, self._entered), encode(txn))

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
        if _first(self._host, self._prefix, self.revision) is None:
            self.led_at = self._host.machine.kv.revision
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
        v3_kv.txn(self._host, _Step(self._call, written), encode(txn))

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
            return bool(decode(m.RangeResponse, answer_range(self._host.machine.kv, request)).kvs)
        except RequestError:
            return True

    def _check(self) -> None:
        """Won, lost, or to be looked at again when the one before is gone."""
        host = self._host
        self._stop()
        own = host.machine.kv.latest(self.key)
        if own is None or decode(m.KeyValue, own).create_revision != self.revision:
            self._call.fail(_SESSION_EXPIRED)
            return
        before = _first(host, self._prefix, self.revision)
        if before is None:
            self._win()
            return
        self._call.on_close(self._note_gone)
        if self._is_gone:
            self._withdraw()
            return
        for key in (before.key, self.key):
            watcher = Watcher(self, 0, key, b"", host.machine.kv.revision + 1, no_put=True)
            self._watchers.append(watcher)
            host.machine.hub.add(watcher)

    def _stop(self) -> None:
        for watcher in self._watchers:
            self._host.machine.hub.remove(watcher)
        self._watchers.clear()
        self._call.on_close(None)

    def deliver(self, delivery: Delivery, watch_ids: Sequence[int]) -> None:
        """A key that we wait for was deleted (as a stream of the hub)."""
        del delivery, watch_ids
        self._host.call_later(0, self._check_if_waiting)

    def catch_up_later(self, watcher: Watcher) -> None:
        """The state was replaced by a snapshot: check again (as a stream of the hub)."""
        if watcher in self._watchers:
            self._host.call_later(0, self._check_if_waiting)

    def _check_if_waiting(self) -> None:
        """Confirm with the leader first: a member that lags may not know that the place is lost."""
        if self._watchers:
            when_current(self._host, self._confirmed, self._unconfirmed)

    def _confirmed(self) -> None:
        if not self._watchers:
            return
        refusal = find_stale_refusal(self._host)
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
        """The caller with the rights of now: they may have changed while it waited.

        Raises:
            RequestError: there is no such user any more, or users were switched on meanwhile.
        """
        auth, before = self._host.machine.auth, self._call.identity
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
            self._withdraw(self._host.now_ms + PROMPT_MS)

    def _withdraw(self, prompt_until_ms: int | None = None) -> None:
        """Leave the queue while another is still in front.

        This member may have hung or been cut off, and the caller have won through another one. So a
        place that has become the first is given up only if the caller has left just now.
        """
        host = self._host
        own = host.machine.kv.index.revisions(self.key)[1]
        if own != self.revision or find_stale_refusal(host) is not None:
            return
        before = _first(host, self._prefix, self.revision)
        if before is None:
            is_prompt = prompt_until_ms is not None and host.now_ms <= prompt_until_ms
            if is_prompt and self._written_at == own and not host.was_out_of_touch:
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
            step = _Step(_Nobody(self._identify()), lambda _: then())
            v3_kv.txn(self._host, step, encode(m.TxnRequest(guards, [delete])))


class _Nobody:
    """A call whose answer is discarded."""

    __slots__ = ("identity",)

    def __init__(self, identity: Identity | None) -> None:
        self.identity = identity

    def on_close(self, callback: Callable[[], None] | None) -> None:
        """There is no client that could disconnect."""

    def begin(self, length: int) -> BodyWriter:  # noqa: ARG002 - see ``Call``
        """See ``Call``."""
        return GatheredBody(self)

    def ok(self, body: bytes) -> None:
        """Done."""

    def fail(self, error: ApiError) -> None:
        """The lease will end it."""


def lock(host: Host, call: Call, data: bytes) -> None:
    """Lock: answered when the lock is held, with a revision at which it is: clients fence with that."""
    request = decode_request(ml.LockRequest, data)

    def won(held: _Candidacy) -> None:
        call.ok(encode(ml.LockResponse(make_header(host), held.key)))

    _Candidacy(host, call, request.name, request.lease, None, won).begin()


def unlock(host: Host, call: Call, data: bytes) -> None:
    request = decode_request(ml.UnlockRequest, data)

    def deleted(body: bytes) -> None:
        answer = decode(m.DeleteRangeResponse, body)
        note_deleted(call, [request.key] if answer.deleted else [])
        call.ok(encode(ml.UnlockResponse(answer.header)))

    v3_kv.delete_range(host, _Step(call, deleted), encode(m.DeleteRangeRequest(request.key)))


def campaign(host: Host, call: Call, data: bytes) -> None:
    """Campaign: answered when elected."""
    request = decode_request(ml.CampaignRequest, data)

    def won(elected: _Candidacy) -> None:
        leader = ml.LeaderKey(request.name, elected.key, elected.revision, elected.lease)
        call.ok(encode(ml.CampaignResponse(make_header(host, elected.led_at), leader)))

    _Candidacy(host, call, request.name, request.lease, request.value, won).begin()


def _as_leader(
    host: Host,
    call: Call,
    leader: ml.LeaderKey,
    operation: m.RequestOp,
    then: Callable[[m.TxnResponse], None],
) -> None:
    guard = m.Compare(target=m.CompareTarget.CREATE, key=leader.key, create_revision=leader.rev)
    txn = m.TxnRequest([guard], [operation])
    v3_kv.txn(host, _Step(call, lambda body: then(decode(m.TxnResponse, body))), encode(txn))


def proclaim(host: Host, call: Call, data: bytes) -> None:
    """Proclaim: another value of the leader."""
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

    _as_leader(host, call, leader, put, then)


def resign(host: Host, call: Call, data: bytes) -> None:
    """Resign; no error when somebody else leads already."""
    request = decode_request(ml.ResignRequest, data)
    leader = request.leader
    if leader is None:
        raise _MISSING_LEADER.copy()
    delete = m.RequestOp(request_delete_range=m.DeleteRangeRequest(leader.key))

    def then(answer: m.TxnResponse) -> None:
        is_deleted = answer.succeeded and leader.rev  # 0 is the revision of a missing key
        note_deleted(call, [leader.key] if is_deleted else [])
        call.ok(encode(ml.ResignResponse(answer.header)))

    _as_leader(host, call, leader, delete, then)


def leader(host: Host, call: Call, data: bytes) -> None:
    """Leader: who leads now."""
    prefix = decode_request(ml.LeaderRequest, data).name + b"/"
    identity = call.identity
    if identity is not None and not identity.rights.may_read(prefix, prefix_end(prefix)):
        raise PERMISSION_DENIED.copy()
    found = _first(host, prefix)
    if found is None:
        raise _NO_LEADER.copy()
    call.ok(encode(ml.LeaderResponse(make_header(host), found)))


class Observation(StreamHandler):
    """One Observe call: every leader, and every value that it proclaims."""

    def __init__(self, host: Host, stream: OutStream, caller: Caller) -> None:
        self._host = host
        self._stream = stream
        self._caller = caller
        self._watcher: Watcher | None = None
        self._shown = m.KeyValue()
        """What was sent last."""
        self._user = ""
        """Like a watch, the call outlives the token that opened it, but not the user's right."""
        host.watch_streams.add(self)

    def receive(self, data: bytes) -> None:
        """The one LeaderRequest."""
        prefix = decode_request(ml.LeaderRequest, data).name + b"/"
        self._note_user()
        when_current(self._host, lambda: self._begin(prefix), self._stream.finish)

    def _note_user(self) -> None:
        if self._host.machine.auth.enabled and not self._user:
            self._user = identify(self._host, self._caller).name

    def _begin(self, prefix: bytes) -> None:
        if not self._stream.is_open:
            return
        revision = self._host.machine.kv.revision
        self._watcher = Watcher(self, 0, prefix, prefix_end(prefix), revision + 1)
        self._look_anew(self._watcher)

    def _look_anew(self, watcher: Watcher) -> None:
        """Go on from a state of which nothing was checked: it may have no keys yet, or other rights."""
        refusal = find_stale_refusal(self._host)
        if refusal is not None:
            self._stream.finish(refusal)
            return
        self.recheck()
        if self._stream.is_open:
            self._host.machine.hub.add(watcher)
            self._look()

    def leave(self, error: ApiError) -> None:
        """See ``host.Listener``."""
        self._stream.finish(error)

    def recheck(self) -> None:
        """Users or roles changed, or the call begins: check the permission to read."""
        host, watcher = self._host, self._watcher
        if watcher is None or not host.machine.auth.enabled:
            return
        try:
            self._note_user()
            rights = host.machine.auth.rights_of(self._user)
            if rights is None or not rights.may_read(watcher.key, watcher.range_end):
                raise PERMISSION_DENIED.copy()
        except ApiError as error:
            self._stream.finish(error)

    def _look(self) -> None:
        if self._watcher is None or not self._stream.is_open:
            return
        found = _first(self._host, self._watcher.key)
        if found is not None:
            self._show(found)

    def _show(self, found: m.KeyValue) -> None:
        if found.mod_revision != self._shown.mod_revision and self._stream.is_open:
            self._shown = found
            self._stream.send(encode(ml.LeaderResponse(make_header(self._host), found)))
            if self._stream.pending_bytes() > UNREAD_BYTES_MAX:
                self._stream.finish(_UNREAD)

    def deliver(self, delivery: Delivery, watch_ids: Sequence[int]) -> None:
        """Something changed below the name (as a stream of the hub).

        Several changes may come at once: each value of who led is shown, then who leads now.
        """
        del watch_ids
        for event in decode(m.WatchResponse, b"".join(delivery.events)).events:
            kv, shown = event.kv, self._shown
            is_known = kv is not None and kv.create_revision == shown.create_revision > 0
            if kv is not None and is_known and kv.mod_revision > shown.mod_revision:
                self._show(kv)
        self._look()

    def catch_up_later(self, watcher: Watcher) -> None:
        """The state was replaced by a snapshot: check again (as a stream of the hub)."""
        self._look_anew(watcher)

    def close(self) -> None:
        """The call ended."""
        self._host.watch_streams.discard(self)
        watcher, self._watcher = self._watcher, None  # it refers to this call: see ADR 17
        if watcher is not None:
            self._host.machine.hub.remove(watcher)
