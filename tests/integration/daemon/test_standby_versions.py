"""Standbys and primaries of the release 47ef7f0, the first with level 3, beside this version."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvclient import Client, RequestError
from tests.integration.daemon.test_standby import standby_command, standby_of, wait_equal
from tests.integration.daemon.test_versions import unpack, upgrade, write_and_compare
from tests.kit.servers import SOURCES, Cluster


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> str:
    return unpack("daemon-47ef7f0.tar.xz", tmp_path_factory.mktemp("released"))


def write_and_follow(primary: Cluster, standby: Cluster, values: dict[bytes, bytes]) -> None:
    write_and_compare(primary, values)
    for url in standby.endpoints:
        with primary.client() as source, Client([url]) as client:
            wait_equal(client, source)


@pytest.mark.parametrize("is_leader_new", [True, False])
def test_a_standby_is_promoted_in_the_middle_of_an_upgrade(
    released: str, tmp_path: Path, is_leader_new: bool
) -> None:
    """A new leader stores fields that the release does not know; all still hold the same keys."""
    values: dict[bytes, bytes] = {}
    with Cluster("raftkv", tmp_path, sources=released) as primary:
        standby = standby_of(primary, tmp_path / "standby", 3)
        standby.sources = released
        with standby:
            first, second, third = standby.members
            assert third.sources == released
            write_and_follow(primary, standby, values)
            upgrade(standby, first)
            standby.lead(first if is_leader_new else second)
            write_and_follow(primary, standby, values)
            assert standby_command(standby, "promote") == 0
            write_and_compare(standby, values)
            for member, sources in ((first, released), (second, SOURCES), (first, SOURCES)):
                upgrade(standby, member, sources)
                standby.lead(member)
                write_and_compare(standby, values)
            with standby.client() as client:
                assert client.alarm_list() == ()
        upgrade(primary, primary.members[0])
        with primary.client() as source, pytest.raises(RequestError, match="took over"):
            source.put("late", "1")


def test_a_released_standby_takes_over_from_this_version(released: str, tmp_path: Path) -> None:
    values: dict[bytes, bytes] = {}
    with Cluster("raftkv", tmp_path) as primary:
        standby = standby_of(primary, tmp_path / "standby")
        standby.sources = released
        with standby:
            write_and_follow(primary, standby, values)
            assert standby_command(standby, "promote") == 0
            write_and_compare(standby, values)
        upgrade(primary, primary.members[0], released)
        with primary.client() as source, pytest.raises(RequestError, match="took over"):
            source.put("late", "1")
