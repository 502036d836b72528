"""Both clients have the same calls, and the pieces of transactions mean what they say."""

from __future__ import annotations

import asyncio
import inspect
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

import pytest

import kvclient
from etcdwire import messages as m
from etcdwire.protobuf import decode, encode
from kvclient import (
    AsyncClient,
    Client,
    Lease,
    aio,
    create_revision,
    delete,
    delete_prefix,
    get,
    get_prefix,
    lease,
    mod_revision,
    put,
    value,
    version,
)
from kvclient.text import as_bytes
from kvclient.transactions import txn_request, txn_result
from kvclient.watches import Cursor
from tests.kit.strict_server import Line, StrictServer

FOR_WATCHES_AND_LOCKS = {
    "clone", "dial", "dial_any", "doubt_login", "log_in_again", "metadata", "needs_login",
    "next_endpoint", "prefer_reachable", "share_addresses", "share_s",
}  # fmt: skip
"""What the blocking client's threads need."""


def calls_of(client: type) -> dict[str, list[str]]:
    return {
        name: list(inspect.signature(member).parameters)
        for name, member in inspect.getmembers(client, callable)
        if not name.startswith("_")
    }


def test_the_calls_are_the_same() -> None:
    blocking, awaited = calls_of(Client), calls_of(AsyncClient)
    for name in FOR_WATCHES_AND_LOCKS:
        blocking.pop(name, None)
    del awaited["next_endpoint"]
    blocking["watch"].remove("timeout_s")  # asyncio has its own
    assert blocking == awaited


def test_every_name_of_the_root_is_there() -> None:
    assert all(getattr(kvclient, name) is not None for name in kvclient.__all__)
    with pytest.raises(AttributeError, match="no attribute 'Nobody'"):
        kvclient.Nobody  # noqa: B018


