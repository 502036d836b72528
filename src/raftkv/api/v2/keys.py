"""``/v2/keys``: parameters, validation, and the answer with its headers.

Validation order and texts are etcd 3.4's, tried against it: the first thing wrong is the error.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import field
from functools import partial
from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.errors import AUTH_OLD_REVISION, USER_EMPTY, ApiError
from etcdwire.texts.forms import FormError, parse_form
from etcdwire.texts.json_v2 import encode_error
from raftkv.api.admission import NORMAL, Verdict, Write, judge
from raftkv.api.calls import UNREAD_BYTES_MAX, Subscriber
from raftkv.api.interfaces import Admission, Consensus
from raftkv.api.pages.http import JSON, HttpReply, HttpRequest, method_not_allowed
from raftkv.api.v2 import access as v2_access
from raftkv.api.v2.access import V2Access
from raftkv.api.waiters import OnReady
from raftkv.auth.v2_state import GUEST
from raftkv.replica.codecs.commands import CommandV2, MethodV2, encode_set, encode_v2
from raftkv.replica.effects import Rejected, Rejection
from raftkv.replica.state.local import LocalState
from raftkv.replica.state.replicated import CurrentTree
from raftkv.store.v2 import errors as e
from raftkv.store.v2.errors import V2Error
from raftkv.store.v2.tree import EventV2
from raftkv.watch.history_v2 import EventWaiter

PREFIX: Final = "/v2/keys"
FORM_FIELDS_MAX: Final = 64
LAST_EXPIRY_MS: Final = (1 << 63) // 1_000_000
"""In the year 2262 etcd's clock ends: what would live longer never ends."""
USUAL_PATH_BYTES: Final = 4096
"""etcd accepts no longer ones."""
PATHS_BYTES_MAX: Final = 8 << 20
"""Each directory is stored with its path: a key in 30,000 of them would write a gigabyte."""
_FORM: Final = b"application/x-www-form-urlencoded"
_AMPERSAND, _PERCENT, _PLUS, _SEMICOLON = b"&%+;"
"""As numbers, see ``etcdwire.texts.forms``."""


class Parameters:
    """What a request asks for, checked; most name nothing but the key."""

    value: str = ""
    previous_value: str = ""
    previous_index: int = 0
    previous_exists: bool | None = None
    ttl_s: int | None = None
    wait_index: int = 0
    recursive: bool = False
    is_sorted: bool = False
    wait: bool = False
    stream: bool = False
    is_dir: bool = False
    refresh: bool = False
    quorum: bool = False
    no_value: bool = False
    """Of what is set the answer need only say that it was."""

    def __init__(self, path: str) -> None:
        self.path = path


