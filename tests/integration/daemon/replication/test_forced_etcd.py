"""A real etcd that crashed and is forced to go on alone has every write in its log."""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from etcd_charm.workload.engines import etcd_log
from etcdwire.messages import RangeRequest
from kvclient import Client, KvClientError
from tests.kit.servers import Process, free_ports, is_healthy
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


def make_member(folder: Path, name: str) -> Process:
    client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    arguments = [
        "etcd", "--name", name, "--data-dir", str(folder / name),
        "--listen-client-urls", client, "--advertise-client-urls", client,
        "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
    ]  # fmt: skip
    return Process(name, arguments, client, peer, folder / f"{name}.log")


def force_alone(folder: Path, survivor: Process) -> None:
    etcd_log.commit_all(folder / survivor.name)
    survivor.arguments += ["--force-new-cluster"]
    survivor.start()
    wait_for(lambda: is_healthy(survivor.client_url), 20, "the survivor serves")


@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not here")
def test_a_member_that_joins_the_survivor_has_its_last_write(tmp_path: Path) -> None:
    """The commit index of the last write is not on the disk when etcd is killed."""
    survivor, lost, joiner = (make_member(tmp_path, name) for name in "abc")
    try:
        for member in (survivor, lost):
            member.arguments += [f"--initial-cluster=a={survivor.peer_url},b={lost.peer_url}"]
            member.start()
        wait_for(lambda: is_healthy(survivor.client_url), 20, "the cluster serves")
        with Client([survivor.client_url]) as client:
            client.put(b"last", b"acknowledged")
        survivor.kill()
        lost.kill()

        force_alone(tmp_path, survivor)
        assert etcd_log.read_end(tmp_path / "a").term > etcd_log.TERM_LEAP
        with Client([survivor.client_url]) as client:
            client.member_add([joiner.peer_url], is_learner=False)
        joiner.arguments += [f"--initial-cluster=a={survivor.peer_url},c={joiner.peer_url}"]
        joiner.arguments += ["--initial-cluster-state=existing"]
        joiner.start()
        wait_for(lambda: is_healthy(joiner.client_url), 20, "the new member serves")
        for member in (survivor, joiner):
            with Client([member.client_url]) as client:
                assert len(client.get_prefix(b"last")) == 1, member.name
    finally:
        for member in (survivor, lost, joiner):
            member.kill()


@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not here")
def test_a_learner_goes_on_alone(tmp_path: Path) -> None:
    """It may have writes that the voters which are left lack."""
    lost, survivor = (make_member(tmp_path, name) for name in "ab")

    def has_write() -> bool:
        with suppress(KvClientError), Client([survivor.client_url], timeout_s=1) as client:
            return client.range(RangeRequest(key=b"last", serializable=True)).count == 1
        return False

    try:
        lost.arguments += [f"--initial-cluster=a={lost.peer_url}"]
        lost.start()
        wait_for(lambda: is_healthy(lost.client_url), 20, "the cluster serves")
        with Client([lost.client_url]) as client:
            client.member_add([survivor.peer_url], is_learner=True)
            client.put(b"last", b"acknowledged")
        survivor.arguments += [f"--initial-cluster=a={lost.peer_url},b={survivor.peer_url}"]
        survivor.arguments += ["--initial-cluster-state=existing"]
        survivor.start()
        wait_for(has_write, 20, "the learner has caught up")
        lost.kill()
        survivor.kill()

        force_alone(tmp_path, survivor)
        with Client([survivor.client_url]) as client:
            assert len(client.get_prefix(b"last")) == 1
            assert [(one.name, one.is_learner) for one in client.member_list()] == [("b", False)]
    finally:
        for member in (survivor, lost):
            member.kill()
