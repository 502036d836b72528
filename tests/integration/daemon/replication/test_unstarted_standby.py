"""A standby begins its copy once all its members have started. Until then it is being filled, too."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire.messages_lock import LeaderKey
from etcdwire.protobuf import encode
from kvclient import Client, KvClientError, RequestError, Unavailable
from raftkv.api.services import UNARY
from raftkvctl.__main__ import run
from tests.integration.daemon.replication.test_standby import standby_command, standby_of
from tests.kit.servers import Cluster, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

ABOUT_ITSELF = {
    "Alarm", "Audit", "AuthStatus", "Authenticate", "Check", "Defragment", "Downgrade", "Hash",
    "MemberAdd", "MemberList", "MemberPromote", "MemberRemove", "MemberUpdate", "MoveLeader",
    "Requests", "RoleGet", "RoleList", "Samples", "StandbyStatus", "Status", "Times", "UserGet",
    "UserList",
}  # fmt: skip
"""Every other method, also one that is added later, would need the primary's data or change it."""
REFUSED = {
    name: method
    for method in UNARY
    if (name := method.path.decode().rpartition("/")[2]) not in ABOUT_ITSELF
}


@pytest.fixture(scope="module")
def standby(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Two of three members; its primary is never asked."""
    follow = f"--follow=http://127.0.0.1:{free_ports(1)[0]}"
    cluster = Cluster("raftkv", tmp_path_factory.mktemp("standby"), 3, flags=(follow,))
    cluster.make_members(["m0", "m1", "m2"])
    cluster.members.pop()
    try:
        cluster.start_members()
        wait_for(lambda: "ready to serve" in cluster.members[0].log.read_text(), 20, "it is ready")
        yield cluster
    finally:
        cluster.kill()


@pytest.mark.parametrize("name", REFUSED)
def test_it_refuses_each_call_that_is_not_about_itself(standby: Cluster, name: str) -> None:
    method = REFUSED[name]
    request = method.request()
    for field in request.FIELDS:
        kind = type(getattr(request, field.name))
        if field.name == "leader":
            request.leader = LeaderKey(b"a", b"a/1", 1, 1)
        elif kind in (bytes, str, int):
            setattr(request, field.name, {bytes: b"a", str: "a", int: 1}[kind])
    with (
        standby.client(standby.endpoints[:1]) as client,
        closing(client.dial()) as connection,  # the client itself would try again
        pytest.raises(KvClientError, match=r"write to its primary|is being filled"),
    ):
        connection.unary(method.path, encode(request), 20)


def test_it_takes_no_users_that_the_copy_would_replace(standby: Cluster) -> None:
    with standby.client(standby.endpoints[:1]) as client:
        with pytest.raises(RequestError, match="write to its primary"):
            client.user_add("ann", "hers")
        with pytest.raises(RequestError, match="write to its primary"):
            client.role_add("readers")
        assert client.user_list() == client.role_list() == ()


def test_it_takes_no_users_of_version_2(standby: Cluster) -> None:
    with closing(HTTPConnection(standby.endpoints[0].removeprefix("http://"))) as connection:
        connection.request("PUT", "/v2/auth/roles/readers", b'{"role": "readers"}')
        with connection.getresponse() as answer:
            assert answer.status == 409
            assert b"write to its primary" in answer.read()


def test_it_saves_no_empty_snapshot(
    standby: Cluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "backup.db"
    assert run(["--endpoints", standby.endpoints[0], "snapshot", "save", str(file)]) != 0
    assert "being filled" in capsys.readouterr().err
    assert not file.exists()


def test_it_does_not_say_that_force_may_have_worked(
    standby: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["--endpoints", standby.endpoints[0], "standby", "promote", "--force"]) == 1
    assert "being filled from its primary, try again later\n" in capsys.readouterr().err


def test_no_entry_makes_it_say_that_a_key_is_missing(standby: Cluster) -> None:
    """What a member applies ends its refusal, and the next heartbeat is too late to renew that."""
    disarm = m.AlarmRequest(m.AlarmAction.DEACTIVATE, 1, m.AlarmType.NOSPACE)
    with standby.client(standby.endpoints[:1]) as client:
        for _ in range(5):
            client.call(b"/etcdserverpb.Maintenance/Alarm", disarm, m.AlarmResponse)
            with pytest.raises(RequestError, match="write to its primary"):
                client.delete("a")


def test_a_member_that_missed_the_promotion_sends_no_writer_away(tmp_path: Path) -> None:
    """It went down before the copy began, and knows a leader long before it has caught up."""
    with Cluster("raftkv", tmp_path) as primary, primary.client() as source:
        source.put("large", os.urandom(1 << 20))
        flags = ("--snapshot-count=1000", "--snapshot-rate=500000")
        cluster = standby_of(primary, tmp_path / "standby", 3, *flags)
        cluster.make_members(["m0", "m1", "m2"])
        first, last, away = cluster.members
        try:
            first.start()
            away.start()
            cluster.wait_healthy()
            cluster.lead(first)
            away.kill()
            last.start()
            wait_for(lambda: not standby_command(cluster, "promote"), 60, "it takes over")
            with cluster.client([first.client_url]) as client:
                lacks = client.status().raft_applied_index

                def is_trimmed() -> bool:
                    for _ in range(200):
                        client.put("a", "1")
                    return first.read_metric("raftkv_log_start_index") >= lacks

                wait_for(is_trimmed, 60, "what it lacks is no longer in the log")
            cluster.lead_anew(first)
            away.start()
            with cluster.client([away.client_url]) as client:
                wait_for(lambda: _is_written(client), 20, "it takes a write")
        finally:
            cluster.kill()


def _is_written(client: Client) -> bool:
    """One attempt. A refusal is raised: no client tries again after it."""
    with suppress(Unavailable), closing(client.dial()) as connection:
        return bool(connection.unary(b"/etcdserverpb.KV/Put", encode(m.PutRequest(b"a")), 20))
    return False
