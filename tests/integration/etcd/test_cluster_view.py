"""What the charm sees of members that are slow, that hang and that are dead."""

import signal
import socket
import sys
import threading
import time
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import ClusterView
from etcd_charm.cluster.interfaces.consumers import list_client_pairs, list_client_urls
from etcd_charm.workload import cluster_view, upkeep
from etcd_charm.workload.admin import Admin
from etcd_charm.workload.backups import v2_keys
from etcd_charm.workload.machine.paths import Paths
from etcdwire import messages
from kvclient import Client, ClientTLS, KvClientError
from kvclient.methods.applied_index import TEMPORARY_ROLE
from tests.integration.daemon.replica.test_versions import unpack, upgrade
from tests.integration.daemon.replication.test_standby import standby_command
from tests.kit.relayed_cluster import RelayedCluster
from tests.kit.servers import Cluster, command_of, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

BUSY_S = 1.5
"""Members that share few processors with much else take longer than that at times."""


def look(cluster: Cluster) -> ClusterView:
    marks = cluster_view.Marks(tuple(cluster.endpoints), frozenset())
    view = cluster_view.probe(
        lambda url, limit_s: Client([url], timeout_s=limit_s), cluster.endpoints, marks
    )
    assert view is not None
    return view


def read_leader(url: str) -> int:
    with Client([url]) as client:
        return client.status().leader_id


