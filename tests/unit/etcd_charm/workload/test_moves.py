"""A member that moves: whatever starts its engine, it listens where the others look for it."""

import itertools
from dataclasses import replace
from urllib.parse import urlsplit

import pytest
import yaml
from cryptography import x509

from etcd_charm.cluster.settings import Settings
from etcd_charm.cluster.steps import RestartMember, StartMember
from etcd_charm.workload.admin import Admin
from etcd_charm.workload.machine import host, listeners
from etcd_charm.workload.machine.state import AddressState
from etcd_charm.workload.moves import find_clash
from tests.kit.charm_facts import make_engine
from tests.unit.etcd_charm.cluster.test_decisions import member, view
from tests.unit.etcd_charm.workload.test_machine_steps import authorities, machine, paths
from tests.unit.etcd_charm.workload.test_workload_files import make_wanted

__all__ = ["authorities", "machine", "paths"]

HOME = "https://10.0.0.1:2380"
PLACES = (("10.0.0.1", 2380), ("10.0.0.1", 3380), ("10.9.0.1", 2380))
"""Address and port for members: before, after another option, after `juju bind`."""


@pytest.fixture
def moving(machine, monkeypatch):
    """The machine, the list that its cluster has, and what clients were asked at."""
    machine.fill()
    machine.asked = []
    machine.listed = HOME

    def probe(_self, own_url, others, marks):
        machine.asked, machine.marks = [own_url, *others], marks
        return view(replace(member(0), name="etcd0", peer_urls=(machine.listed,)), member(1))

    monkeypatch.setattr(Admin, "probe", probe)
    monkeypatch.setattr(host, "list_addresses", lambda: frozenset({"10.0.0.1", "10.9.0.1"}))
    monkeypatch.setattr(listeners, "list_taken", frozenset)
    return machine


def describe(authorities, address, port, **settings):
    wanted = make_wanted(authorities, settings=Settings(peer_port=port, **settings))
    addresses = replace(wanted.addresses, peer=address, peer_bind=address)
    return replace(wanted, addresses=addresses, peer_url=f"https://{address}:{port}")


def observe(workload):
    seen = workload.probe_cluster("https://10.0.0.1:2379", {})
    workload.record_samples(make_engine(), seen)
    return seen


def read_listeners(machine, plane):
    config = yaml.safe_load(machine.paths.config.read_text())
    return {urlsplit(url).netloc for url in config[f"listen-{plane}-urls"].split(",")}


@pytest.mark.parametrize("start", [None, StartMember(), RestartMember("c1")])
@pytest.mark.parametrize("moves", list(itertools.permutations(PLACES[1:])))
def test_an_engine_listens_where_the_member_list_has_it_until_that_is_changed(
    moving, authorities, moves, start
):
    """Without a step it has never been started, so its files follow at once."""
    workload = moving.workload
    for address, port in (PLACES[0], *moves):
        workload.prepare(describe(authorities, address, port, bind_to_all_interfaces=False), None)
        observe(workload)
        if start is not None:
            workload.execute(start, None)
        assert read_listeners(moving, "peer") == {"10.0.0.1:2380", f"{address}:{port}"}
    moving.listed = f"https://{address}:{port}"
    observe(workload)
    workload.prepare(describe(authorities, address, port, bind_to_all_interfaces=False), None)
    assert read_listeners(moving, "peer") == {f"{address}:{port}"}


def test_a_member_listens_at_its_new_port_from_its_restart_on(moving, authorities):
    workload, wanted = moving.workload, make_wanted(authorities)
    workload.prepare(wanted, None)
    workload.execute(StartMember(), None)
    settings = Settings(client_port=4379)
    moved = replace(wanted, settings=settings, client_url="https://10.0.0.1:4379")
    workload.prepare(moved, None)
    assert read_listeners(moving, "client") == {"0.0.0.0:2379"}
    workload.execute(RestartMember("c2"), None)
    assert read_listeners(moving, "client") == {"0.0.0.0:2379", "0.0.0.0:4379"}
    observe(workload)
    assert moving.asked[:2] == ["https://10.0.0.1:2379", "https://10.0.0.1:4379"]


