"""An etcd 3.4 with what no standby can take: a name that is not UTF-8, or too many changes at once."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from etcdwire.hot import encode_field
from tests.integration.daemon.replication.test_standby import (
    standby_command,
    standby_of,
    wait_equal,
)
from tests.integration.daemon.replication.test_standby_of_lost_primary import wait_told
from tests.integration.daemon.replication.test_standby_users import count_downloads
from tests.kit.engines import engine
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

FLAW = "a user or role cannot be read"
TOO_MANY = "revision 6 has more than 3 changes"
Pair = tuple[Cluster, Cluster]


@pytest.fixture(params=[engine("etcd")])
def pair(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Pair]:
    monkeypatch.setenv("CHANGES_MAX", "3")
    with Cluster(request.param, tmp_path) as primary, primary.client() as source:
        source.put("a", "1")
        with standby_of(primary, tmp_path / "standby") as standby, standby.client() as client:
            wait_equal(client, source)
            yield primary, standby


def change_odd_role(primary: Cluster, method: bytes) -> None:
    with primary.client() as source, closing(source.dial()) as connection:
        connection.unary(b"/etcdserverpb.Auth/" + method, encode_field(b"\x0a", b"caf\xe9"), 10)


def test_it_is_not_fetched_at_each_look(pair: Pair, capsys: pytest.CaptureFixture[str]) -> None:
    primary, standby = pair
    before = count_downloads(primary)
    change_odd_role(primary, b"RoleAdd")
    with standby.client() as client:
        wait_for(lambda: FLAW in str(client.status().errors), 30, "it says so, after some looks")
    assert count_downloads(primary) - before in (1, 2)
    assert standby_command(standby, "promote") == 1
    assert "not promoted, this attempt did not stop the primary" in capsys.readouterr().err
    change_odd_role(primary, b"RoleDelete")
    assert standby_command(standby, "promote") == 0


@pytest.mark.parametrize("is_lost", [True, False])
def test_it_replaces_no_complete_copy(pair: Pair, is_lost: bool) -> None:
    primary, standby = pair
    standby.kill()
    change_odd_role(primary, b"RoleAdd")
    with primary.client() as source, standby.client() as client:
        source.put("a", "2")
        source.compact(source.put("a", "3"))
        standby.members[0].start()
        wait_for(lambda: FLAW in standby.members[0].log.read_text(), 30, "it tries a copy")
        wait_told(client, FLAW)
        assert client.get("a") == b"1"
        if is_lost:
            primary.kill()
            assert standby_command(standby, "promote", "--force") == 0
        else:
            change_odd_role(primary, b"RoleDelete")
            wait_for(lambda: standby_command(standby, "promote") == 0, 60, "it has a new copy")
        assert client.get("a") == (b"1" if is_lost else b"3")


def test_a_revision_with_too_many_changes_is_named_until_it_is_compacted(
    pair: Pair, capsys: pytest.CaptureFixture[str]
) -> None:
    primary, standby = pair
    with primary.client() as source, standby.client() as client:
        for key in ("a1", "a2", "a3"):
            source.put(key, "1")
        wait_equal(client, source)
        source.delete_prefix("a")
        wait_told(client, TOO_MANY)
        assert standby_command(standby, "promote") == 1
        assert TOO_MANY in capsys.readouterr().err
        assert client.get("a") == b"1"
        source.compact(source.put("b", "1"))
        wait_for(lambda: standby_command(standby, "promote") == 0, 60, "it has a new copy")
        assert (client.get("a"), client.get("b")) == (None, b"1")
    assert standby.members[0].log.read_text().count(TOO_MANY) == 1
