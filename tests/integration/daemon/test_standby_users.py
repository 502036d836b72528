"""What no watch tells a standby: it arrives, or the status says why not."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.integration.daemon.test_standby import standby_command, wait_equal
from tests.integration.daemon.test_standby_of_lost_primary import ROOT
from tests.kit.authority import Authority
from tests.kit.engines import engine
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

ENGINES = [engine("raftkv"), engine("etcd"), engine("newest")]


def count_downloads(primary: Cluster) -> int:
    return primary.members[0].read_metric('grpc_server_started_total{grpc_method="Snapshot"[^}]*}')


def promote(standby: Cluster, *flags: str) -> int:
    return standby_command(standby, "promote", "--user=root:secret", *flags)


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
    """Nothing else changes, and a snapshot is fetched for a change only."""
    with pair(engine, tmp_path, login) as (primary, standby):
        for is_enabled in (True, False, True):
            with primary.client(**ROOT) as source:
                source.auth_enable() if is_enabled else source.auth_disable()
            wait_for(lambda: promote(standby, "--dry-run") == 0, 20, "it has logged in again")
            with standby.client(**ROOT) as client:
                assert client.auth_status().enabled == is_enabled
        before = count_downloads(primary)
        wait_for(lambda: promote(standby) == 0, 20, "it takes over")
        assert count_downloads(primary) == before
