"""Addresses, ports and proxies: a member stays where it is, and others reach it directly."""

import io
import json
import tarfile
from dataclasses import replace
from pathlib import Path

import ops
import pytest
from ops import testing

from etcd_charm.cluster.settings import Settings
from etcd_charm.reconcile.goal_state import JujuGoalState
from etcd_charm.workload.engines import config_files
from etcd_charm.workload.engines.etcd import EtcdEngine
from etcd_charm.workload.engines.raftkv import RaftkvEngine
from etcd_charm.workload.key_files import KeyFiles
from etcd_charm.workload.machine import host
from etcd_charm.workload.moves import FormerListeners
from tests.unit.etcd_charm.conftest import peer_bag
from tests.unit.etcd_charm.reconcile.actions.test_actions import ARCHIVE, run_action
from tests.unit.etcd_charm.reconcile.relations.test_client_relations import Requirer, relate
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change, with_peers
from tests.unit.etcd_charm.workload.test_workload_files import NOW, authorities, make_wanted, paths

__all__ = ["authorities", "paths"]

OWN, FLOATING, OTHER = "10.0.0.1", "10.0.0.100", "10.0.0.2"
PUBLIC, OTHER_PUBLIC = "203.0.113.1", "203.0.113.2"


def networks(*addresses: str) -> set[testing.Network]:
    """Both bindings, as Juju names these addresses in this order."""
    return {
        testing.Network(
            endpoint,
            bind_addresses=[testing.BindAddress([testing.Address(text) for text in addresses])],
            ingress_addresses=list(addresses),
        )
        for endpoint in ("cluster", "db")
    }


@pytest.mark.parametrize(
    ("later", "kept"),
    [
        ((FLOATING, OWN), OWN),
        ((OTHER, OWN), OWN),
        ((OTHER,), OTHER),
    ],
)
def test_a_member_keeps_its_address_as_long_as_the_machine_has_it(bench, later, kept):
    b = bench()
    state = b.found(networks=networks(OWN))
    state = b.run(b.context.on.config_changed(), change(state, networks=networks(*later)))
    assert peer_bag(state)["peer-url"] == f"https://{kept}:2380"
    assert peer_bag(state)["db-ingress-address"] == kept
    assert b.engine.prepared[-1].addresses.peer_bind == kept


@pytest.mark.parametrize(("listed", "followed"), [(OTHER, OTHER), (FLOATING, OWN)])
def test_a_member_moves_with_its_binding(bench, monkeypatch, listed, followed):
    """`juju bind` names an address of another space. One that the machine lacks is not followed."""
    b = bench()
    state = b.found(networks=networks(OWN))
    monkeypatch.setattr(host, "list_addresses", lambda: frozenset({OWN, OTHER}))
    state = b.run(b.context.on.config_changed(), change(state, networks=networks(listed)))
    assert peer_bag(state)["db-ingress-address"] == followed
    assert peer_bag(state)["peer-url"] == f"https://{followed}:2380"


def test_the_server_certificate_names_the_public_address(paths, authorities):
    wanted, keys = make_wanted(authorities), KeyFiles(paths)
    keys.write(replace(wanted, addresses=replace(wanted.addresses, public=PUBLIC)), NOW)
    assert keys.read_server_names() >= {OWN, PUBLIC}


@pytest.mark.parametrize(("script", "address"), [(f"echo {PUBLIC}", PUBLIC), ("exit 1", "")])
def test_the_public_address_comes_from_unit_get(tmp_path, monkeypatch, script, address):
    (tmp_path / "unit-get").write_text(f'#!/bin/sh\n[ "$1" = public-address ] && {script}\n')
    (tmp_path / "unit-get").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert JujuGoalState().read_public_address() == address


def found_behind_nat(bench, **options):
    b = bench(**options)
    b.goal_state.public_address = PUBLIC
    return b, b.found(networks=networks(OWN))


def test_each_consumer_gets_the_addresses_that_juju_chose_for_its_relation(bench):
    b, state = found_behind_nat(bench, units={"etcd/0": "active", "etcd/1": "active"})
    b.engine.cluster.found("etcd1", f"https://{OTHER}:2380")
    relations = with_peers(state, {1: {"public-address": OTHER_PUBLIC}})
    near, far = (
        testing.Relation("db", local_unit_data={"ingress-address": one}) for one in (OWN, PUBLIC)
    )
    state = change(state, relations={*relations, near, far})
    for _ in range(3):
        state = b.wake(state)

    def read(relation):
        return state.get_relation(relation.id).local_unit_data["connection_string"]

    assert read(near) == f"https://{OWN}:2379,https://{OTHER}:2379"
    assert read(far) == f"https://{PUBLIC}:2379,https://{OTHER_PUBLIC}:2379"


