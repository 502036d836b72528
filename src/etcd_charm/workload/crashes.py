"""The crashes of this machine's member, as systemd and the wake script have recorded them."""

import time
from contextlib import suppress

from etcd_charm.cluster.crashes import are_repeated
from etcd_charm.cluster.notices import Notice
from etcd_charm.workload.backups.restoring import Machine
from etcd_charm.workload.engines.service import CRASHES


def read_times(machine: Machine) -> tuple[int, ...]:
    """Return the Unix times of the last crashes."""
    with suppress(OSError, ValueError):
        return tuple(map(int, machine.paths.crashes.read_text().split()))
    return ()


def note_repeated(machine: Machine) -> None:
    """Report crashes that the member has recovered from."""
    if are_repeated(times := read_times(machine)):
        machine.store.add_notice(Notice.CRASHES, times[-1])


def track_loop(machine: Machine, *, is_running: bool) -> int:
    """Return since when the member keeps crashing, even if it serves in between; else 0."""
    restarts, state = machine.service.count_restarts() if is_running else 0, machine.store.load()
    if not 0 < state.restarts_then <= restarts:
        since_s = int(time.time()) if restarts else 0
        machine.store.note(crashing_since_s=since_s, restarts_then=restarts)
        return 0
    return state.crashing_since_s if restarts - state.restarts_then >= CRASHES else 0
