"""The Lease service: grants and revocations are entries, the rest is asked of the leader's clock."""

from __future__ import annotations

from typing import Protocol

from etcdwire import errors
from etcdwire import messages as m
from etcdwire.errors import ApiError, Code, RequestError
from etcdwire.hot import encode_field
from etcdwire.protobuf import DecodeError, decode_request, encode, encode_varint
from raftkv.api.access import Caller, Level, admit, note_deleted
from raftkv.api.calls import (
    AlteredCall,
    Call,
    Confirmation,
    WriteWaiter,
    demand_keys,
    find_stale_refusal,
    propose,
    propose_as,
    read,
)
from raftkv.api.host import Host, error_of
from raftkv.api.v3.maintenance import OutStream
from raftkv.auth.policy import check_lease_keys
from raftkv.auth.rights import Rights
from raftkv.lease.lessor import TTL_MAX_S, Revoked
from raftkv.replica.codecs.commands import encode_grant, encode_revoke
from raftkv.replica.effects import Rejected
from raftkv.replica.leases import LeaseAnswer, LeaseAsks
from raftkv.replica.state.standby import find_write_refusal


def grant(host: Host, call: Call, data: bytes) -> None:
    """LeaseGrant; a time below the election timeout's one and a half is raised to that."""
    request = decode_request(m.LeaseGrantRequest, data)
    if request.TTL > TTL_MAX_S:
        raise errors.LEASE_TTL_TOO_LARGE.copy()
    if host.is_full:
        raise host.explain_full()
    ttl_s = max(request.TTL, host.lease_ttl_min_s)
    lease_id = request.ID or host.new_lease_id()
    answer = b"\x10" + encode_varint(lease_id) + b"\x18" + encode_varint(ttl_s)
    granted = AlteredCall(call, lambda header: call.ok(header + answer))
    propose(host, granted, encode_grant(lease_id, ttl_s))


def revoke(host: Host, call: Call, data: bytes) -> None:
    """LeaseRevoke: its keys go in one revision, however many."""
    demand_keys(host)
    command = encode_revoke(decode_request(m.LeaseRevokeRequest, data).ID)
    propose_as(host, call.identity, command, _RevokeWaiter(host, call))


class _RevokeWaiter(WriteWaiter):
    """Tells the audit log which keys went: this member may not have had them all at first."""

    __slots__ = ()

    def applied(self, result: object) -> None:
        if isinstance(result, Revoked):
            note_deleted(self._call, result.keys)
        super().applied(result)


class Answerer(Protocol):
    """Who gets one response message, or an error."""

    def ok(self, body: bytes) -> None:
        """Answer."""

    def fail(self, error: ApiError) -> None:
        """Answer with an error."""


def keep_alive(host: Host, caller: Caller, call: Answerer, data: bytes) -> None:
    """One keep-alive of a stream, by who may write all keys of the lease."""
    lease_id = decode_request(m.LeaseKeepAliveRequest, data).ID

    def check(rights: Rights) -> None:
        lease = host.machine.lessor.leases.get(lease_id)
        if lease is not None and not rights.has_all_keys:
            check_lease_keys(rights, lease.keys)

    def ask() -> None:
        host.ask_lease(LeaseAsks.KEEP_ALIVE, lease_id, _KeepAlive(host, call, lease_id))

    def decide() -> None:
        refusal = find_write_refusal(host.standby)
        if refusal is not None:  # an unknown lease may be known to the primary
            call.fail(refusal)
        else:
            admit(host, caller, Level.USER, ask, call.fail, check=check)

    if find_write_refusal(host.standby) is None:
        admit(host, caller, Level.USER, ask, call.fail, check=check)
    else:  # this member may have missed a promotion, and a client that is refused asks no other
        host.read(Confirmation(decide, call.fail))


class _KeepAlive:
    """A keep-alive under way (``host.Waiter``)."""

    __slots__ = ("_call", "_host", "_lease_id")

    def __init__(self, host: Host, call: Answerer, lease_id: int) -> None:
        self._host = host
        self._call = call
        self._lease_id = lease_id

    def applied(self, result: object) -> None:
        """The leader's answer; a lease that is gone has no time."""
        assert isinstance(result, LeaseAnswer)
        host = self._host
        if result.granted_s and not result.left_s:  # it is there, and its primary renews it
            self._call.fail(find_write_refusal(host.machine.standby) or errors.TIMEOUT)
            return
        body = host.headers.encode(host.machine.kv.revision, host.term)
        body += b"\x10" + encode_varint(self._lease_id) if self._lease_id else b""
        if result.left_s:
            body += b"\x18" + encode_varint(result.left_s)
        self._call.ok(body)

    def ready(self) -> None:
        """Never called for a question."""

    def rejected(self, rejection: Rejected) -> None:
        """No leader answered."""
        self._call.fail(error_of(rejection))


