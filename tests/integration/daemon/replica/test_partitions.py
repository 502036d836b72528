"""The network between members swallows what they send, and their connections stand."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvclient import KvClientError
from tests.kit.relayed_cluster import RelayedCluster
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


def test_no_member_takes_a_change_that_counts_on_one_that_is_cut_off(tmp_path: Path) -> None:
    """Neither a follower nor a leader that has only just begun has missed it yet."""
    with RelayedCluster("raftkv", tmp_path, flags=["--new-voters-wait=false"]) as cluster:
        former, heir, lost = cluster.members
        cluster.wait_published()
        cluster.lead(former)
        cluster.cut_off(lost)
        cluster.lead(heir)
        for asked in (heir, former):
            with cluster.client([asked.client_url]) as client:
                client.put("k", asked.name)
                ids = {one.name: one.member_id for one in client.member_list()}
                with pytest.raises(KvClientError, match="unhealthy cluster"):
                    client.member_remove(ids[former.name])
                with pytest.raises(KvClientError, match="unhealthy cluster"):
                    client.member_add(["http://127.0.0.1:1"], is_learner=False)
        with cluster.client([former.client_url]) as client:
            client.member_remove(ids[lost.name])
            client.put("k", "two are left")


@pytest.fixture
def network() -> Iterator[list[str]]:
    """The beginning of a command that runs in a network of its own."""
    if os.geteuid() != 0 or not all(map(shutil.which, ("ip", "nsenter", "unshare"))):
        pytest.skip("a network of its own needs root, iproute2 and util-linux")
    command = ["unshare", "--net", "sh", "-c", "ip link set lo up && echo up && exec cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as owner:
        assert owner.stdout.readline() == b"up\n"
        yield ["nsenter", f"--net=/proc/{owner.pid}/ns/net"]


def test_members_connect_anew_after_a_long_partition(tmp_path: Path, network: list[str]) -> None:
    """On the former connections TCP would wait for up to two minutes before it tried again."""
    cluster = Cluster("raftkv", tmp_path, size=2)
    cluster.make_members(["m0", "m1"])

    def count(text: str) -> list[int]:
        return [member.log.read_text().count(text) for member in cluster.members]

    def wait_for_more(text: str, before: list[int]) -> None:
        wait_for(lambda: all(map(int.__gt__, count(text), before)), 120, text)

    try:
        for member in cluster.members:
            member.arguments[:0] = network
            member.start()
        wait_for_more("established connection", [0, 0])
        given_up, established = count("cannot reach peer"), count("established connection")
        subprocess.run([*network, "ip", "link", "set", "lo", "down"], check=True)
        wait_for_more("cannot reach peer", given_up)
        assert not any(count(": \n")), "each attempt has its reason"
        subprocess.run([*network, "ip", "link", "set", "lo", "up"], check=True)
        wait_for_more("established connection", established)
    finally:
        cluster.kill()
