"""One call under way, whatever carries it: gRPC, the JSON gateway, or plain HTTP."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

from etcdwire.errors import AUTH_OLD_REVISION, TIMEOUT, ApiError, Code
from etcdwire.messages import ResponseHeader
from etcdwire.protobuf import DecodeError
from raftkv.api.admission import NORMAL, Verdict, Write, judge
from raftkv.api.host import Host
from raftkv.api.waiters import OnReady, ResultWaiter, as_error, error_of
from raftkv.auth.rights import Rights
from raftkv.auth.state import AuthState
from raftkv.replica.codecs.commands import encode_as_user
from raftkv.replica.effects import Rejected
from raftkv.replica.members.levels import STANDBYS
from raftkv.replica.state.standby import find_read_refusal

UNREAD_BYTES_MAX: Final = 64 << 20
"""Of a stream that cannot catch up from the store: it ends if its client leaves more unread."""
HISTORY_AGE_S: Final = 2.0
"""So long a read round vouches for a member's history. Half of it is the time between two rounds."""


class Identity:
    """A user, and what the user may do at one auth revision."""

    __slots__ = ("_auth", "is_applied", "name", "revision", "rights")

    def __init__(self, name: str, auth: AuthState, rights: Rights) -> None:
        self.name = name
        self._auth = auth
        self.revision = auth.revision
        self.rights = rights
        self.is_applied = False
        """What was asked is done or begun, after the revision was checked: it is not repeated."""

    def is_outdated(self, auth: AuthState) -> bool:
        """Whether the rights may have changed. A copy may bring others at the same revision."""
        return auth is not self._auth or auth.revision != self.revision


class BodyWriter(Protocol):
    """An answer in pieces."""

    @property
    def is_open(self) -> bool:
        """Whether the client still listens."""

    def pending_bytes(self) -> int:
        """Bytes not yet taken by the network."""

    def send(self, piece: bytes) -> None:
        """Send a piece."""

    def finish(self) -> None:
        """All announced bytes are sent."""

    def abort(self) -> None:
        """The rest will never come."""


class GatheredBody:
    """An answer in pieces for a caller that needs it whole."""

    __slots__ = ("_call", "_pieces")

    def __init__(self, call: Call) -> None:
        self._call = call
        self._pieces: list[bytes] = []

    @property
    def is_open(self) -> bool:
        """Never called."""
        return True

    def pending_bytes(self) -> int:
        """Nothing is on its way."""
        return 0

    def send(self, piece: bytes) -> None:
        """Keep a piece."""
        self._pieces.append(piece)

    def finish(self) -> None:
        """Answer."""
        self._call.ok(b"".join(self._pieces))

    def abort(self) -> None:
        """Answer with an error."""
        self._call.fail(TIMEOUT)


class Call(Protocol):
    """A unary call: exactly one of the two methods is called, once."""

    @property
    def identity(self) -> Identity | None:
        """Who calls; None while auth is off, and for methods that are open to all."""

    def on_close(self, callback: Callable[[], None] | None) -> None:
        """Call this when the caller gives up, at once if it has; None when it no longer matters.

        Only for calls that wait for others or take long: the rest is answered all the same.
        """

    def begin(self, length: int) -> BodyWriter | None:
        """Answer with a message of so many bytes, in pieces; None when it is repeated or refused."""

    def ok(self, body: bytes) -> None:
        """Answer with an encoded response message."""

    def fail(self, error: ApiError) -> None:
        """Answer with an error."""


class OutStream(Protocol):
    """The answering half of a streamed call."""

    def send(self, body: bytes) -> None:
        """Send one encoded message."""

    def send_all(self, bodies: list[bytes]) -> None:
        """Send several."""

    def send_framed(self, data: bytes) -> int:
        """Send one that ``grpc.frame`` has made; returns what ``pending_bytes`` does.

        Perhaps many streams get the same.
        """

    def pending_bytes(self) -> int:
        """Bytes not yet taken by the network."""

    def finish(self, error: ApiError | None = None) -> None:
        """End the call."""

    @property
    def is_open(self) -> bool:
        """Whether the client still listens."""


class StreamHandler:
    """Serves one streaming call. ``receive`` may raise what a unary handler may."""

    __slots__ = ()

    def receive(self, data: bytes) -> None:
        """Take one request message."""
        raise NotImplementedError

    def half_close(self) -> None:
        """The client will send no more, but still listens."""

    def defer_error(self, error: ApiError) -> bool:  # noqa: ARG002
        """Take on ending the call with this error after the responses that are due; False if none are."""
        return False

    def close(self) -> None:
        """The call has ended."""


class AlteredCall:
    """A call whose good answer passes through ``answer`` on its way; errors go on as they are."""

    __slots__ = ("_answer", "_call")

    def __init__(self, call: Call, answer: Callable[[bytes], None]) -> None:
        self._call = call
        self._answer = answer

    @property
    def identity(self) -> Identity | None:
        """The caller."""
        return self._call.identity

    def on_close(self, callback: Callable[[], None] | None) -> None:
        """See ``Call``."""
        self._call.on_close(callback)

    def begin(self, length: int) -> BodyWriter | None:
        """See ``Call``."""
        return self._call.begin(length)

    def ok(self, body: bytes) -> None:
        """Answer with what becomes of it."""
        self._answer(body)

    def fail(self, error: ApiError) -> None:
        """Answer with an error."""
        self._call.fail(error)