class KeepAliveStream:
    """One LeaseKeepAlive call: an answer for each message, in any order."""

    def __init__(
        self, host: Host, stream: OutStream, caller: Caller, *, needs_leader: bool = False
    ) -> None:
        """``needs_leader``: the client would rather go elsewhere than wait at a cut-off member."""
        self._host = host
        self._stream = stream
        self._caller = caller
        self._open_count = 0
        self._is_half_closed = False
        if needs_leader:
            host.watch_streams.add(self)

    def receive(self, data: bytes) -> None:
        """One LeaseKeepAliveRequest."""
        self._open_count += 1
        try:
            keep_alive(self._host, self._caller, self, data)
        except DecodeError as error:
            self._stream.finish(RequestError(Code.INTERNAL, f"grpc: {error}"))

    def ok(self, body: bytes) -> None:
        """Send one answer."""
        self._stream.send(body)
        self._open_count -= 1
        if self._is_half_closed and not self._open_count:
            self._stream.finish()

    def fail(self, error: ApiError) -> None:
        """End the call: the client opens another, perhaps elsewhere."""
        self._stream.finish(error)

    leave = fail

    def recheck(self) -> None:
        """Rights are checked with each request."""

    def lose_leader(self) -> None:
        """This member has known no leader for a while."""
        self._stream.finish(errors.NO_LEADER)

    def close(self) -> None:
        """The call ended."""
        self._host.watch_streams.discard(self)

    def half_close(self) -> None:
        """The client will ask no more: the call ends with the last answer."""
        self._is_half_closed = True
        if not self._open_count:
            self._stream.finish()


def time_to_live(host: Host, call: Call, data: bytes) -> None:
    """LeaseTimeToLive, with the keys when asked for: who sees them needs the right to read them."""
    request = decode_request(m.LeaseTimeToLiveRequest, data)

    def ask(call: Call) -> None:
        if (refusal := find_stale_refusal(host)) is not None:
            call.fail(refusal)
            return
        waiter = _TimeToLive(host, call, request)
        host.ask_lease(LeaseAsks.TIME_TO_LIVE, request.ID, waiter)

    read(host, call, ask)


class _TimeToLive:
    """A question under way (``host.Waiter``)."""

    __slots__ = ("_call", "_host", "_request")

    def __init__(self, host: Host, call: Call, request: m.LeaseTimeToLiveRequest) -> None:
        self._host = host
        self._call = call
        self._request = request

    def applied(self, result: object) -> None:
        """The leader's answer; -1 stands for a lease that is gone."""
        assert isinstance(result, LeaseAnswer)
        host, request = self._host, self._request
        header = m.ResponseHeader(
            host.cluster_id, host.member_id, host.machine.kv.revision, host.term
        )
        if not result.granted_s:
            self._call.ok(encode(m.LeaseTimeToLiveResponse(header, request.ID, -1)))
            return
        lease = host.machine.lessor.leases.get(request.ID)
        keys = sorted(lease.keys) if request.keys and lease is not None else []
        identity = self._call.identity
        if identity is not None and not all(identity.rights.may_read(key) for key in keys):
            self._call.fail(errors.PERMISSION_DENIED)
            return
        self._call.ok(
            encode(
                m.LeaseTimeToLiveResponse(
                    header, request.ID, result.left_s, result.granted_s, keys
                )
            )
        )

    def ready(self) -> None:
        """Never called for a question."""

    def rejected(self, rejection: Rejected) -> None:
        """No leader answered."""
        self._call.fail(error_of(rejection))


def leases(host: Host, call: Call, data: bytes) -> None:
    """LeaseLeases: the ids of all leases whose keys the caller may read."""
    decode_request(m.LeaseLeasesRequest, data)

    def answer(call: Call) -> None:
        if (refusal := find_stale_refusal(host)) is not None:
            call.fail(refusal)
            return
        head = host.headers.encode(host.machine.kv.revision, host.term)
        rights = None if call.identity is None else call.identity.rights
        is_all = rights is None or rights.may_read_all
        rows = [
            encode_field(b"\x12", b"\x08" + encode_varint(lease_id))
            for lease_id, lease in host.machine.lessor.leases.items()
            if is_all or (rights is not None and all(map(rights.may_read, lease.keys)))
        ]
        call.ok(b"".join([head, *rows]))

    read(host, call, answer)
