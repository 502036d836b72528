"""The Lease service."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from etcdwire import errors
from etcdwire import messages as m
from etcdwire.data_classes import changeable
from etcdwire.errors import ApiError
from etcdwire.hot import encode_field
from etcdwire.protobuf import decode_request, encode, encode_varint
from raftkv.api.access import Authorizer, Caller, Level, note_deleted
from raftkv.api.admission import Write
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import Call, InterceptedCall, OutStream, StreamHandler
from raftkv.api.headers import ResponseHeaders
from raftkv.api.interfaces import Consensus, StandbyControl
from raftkv.api.proposer import Proposer, WriteWaiter
from raftkv.api.waiters import OnResult, as_error
from raftkv.auth.policy import check_lease_keys
from raftkv.auth.rights import Rights
from raftkv.lease.lessor import TTL_MAX_S, Revoked
from raftkv.replica.codecs.commands import encode_grant, encode_revoke
from raftkv.replica.leases import LeaseAnswer, LeaseAsks
from raftkv.replica.state.replicated import CurrentLessor
from raftkv.replica.state.standby import find_write_refusal


@changeable
class LeaseService:
    """Grants and revocations go through the log. The leader's clock decides about the rest."""

    consensus: Consensus
    lessor: CurrentLessor
    proposer: Proposer
    barrier: ReadBarrier
    authorizer: Authorizer
    headers: ResponseHeaders
    standby: StandbyControl
    ttl_min_s: int
    new_lease_id: Callable[[], int]

    def grant(self, call: Call, data: bytes) -> None:
        """A TTL below the minimum is raised to it."""
        request = decode_request(m.LeaseGrantRequest, data)
        if request.TTL > TTL_MAX_S:
            raise errors.LEASE_TTL_TOO_LARGE.copy()
        self.proposer.check_write(Write.GROWS)
        ttl_s = max(request.TTL, self.ttl_min_s)
        lease_id = request.ID or self.new_lease_id()
        answer = b"\x10" + encode_varint(lease_id) + b"\x18" + encode_varint(ttl_s)
        granted = InterceptedCall(call, lambda header: call.ok(header + answer))
        self.proposer.propose(granted, encode_grant(lease_id, ttl_s))

    def revoke(self, call: Call, data: bytes) -> None:
        """Delete the lease and all its keys in one revision."""
        self.proposer.check_write(Write.OTHER)
        command = encode_revoke(decode_request(m.LeaseRevokeRequest, data).ID)
        self.proposer.propose_as(call.identity, [command], [_RevokeWaiter(self.headers, call)])

    def time_to_live(self, call: Call, data: bytes) -> None:
        """A caller that asks for the keys needs permission to read them."""
        request = decode_request(m.LeaseTimeToLiveRequest, data)

        def respond(result: object) -> None:
            assert isinstance(result, LeaseAnswer)
            header = self.headers.make()
            if not result.granted_s:  # the lease is gone
                call.ok(encode(m.LeaseTimeToLiveResponse(header, request.ID, -1)))
                return
            lease = self.lessor().leases.get(request.ID)
            keys = sorted(lease.keys) if request.keys and lease is not None else []
            identity = call.identity
            if identity is not None and not all(identity.rights.may_read(key) for key in keys):
                call.fail(errors.PERMISSION_DENIED)
                return
            times = result.left_s, result.granted_s
            call.ok(encode(m.LeaseTimeToLiveResponse(header, request.ID, *times, keys)))

        self.consensus.ask_lease(
            LeaseAsks.TIME_TO_LIVE, request.ID, OnResult(respond, as_error(call.fail))
        )

    def leases(self, call: Call, data: bytes) -> None:
        """List the leases whose keys the caller may read."""
        decode_request(m.LeaseLeasesRequest, data)
        head = self.headers.encode()
        rights = None if call.identity is None else call.identity.rights
        is_all = rights is None or rights.may_read_all
        rows = [
            encode_field(b"\x12", b"\x08" + encode_varint(lease_id))
            for lease_id, lease in self.lessor().leases.items()
            if is_all or (rights is not None and all(map(rights.may_read, lease.keys)))
        ]
        call.ok(b"".join([head, *rows]))


class _RevokeWaiter(WriteWaiter):
    """Tells the audit log which keys were deleted; this member may not have had all of them before."""

    __slots__ = ()

    def applied(self, result: object) -> None:
        if isinstance(result, Revoked):
            note_deleted(self.call, result.keys)
        super().applied(result)


class KeepAliveStream(StreamHandler):
    """One LeaseKeepAlive call: a response for each request, in any order.

    An error ends the call, and the client opens another, perhaps at another member.
    """

    def __init__(self, service: LeaseService, stream: OutStream, caller: Caller) -> None:
        self._service = service
        self._stream = stream
        self._caller = caller
        self._open_count = 0
        self._is_half_closed = False
        self._error: ApiError | None = None

    def receive(self, data: bytes) -> None:
        """Renew one lease, if the caller may write all of its keys."""
        lease_id = decode_request(m.LeaseKeepAliveRequest, data).ID
        self._open_count += 1
        if find_write_refusal(self._service.standby.state) is None:
            self._renew(lease_id)
        else:  # this member may have missed a promotion, and a client that is refused asks no other
            self._service.barrier.wait(partial(self._renew, lease_id), self._stream.finish)

    def _renew(self, lease_id: int) -> None:
        service, fail = self._service, self._stream.finish
        refusal = find_write_refusal(service.standby.state)
        if refusal is not None:  # an unknown lease may be known to the primary
            fail(refusal)
            return

        def check(rights: Rights) -> None:
            lease = service.lessor().leases.get(lease_id)
            if lease is not None and not rights.has_all_keys:
                check_lease_keys(rights, lease.keys)

        waiter = OnResult(partial(self._respond, lease_id), as_error(fail))
        ask = partial(service.consensus.ask_lease, LeaseAsks.KEEP_ALIVE, lease_id, waiter)
        service.authorizer.admit(self._caller, Level.USER, ask, fail, check=check)

    def _respond(self, lease_id: int, result: object) -> None:
        """Pass on the leader's answer; a lease that is gone has no TTL."""
        assert isinstance(result, LeaseAnswer)
        service, stream = self._service, self._stream
        if result.granted_s and not result.left_s:  # it is there, and its primary renews it
            stream.finish(find_write_refusal(service.standby.state) or errors.TIMEOUT)
            return
        body = service.headers.encode()
        body += b"\x10" + encode_varint(lease_id) if lease_id else b""
        if result.left_s:
            body += b"\x18" + encode_varint(result.left_s)
        stream.send(body)
        self._open_count -= 1
        if self._is_half_closed and not self._open_count:
            stream.finish(self._error)

    def defer_error(self, error: ApiError) -> bool:
        self._is_half_closed, self._error = True, error
        return self._open_count > 0

    def half_close(self) -> None:
        """End the call with the last response."""
        self._is_half_closed = True
        if not self._open_count:
            self._stream.finish()