@pytest.mark.parametrize("is_signed", [True, False])
def test_a_public_address_is_published_once_the_certificate_names_it(bench, is_signed):
    b, state = found_behind_nat(bench)
    b.engine.unsigned = set() if is_signed else {PUBLIC}
    app = Requirer(1)
    app.relation = replace(app.relation, local_unit_data={"ingress-address": PUBLIC})
    provider = testing.Relation("certificates")
    clients = replace(next(iter(networks(OWN))), binding_name="etcd-client")
    relations = {*state.relations, provider}
    state = relate(b, change(state, relations=relations, networks={*state.networks, clients}), app)
    assert PUBLIC in json.loads(state.get_relation(provider.id).local_unit_data["sans"])
    assert app.read(state)["endpoints"] == f"{PUBLIC if is_signed else OWN}:2379"
    assert ("public-address" in peer_bag(state)) is is_signed


def test_credentials_name_the_public_address_also_if_juju_fails_to(bench):
    b, state = found_behind_nat(bench)
    b.goal_state.public_address = ""
    run_action(b, "generate-client-certificates", state)
    with tarfile.open(fileobj=io.BytesIO(b.engine.private_files[ARCHIVE])) as archive:
        readme = archive.extractfile("README.txt").read().decode()
    assert f"ETCDCTL_ENDPOINTS=https://{OWN}:2379" in readme
    assert f"after juju expose, set ETCDCTL_ENDPOINTS to https://{PUBLIC}:2379" in readme


def opened(state: testing.State) -> set[int]:
    return {port.port for port in state.opened_ports}


def test_a_port_stays_open_until_nobody_is_reached_there(bench):
    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    state = b.found()
    b.engine.cluster.found("etcd1", "https://10.0.0.1:2380")
    moved = change(state, config={"management_port": 3380}, opened_ports=state.opened_ports)
    state = b.run(b.context.on.config_changed(), moved)
    assert opened(state) == {2379, 2380, 3380}
    for member in b.engine.cluster.members.values():
        member.peer_url = member.peer_url.replace(":2380", ":3380")
    moved = change(state, opened_ports=state.opened_ports)
    assert opened(b.run(b.context.on.update_status(), moved)) == {2379, 3380}


def test_a_port_of_another_unit_on_the_machine_is_a_status(bench, monkeypatch):
    def refuse(*_):
        raise ops.ModelError('ERROR cannot open 2379/tcp: conflicts with "k8s/0"')

    monkeypatch.setattr("ops.model.Unit.open_port", refuse)
    b = bench()
    state = testing.State(leader=True, relations={testing.PeerRelation("cluster")})
    state = b.run(b.context.on.install(), state)
    assert state.unit_status == testing.BlockedStatus(
        'choose another port for etcd: cannot open 2379/tcp: conflicts with "k8s/0"'
    )
    assert not b.engine.installed


@pytest.mark.parametrize("engine", [RaftkvEngine, EtcdEngine])
@pytest.mark.parametrize(
    ("settings", "former", "has_right"),
    [
        (Settings(), (0, 0), False),
        (Settings(client_port=443), (0, 0), True),
        (Settings(peer_port=1023), (0, 0), True),
        (Settings(legacy_port=80), (0, 0), True),
        (Settings(metrics_port=80), (0, 0), True),
        (Settings(), (443, 0), True),
    ],
)
def test_low_ports_come_with_the_right_to_listen_there(
    paths, authorities, engine, settings, former, has_right
):
    wanted = make_wanted(authorities, settings=settings)
    mode = config_files.StartMode(former=FormerListeners(*former))
    files = config_files.render_files(paths, engine(paths), wanted, Path("/srv/x"), mode)
    assert ("AmbientCapabilities=CAP_NET_BIND_SERVICE" in files.unit_file) is has_right
    unset = next(line for line in files.unit_file.splitlines() if line.startswith("UnsetEnv"))
    assert {"https_proxy", "HTTPS_PROXY", "http_proxy"} <= set(unset.partition("=")[2].split())


def test_a_throw_away_member_has_no_proxy(tmp_path, monkeypatch):
    monkeypatch.setenv("https_proxy", "http://proxy.example:3128")
    monkeypatch.setenv("JUJU_CONTEXT_ID", "opens the secrets")
    log = tmp_path / "log"
    with host.run_beside(["env"], log, {"MORE": "1"}) as is_alive:
        while is_alive():
            pass
    assert "MORE=1" in log.read_text()
    assert "proxy.example" not in log.read_text()
    assert "JUJU" not in log.read_text()
