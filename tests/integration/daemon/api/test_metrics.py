"""``/metrics`` is etcd's: same names, same types, and enough for its public dashboards and alerts."""

from __future__ import annotations

import re
import shutil
import signal
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import encode
from kvclient import KvClientError, RequestError
from tests.kit.servers import PATIENT_S, Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

ETCD = Path(__file__).resolve().parents[3] / "fixtures" / "etcd-3.4.23-metrics.txt"
ALERTED_ON = {
    "etcd_server_has_leader",
    "etcd_server_is_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_quota_backend_bytes",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_network_peer_round_trip_time_seconds_bucket",
    "etcd_network_peer_sent_bytes_total",
    "etcd_network_peer_received_bytes_total",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_disk_backend_commit_duration_seconds_bucket",
    "grpc_server_handled_total",
    "grpc_server_started_total",
    "process_resident_memory_bytes",
}
"""What the dashboard and the alert rules of etcd's mixin ask for."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster("raftkv", tmp_path_factory.mktemp("metrics"), size=3) as made:
        with made.client() as client:
            for number in range(20):
                client.put(b"k%d" % number, b"v")
            client.delete(b"k1")
            with pytest.raises(RequestError):
                client.member_remove(12345)
        yield made


def scrape(url: str) -> str:
    with urllib.request.urlopen(f"{url}/metrics", timeout=5) as answer:
        text: str = answer.read().decode()
        return text


def scrape_leader(cluster: Cluster) -> str:
    return next(t for t in map(scrape, cluster.endpoints) if "\netcd_server_is_leader 1\n" in t)


def types_of(text: str) -> dict[str, str]:
    lines = (line.split() for line in text.splitlines() if line.startswith("# TYPE"))
    return {words[2]: words[3] for words in lines}


def test_names_and_types_are_etcds(cluster: Cluster) -> None:
    theirs = dict(line.split() for line in ETCD.read_text().splitlines())
    theirs |= {
        "etcd_network_peer_round_trip_time_seconds": "histogram",
        "etcd_network_peer_sent_bytes_total": "counter",
        "etcd_network_peer_received_bytes_total": "counter",
        "etcd_network_peer_sent_failures_total": "counter",
        "etcd_network_active_peers": "gauge",
        "etcd_network_known_peers": "gauge",
        "etcd_debugging_server_alarms": "gauge",
    }
    for name, kind in types_of(scrape_leader(cluster)).items():
        if not name.startswith("raftkv_"):
            assert theirs[name] == kind, name


def test_what_dashboards_and_alerts_ask_for_is_there(cluster: Cluster) -> None:
    text = scrape_leader(cluster)
    names = {line.split("{")[0].split(" ")[0] for line in text.splitlines() if line[0] != "#"}
    assert names >= ALERTED_ON
    assert text.count("etcd_network_peer_round_trip_time_seconds_count{To=") == 2
    calls = "".join(map(scrape, cluster.endpoints))  # whichever member the client chose
    assert 'grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV"' in calls
    assert 'grpc_code="NotFound",grpc_method="MemberRemove"' in calls
    never = 'grpc_code="Unavailable",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"'
    assert f"grpc_server_handled_total{{{never}}} 0\n" in calls  # alerts count from there


def test_every_member_measures_round_trips_and_log_bytes(cluster: Cluster) -> None:
    name = "etcd_network_peer_round_trip_time_seconds_count"
    for member in cluster.members:
        wait_for(lambda url=member.client_url: scrape(url).count(name) == 2, 10, "both are probed")
        assert member.read_metric("etcd_disk_wal_write_bytes_total") > 0


def test_the_number_of_series_does_not_grow_with_keys_or_names(cluster: Cluster) -> None:
    before = len(scrape(cluster.endpoints[0]).splitlines())
    with cluster.client(cluster.endpoints[:1]) as client:
        for number in range(100):
            client.put(b"series/%d" % number, b"v")
        assert client.get_prefix(b"series/")
    wanted = urllib.request.Request(f"{cluster.endpoints[0]}/nothing/at/all")
    with pytest.raises(urllib.error.HTTPError):
        urllib.request.urlopen(wanted, timeout=5)
    assert len(scrape(cluster.endpoints[0]).splitlines()) <= before + 2


@pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not here")
def test_promtool_has_nothing_to_say_but_of_etcds_names(cluster: Cluster) -> None:
    done = subprocess.run(
        ["promtool", "check", "metrics"],
        input=scrape_leader(cluster),
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )
    for line in done.stderr.splitlines():
        assert '"_total" suffix' in line, line


def test_what_etcds_alerts_compare_has_etcds_meaning(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster, cluster.client() as client:
        cluster.lead(cluster.members[0])
        for key in ("a", "b", "c"):
            client.put(key, "v")
        client.delete("b")
        leader, other, _ = cluster.members
        assert leader.read_metric("etcd_debugging_mvcc_keys_total") == 2
        assert leader.read_metric("etcd_mvcc_put_total") == 3
        assert leader.read_metric("etcd_mvcc_delete_total") == 1
        other.kill()
        wait_for(
            lambda: any(count > 20 for count in failures(leader.client_url)),
            10,
            "each heartbeat to a member that is down is a failure",
        )


def test_writes_without_a_leader_count_as_failed_and_reads_do_not(tmp_path: Path) -> None:
    """``diagnose`` tells this number. A restarted member also tries in vain to publish its URLs."""
    with Cluster("raftkv", tmp_path, size=2) as cluster:
        cluster.kill()
        member = cluster.members[0]
        member.start()
        count = partial(member.read_metric, "etcd_server_proposals_failed_total")
        with cluster.client([member.client_url]) as client:
            client.status()
            with closing(client.dial()) as connection:
                for method, request, failed in (
                    (b"KV/Range", m.RangeRequest(b"k"), 0),
                    (b"Lease/LeaseTimeToLive", m.LeaseTimeToLiveRequest(1), 0),
                    (b"KV/Put", m.PutRequest(b"k"), 1),
                ):
                    with pytest.raises(KvClientError, match="no leader"):
                        connection.unary(b"/etcdserverpb." + method, encode(request), PATIENT_S)
                    assert count() == failed, method
        assert member.read_metric("etcd_server_read_indexes_failed_total") >= 2


def failures(url: str) -> list[int]:
    found = re.findall(
        r"^etcd_network_peer_sent_failures_total\{.*\} (\d+)$", scrape(url), re.MULTILINE
    )
    return [int(count) for count in found]


def test_the_time_that_a_member_was_away_is_no_round_trip(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, 3) as cluster:
        leader, lost = cluster.members[0], cluster.members[2]
        cluster.lead(leader)
        assert lost.process is not None
        lost.process.send_signal(signal.SIGSTOP)  # it takes heartbeats, and never answers them
        sent = read_sum(leader.client_url, "etcd_network_peer_sent_bytes_total")
        wait_for(
            lambda: (
                read_sum(leader.client_url, "etcd_network_peer_sent_bytes_total") > sent + 2000
            ),
            20,
            "heartbeats",
        )
        began_s = time.monotonic()
        lost.kill()
        wait_for(lambda: time.monotonic() > began_s + 3, 10, "it is away for a while")
        lost.start()
        cluster.wait_healthy()
        with cluster.client() as client:
            for _ in range(10):
                client.put("k", "v")
        name = "etcd_network_peer_round_trip_time_seconds"
        wait_for(
            lambda: read_sum(leader.client_url, f"{name}_count") > 10,
            20,
            "heartbeats are answered",
        )
        assert read_sum(leader.client_url, f"{name}_sum") < 3


def read_sum(endpoint: str, name: str) -> float:
    """Of a metric, over all labels."""
    lines = [line for line in scrape(endpoint).splitlines() if line.startswith(name + "{")]
    return sum(float(line.rpartition(" ")[2]) for line in lines)


def test_extensive_metrics_tell_how_long_calls_take(tmp_path: Path) -> None:
    with (
        Cluster("raftkv", tmp_path, flags=["--metrics=extensive"]) as cluster,
        cluster.client() as client,
    ):
        for number in range(7):
            client.put(b"k%d" % number, b"v")
        with pytest.raises(RequestError):
            client.member_remove(12345)
        text = scrape(cluster.endpoints[0])
    labels = 'grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"'
    assert f'grpc_server_handling_seconds_bucket{{{labels},le="+Inf"}} 7\n' in text
    assert f"grpc_server_handling_seconds_count{{{labels}}} 7\n" in text
    assert re.search(r'handling_seconds_count\{grpc_method="MemberRemove".* 1\n', text)
