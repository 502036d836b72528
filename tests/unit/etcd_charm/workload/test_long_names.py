"""Names that we make of Juju's: as long as those are, they fit and stay apart."""

import json

import pytest
from ops import testing

from etcd_charm.cluster.interfaces.tls import bound_name
from etcd_charm.workload.certificates import (
    is_usable,
    issue_leaf,
    make_authority,
    read_common_name,
)
from etcd_charm.workload.key_files import KeyFiles
from tests.unit.etcd_charm.conftest import app_bag
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change
from tests.unit.etcd_charm.workload.test_workload_files import NOW, authorities, make_wanted, paths

__all__ = ["authorities", "paths"]


def test_short_names_stay_and_long_ones_stay_apart():
    assert bound_name("x" * 64) == "x" * 64
    first, second = bound_name("x" * 80 + "0"), bound_name("x" * 80 + "1")
    assert len(first) == len(second) == 64
    assert first != second


@pytest.mark.parametrize("length", [1, 39, 48, 200])
def test_certificates_are_made_for_names_of_any_length(length):
    name = "a" * length
    authority = make_authority(f"{name} client authority r1b2c3d4", NOW)
    leaf = issue_leaf(authority, f"{name}0", (), NOW, serves=False)
    assert is_usable(leaf, authority.certificate, f"{name}0", (), NOW)
    assert not is_usable(leaf, authority.certificate, f"{name}1", (), NOW)


def test_a_member_of_an_application_with_a_long_name_has_its_keys(paths, authorities):
    name = "a" * 70
    wanted = make_wanted(authorities, unit=f"{name}/0", member_name=f"{name}0")
    KeyFiles(paths).write(wanted, NOW)
    before = (paths.tls / "peer.crt").read_bytes()
    KeyFiles(paths).write(wanted, NOW)
    assert (paths.tls / "peer.crt").read_bytes() == before


def test_a_related_application_with_a_long_name_is_a_user(bench):
    b = bench()
    consumer = testing.Relation("db", remote_app_name="app-" + "x" * 60)
    state = b.found()
    state = change(state, relations={*state.relations, consumer})
    for _ in range(4):
        state = b.run(b.context.on.update_status(), state)
    published = state.get_relation(consumer.id).local_unit_data
    assert b.engine.access[-1].users[0].name == read_common_name(published["client_cert"])
    assert json.loads(app_bag(state)["consumers"])