def test_a_slow_member_is_not_lost(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster:
        process = cluster.members[0].process
        assert process is not None
        process.send_signal(signal.SIGSTOP)
        threading.Timer(BUSY_S, process.send_signal, (signal.SIGCONT,)).start()
        view = look(cluster)
    assert view.has_quorum
    assert view.members[0].is_reachable


def test_who_hangs_is_told_from_who_is_dead(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster_view, "ANSWER_S", 0.5)
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        cluster.wait_published()
        cluster.members[0].kill()
        hanging = cluster.members[1].process
        assert hanging is not None
        hanging.send_signal(signal.SIGSTOP)
        try:
            wait_for(lambda: not look(cluster).leader_id, 20, "the last one has no quorum")
            view = look(cluster)
        finally:
            hanging.send_signal(signal.SIGCONT)
    assert not view.has_quorum
    seen = {member.name: (member.is_reachable, member.is_slow) for member in view.members}
    assert seen == {"m0": (False, False), "m1": (False, True), "m2": (True, False)}


def test_another_cluster_at_a_lost_members_address_is_not_taken_for_ours(tmp_path: Path) -> None:
    """Its list lacks our member, whose data would go aside. In plain http no certificate tells."""

    def connect(url: str, limit_s: float) -> Client:
        return Client([other.endpoints[0] if url == lost.client_url else url], timeout_s=limit_s)

    for name in ("ours", "other"):
        (tmp_path / name).mkdir()
    with (
        Cluster("raftkv", tmp_path / "ours", size=2) as cluster,
        Cluster("raftkv", tmp_path / "other") as other,
    ):
        cluster.wait_published()
        own, lost = cluster.members
        urls, before = (lost.client_url, own.client_url), look(cluster)
        member_ids = frozenset(one.member_id for one in before.members)
        lost.kill()
        with socket.create_server(("127.0.0.1", urlsplit(lost.client_url).port)):
            wait_for(lambda: not read_leader(own.client_url), 20, "the last one has no quorum")
            for marks in (
                cluster_view.Marks((own.client_url,), frozenset()),
                cluster_view.Marks((), frozenset({before.cluster_id})),
                cluster_view.Marks((), member_ids),
            ):
                view = cluster_view.probe(connect, urls, marks)
                assert view is not None
                assert (view.cluster_id, view.leader_id) == (before.cluster_id, 0)
                assert [one.name for one in view.members if one.is_reachable] == ["m0"]
                assert list_client_urls(view) == (own.client_url,)
                assert list_client_pairs(view) == (f"m0={own.client_url}",)
            own.kill()
            assert cluster_view.probe(connect, urls, marks) is None


@pytest.mark.parametrize("engine", ["raftkv", "etcd"])
def test_a_member_that_only_clients_reach_is_cut_off(tmp_path: Path, engine: str) -> None:
    if command_of(engine) is None:
        pytest.skip(f"{engine} is not installed")

    def list_absent() -> list[tuple[str, bool]] | None:
        view = look(cluster)
        absent = [(one.name, one.is_reachable) for one in view.members if not one.takes_part]
        return absent if view.has_quorum else None

    with RelayedCluster(engine, tmp_path) as cluster:
        cluster.wait_published()
        wait_for(lambda: list_absent() == [], 60, "all take part")
        cluster.cut_off(cluster.members[0])
        wait_for(lambda: list_absent() == [("m0", True)], 60, "it answers, and takes no part")


@pytest.mark.parametrize("kind", ["NOSPACE", "CORRUPT"])
def test_what_an_alarm_of_etcd_refused_is_not_written_at_a_restart(
    tmp_path: Path, kind: str
) -> None:
    if command_of("etcd") is None:
        pytest.skip("etcd is not installed")
    care = upkeep.Upkeep(Admin(Paths(charm=tmp_path, root=tmp_path)), Path("raftkvctl"))
    alarm = messages.AlarmRequest(messages.AlarmAction.ACTIVATE, 1, messages.AlarmType[kind])
    with Cluster("etcd", tmp_path) as cluster:
        with cluster.client() as client:
            client.put("owner", "alice")
            client.call(b"/etcdserverpb.Maintenance/Alarm", alarm, messages.AlarmResponse)
            client.role_add(TEMPORARY_ROLE)  # left by an action that was cut short
            care.save_applied_index(cluster.endpoints)
            with pytest.raises(KvClientError, match=r"space exceeded|corrupt cluster"):
                client.put("owner", "bob")
        assert care.disarm_alarms(cluster.endpoints) == 1
        care.save_applied_index(cluster.endpoints)
        cluster.members[0].stop()
        cluster.start_members()
        cluster.wait_healthy()
        with cluster.client() as client:
            assert client.get("owner") == b"alice"
            assert (client.status().revision, client.role_list()) == (2, ())


@pytest.mark.parametrize("name", ["since", "at"])
def test_a_wrong_time_for_a_diagnosis_is_named_as_it_was_typed(tmp_path: Path, name: str) -> None:
    program = Path(sys.executable).with_name("raftkvctl")
    care = upkeep.Upkeep(Admin(Paths(charm=tmp_path, root=tmp_path)), program)
    with pytest.raises(Retry, match=f"^{name}='noon' is no time"):
        care.diagnose(["http://127.0.0.1:1"], **{"since": "1h", "at": "", name: "noon"})


def test_a_diagnosis_names_each_member_that_gave_no_record(tmp_path: Path) -> None:
    program = Path(sys.executable).with_name("raftkvctl")
    care = upkeep.Upkeep(Admin(Paths(charm=tmp_path, root=tmp_path)), program)
    released = unpack("daemon-0.1.0.tar.xz", tmp_path / "released")
    with Cluster("raftkv", tmp_path, size=3, sources=released) as cluster:
        _, new, gone = cluster.members
        upgrade(cluster, new)
        gone.stop()
        lines = care.diagnose([new.client_url], since="1h", at="").splitlines()
    older, silent = sorted(lines[:2])
    assert older == "m0 keeps no samples: it runs an earlier version"
    assert silent.startswith("m2 does not answer: ")
    assert lines[2:], "what the other one has noted"
    assert not any("--command-timeout" in line for line in lines), "the action has no such flag"


def test_no_slow_call_waits_for_a_standby_to_be_filled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No hook runs meanwhile, not even the one that would bring the right credentials."""
    monkeypatch.setattr(upkeep, "CALL_TIMEOUT_S", 0.5)
    monkeypatch.setattr(upkeep, "SLOW_TIMEOUT_S", 20.0)
    care = upkeep.Upkeep(Admin(Paths(charm=tmp_path, root=tmp_path)), Path("raftkvctl"))
    flags = ("--follow", f"http://127.0.0.1:{free_ports(1)[0]}")
    with Cluster("raftkv", tmp_path, flags=flags) as cluster:
        began_s = time.monotonic()
        for revision in (0, 1):
            with pytest.raises(Retry, match="being filled"):
                care.compact(cluster.endpoints, revision, physical=False)
            with pytest.raises(Retry, match="being filled"):
                care.hash_data(cluster.endpoints[0], revision)
        assert time.monotonic() - began_s < 10


def test_a_pause_of_the_primary_holds_up_none_of_its_standby(tmp_path: Path) -> None:
    care = upkeep.Upkeep(Admin(Paths(charm=tmp_path, root=tmp_path)), Path("raftkvctl"))
    for name in ("primary", "standby"):
        (tmp_path / name).mkdir()
    with Cluster("raftkv", tmp_path / "primary") as primary, care.reserve_pause(primary.endpoints):
        with pytest.raises(Retry, match="under way"), care.reserve_pause(primary.endpoints):
            pass
        flags = ("--follow", primary.endpoints[0])
        with Cluster("raftkv", tmp_path / "standby", flags=flags) as cluster:
            wait_for(lambda: "following" in str(look(cluster).standby), 20, "it follows")
            with care.reserve_pause(cluster.endpoints):
                pass


def test_a_standby_without_a_quorum_still_shows_its_members(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("primary", "standby"):
        (tmp_path / name).mkdir()
    with Cluster("raftkv", tmp_path / "primary") as primary:
        flags = ("--follow", primary.endpoints[0])
        with Cluster("raftkv", tmp_path / "standby", size=2, flags=flags) as cluster:
            wait_for(lambda: "following" in str(look(cluster).standby), 20, "it follows")
            cluster.wait_published()
            cluster.members[0].kill()
            monkeypatch.setattr(cluster_view, "ANSWER_S", 0.5)
            wait_for(lambda: not look(cluster).leader_id, 20, "the last one has no quorum")
            view = look(cluster)
    assert not view.has_quorum
    assert [member.name for member in view.members if member.is_reachable] == ["m1"]


def test_a_member_that_missed_a_promotion_does_not_speak_for_its_cluster(tmp_path: Path) -> None:
    (tmp_path / "standby").mkdir()
    with Cluster("raftkv", tmp_path) as primary:
        flags = ("--follow", primary.endpoints[0])
        with RelayedCluster("raftkv", tmp_path / "standby", flags=flags) as cluster:
            wait_for(lambda: "following" in str(look(cluster).standby), 20, "it follows")
            cluster.wait_published()
            with cluster.client() as client:
                first = client.member_list()[0].name
            stale, leader, _ = sorted(cluster.members, key=lambda one: one.name != first)
            cluster.lead(leader)
            cluster.cut_off(stale)
            wait_for(lambda: not read_leader(stale.client_url), 20, "it is alone")
            assert standby_command(cluster, "promote", "--force") == 0
            wait_for(lambda: look(cluster).is_promoted, 20, "the charm knows")
            assert look(cluster).standby is None


def test_an_etcd_without_a_quorum_gives_its_keys_of_v2_to_a_snapshot(tmp_path: Path) -> None:
    if command_of("etcd") is None:
        pytest.skip("etcd is not installed")
    with Cluster("etcd", tmp_path, size=2) as cluster:
        url, tls = cluster.members[0].client_url, ClientTLS()
        assert v2_keys.write_if_served(url, tls, {"nodes": [{"key": "/a", "value": "1"}]})
        cluster.members[1].kill()
        tree = v2_keys.read_tree(url, tls) or {}
    assert list(v2_keys.list_writes(tree)) == [("/a", {"value": "1"})]