@changeable
class V2KeysService:
    """Serves v2's keys, and owns the open waits."""

    consensus: Consensus
    tree: CurrentTree
    local: LocalState
    access: V2Access
    admission: Admission
    now_ms: Callable[[], int]
    waits: set[Subscriber] = field(default_factory=set)

    def handle(self, request: HttpRequest, reply: HttpReply, *, read_in: int = -1) -> None:
        """Serve one request under ``/v2/keys``; ``read_in``: the term in which it asked for the time."""
        if (
            request.method == "GET"
            and not (request.query or request.body)
            and request.v2_revision is None
        ):
            self._respond_get(reply, Parameters(_clean(request.path)))
            return
        usual = _read_set(request)
        if usual is not None and self.admission.mode is NORMAL:
            self.consensus.propose(
                encode_set(*usual, self.now_ms()),
                _WriteWaiter(self, reply, request, no_value=False),
            )
            return
        if request.method not in ("HEAD", "GET", "PUT", "POST", "DELETE"):
            method_not_allowed(reply, "HEAD,GET,PUT,POST,DELETE")
            return
        try:
            parameters = parse(request)
        except V2Error as error:
            self.respond_error(reply, error, 0)
            return
        if not self.is_permitted(request, parameters):
            self.access.refuse(request, reply, partial(self.handle, request, reply))
            return
        if request.method in ("GET", "HEAD"):
            self._get(request, reply, parameters)
            return
        if (
            request.method != "DELETE"
            and judge(self.admission.mode, Write.GROWS) is Verdict.REFUSE
        ):
            full = V2Error(e.RAFT_INTERNAL, self.admission.explain_mode().message)
            self.respond_error(reply, full, self.tree().index)
            return
        if parameters.ttl_s is not None and read_in != self.consensus.term:
            # It ends by the leader's clock, whose time comes ahead of a read's answer. Nothing here
            # tells that a machine was paused with its clocks, or that another member leads since.
            # The times of a former leader are ignored, so its answer does not count.
            proceed = partial(self.handle, request, reply, read_in=self.consensus.term)
            self._after_barrier(request, reply, proceed)
            return
        command = encode_v2(self._to_command(request.method, parameters))
        waiter = _WriteWaiter(self, reply, request, no_value=parameters.no_value)
        self.access.propose_checked(request, command, waiter)

    def is_permitted(self, request: HttpRequest, p: Parameters) -> bool:
        """Check the sender's v2 roles against the path as it was sent, as etcd does."""
        path, writes = request.path[len(PREFIX) :], request.method not in ("GET", "HEAD")
        return self.access.may_use(request, path, writes=writes, recursive=p.recursive)

    def _to_command(self, method: str, p: Parameters) -> CommandV2:
        now_ms = self.now_ms()
        expires_ms = 0 if p.ttl_s is None else now_ms + p.ttl_s * 1000  # none at all: for ever
        if expires_ms > LAST_EXPIRY_MS:
            expires_ms = 0
        if method == "POST":
            kind = MethodV2.CREATE_UNIQUE
        elif method == "DELETE":
            compares = p.previous_index > 0 or p.previous_value != ""
            kind = MethodV2.COMPARE_AND_DELETE if compares else MethodV2.DELETE
        elif p.previous_exists is False:
            kind = MethodV2.CREATE
        elif p.previous_index > 0 or p.previous_value:
            kind = MethodV2.COMPARE_AND_SWAP
        elif p.previous_exists:
            kind = MethodV2.UPDATE
        else:
            kind = MethodV2.SET
        return CommandV2(
            kind,
            p.path,
            p.value,
            p.previous_value,
            p.previous_index,
            expires_ms,
            now_ms,
            p.is_dir,
            p.recursive,
            p.refresh,
        )

    def _get(self, request: HttpRequest, reply: HttpReply, p: Parameters) -> None:
        if p.quorum:  # as in etcd it beats "wait": the answer is what there is
            self._after_barrier(request, reply, partial(self._respond_get, reply, p))
        elif not p.wait:
            self._respond_get(reply, p)
        elif reply.is_open:  # else the client left while its login was checked
            self._wait(request, reply, p)

    def _respond_get(self, reply: HttpReply, p: Parameters) -> None:
        tree = self.tree()
        try:
            text = tree.show(p.path)
            if text is not None:
                self.local.count_v2("gets", is_success=True)
                reply.respond(
                    200, self._headers(tree.index), b'{"action":"get","node":%b}\n' % text
                )
                return
            event = tree.get(p.path, self.now_ms(), recursive=p.recursive, is_sorted=p.is_sorted)
        except V2Error as error:
            self.local.count_v2("gets", is_success=False)
            self.respond_error(reply, error, tree.index)
            return
        self.local.count_v2("gets", is_success=True)
        self.respond_event(reply, event)

    def _wait(self, request: HttpRequest, reply: HttpReply, p: Parameters) -> None:
        history, tree = self.local.history_v2, self.tree()
        opened_at = tree.index
        head = self._headers(opened_at)
        waiter = EventWaiter(None, p.path, p.recursive, p.stream, p.wait_index)
        waiter.call = call = _WaitCall(self, request, reply, p)
        try:
            found = (
                history.find(p.path, p.wait_index, tree.index, recursive=p.recursive)
                if p.wait_index
                else None
            )
        except V2Error as error:
            self.respond_error(reply, error, opened_at)
            return
        reply.start(200, head)
        self.waits.add(call)

        def closed() -> None:
            self.waits.discard(call)
            history.remove(waiter)

        reply.on_close(closed)
        while found is not None:
            call.deliver(found)
            if not reply.is_open:
                return
            found = history.find(p.path, found.store_index + 1, tree.index, recursive=p.recursive)
        history.add(waiter)

    def _after_barrier(
        self, request: HttpRequest, reply: HttpReply, proceed: Callable[[], None]
    ) -> None:
        waiter = OnReady(proceed, partial(self.respond_rejection, reply))
        self.access.read_barrier(request, reply, self.handle, waiter)

    def _headers(self, index: int) -> tuple[tuple[bytes, bytes], ...]:
        return (
            JSON,
            (b"X-Etcd-Cluster-Id", b"%x" % self.consensus.cluster_id),
            (b"X-Etcd-Index", b"%d" % index),
            (b"X-Raft-Index", b"%d" % self.consensus.status.applied_index),
            (b"X-Raft-Term", b"%d" % self.consensus.term),
        )

    def respond_event(self, reply: HttpReply, event: EventV2, *, no_value: bool = False) -> None:
        if no_value and event.action in _WITHOUT_VALUE:
            body = b'{"action":"%s"}\n' % event.action.encode()
        else:
            texts = self.tree().texts
            body = texts.encode_event(event.action, event.node, event.previous)
        headers = self._headers(event.store_index)
        reply.respond(201 if event.is_created else 200, headers, body)

    def respond_error(self, reply: HttpReply, error: V2Error, index: int) -> None:
        reply.respond(
            e.HTTP_STATUS.get(error.number, 400),
            (
                JSON,
                (b"X-Etcd-Cluster-Id", b"%x" % self.consensus.cluster_id),
                (b"X-Etcd-Index", b"%d" % index),
            ),
            encode_error(error.number, e.MESSAGES[error.number], error.cause, index),
        )

    def respond_rejection(self, reply: HttpReply, rejection: Rejected) -> None:
        number = e.LEADER_ELECT if rejection.reason is Rejection.NO_LEADER else e.RAFT_INTERNAL
        cause = (
            "etcdserver: no leader"
            if rejection.reason is Rejection.NO_LEADER
            else f"etcdserver: {rejection.reason.value}"
        )
        self.respond_error(reply, V2Error(number, cause), self.tree().index)


