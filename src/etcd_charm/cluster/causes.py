"""Causes of an outage that lie in the machines: their addresses, clocks, memory and root disks.

The status names them before their symptoms, which look like those of dead machines.
"""

import datetime as dt
from collections.abc import Iterator
from dataclasses import replace

from etcd_charm.cluster import crashes
from etcd_charm.cluster.conditions import Code, Condition, Level
from etcd_charm.cluster.crashes import Kill
from etcd_charm.cluster.facts import Facts, name_member
from etcd_charm.cluster.members.moving import list_moves
from etcd_charm.cluster.urls import host_of


def list_causes(facts: Facts) -> list[Condition]:
    """Return what this unit can see of them."""
    return [
        *_list_new_address(facts),
        *_list_clocks(facts),
        *_list_memory(facts),
        *_list_root_disk(facts),
    ]


def _list_new_address(facts: Facts) -> Iterator[Condition]:
    """Name changed addresses as the cause of a missing quorum."""
    view = facts.view
    if view is not None and view.has_quorum:
        return
    listed = {host_of(url) for one in view.members for url in one.peer_urls} if view else set()
    moves = {url for url in list_moves(facts) if host_of(url) not in listed}
    moved = [peer.unit for peer in facts.peers if peer.peer_url in moves]
    moved += [facts.unit] if facts.engine.membership.is_listed_elsewhere else []
    text = f"new address on {', '.join(sorted(moved))}"
    if moved and facts.settings.engine == "etcd":
        yield Code.ADDRESSES_CHANGED.report(f"{text}, and no quorum")
    elif moved:  # at the level of the missing quorum, so that it leads the status line
        note = Code.STARTING.report(f"{text}: members are reconnecting by themselves")
        yield replace(note, level=Code.NO_QUORUM.level)


def _list_clocks(facts: Facts) -> Iterator[Condition]:
    """Suspect this machine's clock if it disagrees with all others, and otherwise theirs."""
    names = sorted(one.name for one in facts.other_voters if one.has_untimely_certificate)
    if facts.view is None:
        urls = {peer.unit: peer.client_url for peer in facts.peers} | {
            facts.unit: facts.serving_url
        }
        names = sorted(name_member(unit) for unit in urls if urls[unit] in facts.untimely_urls)
    if not names or facts.clock_error:
        return
    problem = f"certificate of {', '.join(names)} expired or not yet valid"
    if len(names) < len(facts.other_voters):
        yield Code.DEGRADED.report(f"{problem}: check its clock")
    else:
        now = dt.datetime.fromtimestamp(facts.now_s, dt.timezone.utc)
        yield Code.CLOCK_WRONG.report(
            f"{problem}: check the clock of {facts.unit}, which says {now:%Y-%m-%d %H:%M} UTC"
        )


def _list_memory(facts: Facts) -> Iterator[Condition]:
    """Name memory if the member keeps being killed. Only with cgroup v2 does systemd know who did it."""
    engine, limit_bytes = facts.engine, facts.settings.memory_limit_bytes
    is_looping = engine.process.is_crashing or crashes.is_looping(
        engine.process.crashes_s, facts.now_s
    )
    if engine.process.killed_by is None or not is_looping:
        return
    text = f"{facts.unit} runs out of memory: the kernel's OOM killer ends its member"
    if engine.process.killed_by is Kill.SIGNAL:
        text = f"the member of {facts.unit} keeps being killed, probably for lack of memory (see dmesg)"
    remedy = "free or add memory"
    if limit_bytes:
        remedy = f"raise memory-limit, which is {limit_bytes >> 20}M"
    found, process = Code.OUT_OF_MEMORY.report(text, remedy=remedy), engine.process
    is_back = process.is_ready and not crashes.has_lasted(process.crashing_since_s, facts.now_s)
    # A guess does not block a member that serves again.
    yield (
        replace(found, level=Level.ACTIVE)
        if is_back and process.killed_by is Kill.SIGNAL
        else found
    )


def _list_root_disk(facts: Facts) -> Iterator[Condition]:
    """Without room there, systemd cannot create the private /tmp that a start needs."""
    if facts.engine.disk.is_root_full and not facts.engine.process.is_ready:
        yield Code.WRITE_FAILED.report(f"root disk of {facts.unit} full")
