"""Options: every problem is named, sizes and counts are understood."""

import pytest

from etcd_charm.cluster.interfaces.tls import fill_names
from etcd_charm.cluster.settings import Settings, load_settings


def test_defaults_are_the_settings_of_an_empty_configuration():
    assert load_settings({}) == (Settings(), ())


@pytest.mark.parametrize(
    ("text", "size_bytes"),
    [
        ("auto", 2 << 30),
        ("8G", 8 << 30),
        ("512M", 512 << 20),
        ("8GiB", 8 << 30),
        ("67108864", 64 << 20),
    ],
)
def test_sizes(text, size_bytes):
    settings, problems = load_settings({"quota": text})
    assert not problems
    assert settings.quota_bytes == size_bytes


@pytest.mark.parametrize(
    ("options", "names"),
    [
        ({"port": "2379"}, ["port"]),
        ({"port": True}, ["port"]),
        ({"port": 70000, "quota": "1K"}, ["port", "quota"]),
        ({"snapshot_count": "99"}, ["snapshot_count"]),
        ({"snapshot_count": "100000000000000000000"}, ["snapshot_count"]),
        ({"snapshot_count": "9" * 5000}, ["snapshot_count"]),
        ({"quota": "9" * 5000}, ["quota"]),
        ({"memory-limit": "9" * 5000}, ["memory-limit"]),
        ({"auto-compaction-retention": "9" * 5000}, ["auto-compaction-retention"]),
        ({"heartbeat_interval": 500}, ["election_timeout"]),
        ({"bind_to_all_interfaces": "yes"}, ["bind_to_all_interfaces"]),
        ({"log-level": "LOUD", "engine": "zk"}, ["engine", "log-level"]),
        ({"audit-log": "yes"}, ["audit-log"]),
        ({"audit-log": "changes", "engine": "etcd"}, ["audit-log"]),
        ({"auto-compaction-retention": "\u0663h"}, ["auto-compaction-retention"]),
        ({"certificate-extra-sans": "bad name!"}, ["certificate-extra-sans"]),
        ({"certificate-extra-sans": "a..b"}, ["certificate-extra-sans"]),
        ({"certificate-extra-sans": "10.0.0.300"}, ["certificate-extra-sans"]),
        ({"certificate-extra-sans": "10.0.0.1:2379"}, ["certificate-extra-sans"]),
        ({"certificate-extra-sans": "{units}.example.org"}, ["certificate-extra-sans"]),
        ({"certificate-extra-sans": "a" * 64 + ".example.org"}, ["certificate-extra-sans"]),
        ({"certificate-extra-sans": "fe80::1%eth0"}, ["certificate-extra-sans"]),
        ({"snapshot-schedule": "$(reboot)"}, ["snapshot-schedule"]),
        ({"snapshot-retention": 0}, ["snapshot-retention"]),
        ({"memory-limit": "12M"}, ["memory-limit"]),
        ({"memory-limit": "plenty"}, ["memory-limit"]),
        ({"legacy-port": 2379}, ["legacy-port"]),
        ({"network-profile": "moon"}, ["network-profile"]),
        ({"tls": "yes"}, ["tls"]),
    ],
)
def test_all_problems_are_named(options, names):
    _, problems = load_settings(options)
    assert [problem.option for problem in problems] == names


@pytest.mark.parametrize(
    ("mode", "longest", "too_long"),
    [
        ("periodic", "2562047h", "2562048h"),
        ("periodic", "9223372036s", "9223372037s"),
        ("periodic", "2562047", "2562048"),
        ("revision", "9223372036854775807", "9223372036854775808"),
    ],
)
def test_a_retention_with_which_etcd_would_not_start_is_refused(mode, longest, too_long):
    options = {"auto-compaction-mode": mode, "auto-compaction-retention": longest}
    assert not load_settings(options | {"engine": "etcd"})[1]
    options["auto-compaction-retention"] = too_long
    assert not load_settings(options)[1], "the engine raftkv takes it"
    _, problems = load_settings(options | {"engine": "etcd"})
    assert [problem.option for problem in problems] == ["auto-compaction-retention"]


def test_the_limit_of_five_heartbeats_is_inclusive():
    _, problems = load_settings({"heartbeat_interval": 200, "election_timeout": 1000})
    assert not problems


def test_names_for_certificates_know_the_unit():
    options = {"certificate-extra-sans": "{unit}.example.org, 10.1.1.1 b.c ::1"}
    settings, problems = load_settings(options)
    assert not problems
    assert fill_names(settings.extra_sans, "etcd/3") == (
        "10.1.1.1",
        "::1",
        "b.c",
        "etcd-3.example.org",
    )


@pytest.mark.parametrize("zone", ["America/New_York", "America/Port-au-Prince", "Etc/GMT+5"])
def test_a_schedule_may_name_any_time_zone(zone):
    assert not load_settings({"snapshot-schedule": f"*-*-* 03:00 {zone}"})[1]