def make_header(host: Host, revision: int | None = None) -> ResponseHeader:
    """Return a response's header, by default with the store's revision."""
    revision = host.machine.kv.revision if revision is None else revision
    return ResponseHeader(host.cluster_id, host.member_id, revision, host.term)


def undecodable(error: DecodeError) -> ApiError:
    """What a client hears of bytes that are no message."""
    return ApiError(Code.INTERNAL, f"grpc: error unmarshalling request: {error}")


def propose_as(host: Host, who: Identity | None, command: bytes, waiter: ResultWaiter) -> None:
    """Replicate a command that is void once its caller's rights may have changed.

    The log compares auth revisions, which tell nothing between two histories. So a member that may
    have missed a copy catches up first.
    """
    if who is None:
        host.propose(command, waiter)
        return
    command = encode_as_user(who.name, who.revision, command)
    if has_confirmed_history(host):
        host.propose(command, waiter)
    else:
        host.read(OnReady(partial(_propose_held, host, who, command, waiter), waiter.rejected))


def _propose_held(host: Host, who: Identity, command: bytes, waiter: ResultWaiter) -> None:
    if who.is_outdated(host.machine.auth):
        waiter.applied(AUTH_OLD_REVISION)
    else:
        host.propose(command, waiter)


def propose(host: Host, call: Call, command: bytes) -> None:
    """Replicate a v3 write on behalf of its caller and answer with the result."""
    propose_as(host, call.identity, command, WriteWaiter(host, call))


def check_write(host: Host, write: Write) -> None:
    """Refuse a write that this member's mode does not admit.

    Raises:
        ApiError: it is refused.
    """
    mode = host.mode
    if mode is not NORMAL and judge(mode, write) is Verdict.REFUSE:
        raise host.explain_mode()


def find_stale_refusal(host: Host) -> ApiError | None:
    """Why no read round makes this cluster's keys the latest: they are yet to come, or another cluster
    took over. Whoever shows keys behind a read round asks this first.
    """
    machine = host.machine
    return machine.kv.refusal or find_read_refusal(machine.standby)


def has_confirmed_history(host: Host) -> bool:
    """Whether this member's revisions are known to be its cluster's; begins a round when that is due.

    A copy gives revisions another meaning. A member that missed it is not merely behind: it has changes
    that its cluster has given up, and cannot tell by itself.
    """
    return host.membership.level < STANDBYS or host.freshness.is_within(HISTORY_AGE_S)


def note_done(call: Call) -> None:
    """Let the call be answered whatever becomes of its caller's rights, instead of repeated."""
    identity = call.identity
    if identity is not None:
        identity.is_applied = True


class WriteWaiter:
    """A v3 write under way: its result becomes header and body of the response."""

    __slots__ = ("_call", "_host")

    def __init__(self, host: Host, call: Call) -> None:
        self._host = host
        self._call = call

    def applied(self, result: object) -> None:
        """Answer."""
        if isinstance(result, tuple):
            host = self._host
            note_done(self._call)
            self._call.ok(host.headers.encode(result[0], host.term) + result[1])
        elif isinstance(result, ApiError):
            self._call.fail(result)
        else:
            raise TypeError(f"result {result!r} of a v3 write")

    def rejected(self, rejection: Rejected) -> None:
        """Answer that there is no result."""
        self._call.fail(error_of(rejection))


class LongCall:
    """A call whose answer takes many steps: these end when the caller gives up.

    Else a client that asks again after each time limit would leave ever more work behind.
    """

    __slots__ = ("_call", "is_open", "on_gone")

    def __init__(self, call: Call) -> None:
        self._call = call
        self.is_open = True
        self.on_gone: Callable[[], None] | None = None
        """The call may set it, to hear that it will get no answer."""
        call.on_close(self)

    def __call__(self) -> None:
        """The caller has given up."""
        self.is_open = False
        if self.on_gone is not None:
            self.on_gone()

    def end(self) -> Call:
        """The steps are over; returns the call, to be answered."""
        self._call.on_close(None)
        return self._call

    def fail(self, error: ApiError) -> None:
        """End with an error."""
        self.end().fail(error)


def when_current(
    host: Host, proceed: Callable[[], None], fail: Callable[[ApiError], None]
) -> None:
    """The read barrier: proceed once this member has applied all that is committed now."""
    host.read(OnReady(proceed, as_error(fail)))


def is_unidentified(host: Host, call: Call) -> bool:
    """Whether auth was off when a call came and is on now: nobody has asked who calls."""
    machine = host.machine
    return machine.is_guarded and machine.auth.enabled and call.identity is None


def read(host: Host, call: Call, answer: Callable[[Call], None]) -> None:
    """Call ``answer`` behind a read barrier, for methods that ask who calls; it may raise.

    This member may have lagged behind a change of rights, or the moment when auth was enabled. The call
    is repeated then, in the second case by its client: a refusal must not rest on former rights either.
    """

    def go_on() -> None:
        identity = call.identity
        is_outdated = identity is not None and identity.is_outdated(host.machine.auth)
        if is_outdated or is_unidentified(host, call):
            call.fail(AUTH_OLD_REVISION)
            return
        try:
            answer(call)
        except ApiError as error:
            call.fail(error)
        except DecodeError as error:
            call.fail(undecodable(error))

    when_current(host, go_on, call.fail)


def confirm_rights(host: Host, call: Call, proceed: Callable[[], None]) -> None:
    """Go on if the caller's rights are the latest there are, else let the call be repeated.

    For changes that the log does not check: this member may lag behind the end of a right.
    """

    def go_on(call: Call) -> None:
        note_done(call)
        proceed()

    read(host, call, go_on)
