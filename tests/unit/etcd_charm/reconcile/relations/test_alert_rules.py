"""Alert rules fire when they should, and keep still when they should: `promtool` works them out."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.kit.alert_rules import TOPOLOGY, list_dashboard_queries, read_rules

DAY_S = 86_400
ETCD_NAMES = Path(__file__).resolve().parents[4] / "fixtures" / "etcd-3.4.23-metrics.txt"
BEYOND = {
    "etcd_network_active_peers",  # these two only with peers
    "etcd_network_peer_round_trip_time_seconds_bucket",
    "etcd_network_known_peers",  # these two from 3.6 on
    "etcd_debugging_server_alarms",
    "raftkv_build_info",
    "raftkv_live_data_bytes",
    "raftkv_log_sync_stalled",
    "raftkv_cluster_level",  # tells the engines apart
}


def series(name: str, values: str, **labels: str) -> dict[str, str]:
    """One value a minute: `1+0x9` is ten times 1."""
    pairs = ",".join(f'{key}="{value}"' for key, value in {**TOPOLOGY, **labels}.items())
    return {"series": f"{name}{{{pairs}}}", "values": values}


def of_units(name: str, *values: str, **labels: str) -> list[dict[str, str]]:
    """The series of unit 0, 1, …"""
    return [series(name, text, juju_unit=f"etcd/{i}", **labels) for i, text in enumerate(values)]


def reach(remote: str, *values: str) -> list[dict[str, str]]:
    known = of_units("etcd_network_known_peers", *("1+0x60" for _ in values), Remote=remote)
    return [*known, *of_units("etcd_network_active_peers", *values, Remote=remote)]


def syncs(fast: int, slow: int) -> list[dict[str, str]]:
    """How many syncs a minute take up to a millisecond, and how many up to a second."""
    name = "etcd_disk_wal_fsync_duration_seconds_bucket"
    return [
        *of_units(name, f"0+{fast}x60", le="0.001"),
        *of_units(name, f"0+{fast}x60", le="0.512"),
        *of_units(name, f"0+{fast + slow}x60", le="1.024"),
        *of_units(name, f"0+{fast + slow}x60", le="+Inf"),
    ]


def fills(used: int, file: int, *, is_raftkv: bool) -> list[dict[str, str]]:
    level = of_units("raftkv_cluster_level", "2+0x60") if is_raftkv else []
    return [
        *level,
        *of_units("etcd_server_quota_backend_bytes", "100+0x60"),
        *of_units("etcd_mvcc_db_total_size_in_use_in_bytes", f"{used}+0x60"),
        *of_units("etcd_mvcc_db_total_size_in_bytes", f"{file}+0x60"),
    ]


def live(values: str) -> list[dict[str, str]]:
    """History fills most of the quota beside these sizes of the live data."""
    return [*fills(90, 95, is_raftkv=True), *of_units("raftkv_live_data_bytes", values)]


def disk(free_mib: int) -> list[dict[str, str]]:
    return [
        *of_units("etcd_charm_data_disk_free_bytes", f"{free_mib << 20}+0x60"),
        *of_units("etcd_charm_data_disk_size_bytes", f"{10 << 30}+0x60"),
    ]


def alarm(kind: str, value: int) -> list[dict[str, str]]:
    return of_units("etcd_debugging_server_alarms", f"{value}+0x60", alarm_type=kind)


LEADER = "etcd_server_has_leader"
CHANGES = "etcd_server_leader_changes_seen_total"
ENDS = "etcd_charm_certificate_expiry_timestamp_seconds"
CLIENT_ENDS = "etcd_charm_client_certificate_expiry_timestamp_seconds"
DUE = "etcd_charm_snapshot_due_timestamp_seconds"
ARCHIVED = "etcd_charm_archive_timestamp_seconds"
GAP = "etcd_charm_archive_gap_timestamp_seconds"
RESTORABLE = "etcd_charm_archive_restorable"
ARCHIVING = of_units("etcd_charm_archive_enabled", "1+0x40", "1+0x40")
NOT_ARCHIVING = of_units("etcd_charm_archive_enabled", "0+0x40")
SCHEDULED = of_units("etcd_charm_snapshot_schedule_enabled", "1+0x40")
SERVING = of_units(LEADER, "1+0x40")
DRILL_FAILED = "etcd_charm_restore_drill_failed"
DRILL_DUE = "etcd_charm_restore_drill_due_timestamp_seconds"
HOURS_2 = "+0x130"

CASES = [
    ("EtcdNoQuorum", 1, 9, of_units(LEADER, "1+0x5 0+0x9", "0+0x15", "1+0x5 stale")),
    ("EtcdNoQuorum", 0, 9, of_units(LEADER, "1+0x15", "1+0x15", "0+0x15")),  # one is cut off
    ("EtcdNoQuorum", 0, 9, of_units(LEADER, "1+0x7 0 1+0x7")),  # an election
    ("EtcdUnitDead", 1, 9, of_units("etcd_charm_dead_unit", "1+0x9", "1+0x9", unit="etcd/4")),
    ("EtcdUnitDead", 0, 9, of_units("etcd_charm_dead_unit", "1+0x7 stale", unit="etcd/4")),
    ("EtcdSilent", 1, 20, of_units(LEADER, "1+0x5")),
    ("EtcdSilent", 0, 20, of_units(LEADER, "1+0x5", "1+0x25")),
    ("EtcdMemberMissing", 1, 20, reach("c", "1+0x5 0+0x20", "1+0x25")),  # one still hopes
    ("EtcdMemberMissing", 0, 20, reach("c", "1+0x13 0+0x3 1+0x9", "1+0x25")),  # it restarted
    (
        "EtcdMemberMissing",  # it was removed: etcd goes on showing it
        0,
        20,
        [
            *of_units("etcd_network_active_peers", "0+0x25", Remote="c"),
            *of_units("etcd_network_known_peers", "0+0x25", Remote="c"),
        ],
    ),
    ("EtcdLeaderChanges", 1, 20, of_units(CHANGES, "1+1x30", "1+0x30")),
    ("EtcdLeaderChanges", 0, 20, of_units(CHANGES, "1+0x10 2 3+0x18")),  # members restarted
    ("EtcdDiskStalled", 1, 9, of_units("raftkv_log_sync_stalled", "0+0x5 1+0x9", "0+0x15")),
    ("EtcdDiskStalled", 0, 9, of_units("raftkv_log_sync_stalled", "0+0x7 1 0+0x7")),
    ("EtcdSlowDisk", 1, 30, syncs(90, 10)),
    ("EtcdSlowDisk", 0, 30, syncs(1000, 1)),
    ("EtcdSlowDisk", 0, 30, syncs(0, 0)),  # nobody writes
    ("EtcdNearQuota", 1, 30, fills(85, 90, is_raftkv=True)),
    ("EtcdNearQuota", 0, 30, fills(20, 90, is_raftkv=True)),  # a large file with much room in it
    ("EtcdNearQuota", 1, 30, fills(20, 90, is_raftkv=False)),
    ("EtcdNearQuota", 1, 30, live("85+0x60")),
    ("EtcdNearQuota", 0, 30, live("10+0x60")),
    ("EtcdQuotaFillsUp", 1, 30, live("10+0.5x60")),
    ("EtcdQuotaFillsUp", 0, 30, live("10+0.1x60")),
    ("EtcdQuotaFillsUp", 0, 40, live("10+2x20 50+0x40")),  # a bulk load has ended
    ("EtcdDiskNearlyFull", 1, 30, disk(900)),
    ("EtcdDiskNearlyFull", 0, 30, disk(2000)),
    ("EtcdDiskFull", 1, 5, disk(10)),
    ("EtcdDiskFull", 0, 5, disk(900)),
    ("EtcdClientCertificateEnds", 1, 10, of_units(CLIENT_ENDS, f"{DAY_S}+0x60", user="bob")),
    ("EtcdClientCertificateEnds", 0, 10, of_units(CLIENT_ENDS, f"{99 * DAY_S}+0x60", user="bob")),
    ("EtcdClientCertificateEnds", 0, 10, of_units(CLIENT_ENDS, "60+0x60", user="bob")),
    ("EtcdNoSpace", 1, 5, alarm("NOSPACE", 1)),
    ("EtcdNoSpace", 0, 5, [*alarm("NOSPACE", 0), *alarm("CORRUPT", 1)]),
    ("EtcdDivergence", 1, 5, alarm("CORRUPT", 1)),
    ("EtcdDivergence", 0, 5, [*alarm("NOSPACE", 1), *alarm("CORRUPT", 0)]),
    ("EtcdBackupTooOld", 1, 120, of_units(DUE, f"60{HOURS_2}", f"120{HOURS_2}")),
    ("EtcdBackupTooOld", 0, 120, of_units(DUE, f"60{HOURS_2}", f"{DAY_S}{HOURS_2}")),
    ("EtcdArchiveLate", 1, 30, of_units(ARCHIVED, "60+0x40", "0+60x5 300+0x35")),
    ("EtcdArchiveLate", 0, 30, of_units(ARCHIVED, "60+0x40", "0+60x40")),  # another unit leads now
    ("EtcdArchiveGap", 1, 30, of_units(GAP, "60+0x5 stale")),  # the leader has changed since
    ("EtcdArchiveGap", 0, 400, of_units(GAP, "60+0x400")),
    ("EtcdBackupMissing", 1, 40, of_units(RESTORABLE, "0+0x40")),
    ("EtcdBackupMissing", 0, 40, of_units(RESTORABLE, "0+0x5 1+0x35")),
    ("EtcdRestoreDrillFailed", 1, 20, of_units(DRILL_FAILED, "0+0x5 1+0x20")),
    ("EtcdRestoreDrillFailed", 0, 20, of_units(DRILL_FAILED, "1+0x5 0+0x20")),
    ("EtcdRestoreDrillOverdue", 1, 30, of_units(DRILL_DUE, f"-{DAY_S}+0x40")),
    ("EtcdRestoreDrillOverdue", 0, 30, of_units(DRILL_DUE, "0+0x40")),
    ("EtcdBackupMetricsMissing", 1, 30, [*SERVING, *ARCHIVING]),
    ("EtcdBackupMetricsMissing", 1, 30, [*SERVING, *NOT_ARCHIVING, *SCHEDULED]),
    ("EtcdBackupMetricsMissing", 1, 30, SERVING),
    ("EtcdBackupMetricsMissing", 0, 30, [*SERVING, *NOT_ARCHIVING]),
    ("EtcdBackupMetricsMissing", 0, 30, [*SERVING, *ARCHIVING, *of_units(ARCHIVED, "0+60x40")]),
    ("EtcdBackupMetricsMissing", 0, 30, [*SCHEDULED, *of_units(DUE, f"{DAY_S}+0x40")]),
    ("EtcdCertificateEnds", 1, 120, of_units(ENDS, f"{10 * DAY_S}{HOURS_2}")),
    ("EtcdCertificateEnds", 2, 120, of_units(ENDS, f"{2 * DAY_S}{HOURS_2}")),  # critical as well
    ("EtcdCertificateEnds", 0, 120, of_units(ENDS, f"{30 * DAY_S}{HOURS_2}")),
]


def test_every_rule_is_tried_in_both_directions():
    names = {rule["alert"] for group in read_rules()["groups"] for rule in group["rules"]}
    assert {name for name, firing, *_ in CASES if firing} == names
    assert {name for name, firing, *_ in CASES if not firing} == names


@pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not here")
@pytest.mark.long
def test_rules_fire_and_keep_still(tmp_path):
    (tmp_path / "rules.json").write_text(json.dumps(read_rules()))
    tests = [
        {
            "name": f"{name} {firing} {number}",
            "interval": "1m",
            "input_series": given,
            "promql_expr_test": [
                {
                    "expr": f'count(ALERTS{{alertname="{name}", alertstate="firing"}})',
                    "eval_time": f"{minutes}m",
                    "exp_samples": [{"labels": "{}", "value": firing}] if firing else [],
                }
            ],
        }
        for number, (name, firing, minutes, given) in enumerate(CASES)
    ]
    text = json.dumps({"rule_files": ["rules.json"], "tests": tests})
    (tmp_path / "tests.json").write_text(text)
    for words in (["check", "rules", "rules.json"], ["test", "rules", "tests.json"]):
        done = subprocess.run(
            ["promtool", *words], cwd=tmp_path, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr


def test_every_selector_of_a_rule_names_the_application():
    for group in read_rules()["groups"]:
        for rule in group["rules"]:
            selectors = re.findall(r"\b(?:etcd|raftkv)_\w+(\{[^}]*\})?", rule["expr"])
            assert selectors
            assert all('juju_application="etcd"' in selector for selector in selectors), rule


def test_both_engines_have_the_metrics_that_are_asked_for():
    rules = [rule["expr"] for group in read_rules()["groups"] for rule in group["rules"]]
    asked = set(re.findall(r"\b(?:etcd|raftkv|grpc|process)_\w+", " ".join(rules)))
    queries = " ".join(list_dashboard_queries())
    asked |= set(re.findall(r"\b(?:etcd|raftkv|process)_\w+|\bgrpc_server_\w+", queries))
    names = {line.split()[0] for line in ETCD_NAMES.read_text().splitlines()}
    own = {name for name in asked if name.startswith("etcd_charm_")}
    assert {name for name in asked - own if name.removesuffix("_bucket") not in names} <= BEYOND
