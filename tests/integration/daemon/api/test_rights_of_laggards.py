"""Members that lag behind a change of users or rights: what is newer is shown to nobody who lost them."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire.protobuf import encode
from kvclient import Client
from tests.kit.relayed_cluster import RelayedCluster
from tests.kit.waiting import wait_for
from tests.kit.wire import Wire

pytestmark = pytest.mark.long

STARTED = (
    'grpc_server_started_total{grpc_method="%s",grpc_service="etcdserverpb.KV",grpc_type="unary"}'
)


@pytest.fixture(params=["0", "1"], ids=["without workers", "with a worker"])
def cluster(
    tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[RelayedCluster]:
    monkeypatch.setenv("CLIENT_WORKERS", request.param)
    with RelayedCluster("raftkv", tmp_path) as made:
        make_root(made)
        yield made


def make_root(cluster: RelayedCluster) -> None:
    """Have the first member lead, a key, and a user who may enable auth; all members know."""
    cluster.lead(cluster.members[0])
    with cluster.client() as client:
        client.put("k", "old")
        client.user_add("root", "r")
        client.role_add("root")
        client.user_grant_role("root", "root")
    with Client(cluster.endpoints[2:]) as last:
        assert last.get("k") == b"old"


def root_of(cluster: RelayedCluster) -> Client:
    return cluster.client(cluster.endpoints[:1], username="root", password="r")


def test_who_reads_is_asked_where_auth_was_off_when_the_call_came(cluster: RelayedCluster) -> None:
    cluster.cut_off(cluster.members[2])
    with root_of(cluster) as root, closing(Wire(cluster.endpoints[2])) as wire:
        root.auth_enable()
        root.put("k", "secret")
        get = m.RangeRequest(b"k")
        read = m.TxnRequest([], [m.RequestOp(request_range=get)])
        calls = [
            wire.call(b"KV/Range", encode(get), end=True),
            wire.call(b"KV/Txn", encode(read), end=True),
        ]
        counts = [partial(cluster.members[2].read_metric, STARTED % n) for n in ("Range", "Txn")]
        before = sum(count() for count in counts)
        wire.flush()
        wait_for(lambda: sum(count() for count in counts) == before + 2, 5, "both calls are there")
        cluster.relays.conditions.cut = set()
        streams = wire.session.streams
        while not all(streams[number].is_ended for number in calls):
            wire.receive()
        for number in calls:
            assert not streams[number].data
            assert b"revision of auth store is old" in streams[number].headers[b"grpc-message"]


def test_a_watch_shows_nothing_from_after_the_end_of_its_right(cluster: RelayedCluster) -> None:
    with root_of(cluster) as root:
        root.user_add("u", "p")
        root.role_add("r")
        root.role_grant_permission("r", "k")
        root.user_grant_role("u", "r")
        root.auth_enable()
        with Client(cluster.endpoints[2:], username="u", password="p") as user:
            answers = user.watch("k", timeout_s=20)
            assert next(answers).created
            cluster.cut_off(cluster.members[2])
            root.user_revoke_role("u", "r")
            root.put("k", "secret")
            cluster.relays.conditions.cut = set()
            answer = next(answers)
            assert answer.canceled
            assert not answer.events


def enable_auth_and_cut_off(cluster: RelayedCluster, root: Client) -> None:
    """The last member knows that auth is on, and nothing that follows."""
    last = cluster.members[2]
    root.auth_enable()
    with Client([last.client_url], username="root", password="r") as there:
        assert there.get("k") == b"old"
    cluster.cut_off(last)


def test_no_login_is_asked_for_where_the_end_of_auth_is_not_known_yet(
    cluster: RelayedCluster,
) -> None:
    last = cluster.members[2]
    with root_of(cluster) as root, ThreadPoolExecutor() as pool:
        enable_auth_and_cut_off(cluster, root)
        root.auth_disable()
        before = last.read_metric(STARTED % "Range")
        with Client([last.client_url], timeout_s=20) as anybody:
            found = pool.submit(anybody.get, "k")
            wait_for(lambda: last.read_metric(STARTED % "Range") > before, 5, "it was asked")
            cluster.relays.conditions.cut = set()
            assert found.result() == b"old"


def test_a_signed_token_is_good_where_its_user_is_not_known_yet(tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.write_text("s" * 64)
    flags = (f"--auth-token=jwt,priv-key={secret},sign-method=HS256",)
    with RelayedCluster("raftkv", tmp_path, flags=flags) as cluster:
        make_root(cluster)
        last = cluster.members[2]
        with root_of(cluster) as root, ThreadPoolExecutor() as pool:
            enable_auth_and_cut_off(cluster, root)
            root.user_add("u", "p")
            root.role_add("r")
            root.role_grant_permission("r", "k")
            root.user_grant_role("u", "r")
            request = ma.AuthenticateRequest("u", "p")
            path = b"/etcdserverpb.Auth/Authenticate"
            token = root.call(path, request, ma.AuthenticateResponse, is_write=False).token
            before = last.read_metric(STARTED % "Range")
            with Client([last.client_url], token=token, timeout_s=20) as user:
                found = pool.submit(user.get, "k")
                answers = user.watch("k", timeout_s=20)
                created = pool.submit(next, answers)
                wait_for(lambda: last.read_metric(STARTED % "Range") > before, 5, "it was asked")
                cluster.relays.conditions.cut = set()
                assert found.result() == b"old"
                assert not created.result().canceled
