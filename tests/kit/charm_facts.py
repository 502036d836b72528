"""Facts for tests of the charm's decisions. A test names a field without its group."""

from dataclasses import fields, replace
from typing import Any

from etcd_charm.cluster.facts import AppRecord, EngineFacts, Facts, OwnRecord, UnitName
from etcd_charm.cluster.settings import Settings

GROUPS = ("record", "shown", "clients", "backups")
ENGINE_GROUPS = ("process", "storage", "membership", "certificates", "build", "restore", "rebuild")
ALIASES = {
    "restore_state": ("restore", "phase"),
    "restore_problem": ("restore", "problem"),
    "rebuild_state": ("rebuild", "phase"),
}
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
    return _change_groups(facts, GROUPS, changes)


def make_engine(**changes: Any) -> EngineFacts:
    return change_engine(EngineFacts(), **changes)


def change_engine(engine: EngineFacts, **changes: Any) -> EngineFacts:
    for alias in changes.keys() & ALIASES.keys():
        group, name = ALIASES[alias]
        part = replace(getattr(engine, group), **{name: changes.pop(alias)})
        engine = replace(engine, **{group: part})
    return _change_groups(engine, ENGINE_GROUPS, changes)


def _change_groups(facts: Any, groups: tuple[str, ...], changes: dict[str, Any]) -> Any:
    for name in groups:
        group = getattr(facts, name)
        own = {one.name: changes.pop(one.name) for one in fields(group) if one.name in changes}
        if own:
            changes[name] = replace(group, **own)
    return replace(facts, **changes)
