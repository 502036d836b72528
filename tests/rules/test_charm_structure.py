"""The charm's tables of actions and options are complete, and its interfaces stay small."""

import inspect
import typing

import pytest

from etcd_charm.cluster import settings
from etcd_charm.reconcile.actions.table import ACTIONS
from etcd_charm.workload import interfaces
from etcd_charm.workload.engines import interface as engine_interface
from tests.unit.etcd_charm.conftest import DECLARED

METHODS_MAX = 15
INTERFACES = [
    member
    for module in (interfaces, engine_interface)
    for _, member in inspect.getmembers(module, inspect.isclass)
    if typing.Protocol in member.__bases__
]


def test_every_declared_action_has_a_row():
    assert sorted(ACTIONS) == sorted(DECLARED["actions"])


def test_every_declared_option_is_read_or_says_that_it_has_no_effect():
    declared = DECLARED["config"]["options"]
    plain = {name for name, option in declared.items() if option["type"] != "secret"}
    inert = {name for name in plain if declared[name]["description"].startswith("Has no effect")}
    assert plain - {name for _, name, _ in settings._OPTIONS} == inert


@pytest.mark.parametrize("interface", INTERFACES, ids=lambda interface: interface.__name__)
def test_interface_is_small(interface):
    methods = [name for name in vars(interface) if not name.startswith("_")]
    assert 0 < len(methods) <= METHODS_MAX
