"""Requests of the v2 mode: plain HTTP to whichever endpoint answers, with name and password."""

from __future__ import annotations

import base64
import http.client
import json
import socket
import ssl
from typing import Any, Final, NoReturn
from urllib.parse import quote, urlencode

from kvclient import Unavailable
from kvclient.connections.endpoints import probe_when_silent
from kvclient.connections.http_pages import HttpConnection
from kvclient.tls import is_permanent_tls_problem
from raftkvctl.options import Options
from raftkvctl.v2.errors import V2CommandError

PROBE_AFTER_S: Final = 10
"""Of silence in a wait: a machine that lost its power closes no connection."""
PROBES_MAX: Final = 3


class _Document(dict[str, Any]):
    """An object of an answer."""

    def __missing__(self, name: str) -> NoReturn:
        """Another server's.

        Raises:
            V2CommandError: always.
        """
        raise V2CommandError(
            f"the answer has no {name!r}: is this the client port of a member with --enable-v2?", 1
        )


def refuse(message: str) -> V2CommandError:
    """An error as etcdctl's families of administration print it: bare, with code 1."""
    return V2CommandError(message, 1, prefix="")


def request(
    options: Options,
    method: str,
    path: str,
    body: bytes = b"",
    *,
    content_type: str = "application/x-www-form-urlencoded",
    timeout_s: float | None = None,
) -> tuple[int, Any]:
    """(HTTP status, parsed body) from the first endpoint that answers.

    A read also passes one that has trouble of its own, such as a member without a leader.

    Raises:
        V2CommandError: no member answers, or a write was sent and its answer is lost.
    """
    problem = ""
    answer: tuple[int, Any] | None = None
    for endpoint in map(options.url_of, options.endpoints):
        try:
            answer = request_one(options, endpoint, method, path, body, content_type, timeout_s)
            if method != "GET" or answer[0] < 500:
                break
        except Unavailable as error:
            problem = str(error)
        except (OSError, http.client.HTTPException) as error:
            problem = f"{endpoint}: {error}"
    if answer is not None:
        return answer
    raise V2CommandError(
        f"client: etcd cluster is unavailable or misconfigured; error: {problem}", 1
    )


def request_one(
    options: Options,
    endpoint: str,
    method: str,
    path: str,
    body: bytes,
    content_type: str,
    timeout_s: float | None,
) -> tuple[int, Any]:
    """Ask one endpoint; with ``timeout_s`` 0 for a change, which may take for ever.

    A wait that ends without a change returns only the index at which it began.

    Raises:
        OSError, http.client.HTTPException: it does not answer, and has changed nothing.
        V2CommandError: it answers with something else, or may have carried a write out.
    """
    limit_s, is_wait = timeout_s or options.timeout_s, timeout_s == 0
    connection = HttpConnection(endpoint, options.tls.context, limit_s or None)
    headers = {"Content-Type": content_type}
    if options.username:
        pair = f"{options.username}:{options.password}".encode()
        headers["Authorization"] = "Basic " + base64.b64encode(pair).decode()
    may_have_written, status = False, 0
    try:
        connection.connect()
        if is_wait:
            _wait_while_alive(connection.sock)
        may_have_written = method != "GET"
        connection.request(method, path, body or None, headers)
        answer = connection.getresponse()
        status = answer.status
        try:
            data = answer.read()
        except (OSError, http.client.HTTPException):
            if not (is_wait and status == 200 and answer.headers.get(INDEX)):
                raise
            data = b""
        found = json.loads(data, object_hook=_Document) if data.strip() else _Document()
        if not isinstance(found, _Document):
            raise ValueError  # noqa: TRY004, TRY301 - as what is no JSON at all
        if answer.headers.get("X-Etcd-Index"):
            found[INDEX] = int(answer.headers["X-Etcd-Index"])
        return status, found
    except (OSError, http.client.HTTPException) as error:
        is_refused = isinstance(error, ssl.SSLError) and is_permanent_tls_problem(error)
        if is_refused or not may_have_written:
            raise
        text = f"{endpoint}: {error}; the change may have been made: look before you repeat it"
        raise V2CommandError(text, 1) from None
    except ValueError:
        if status >= 500 and not may_have_written:  # the page of a load balancer
            raise http.client.HTTPException(f"HTTP status {status}") from None
        raise V2CommandError(f"{endpoint} does not serve the v2 API (--enable-v2)", 1) from None
    finally:
        connection.close()


def _wait_while_alive(sock: socket.socket) -> None:
    """Replace the time limit with the kernel's probes."""
    sock.settimeout(None)
    if sock.family != socket.AF_UNIX:
        probe_when_silent(sock, PROBE_AFTER_S, PROBES_MAX)


INDEX: Final = "X-Etcd-Index"
"""The header's name among the fields of an answer."""


def keys(
    options: Options,
    method: str,
    key: str,
    query: dict[str, object] | None = None,
    form: dict[str, object] | None = None,
    timeout_s: float | None = None,
) -> dict[str, Any]:
    """The answer of the key space.

    Raises:
        V2CommandError: it is an error, or no member answers.
    """
    path = "/v2/keys/" + quote(key.strip("/"), safe="/", errors="surrogateescape")
    if query:
        path += "?" + urlencode(query, errors="surrogateescape")
    body = urlencode(form, errors="surrogateescape").encode() if form else b""
    status, data = request(options, method, path, body, timeout_s=timeout_s)
    if status >= 400:
        if "errorCode" not in data:
            raise V2CommandError(str(data.get("message", f"HTTP status {status}")))
        raise V2CommandError(
            f"{data['errorCode']}: {data['message']} ({data.get('cause', '')}) [{data['index']}]"
        )
    result: dict[str, Any] = data
    return result


def administer(
    options: Options, method: str, path: str, document: object | None = None
) -> dict[str, Any]:
    """The answer of members, users or roles.

    Raises:
        V2CommandError: refused, or no member answers.
    """
    body = b"" if document is None else json.dumps(document).encode()
    status, data = request(options, method, path, body, content_type="application/json")
    if status >= 400:
        raise refuse(str(data.get("message", f"unexpected status code {status}")))
    found: dict[str, Any] = data
    return found
