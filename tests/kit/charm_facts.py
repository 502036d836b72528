"""Facts for tests of the charm's decisions. A test names a field without its group."""

from dataclasses import fields, replace
from typing import Any

from etcd_charm.cluster.facts import AppRecord, Facts, OwnRecord, UnitName
from etcd_charm.cluster.settings import Settings

GROUPS = ("record", "shown", "clients", "backups")
NEW_UNIT = Facts(
    unit=UnitName("etcd/0"),
    settings=Settings(),
    problems=(),
    is_leader=False,
    zone="",
    has_peer_relation=True,
    trust_awaited=(),
    peers=(),
    leavers=(),
    record=AppRecord(),
    shown=OwnRecord(),
)


def make_facts(**changes: Any) -> Facts:
    return change_facts(NEW_UNIT, **changes)


def change_facts(facts: Facts, **changes: Any) -> Facts:
    for name in GROUPS:
        group = getattr(facts, name)
        own = {one.name: changes.pop(one.name) for one in fields(group) if one.name in changes}
        if own:
            changes[name] = replace(group, **own)
    return replace(facts, **changes)
