"""What no watch tells a standby: it arrives, or the status says why not."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from etcdwire.messages_auth import AuthRoleGrantPermissionRequest, Nothing, Permission
from kvclient import RequestError
from kvclient.archive.changes import pull_changes
from raftkv.auth.state import AuthState
from raftkv.disk_answers import allocate, free_bytes
from raftkv.replication import users
from raftkv.replication.users import READ_BYTES_MAX
from tests.integration.daemon.replication.test_standby import (
    standby_command,
    standby_of,
    wait_equal,
)
from tests.integration.daemon.replication.test_standby_of_lost_primary import (
    ROOT,
    emptied_twin,
    guarded_pair,
    lose_data,
    read,
    wait_told,
)
from tests.kit.authority import Authority
from tests.kit.disks import small_disk
from tests.kit.engines import engine
from tests.kit.servers import Cluster
from tests.kit.switchboard import Switchboard
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

ENGINES = [engine("raftkv"), engine("etcd"), engine("newest")]


def count_downloads(primary: Cluster) -> int:
    return primary.members[0].read_metric('grpc_server_started_total{grpc_method="Snapshot"[^}]*}')


def promote(standby: Cluster, *flags: str) -> int:
    return standby_command(standby, "promote", "--user=root:secret", *flags)


def tells_status(primary: Cluster, user: str) -> bool:
    """etcd 3.6.7 tells only root: then a standby asks for nothing else."""
    with primary.client(username=user, password="secret") as client, suppress(RequestError):
        return bool(client.status())
    return False


@contextmanager
def pair(engine: str, folder: Path, login: str) -> Iterator[tuple[Cluster, Cluster]]:
    """A primary that has the user root but does not ask for it, and a standby that is that user."""
    authority = Authority(folder, "all")
    cert, key = authority.issue("root")
    (folder / "password").write_text("secret")
    (folder / "standby").mkdir()
    trust = (f"--trusted-ca-file={authority.path}", "--client-cert-auth")
    with Cluster(engine, folder, flags=trust, certificate=authority.issue("m0")) as primary:
        flags = {
            "certificate": (
                f"--follow={primary.members[0].secure_url}", f"--follow-cert-file={cert}",
                f"--follow-key-file={key}", f"--follow-trusted-ca-file={authority.path}",
            ),
            "password": (
                f"--follow={primary.endpoints[0]}", "--follow-user=root",
                f"--follow-password-file={folder / 'password'}",
            ),
        }  # fmt: skip
        with primary.client() as source:
            source.put("a", "1")
            source.user_add("root", "secret")
            source.user_grant_role("root", "root")
            with Cluster("raftkv", folder / "standby", flags=flags[login]) as standby:
                with standby.client() as client:
                    wait_equal(client, source)
                yield primary, standby


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("login", ["certificate", "password"])
def test_a_standby_asks_for_users_when_its_primary_does(
    engine: str, login: str, tmp_path: Path
) -> None:
    """Nothing else changes, and only etcd 3.4 has to send a snapshot without a change."""
    with pair(engine, tmp_path, login) as (primary, standby):
        for is_enabled in (True, False, True):
            with primary.client(**ROOT) as source:
                source.auth_enable() if is_enabled else source.auth_disable()
            wait_for(lambda: promote(standby, "--dry-run") == 0, 20, "it has logged in again")
            with standby.client(**ROOT) as client:
                assert client.auth_status().enabled == is_enabled
        before = count_downloads(primary)
        wait_for(lambda: promote(standby) == 0, 20, "it takes over")
        assert count_downloads(primary) == before + (engine == "etcd")
        assert "auth store is old" not in standby.members[0].log.read_text()


def add_ann_to_large_store(primary: Cluster) -> None:
    """Too large for an etcd's passwords to be compared after a break."""
    with primary.client(**ROOT) as source:
        for number in range(READ_BYTES_MAX // 2**20 + 1):
            source.put(f"large/{number}", bytes(2**20))
        source.user_add("ann", "old")
        source.user_grant_role("ann", "root")
        source.auth_enable()


@pytest.mark.parametrize("engine", [engine("etcd")])
def test_a_promotion_brings_the_password_that_an_etcd_went_back_to(
    engine: str, tmp_path: Path
) -> None:
    with pair(engine, tmp_path, "password") as (primary, standby):
        (member,), data = primary.members, tmp_path / "m0"
        add_ann_to_large_store(primary)
        member.stop()
        backup = shutil.copytree(data, tmp_path / "backup")
        primary.start_members()
        with primary.client(**ROOT) as source:
            source.user_change_password("ann", "new")
        wait_for(lambda: promote(standby, "--dry-run") == 0, 40, "it has the new password")
        with standby.client(username="ann", password="new") as client:
            assert client.user_get("ann") == ("root",)
        member.stop()
        shutil.rmtree(data)
        backup.rename(data)
        primary.start_members()
        wait_for(lambda: promote(standby) == 0, 40, "it takes over")
        with standby.client(username="ann", password="old") as client:
            client.put("b", "2")


@pytest.mark.parametrize("engine", ENGINES[::2])
def test_a_promotion_brings_a_password_that_changed_alone(engine: str, tmp_path: Path) -> None:
    """The test above covers etcd 3.4, which does not count the change."""
    with pair(engine, tmp_path, "password") as (primary, standby):
        add_ann_to_large_store(primary)
        wait_for(lambda: promote(standby, "--dry-run") == 0, 20, "it has the users")
        with primary.client(**ROOT) as source:
            source.user_change_password("ann", "new")
        wait_for(lambda: promote(standby) == 0, 20, "it takes over")
        with standby.client(username="ann", password="new") as client:
            client.put("b", "2")


@pytest.mark.parametrize("engine", ENGINES)
def test_a_watch_without_a_user_ends_when_the_standby_asks_for_users(
    engine: str, tmp_path: Path
) -> None:
    """etcd does not count it as a change of users that auth is switched on."""
    with (
        pair(engine, tmp_path, "password") as (primary, standby),
        standby.client() as nobody,
        closing(nobody.watch("secret", timeout_s=20)) as answers,
    ):
        assert next(answers).created
        with primary.client(**ROOT) as source:
            source.auth_enable()
        wait_for(lambda: promote(standby) == 0, 20, "it takes over")
        with standby.client(**ROOT) as client:
            client.put("secret", "1")
        assert "permission denied" in next(answers).cancel_reason


@pytest.mark.parametrize("engine", ENGINES[1:])
def test_a_standby_says_that_it_may_not_ask_for_users(engine: str, tmp_path: Path) -> None:
    """For a watch of an etcd the right to read is enough."""
    (tmp_path / "password").write_text("secret")
    flags = ("--follow-user=copier", f"--follow-password-file={tmp_path / 'password'}")
    with Cluster(engine, tmp_path) as primary, primary.client(**ROOT) as source:
        source.role_add("all")
        source.role_grant_permission("all", "\0", "\0", "read")
        for name in ("root", "copier", "leaver"):
            source.user_add(name, "secret")
            source.user_grant_role(name, "root")
        source.user_grant_role("copier", "all")
        source.auth_enable()
        with (
            standby_of(primary, tmp_path / "standby", 1, *flags) as standby,
            primary.client(**ROOT) as root,
        ):
            wait_for(lambda: promote(standby, "--dry-run") == 0, 20, "it follows")
            root.user_revoke_role("copier", "root")
            root.user_delete("leaver")
            with standby.client(**ROOT) as client:
                wait_told(client, "needs the role root")
                if tells_status(primary, "copier"):
                    wait_told(client, "compactions do not")
                    root.compact(root.put("a", "1"))
                    wait_equal(client, root)
                root.user_grant_role("copier", "root")
                wait_for(lambda: "leaver" not in client.user_list(), 20, "users follow again")
                wait_for(lambda: "denied" not in str(client.status().errors), 20, "all is well")


def test_a_standby_without_room_gets_users_and_says_that_no_copy_fits(tmp_path: Path) -> None:
    with (
        Cluster("raftkv", tmp_path) as primary,
        primary.client() as source,
        small_disk(tmp_path / "disk", size_mib=400) as disk,
        standby_of(primary, disk / "standby") as standby,
        standby.client() as client,
    ):
        for number in range(30):
            source.put(f"k{number}", os.urandom(1 << 20))
        wait_equal(client, source)
        standby.members[0].stop()  # all is in its store
        standby.start_members()
        allocate(disk / "filler", free_bytes(disk) - (20 << 20))
        source.user_add("ann", "hers")
        wait_for(lambda: client.user_list() == ("ann",), 30, "users need no snapshot")
        assert count_downloads(primary) == 1
        standby.kill()
        source.compact([source.put("a", "2") for _ in range(5)][-1])
        primary.kill()  # its feed has what is compacted
        primary.start_members()
        standby.start_members()
        wait_told(client, "has no room for a snapshot")
        assert not list(disk.glob("standby/m0/member/spool-*"))
        (disk / "filler").unlink()
        wait_equal(client, source)
        assert client.user_list() == ("ann",)


def test_a_copy_outlasts_the_standby_s_token(tmp_path: Path) -> None:
    """Changes are read while it is made. A JWT ends however often it is used."""
    (tmp_path / "password").write_text("secret")
    (tmp_path / "key").write_text("k" * 32)
    tokens = f"--auth-token=jwt,priv-key={tmp_path / 'key'},sign-method=HS256,ttl=3s"
    flags = ("--follow-user=root", f"--follow-password-file={tmp_path / 'password'}")
    with Cluster("raftkv", tmp_path, flags=(tokens,)) as primary, primary.client(**ROOT) as source:
        source.user_add("root", "secret")
        source.user_grant_role("root", "root")
        source.auth_enable()
        with (
            standby_of(primary, tmp_path / "standby", 1, *flags) as standby,
            closing(pull_changes(source, 2)) as answers,
        ):
            for _ in range(6):  # each after a second
                assert not next(answers)[1]
            assert "invalid auth token" not in standby.members[0].log.read_text()


@pytest.mark.parametrize("content", [None, b"\xff"], ids=["missing", "no text"])
def test_a_standby_outlasts_a_break_without_its_password(
    content: bytes | None, tmp_path: Path
) -> None:
    file = tmp_path / "password"
    with guarded_pair("raftkv", tmp_path) as (primary, standby), standby.client(**ROOT) as client:
        file.unlink()
        if content is not None:
            file.write_bytes(content)
        primary.kill()
        primary.start_members()
        wait_for(
            lambda: any(f"cannot read {file}" in one for one in client.status().errors),
            5,
            "it names the file",
        )
        file.write_text("secret")
        with primary.client(**ROOT) as source:
            source.put("a", "2")
        wait_for(lambda: read(standby) == b"2", 20, "it follows again")


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("name", ["ann", "bob"])
def test_as_many_changes_of_users_hide_no_others(engine: str, name: str, tmp_path: Path) -> None:
    """The primary goes back while the standby is away, and gets another user or password."""

    def set_up(user: str, password: str) -> None:
        with primary.client() as source:
            source.put("a", "1")
            source.user_add("root", "secret")
            source.user_grant_role("root", "root")
            source.user_add(user, password)

    with Cluster(engine, tmp_path) as primary:
        set_up("ann", "old")
        with standby_of(primary, tmp_path / "standby") as standby:
            wait_for(lambda: promote(standby, "--dry-run") == 0, 60, "it follows")
            standby.kill()
            lose_data(primary)
            primary.start_members()
            set_up(name, "new")
            standby.start_members()
            wait_for(lambda: promote(standby) == 0, 60, "it takes over")
            with standby.client() as client:
                client.auth_enable()
            with standby.client(username=name, password="new") as client:
                assert client.user_get(name) == ()


def test_a_primary_that_is_replaced_while_it_refuses_the_standby_is_compared(
    tmp_path: Path,
) -> None:
    """No attempt finds it away, and its last change is the same."""

    def set_up(cluster: Cluster, user: str) -> None:
        with cluster.client() as source:
            source.put("a", user)
            source.put("heartbeat", "1")
            source.user_add("root", "secret")
            source.user_grant_role("root", "root")
            source.user_add(user, "any")
            source.auth_enable()

    (tmp_path / "password").write_text("secret")
    (tmp_path / "standby").mkdir()
    flags = ("--follow-user=root", f"--follow-password-file={tmp_path / 'password'}")
    with (
        Cluster("raftkv", tmp_path) as primary,
        emptied_twin(primary, tmp_path / "twin") as twin,
        Switchboard(primary.endpoints[0]) as board,
    ):
        with primary.client() as source:
            source.put("heartbeat", "1")  # as the twin has
        set_up(primary, "ann")
        set_up(twin, "bob")
        with (
            Cluster(
                "raftkv", tmp_path / "standby", flags=(f"--follow={board.url}", *flags)
            ) as ours,
            primary.client(**ROOT) as source,
            ours.client(**ROOT) as client,
        ):
            wait_for(lambda: promote(ours, "--dry-run") == 0, 60, "it follows")
            source.user_change_password("root", "another")
            wait_told(client, "authentication failed")
            board.switch(twin.endpoints[0])
            wait_for(lambda: promote(ours) == 0, 60, "it takes over")
            assert (client.get("a"), client.user_list()) == (b"bob", ("bob", "root"))


@pytest.mark.parametrize("engine", ENGINES)
def test_the_role_root_costs_no_snapshot_after_a_break(engine: str, tmp_path: Path) -> None:
    """Newer servers show rights of it that they do not store. Without users no size matters."""
    snapshot = tmp_path / "snapshot.db"
    with Cluster(engine, tmp_path) as primary, primary.client() as source:
        source.role_add("root")
        source.role_add("reader")
        with snapshot.open("wb") as file:
            source.snapshot(file.write)
        auth = AuthState.load((row.key, row.value) for row in users.read_users(snapshot))
        assert not users.has_changed(source, auth, is_doubted=True)
        del auth.roles["root"]
        assert users.has_changed(source, auth, is_doubted=True)


@pytest.mark.parametrize("kind", [7, -1])
@pytest.mark.parametrize("engine", ENGINES[:2])
def test_a_right_of_no_known_kind_keeps_no_promotion_up(
    engine: str, kind: int, tmp_path: Path
) -> None:
    """Servers store any number, and allow nothing for it."""
    request = AuthRoleGrantPermissionRequest("odd", Permission(kind, b"k"))
    with Cluster(engine, tmp_path) as primary, primary.client() as source:
        source.role_add("odd")
        source.call(b"/etcdserverpb.Auth/RoleGrantPermission", request, Nothing, is_write=True)
        assert source.role_get("odd") == ()
        with standby_of(primary, tmp_path / "standby") as standby:
            wait_for(lambda: promote(standby) == 0, 60, "it takes over")
        assert count_downloads(primary) == 1


@pytest.mark.parametrize("missing", ["--follow-trusted-ca-file", "--follow-cert-file"])
def test_a_standby_names_the_flag_that_tls_lacks(missing: str, tmp_path: Path) -> None:
    authority = Authority(tmp_path, "all")
    (tmp_path / "standby").mkdir()
    trust = (f"--trusted-ca-file={authority.path}", "--client-cert-auth")
    with Cluster("raftkv", tmp_path, flags=trust, certificate=authority.issue("m0")) as primary:
        flags = [f"--follow={primary.members[0].secure_url}"]
        if missing == "--follow-cert-file":
            flags.append(f"--follow-trusted-ca-file={authority.path}")
        with (
            Cluster("raftkv", tmp_path / "standby", flags=tuple(flags)) as standby,
            standby.client() as client,
        ):
            wait_told(client, missing)
