"""etcd 3.4 takes a permission with an empty first key, and grants nothing for it. No move changes that."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdwire.messages_auth import AuthRoleGrantPermissionRequest, Nothing, Permission, Role
from etcdwire.protobuf import encode
from kvclient import Client, RequestError
from raftkv.bbolt.reader import Database
from raftkv.bbolt.writer import write_database
from raftkv.snapshot.etcd_form import AUTH_ROLES, read_auth
from raftkv.snapshot.replay import write_replayed
from tests.integration.daemon.replication.test_standby import standby_of
from tests.integration.daemon.replication.test_standby_users import count_downloads, promote
from tests.integration.daemon.snapshot.test_restore import control
from tests.integration.daemon.snapshot.test_snapshot_form import RESTORED_AS, needs_etcd, start
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

GRANT = b"/etcdserverpb.Auth/RoleGrantPermission"


def check_rights(url: str) -> None:
    with Client([url], username="ann", password="secret") as client:
        client.put("hers", "1")
        for key in ("a", "secret"):
            with pytest.raises(RequestError, match="permission denied"):
                client.get(key)


class NoChanges:
    def __init__(self) -> None:
        self.leases = {}

    def follow(self, *_):
        return iter(())


@pytest.fixture
def old(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster("etcd", tmp_path) as cluster, cluster.client() as client:
        client.role_add("app")
        for end in (b"m", b"\0"):
            request = AuthRoleGrantPermissionRequest("app", Permission(2, b"", end))
            client.call(GRANT, request, Nothing, is_write=True)
        client.role_grant_permission("app", "hers", kind="readwrite")
        for user, role in (("root", "root"), ("ann", "app")):
            client.user_add(user, "secret")
            client.user_grant_role(user, role)
        client.auth_enable()
        check_rights(cluster.endpoints[0])
        yield cluster


@needs_etcd
def test_a_standby_grants_nothing_for_it(old: Cluster, tmp_path: Path) -> None:
    (tmp_path / "password").write_text("secret")
    flags = ("--follow-user=root", f"--follow-password-file={tmp_path / 'password'}")
    with standby_of(old, tmp_path / "standby", 1, *flags) as standby:
        wait_for(lambda: promote(standby) == 0, 60, "it takes over")
        check_rights(standby.endpoints[0])
    assert count_downloads(old) == 2, "one for the copy, and one for passwords"


@needs_etcd
@pytest.mark.parametrize("is_replayed", [False, True])
def test_a_restore_grants_nothing_for_it(old: Cluster, tmp_path: Path, is_replayed: bool) -> None:
    path, root = tmp_path / "saved.db", ("--endpoints", old.endpoints[0], "--user=root:secret")
    control(*root, "snapshot", "save", str(path))
    if is_replayed:  # what comes of that is a file of ours
        write_replayed(path, tmp_path / "later.db", NoChanges())
        path = tmp_path / "later.db"
    control("snapshot", "restore", str(path), "--data-dir", str(tmp_path / "r"), *RESTORED_AS)
    process = start("raftkv", tmp_path / "r", ["--initial-cluster", "m0=http://127.0.0.1:1"])
    try:
        check_rights(process.client_url)
    finally:
        process.kill()


def test_one_that_a_former_version_granted_stays(tmp_path: Path) -> None:
    role, path = Role(b"app", [Permission(2, b"", b"m")]), tmp_path / "ours.db"
    with path.open("w+b") as file:
        write_database(file, [(AUTH_ROLES, [(role.name, encode(role))])])
    with Database(path, path.stat().st_size) as database:
        assert read_auth(database).roles == {"app": role}