def test_a_program_that_blocks_does_not_load_asyncio() -> None:
    text = "import sys, kvclient; kvclient.Client(); print('asyncio' in sys.modules)"
    done = subprocess.run([sys.executable, "-c", text], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "False"


def test_text_is_stored_as_utf_8_and_numbers_are_refused() -> None:
    assert as_bytes("é") == "é".encode()
    assert as_bytes(b"\xff") == b"\xff"
    assert as_bytes(bytearray(b"a")) == b"a"
    with pytest.raises(TypeError, match="not int: 5"):
        as_bytes(5)


def test_comparisons_are_etcds_messages() -> None:
    equal, greater, less, other = m.CompareResult
    assert encode(value("k") == "x") == encode(
        m.Compare(equal, m.CompareTarget.VALUE, b"k", value=b"x")
    )
    assert encode(version(b"k") > 0) == encode(
        m.Compare(greater, m.CompareTarget.VERSION, b"k", version=0)
    )
    assert encode(create_revision("k") != 5) == encode(
        m.Compare(other, m.CompareTarget.CREATE, b"k", create_revision=5)
    )
    assert encode(mod_revision("k") < 5) == encode(
        m.Compare(less, m.CompareTarget.MOD, b"k", mod_revision=5)
    )
    assert encode(7 == lease("k")) == encode(  # noqa: SIM300
        m.Compare(equal, m.CompareTarget.LEASE, b"k", lease=7)
    )


def test_half_a_comparison_is_not_taken_for_the_whole() -> None:
    with pytest.raises(TypeError, match="list each comparison by itself"):
        assert 0 < version("k") < 5
    with pytest.raises(TypeError, match="version is a number, not '5'"):
        version("k") == "5"  # noqa: B015


def test_results_are_those_of_the_calls_with_the_same_names() -> None:
    operations = [
        put("a", "1"), get("a"), get("none"), get_prefix(""), delete("a"), delete_prefix("b")
    ]  # fmt: skip
    request = txn_request([version("a") == 0], operations, [get("a")])
    assert decode(m.TxnRequest, encode(request)).success == operations
    row = m.KeyValue(b"a", value=b"1")
    found = [
        m.ResponseOp(response_put=m.PutResponse()),
        m.ResponseOp(response_range=m.RangeResponse(kvs=[row])),
        m.ResponseOp(response_range=m.RangeResponse()),
        m.ResponseOp(response_range=m.RangeResponse(kvs=[row])),
        m.ResponseOp(response_delete_range=m.DeleteRangeResponse(deleted=1)),
        m.ResponseOp(response_delete_range=m.DeleteRangeResponse(deleted=0)),
    ]
    header = m.ResponseHeader(revision=9)
    result = txn_result(request, m.TxnResponse(header, succeeded=True, responses=found))
    assert result
    assert result.results == (9, b"1", None, [(b"a", b"1")], 1, 0)
    failed = txn_result(request, m.TxnResponse(header, responses=[found[1]]))
    assert not failed
    assert failed.results == (b"1",)


def test_endpoints_may_be_one_text_or_none_at_all() -> None:
    assert Client().endpoints == ("http://127.0.0.1:2379",)
    assert Client("a:1, b:2").endpoints == ("a:1", "b:2")
    assert Client(["a:1", "a:1"]).endpoints == ("a:1",)
    with StrictServer(Line.answer) as server, Client(server.url) as client:
        assert client.put("k", "v") == 7


def test_the_module_for_asyncio_keeps_its_results() -> None:
    """What programs of the first release get: numbers and etcd's messages."""
    assert issubclass(aio.AsyncClient, AsyncClient)

    async def story() -> None:
        client = aio.AsyncClient(["http://127.0.0.1:2379"])

        async def call(path: bytes, request: object, response: type, **_: object) -> object:
            return response()

        client.call = call  # type: ignore[method-assign,assignment]
        assert await client.lease_grant(5) == 0
        assert await client.status() == m.StatusResponse()
        assert await client.member_list() == []

    asyncio.run(story())


class Asked:
    """Takes the calls of an example as the client would."""

    def __init__(self, client: type) -> None:
        self._client = client
        self.names: list[str] = []

    def __getattr__(self, name: str) -> Callable[..., object]:
        def call(*given: object, **named: object) -> object:
            inspect.signature(getattr(self._client, name)).bind(self, *given, **named)
            self.names.append(name)
            return self

        return call

    def __await__(self) -> Iterator[None]:
        return iter(())

    def __iter__(self) -> Iterator[None]:
        return iter(())

    def __aiter__(self) -> Asked:
        return self

    async def __anext__(self) -> None:
        raise StopAsyncIteration

    def __enter__(self) -> Asked:  # noqa: PYI034 - Self needs Python 3.11
        return self

    def __exit__(self, *_: object) -> None:
        pass

    async def __aenter__(self) -> Asked:  # noqa: PYI034 - as above
        return self

    async def __aexit__(self, *_: object) -> None:
        pass


@pytest.mark.parametrize("client", [Client, AsyncClient])
def test_each_call_has_an_example_that_runs(client: type) -> None:
    names = {name: getattr(kvclient, name) for name in kvclient.__all__}
    thing = SimpleNamespace(revision=2000, lease_id=1, member_id=1, write=print)
    names |= dict.fromkeys(("entry", "lease_", "member", "file"), thing)
    for name in set(calls_of(client)) - FOR_WATCHES_AND_LOCKS - {"call", "close"}:
        found = re.search(r"Example: ``(.+)``\n", f"{getattr(client, name).__doc__}\n")
        assert found, name
        scope = names | {"RangeRequest": m.RangeRequest, "password": "", "revision": 2000}
        if "lease.lease_id" in found[1]:
            scope["lease"] = thing
        scope["client"] = asked = Asked(client)
        exec(f"async def example():\n    {found[1]}", scope)
        asyncio.run(scope["example"]())
        assert asked.names == [name]


class Unreachable(Client):
    """Encodes what it is to send, and sends nothing."""

    def call(self, path: bytes, request: Any, response: Any, **_: Any) -> Any:
        encode(request)
        return response()


@pytest.mark.parametrize(
    ("call", "text"),
    [
        (lambda c: c.put("k", 5), "`value` takes str or bytes, not int"),
        (lambda c: c.put("k", "v", lease=Lease(1, 2)), "`lease` takes int, not Lease"),
        (lambda c: c.get(["k"]), r"`key` takes str or bytes, not \['k'\]"),
        (lambda c: c.range("k"), "`request` takes RangeRequest, not 'k'"),
        (lambda c: c.swap("k", "v", None), "`revision` takes int, not None"),
        (lambda c: c.member_remove("a0"), "`member_id` takes int, not 'a0'"),
        (lambda c: c.user_add("bob", 5), "`password` takes str or None, not int"),
        (lambda c: c.alarm_disarm("NOSPACE"), "`alarm` takes Alarm or None, not 'NOSPACE'"),
        (lambda c: c.role_grant_permission("r", "k", kind="rw"), "'readwrite', not 'rw'"),
        (lambda c: c.txn(then=put("k", "v")), r"`then` takes a list: then=\[...\]"),
        (lambda c: c.txn([put("k", "v")]), "name what you give"),
        (lambda _: Cursor("k", start_revision="5"), "takes a number, not '5'"),
        (lambda _: Client(2379), "endpoints are text like .*, not 2379"),
        (lambda _: Client("a", timeout_s="5"), "`timeout_s` takes a number of seconds, not '5'"),
        (lambda _: AsyncClient("a", tls="ca.pem"), "`tls` takes ClientTLS.*, not 'ca.pem'"),
    ],
)
def test_a_wrong_argument_is_named(call: Callable[[Client], object], text: str) -> None:
    with pytest.raises(TypeError, match=text):
        call(Unreachable())


def test_misuse_is_named() -> None:
    with pytest.raises(TypeError, match=r"`when` takes comparisons like .*, not True"):
        txn_request([True], [], [])  # type: ignore[list-item]
    with pytest.raises(TypeError, match=r"operations are made like .*, not 'k'"):
        txn_request([], ["k"], [])  # type: ignore[list-item]
    with pytest.raises(TypeError, match="key takes bytes, not 'k'"):
        encode(m.RangeRequest("k"))  # type: ignore[arg-type]
