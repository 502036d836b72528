"""Options and the files that follow from them: timing by distance, ports that move, the audit log."""

import dataclasses

import pytest
import yaml

from etcd_charm.cluster.facts import DataState
from etcd_charm.cluster.members.membership import is_listening
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.settings import Settings, choose_timing, load_settings
from etcd_charm.cluster.steps import UpdateMember
from etcd_charm.cluster.timing import choose_step, decide_record, decide_shown
from etcd_charm.workload.engines import config_files
from etcd_charm.workload.engines.interface import Followed
from etcd_charm.workload.engines.raftkv import RaftkvEngine
from etcd_charm.workload.key_files import KeyFiles
from etcd_charm.workload.moves import FormerListeners
from tests.kit.charm_facts import change_engine, change_facts, make_engine
from tests.unit.etcd_charm.cluster.test_decisions import facts, member, view
from tests.unit.etcd_charm.workload.test_workload_files import (
    NOW,
    Path,
    authorities,
    make_wanted,
    paths,
)

__all__ = ["authorities", "paths"]


@pytest.mark.parametrize(
    ("options", "round_trip_ms", "timing"),
    [
        ({}, 0, (100, 1000)),
        ({"network-profile": "wan"}, 0, (500, 5000)),
        ({"network-profile": "measured"}, 0, (100, 1000)),
        ({"network-profile": "measured"}, 256, (256, 2560)),
        ({"network-profile": "measured"}, 10_000, (5000, 50_000)),
        ({"network-profile": "wan", "heartbeat_interval": 200}, 0, (200, 1000)),
    ],
)
def test_timing_follows_the_distance_unless_an_operator_says_otherwise(
    options, round_trip_ms, timing
):
    settings, problems = load_settings(options)
    settings = choose_timing(settings, round_trip_ms)
    assert not problems
    assert (settings.heartbeat_ms, settings.election_ms) == timing


@pytest.mark.parametrize(
    ("shown", "measured", "step"),
    [
        (0, 3, 0),
        (0, 64, 64),
        (0, 65, 128),
        (128, 70, 128),
        (128, 130, 256),
        (256, 20, 0),
        (256, 64, 64),
        (256, 100, 256),
    ],
)
def test_measurements_are_shown_in_steps_that_do_not_flap(shown, measured, step):
    assert choose_step(shown, measured) == step


def test_the_leader_records_the_slowest_round_trip_only_when_asked_to():
    slow = view(member(0), round_trip_ms=100)
    lan = facts(is_leader=True, view=slow)
    assert decide_record(lan) is None
    assert decide_shown(lan, 128) == 0
    measured = dataclasses.replace(lan, settings=Settings(network_profile="measured"))
    assert decide_record(measured) == 128
    assert decide_record(change_facts(measured, round_trip_ms=128)) is None


def render(paths, authorities, mode=config_files.STEADY, **options):
    settings, problems = load_settings(options)
    assert not problems
    wanted = make_wanted(authorities, settings=settings)
    return config_files.render_files(paths, RaftkvEngine(paths), wanted, Path("/srv/x"), mode)


def test_plain_http_is_for_clients_only(paths, authorities):
    config = yaml.safe_load(render(paths, authorities, tls=False).config)
    assert config["listen-client-urls"] == "http://0.0.0.0:2379"
    assert "client-transport-security" not in config
    assert config["listen-peer-urls"] == "https://0.0.0.0:2380"
    assert config["peer-transport-security"]["client-cert-auth"] is True


def test_the_legacy_port_is_plain_and_on_loopback_only(paths, authorities):
    config = yaml.safe_load(render(paths, authorities, **{"legacy-port": 4001}).config)
    assert config["listen-client-urls"] == "https://0.0.0.0:2379,http://127.0.0.1:4001"


def test_former_ports_are_listened_to_until_the_next_restart(paths, authorities):
    mode = config_files.StartMode(former=FormerListeners(2379, 2380))
    options = {"port": 3379, "management_port": 3380}
    config = yaml.safe_load(render(paths, authorities, mode, **options).config)
    assert config["listen-client-urls"] == "https://0.0.0.0:3379,https://0.0.0.0:2379"
    assert config["listen-peer-urls"] == "https://0.0.0.0:3380,https://0.0.0.0:2380"


def test_former_addresses_are_listened_to_until_the_next_restart(paths, authorities):
    """Without `bind_to_all_interfaces`, after `juju bind`."""
    former = FormerListeners(2379, 2380, "10.9.0.1", "10.9.0.2")
    mode = config_files.StartMode(former=former)
    config = yaml.safe_load(render(paths, authorities, mode, bind_to_all_interfaces=False).config)
    urls = set(config["listen-client-urls"].split(","))
    assert {"https://10.9.0.1:2379", "https://127.0.0.1:2379"} < urls
    assert len(urls) == 3
    assert config["listen-peer-urls"].endswith(",https://10.9.0.2:2380")


def test_the_audit_log_is_written_and_rotated(paths, authorities):
    without = render(paths, authorities)
    assert "audit-log" not in without.config
    assert "LogsDirectory" not in without.unit_file
    assert without.audit_rotation == ""
    for value, reads in (("changes", False), ("all", True)):
        files = render(paths, authorities, **{"audit-log": value})
        config = yaml.safe_load(files.config)
        assert config["audit-log"] == str(paths.audit_log)
        assert config["audit-log-reads"] is reads
        assert "LogsDirectory=etcd" in files.unit_file
        assert f"{paths.audit_log} {{" in files.audit_rotation
        assert "--signal=HUP raftkvd.service" in files.audit_rotation


def test_the_unit_file_waits_for_the_storage_and_bounds_memory(paths, authorities):
    files = render(paths, authorities, **{"memory-limit": "1G"})
    assert "RequiresMountsFor=/srv/x" in files.unit_file
    assert f"MemoryMax={1 << 30}" in files.unit_file


def test_nobody_is_told_a_new_port_before_the_engine_listens_there():
    moved = "https://10.0.0.0:3380"
    engine = make_engine(is_running=True, data=DataState.OURS, started_with="old")
    known = facts(1, engine=engine, wanted="new", peer_url=moved, view=view(member(0), member(1)))
    peers = (dataclasses.replace(known.peers[0], reached=frozenset({moved})),)
    known = dataclasses.replace(known, peers=peers)
    assert not is_listening(known)
    assert not any(isinstance(step, UpdateMember) for step in decide(known).steps)
    restarted = change_engine(engine, started_with="new")
    known = dataclasses.replace(known, engine=restarted)
    assert decide(known).steps == (UpdateMember(member(0).member_id, moved),)


@pytest.mark.parametrize(
    "followed",
    [
        None,
        Followed(("http://a:1",)),
        Followed(("https://a:1", "https://[::1]:2"), "CA\n", "PEM", "KEY", 'o"ä', "x: y"),
    ],
)
def test_the_files_tell_which_cluster_is_followed(paths, authorities, followed):
    assert config_files.read_followed(paths) is None
    wanted = make_wanted(authorities, followed=followed)
    KeyFiles(paths).write(wanted, NOW)
    engine, home = RaftkvEngine(paths), Path("/srv/x")
    files = config_files.render_files(paths, engine, wanted, home, config_files.STEADY)
    paths.config.write_text(files.config)
    assert config_files.read_followed(paths) == followed