def test_the_cluster_is_known_by_its_last_id_and_by_the_members_of_other_units(moving):
    seen = observe(moving.workload)
    moving.workload.probe_cluster("", {"http://10.0.0.7:2379": 77})
    assert moving.marks.ids == {seen.cluster_id, 77}


def test_a_former_port_is_left_to_whoever_has_it_now(moving, authorities, monkeypatch):
    workload = moving.workload
    workload.prepare(make_wanted(authorities), None)
    workload.execute(StartMember(), None)
    settings = Settings(client_port=4379, peer_port=3380, legacy_port=2379)
    workload.prepare(make_wanted(authorities, settings=settings), None)
    workload.execute(RestartMember("c2"), None)
    assert read_listeners(moving, "client") == {"0.0.0.0:4379", "127.0.0.1:2379"}
    monkeypatch.setattr(listeners, "list_taken", lambda: frozenset({("10.0.0.1", 2380)}))
    workload.prepare(describe(authorities, "10.0.0.1", 3380), None)
    workload.execute(RestartMember("c3"), None)
    assert read_listeners(moving, "peer") == {"0.0.0.0:3380"}


@pytest.mark.parametrize("everywhere", [False, True])
def test_a_former_port_stays_beside_a_program_that_has_it_at_another_address(
    moving, authorities, monkeypatch, everywhere
):
    taken = frozenset({("10.9.0.1", 2379), ("10.9.0.1", 2380)})
    monkeypatch.setattr(listeners, "list_taken", lambda: taken)
    moving.workload.prepare(describe(authorities, *PLACES[0], bind_to_all_interfaces=False), None)
    moving.workload.execute(StartMember(), None)
    moved = describe(authorities, *PLACES[1], client_port=4379, bind_to_all_interfaces=everywhere)
    moving.workload.prepare(moved, None)
    moving.workload.execute(RestartMember("c2"), None)
    new = "0.0.0.0" if everywhere else "10.0.0.1"
    assert read_listeners(moving, "peer") == {"10.0.0.1:2380", f"{new}:3380"}
    assert read_listeners(moving, "client") >= {"10.0.0.1:2379", f"{new}:4379"}


@pytest.mark.parametrize(
    ("settings", "members", "options"),
    [
        (Settings(client_port=2380, peer_port=2379), 2, ["port"]),
        (Settings(legacy_port=2380, peer_port=3380), 2, ["legacy-port"]),
        (Settings(client_port=2380, peer_port=2379), 1, []),
        (Settings(client_port=2380, peer_port=2379), 3, ["port"]),
        (Settings(client_port=4379, peer_port=2379), 2, []),
        (Settings(), 2, []),
    ],
)
def test_members_do_not_give_clients_the_port_where_they_reach_each_other(
    settings, members, options
):
    memory = AddressState(
        announced_url=HOME, last_known_endpoints=tuple(f"https://{n}" for n in range(members))
    )
    assert [problem.option for problem in find_clash(memory, settings)] == options


def test_the_peer_certificate_names_the_former_address_that_clients_go_on_using(
    moving, authorities
):
    """After `juju bind etcd cluster=…`: no member could reach another one until all have moved."""
    workload = moving.workload
    workload.prepare(make_wanted(authorities), None)
    workload.execute(StartMember(), None)
    workload.prepare(describe(authorities, "10.9.0.1", 2380), None)
    certificate = x509.load_pem_x509_certificate((moving.paths.tls / "peer.crt").read_bytes())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    addresses = set(map(str, names.get_values_for_type(x509.IPAddress)))
    assert {"10.0.0.1", "10.9.0.1"} <= addresses
