"""Which etcd may run in a cluster: its minor version, or the next.

An older etcd does not start there. One that skips a version writes an entry at which the other members
panic, also after each restart. A unit whose member has told it the cluster's version installs no such
program (`workload.engines.etcd`). Any other unit does, and is kept from starting it here.
"""

import contextlib
import re
from dataclasses import replace
from typing import Final

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.facts import Facts
from etcd_charm.cluster.members.guard import is_alone
from etcd_charm.cluster.steps import Plan, StartJoiner, StartMember

REPAIRING_RELEASE: Final = (3, 5, 26)
"""The first that deletes former members from the database when it starts."""


def parse_version(text: str) -> tuple[int, int]:
    """Return major and minor of a version."""
    with contextlib.suppress(ValueError):
        major, minor = text.split(".")[:2]
        return int(major), int(minor)
    return 0, 0


def find_misfit(cluster: str, version: str, application: str) -> str:
    """Return why an etcd cannot run in a cluster, and what to type; empty if it can."""
    major, minor = parse_version(cluster)
    if parse_version(version) in ((major, minor), (major, minor + 1)):
        return ""
    return (
        f"the cluster has version {major}.{minor} and cannot go to etcd {version}, only to "
        f"{major}.{minor} or {major}.{minor + 1}: run juju attach-resource {application} etcd=./etcd"
    )


def find_missed_repair(running: str, version: str, application: str) -> str:
    """Return why etcd 3.6 or later cannot yet take data that 3.4 restored; empty if it can.

    That restore leaves the snapshot's members in the database, and those versions count them.
    """
    if tuple(map(int, re.findall(r"\d+", running)[:3])) >= REPAIRING_RELEASE:
        return ""
    return (
        f"etcd {version} would count the members of the snapshot that 3.4 restored: first let this "
        f"member run with {'.'.join(map(str, REPAIRING_RELEASE))} or a later 3.5 "
        f"(juju attach-resource {application} etcd=./etcd)"
    )


def hold_misfit(facts: Facts, plan: Plan) -> Plan:
    """Block a plan that starts an etcd which does not fit the other members, or that lets it restart.

    A member that has run may be older than all others: the cluster's version waits for it.
    """
    view, engine = facts.view, facts.engine
    if view is None or not (view.version and engine.build.etcd_version) or is_alone(facts):
        return plan
    if plan.steps and not {StartJoiner(), StartMember()}.intersection(plan.steps):
        return plan
    is_first = engine.storage.is_homeless or StartJoiner() in plan.steps
    if not is_first and parse_version(engine.build.etcd_version) < parse_version(view.version):
        return plan
    misfit = find_misfit(view.version, engine.build.etcd_version, facts.unit.partition("/")[0])
    if not misfit:
        return plan
    return replace(plan, steps=(), waiting=None, blocked=Code.ENGINE_MISMATCH.report(misfit))
