"""The machine's part of a repair: finding the engine's reason, and verifying the new copy."""

import logging
import shutil
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from etcd_charm.cluster.damage import Cause, Damage, Repairs
from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import ClusterView, DataState
from etcd_charm.cluster.manual_work import ManualWork
from etcd_charm.cluster.members.repair import WINDOW_S
from etcd_charm.cluster.steps import BeginRepair
from etcd_charm.workload.backups.restoring import Machine
from etcd_charm.workload.engines import etcd_crashes, log_heads
from etcd_charm.workload.interfaces import Maintenance
from etcd_charm.workload.machine import damage_file
from etcd_charm.workload.machine.state import RepairState, StatePart
from etcd_charm.workload.machine.storage import DATA

logger = logging.getLogger(__name__)

DATABASE_FILES: Final = ("member/store/data.mdb", "member/store.old/data.mdb", "member/snap/db")
REPLACE_S: Final = 1.0
"""A member replaces its files when it defragments or receives a snapshot. The gap is far shorter."""
COMPARISONS: Final = 3
"""A compaction between two members' answers makes their hashes incomparable."""


def inspect_data(
    machine: Machine,
    token: str,
    storage: Path | None,
    manual: ManualWork,
    *,
    is_crashing: bool,
    is_ready: bool,
) -> tuple[DataState, Damage | None]:
    """Return what the data directory holds, and its damage if it is this cluster's."""
    state = machine.data.read_state(token, storage)
    if state is not DataState.OURS:
        return state, None
    data = machine.data.choose_home(storage) / DATA
    damage = damage_file.read(data)
    if manual.has_lost_files:
        damage = Damage(Cause.DAMAGED, "its files were moved, replaced or deleted while it ran")
    if machine.store.storage.load().data_created and not any(data.glob("member/*")):
        damage = damage or Damage(Cause.DAMAGED, "the directory `member` is missing or empty")
    if damage is None and is_ready and _find_missing_file(data):
        time.sleep(REPLACE_S)
        damage = _find_missing_file(data)
    damage = damage or (_diagnose_crash(machine) if is_crashing else None)
    return (DataState.DAMAGED if damage else state), damage


def _find_missing_file(data: Path) -> Damage | None:
    """Notice deleted files. A running member keeps them open, and serves until its process ends."""
    if not any(any(head) for head in log_heads.read_all(data)):
        return Damage(Cause.DAMAGED, "the write-ahead log was deleted or emptied")
    for database in DATABASE_FILES:
        with suppress(FileNotFoundError):
            if (data / database).stat().st_size:
                return None
    return Damage(Cause.DAMAGED, "the database was deleted or emptied")


def _diagnose_crash(machine: Machine) -> Damage | None:
    """Return the damage that keeps a member from starting, where the engine leaves no file."""
    data = machine.paths.data
    has_served = machine.store.member.load().first_start is None
    if has_served and (data / "member").is_dir() and (missing := _find_missing_file(data)):
        return missing
    if machine.engine.name == "etcd":
        return etcd_crashes.find_damage(machine.service.read_last_runs())
    return None


def read_history(state: RepairState) -> Repairs:
    """Return this machine's repairs."""
    started = ((int(member_id, 16), at_s) for member_id, at_s in state.repairs.items())
    return Repairs(state.is_repairing, tuple(sorted(started)))


def begin(machine: Machine, part: StatePart[RepairState], step: BeginRepair) -> None:
    """Stop the member, mark its data so that no hook starts it again, and count the repair."""
    logger.warning(
        "replacing member %x: %s%s. The charm does this itself: take no action",
        step.member_id,
        step.damage,
        f" ({step.damage.detail})" if step.damage.detail else "",
    )
    machine.service.stop()
    if step.damage.cause is not Cause.EMPTY:
        damage_file.write(machine.paths.data, step.damage)
    now_s, known = int(time.time()), part.load().repairs
    recent = {member_id: at_s for member_id, at_s in known.items() if now_s - at_s < WINDOW_S}
    recent.setdefault(f"{step.member_id:x}", now_s)
    part.change(repairs=recent, is_repairing=True)


def finish(machine: Machine, members: Maintenance, view: ClusterView, name: str) -> None:
    """End a repair. If the new member has the same data as another, delete all but the last old copy."""
    copies = machine.data.list_repair_copies()[:-1]
    if copies and _has_same_data(members, view, name):
        for copy in copies:
            shutil.rmtree(copy, ignore_errors=True)
    elif copies:
        logger.warning("keeping the copies of earlier repairs: the new data is not verified")


def _has_same_data(members: Maintenance, view: ClusterView, name: str) -> bool:
    voters = [voter for voter in view.voters if voter.takes_part]
    own = [voter.client_urls[0] for voter in voters if voter.name == name]
    others = [voter.client_urls[0] for voter in voters if voter.name != name]
    if not own or not others:
        return False
    urls = own[0], others[0]
    for _ in range(COMPARISONS):
        with suppress(Retry):
            revision = min(map(members.read_revision, urls))
            first, second = (members.hash_data(url, revision) for url in urls)
            if first.compact_revision == second.compact_revision:
                return first.hash == second.hash
    return False
