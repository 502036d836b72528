"""Making a snapshot from this unit's damaged data, with `raftkvctl salvage`."""

import json
from pathlib import Path
from typing import Final

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.workload.backups import room
from etcd_charm.workload.backups.restoring import Machine
from etcd_charm.workload.engines.interface import Salvaged
from etcd_charm.workload.machine import host

SALVAGE_S: Final = 1800.0


def salvage(machine: Machine, target: Path) -> Salvaged:
    """Stop the member, and write what can be read of its data to a snapshot.

    Raises:
        NeedsOperator: there is no room, or nothing can be read.
    """
    data = machine.paths.data
    store = data / "member/store/data.mdb"
    if not store.is_file():  # a member that still has it open must not be stopped
        raise NeedsOperator(
            Code.BACKUP_FAILING,
            f"{store} is gone: restore a snapshot. If the member still serves, first copy its keys "
            "with raftkvctl export",
        )
    room.demand_room(target.parent, 2 * store.stat().st_size)
    tool = machine.paths.engine / "bin/raftkvctl"
    machine.service.stop()
    try:
        command = [str(tool), "salvage", "--write-out=json", str(data), str(target)]
        report = json.loads(host.run_program(command, timeout_s=SALVAGE_S))
    except host.ProgramFailed as error:
        raise NeedsOperator(Code.BACKUP_FAILING, f"nothing was salvaged: {error}") from error
    return Salvaged(report["keys"], tuple(report["dropped"]), tuple(report["warnings"]))