def _read_set(request: HttpRequest) -> tuple[bytes, bytes] | None:
    """(path, value) of a request that sets a value and says nothing else; None for all others."""
    body = request.body
    if (
        body[:6] != b"value="
        or request.method != "PUT"
        or request.query
        or _AMPERSAND in body
        or _PERCENT in body
        or _PLUS in body
        or _SEMICOLON in body
        or request.identity is not None
        or request.v2_revision is not None
        or not _is_form(request)
    ):
        return None
    path = _clean(request.path)
    if path == "/" or len(path) > USUAL_PATH_BYTES:
        return None
    return path.encode("utf-8", "surrogateescape"), body[6:]


def parse(request: HttpRequest) -> Parameters:
    """Read path, query and form.

    Raises:
        V2Error: the first parameter that is wrong.
    """
    fields = _fields(request)
    p = Parameters(_clean(request.path))
    if len(p.path) > USUAL_PATH_BYTES and request.method in ("PUT", "POST"):
        _check_depth(p.path)
    p.previous_index = _number(fields, "prevIndex", e.INDEX_NOT_A_NUMBER)
    p.wait_index = _number(fields, "waitIndex", e.INDEX_NOT_A_NUMBER)
    p.recursive = _switch(fields, "recursive")
    p.is_sorted = _switch(fields, "sorted")
    p.wait = _switch(fields, "wait")
    p.is_dir = _switch(fields, "dir")
    p.quorum = _switch(fields, "quorum")
    p.stream = _switch(fields, "stream")
    if p.wait and request.method != "GET":
        raise V2Error(e.INVALID_FIELD, '"wait" can only be used with GET requests')
    if "prevValue" in fields:
        p.previous_value = fields["prevValue"]
        if not p.previous_value:
            raise V2Error(e.PREVIOUS_VALUE_REQUIRED, '"prevValue" cannot be empty')
    p.no_value = _switch(fields, "noValueOnSuccess")
    # "no value on refresh" is checked after the TTL, as etcd does
    if fields.get("ttl"):
        p.ttl_s = _number(fields, "ttl", e.TTL_NOT_A_NUMBER)
    if "prevExist" in fields:
        text = fields["prevExist"]
        if text not in _BOOLEANS:
            raise V2Error(e.INVALID_FIELD, "invalid value for prevExist")
        p.previous_exists = text in _TRUE
    if "refresh" in fields:
        if fields["refresh"] not in _BOOLEANS:
            raise V2Error(e.INVALID_FIELD, "invalid value for refresh")
        p.refresh = fields["refresh"] in _TRUE
        if p.refresh:
            if fields.get("value"):
                raise V2Error(e.REFRESH_VALUE, "A value was provided on a refresh")
            if p.ttl_s is None:
                raise V2Error(e.REFRESH_TTL_REQUIRED, "No TTL value set")
    p.value = fields.get("value", "")
    return p


def _check_depth(path: str) -> None:
    """Refuse a key whose directories would take too much room.

    Raises:
        V2Error: they would; names that are shorter, or fewer, help.
    """
    count = path.count("/")
    if count * len(path) > PATHS_BYTES_MAX:
        text = f"a key of {len(path)} characters cannot be in {count - 1} directories"
        raise V2Error(e.INVALID_FIELD, text)


def _is_form(request: HttpRequest) -> bool:
    kind = request.headers.get(b"content-type", b"")
    return kind == _FORM or kind[: len(_FORM)].lower() == _FORM


def _fields(request: HttpRequest) -> dict[str, str]:
    """Form fields beat query fields, as in Go's ``Request.FormValue``."""
    fields: dict[str, str] = {}
    pairs: list[tuple[str, str]] = []
    try:
        if request.body and request.method in ("PUT", "POST") and _is_form(request):
            pairs = parse_form(request.body, FORM_FIELDS_MAX)
        if request.query:
            pairs += parse_form(request.query.encode("latin-1", "replace"), FORM_FIELDS_MAX)
    except FormError as error:
        raise V2Error(e.INVALID_FORM, str(error)) from None
    for name, value in pairs:
        fields.setdefault(name, value)
    return fields


