"""The Lease service: grants and revocations are entries, the rest is asked of the leader's clock."""

from __future__ import annotations

from functools import partial

from etcdwire import errors
from etcdwire import messages as m
from etcdwire.errors import ApiError
from etcdwire.hot import encode_field
from etcdwire.protobuf import decode_request, encode, encode_varint
from raftkv.api.access import Caller, Level, admit, note_deleted
from raftkv.api.admission import Write
from raftkv.api.calls import (
    AlteredCall,
    Call,
    OutStream,
    StreamHandler,
    WriteWaiter,
    check_write,
    make_header,
    propose,
    propose_as,
    when_current,
)
from raftkv.api.host import Host
from raftkv.api.waiters import OnResult, as_error
from raftkv.auth.policy import check_lease_keys
from raftkv.auth.rights import Rights
from raftkv.lease.lessor import TTL_MAX_S, Revoked
from raftkv.replica.codecs.commands import encode_grant, encode_revoke
from raftkv.replica.leases import LeaseAnswer, LeaseAsks
from raftkv.replica.state.standby import find_write_refusal


def grant(host: Host, call: Call, data: bytes) -> None:
    """LeaseGrant; a time below the election timeout's one and a half is raised to that."""
    request = decode_request(m.LeaseGrantRequest, data)
    if request.TTL > TTL_MAX_S:
        raise errors.LEASE_TTL_TOO_LARGE.copy()
    check_write(host, Write.GROWS)
    ttl_s = max(request.TTL, host.lease_ttl_min_s)
    lease_id = request.ID or host.new_lease_id()
    answer = b"\x10" + encode_varint(lease_id) + b"\x18" + encode_varint(ttl_s)
    granted = AlteredCall(call, lambda header: call.ok(header + answer))
    propose(host, granted, encode_grant(lease_id, ttl_s))


def revoke(host: Host, call: Call, data: bytes) -> None:
    """LeaseRevoke: its keys go in one revision, however many."""
    check_write(host, Write.OTHER)
    command = encode_revoke(decode_request(m.LeaseRevokeRequest, data).ID)
    propose_as(host, call.identity, command, _RevokeWaiter(host, call))


class _RevokeWaiter(WriteWaiter):
    """Tells the audit log which keys went: this member may not have had them all at first."""

    __slots__ = ()

    def applied(self, result: object) -> None:
        if isinstance(result, Revoked):
            note_deleted(self._call, result.keys)
        super().applied(result)


class KeepAliveStream(StreamHandler):
    """One LeaseKeepAlive call: a response for each request, in any order.

    An error ends the call, and the client opens another, perhaps at another member.
    """

    def __init__(self, host: Host, stream: OutStream, caller: Caller) -> None:
        self._host = host
        self._stream = stream
        self._caller = caller
        self._open_count = 0
        self._is_half_closed = False
        self._error: ApiError | None = None

    def receive(self, data: bytes) -> None:
        """Renew one lease, if the caller may write all of its keys."""
        lease_id = decode_request(m.LeaseKeepAliveRequest, data).ID
        self._open_count += 1
        if find_write_refusal(self._host.standby) is None:
            self._renew(lease_id)
        else:  # this member may have missed a promotion, and a client that is refused asks no other
            when_current(self._host, partial(self._renew, lease_id), self._stream.finish)

    def _renew(self, lease_id: int) -> None:
        host, fail = self._host, self._stream.finish
        refusal = find_write_refusal(host.standby)
        if refusal is not None:  # an unknown lease may be known to the primary
            fail(refusal)
            return

        def check(rights: Rights) -> None:
            lease = host.machine.lessor.leases.get(lease_id)
            if lease is not None and not rights.has_all_keys:
                check_lease_keys(rights, lease.keys)

        waiter = OnResult(partial(self._respond, lease_id), as_error(fail))
        ask = partial(host.ask_lease, LeaseAsks.KEEP_ALIVE, lease_id, waiter)
        admit(host, self._caller, Level.USER, ask, fail, check=check)

    def _respond(self, lease_id: int, result: object) -> None:
        """Pass on the leader's answer; a lease that is gone has no TTL."""
        assert isinstance(result, LeaseAnswer)
        host, stream = self._host, self._stream
        if result.granted_s and not result.left_s:  # it is there, and its primary renews it
            stream.finish(find_write_refusal(host.machine.standby) or errors.TIMEOUT)
            return
        body = host.headers.encode(host.machine.kv.revision, host.term)
        body += b"\x10" + encode_varint(lease_id) if lease_id else b""
        if result.left_s:
            body += b"\x18" + encode_varint(result.left_s)
        stream.send(body)
        self._open_count -= 1
        if self._is_half_closed and not self._open_count:
            stream.finish(self._error)

    def defer_error(self, error: ApiError) -> bool:
        """End the call with an error after the last response."""
        self._is_half_closed, self._error = True, error
        return self._open_count > 0

    def half_close(self) -> None:
        """End the call with the last response."""
        self._is_half_closed = True
        if not self._open_count:
            self._stream.finish()


def time_to_live(host: Host, call: Call, data: bytes) -> None:
    """LeaseTimeToLive, with the keys when asked for: who sees them needs the right to read them."""
    request = decode_request(m.LeaseTimeToLiveRequest, data)

    def respond(result: object) -> None:
        assert isinstance(result, LeaseAnswer)
        header = make_header(host)
        if not result.granted_s:  # the lease is gone
            call.ok(encode(m.LeaseTimeToLiveResponse(header, request.ID, -1)))
            return
        lease = host.machine.lessor.leases.get(request.ID)
        keys = sorted(lease.keys) if request.keys and lease is not None else []
        identity = call.identity
        if identity is not None and not all(identity.rights.may_read(key) for key in keys):
            call.fail(errors.PERMISSION_DENIED)
            return
        times = result.left_s, result.granted_s
        call.ok(encode(m.LeaseTimeToLiveResponse(header, request.ID, *times, keys)))

    host.ask_lease(LeaseAsks.TIME_TO_LIVE, request.ID, OnResult(respond, as_error(call.fail)))


def leases(host: Host, call: Call, data: bytes) -> None:
    """LeaseLeases: the ids of all leases whose keys the caller may read."""
    decode_request(m.LeaseLeasesRequest, data)
    head = host.headers.encode(host.machine.kv.revision, host.term)
    rights = None if call.identity is None else call.identity.rights
    is_all = rights is None or rights.may_read_all
    rows = [
        encode_field(b"\x12", b"\x08" + encode_varint(lease_id))
        for lease_id, lease in host.machine.lessor.leases.items()
        if is_all or (rights is not None and all(map(rights.may_read, lease.keys)))
    ]
    call.ok(b"".join([head, *rows]))
