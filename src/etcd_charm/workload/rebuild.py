"""A rebuild on this machine: stopping the member, and storing its phase and the end of its log."""

from pathlib import Path
from typing import Final

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.facts import DataState
from etcd_charm.cluster.operations.rebuild.state import (
    UNITS,
    Event,
    LogPosition,
    Phase,
    RebuildFacts,
)
from etcd_charm.workload.backups.restoring import Machine
from etcd_charm.workload.machine import damage_file, host
from etcd_charm.workload.machine.state import RebuildProgress, StatePart
from etcd_charm.workload.machine.storage import DATA

STORED: Final = {
    Phase.UNAWARE: "none",
    Phase.STOPPED: "stopped",
    Phase.REBUILT: "rebuilt",
    Phase.FAILED: "failed",
}
"""The phases in the unit's state."""


def read_progress(stored: RebuildProgress, outlived: str) -> RebuildFacts:
    """Return this machine's part in the last rebuild."""
    phase = next(phase for phase, word in STORED.items() if word == stored.rebuild_state)
    position = LogPosition(stored.log_term, stored.log_index)
    return RebuildFacts(stored.rebuild_id, phase, position, stored.stopped_for, outlived)


def finish(part: StatePart[RebuildProgress], rebuild_id: str, *, is_serving: bool) -> None:
    """Store how the survivor's start has ended."""
    phase = UNITS[Phase.STOPPED][Event.SERVES if is_serving else Event.DOES_NOT_START]
    part.change(rebuild_id=rebuild_id, rebuild_state=STORED[phase])


def stop(
    machine: Machine,
    part: StatePart[RebuildProgress],
    rebuild_id: str,
    token: str,
    storage: Path | None,
) -> None:
    """Stop the member, and remember the end of its log for the comparison.

    Raises:
        NeedsOperator: the log cannot be read. It may have writes that no other log has.
    """
    machine.service.stop()
    position = _read_position(machine, token, storage)
    part.change(
        rebuild_id=rebuild_id,
        rebuild_state=STORED[Phase.STOPPED],
        log_term=position.term,
        log_index=position.index,
        stopped_for=(*part.load().stopped_for, rebuild_id),
    )


def _read_position(machine: Machine, token: str, storage: Path | None) -> LogPosition:
    data = machine.data.choose_home(storage) / DATA  # not linked before its first start
    try:
        return machine.engine.read_position(data)
    except host.ProgramFailed as error:
        if machine.data.read_state(token, storage) is not DataState.OURS or damage_file.read(data):
            return LogPosition()
        raise NeedsOperator(
            Code.LOG_UNREADABLE,
            "the rebuild waits for this unit's log, which may be the most recent and cannot be "
            f"read ({error})",
            data=data,
        ) from error