def _clean(path: str) -> str:
    """The key: no double or trailing slashes, no dots (Go's ``path.Clean``)."""
    key = path[len(PREFIX) :]
    if key and key[-1] != "/" and "//" not in key and "/." not in key:
        return key
    names: list[str] = []
    for name in key.split("/"):
        if name == "..":
            if names:
                names.pop()
        elif name not in ("", "."):
            names.append(name)
    return "/" + "/".join(names)


def _number(fields: dict[str, str], name: str, number: int) -> int:
    text = fields.get(name)
    if text is None:
        return 0
    digits = text.lstrip("0")[:21] or "0"  # too large then, and ``int`` refuses thousands of them
    if not (text.isascii() and text.isdigit()) or int(digits) >= 1 << 64:
        raise V2Error(number, f'invalid value for "{name}"')
    return int(digits)


def _switch(fields: dict[str, str], name: str) -> bool:
    text = fields.get(name)
    if text is None:
        return False
    if text not in _BOOLEANS:
        raise V2Error(e.INVALID_FIELD, f'invalid value for "{name}"')
    return text in _TRUE


_TRUE: Final = frozenset({"1", "t", "T", "true", "TRUE", "True"})
_BOOLEANS: Final = _TRUE | {"0", "f", "F", "false", "FALSE", "False"}
"""As Go's ``strconv.ParseBool`` has them."""


class _WaitCall:
    """A client that waits for events, until it loses its permission."""

    __slots__ = ("_parameters", "_reply", "_request", "_service", "_texts")

    def __init__(
        self,
        service: V2KeysService,
        request: HttpRequest,
        reply: HttpReply,
        parameters: Parameters,
    ) -> None:
        self._parameters = parameters
        self._texts = service.tree().texts
        self._service = service
        self._request = request
        self._reply = reply

    def leave(self, error: ApiError) -> None:
        """Abort the response: v2 cannot report an error once it has begun."""
        del error
        if self._reply.is_open:  # else the right to it was lost just now
            self._reply.abort()

    def deliver(self, event: EventV2) -> None:
        """Send one event; the first is the last unless the client streams."""
        if not self._reply.is_open:  # the right to it was lost just now
            return
        self._reply.send(self._texts.encode_event(event.action, event.node, event.previous))
        if not self._parameters.stream or self._reply.pending_bytes() > UNREAD_BYTES_MAX:
            self._reply.finish()

    def recheck(self) -> None:
        if self._service.access.v2_auth().enabled:
            self._recheck_v2()
            return
        auth, identity = self._service.access.auth(), self._request.identity
        name = identity.name if identity is not None else self._request.common_name
        rights = auth.rights_of(name)
        if auth.enabled and (rights is None or not rights.has_all_keys):
            self._reply.finish()

    def _recheck_v2(self) -> None:
        service, request, state = self._service, self._request, self._service.access.v2_auth()
        if request.v2_revision == state.revision:
            return
        pair = v2_access.basic_of(request)
        name = pair[0] if pair is not None else request.common_name
        was_checked = request.v2_revision is not None
        request.v2_revision = state.revision
        request.v2_roles = tuple(state.roles_of(name)) if name in state.users else (GUEST,)
        is_known = pair is None or (was_checked and name in state.users)
        if not is_known or not service.is_permitted(request, self._parameters):
            self._reply.finish()


class _WriteWaiter:
    """Responds to a v2 write once it is applied."""

    __slots__ = ("_no_value", "_reply", "_request", "_service")

    def __init__(
        self, service: V2KeysService, reply: HttpReply, request: HttpRequest, *, no_value: bool
    ) -> None:
        self._no_value = no_value
        self._service = service
        self._reply = reply
        self._request = request

    def applied(self, result: object) -> None:
        if isinstance(result, EventV2):
            self._service.respond_event(self._reply, result, no_value=self._no_value)
        elif isinstance(result, V2Error):
            self._service.respond_error(self._reply, result, result.index)
        elif result in (AUTH_OLD_REVISION, USER_EMPTY):  # rights changed, nothing was done: retry
            request, reply = self._request, self._reply
            self._service.access.admit(
                request, reply, lambda: self._service.handle(request, reply)
            )
        elif isinstance(result, ApiError):
            self._service.access.deny(self._reply)
        else:
            raise TypeError(f"result {result!r} of a v2 write")

    def rejected(self, rejection: Rejected) -> None:
        self._service.respond_rejection(self._reply, rejection)


_WITHOUT_VALUE: Final = frozenset({"set", "create", "update", "compareAndSwap"})
