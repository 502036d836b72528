"""A user's token ends, or is needed only since the client came: programs do not notice."""

from __future__ import annotations

import asyncio
import contextlib
import io
from collections.abc import Iterator
from typing import Any

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire.errors import (
    AUTH_FAILED,
    AUTH_OLD_REVISION,
    INVALID_AUTH_TOKEN,
    LEADER_CHANGED,
    Code,
)
from kvclient import Client, RequestError
from kvclient.connections import login
from tests.integration.kvclient.stories import CLIENTS
from tests.kit.servers import PATIENT_S, Cluster
from tests.kit.strict_server import Line, StrictServer

CALLS = 200

both = pytest.mark.parametrize("kind", CLIENTS)


class Logins:
    """Gives out the password, and counts how often."""

    def __init__(self) -> None:
        self.count = 0

    def __call__(self) -> str:
        self.count += 1
        return "secret"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster("raftkv", tmp_path_factory.mktemp("logins")) as made:
        with made.client() as client:
            client.user_add("root", "secret")
            client.role_add("root")
            client.user_grant_role("root", "root")
        yield made


@pytest.fixture
def auth(cluster: Cluster) -> Iterator[None]:
    with cluster.client(username="root", password="secret") as client:
        client.auth_enable()
        yield
        client.auth_disable()


def connect(cluster: Cluster, kind: str, logins: Logins) -> Any:
    return CLIENTS[kind](cluster.endpoints, timeout_s=PATIENT_S, username="root", password=logins)


def end_tokens(cluster: Cluster) -> None:
    """All of root's: its password is set."""
    with cluster.client(username="root", password="secret") as client:
        client.user_change_password("root", "secret")


@both
@pytest.mark.long
def test_calls_at_once_share_a_login(cluster: Cluster, auth: None, kind: str) -> None:
    logins = Logins()

    async def story() -> None:
        async with connect(cluster, kind, logins) as client:
            for count in (1, 2, 3):
                await asyncio.gather(*(client.put(f"k/{n}", "v") for n in range(CALLS)))
                assert logins.count == count
                await asyncio.to_thread(end_tokens, cluster)
                if count == 2 and kind == "asyncio":
                    await client.close()  # calls that connect first have no token meanwhile

    asyncio.run(story())


@both
def test_a_snapshot_and_a_watch_begin_with_a_token_that_has_ended(
    cluster: Cluster, auth: None, kind: str
) -> None:
    async def story() -> None:
        async with connect(cluster, kind, Logins()) as client:
            revision = await client.put("k", "v")
            await asyncio.to_thread(end_tokens, cluster)
            copy = io.BytesIO()
            assert await client.snapshot(copy.write) == len(copy.getvalue())
            await asyncio.to_thread(end_tokens, cluster)
            async with client.watch_prefix("k", revision) as changes:
                assert (await anext(aiter(changes))).value == b"v"

    asyncio.run(story())


def test_a_plain_watch_begins_with_such_a_token(cluster: Cluster, auth: None) -> None:
    with cluster.client(username="root", password="secret") as client:
        client.put("k", "v")
        end_tokens(cluster)
        answers = client.watch("k", timeout_s=PATIENT_S)
        assert not next(answers).canceled
        answers.close()


@both
def test_auth_may_be_enabled_later(cluster: Cluster, kind: str) -> None:
    async def story() -> None:
        async with connect(cluster, kind, Logins()) as client:
            revision = await client.put("k", "before")
            async with client.watch_prefix("k", revision) as changes:
                assert (await anext(aiter(changes))).value == b"before"
                await client.auth_enable()
                await client.put("k", "after")
                assert (await anext(aiter(changes))).value == b"after"
            await client.auth_disable()

    asyncio.run(story())


@both
@pytest.mark.parametrize(
    ("token", "refusals", "calls"),
    [("", 1, 2), ("", 2, 2), ("given", 1, 1)],
    ids=["once", "not twice", "not with a token, which stays old"],
)
def test_a_call_that_a_change_of_auth_overtook_is_repeated_without_a_password(
    kind: str, token: str, refusals: int, calls: int
) -> None:
    def behave(line: Line, stream_id: int) -> None:
        if len(server.calls) <= refusals:
            line.fail(stream_id, AUTH_OLD_REVISION.code, AUTH_OLD_REVISION.message)
        else:
            line.answer(stream_id)

    async def put() -> object:
        async with CLIENTS[kind]([server.url], timeout_s=PATIENT_S, token=token) as client:
            return await client.put("k", "v")

    with StrictServer(behave) as server:
        if calls > refusals:
            assert asyncio.run(put()) == 7
        else:
            with pytest.raises(RequestError, match="auth store is old"):
                asyncio.run(put())
        assert len(server.calls) == calls


def test_who_has_no_password_hears_why(cluster: Cluster, auth: None) -> None:
    with cluster.client() as client, pytest.raises(RequestError, match="user name is empty"):
        client.get("k")


def test_a_clone_has_the_same_login(cluster: Cluster, auth: None) -> None:
    logins = Logins()
    with Client(cluster.endpoints, username="root", password=logins) as client:
        client.put("k", "v")
        with client.lock("room"), client.clone() as other:
            assert other.get("k") == b"v"
    assert logins.count == 1


@both
@pytest.mark.parametrize("refused", ["login", "call", "nothing"])
def test_an_endpoint_is_not_preferred_for_refusing_a_token(kind: str, refused: str) -> None:
    """A client that stayed with a standby could write no more."""
    standby_paths: list[bytes] = []

    def primary(line: Line, stream_id: int) -> None:
        if line.paths[stream_id] == login.PATH:
            line.tell(stream_id, ma.AuthenticateResponse(token="primary"))
        elif line.paths[stream_id].endswith(b"/Range"):
            line.fail(stream_id, LEADER_CHANGED.code, LEADER_CHANGED.message)
        else:
            line.answer(stream_id)

    def standby(line: Line, stream_id: int) -> None:
        standby_paths.append(line.paths[stream_id])
        if login.PATH not in standby_paths:
            line.fail(stream_id, INVALID_AUTH_TOKEN.code, INVALID_AUTH_TOKEN.message)
        elif refused == "login":
            line.fail(stream_id, AUTH_FAILED.code, AUTH_FAILED.message)
        elif line.paths[stream_id] == login.PATH:
            line.tell(stream_id, ma.AuthenticateResponse(token="standby"))
        elif refused == "call" or line.paths[stream_id].endswith(b"/Put"):
            line.fail(stream_id, Code.FAILED_PRECONDITION, "this cluster is a standby")
        else:
            line.tell(stream_id, m.RangeResponse())

    async def story(urls: list[str]) -> None:
        named = urls[1] if refused == "nothing" else None
        path, request = b"/etcdserverpb.KV/Range", m.RangeRequest(b"a")
        async with CLIENTS[kind](urls, timeout_s=PATIENT_S, username="u", password="p") as client:
            with contextlib.suppress(RequestError):
                await client.call(path, request, m.RangeResponse, endpoint=named)
            assert standby_paths
            await client.put("a", "1")

    with StrictServer(primary) as first, StrictServer(standby) as second:
        asyncio.run(story([first.url, second.url]))
