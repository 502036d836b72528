"""Finding out what a person is doing to this machine's member.

systemd restarts the engine after any exit, so a stopped member was stopped on purpose. The charm marks its
own stops beforehand with `take_charge`, and the mark lasts until the member runs again. Any other stop is
a person's. A reboot ends both.
"""

import logging
import os
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from etcd_charm.cluster.manual_work import (
    ManualStop,
    ManualWork,
    StrayData,
    Withdrawal,
    find_withdrawal,
)
from etcd_charm.cluster.notices import Notice
from etcd_charm.workload.backups.restoring import Machine
from etcd_charm.workload.machine import host, open_files
from etcd_charm.workload.machine.edited_files import find_data_dir, find_edit
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.storage import DATA
from etcd_charm.workload.repair import REPLACE_S

logger = logging.getLogger(__name__)

SETTLED_S: Final = 10
"""Files that have changed more recently may be part of a copy in progress."""
STARTED: Final = "ExecMainStartTimestampMonotonic"
PROPERTIES: Final = (
    "ActiveState",
    "Job",
    "MainPID",
    "NRestarts",
    "StatusErrno",
    "StatusText",
    "ConditionResult",
    "ConditionTimestampMonotonic",
)


def take_charge(paths: Paths) -> None:
    """Let hooks start the member at once if they find it stopped."""
    with suppress(OSError):  # without the mark they wait, which is safe
        host.write_file(paths.in_charge, "", mode=0o644)


def stand_back(paths: Paths) -> None:
    """Take back `take_charge`: from now on, a stop is a person's."""
    paths.in_charge.unlink(missing_ok=True)


def inspect(machine: Machine) -> ManualWork:
    """Return the signs of manual work.

    Raises:
        Retry: systemd does not answer.
    """
    home, unit = machine.store.storage.load().home, machine.service.show(*PROPERTIES)
    # The state file may have been deleted along with the data.
    data, pid = Path(home) / DATA if home else machine.paths.data, unit.get("MainPID", "0")
    if home and (stray := _find_stray(machine, data, unit)):
        return ManualWork(stray=stray)
    if home and (stop := _find_stop(machine.paths, data, unit)):
        return ManualWork(stop=stop)
    if open_files.are_displaced(pid, data):
        time.sleep(REPLACE_S)
        return ManualWork(has_lost_files=open_files.are_displaced(pid, data))
    withdrawal = find_withdrawal(unit.get("StatusErrno", ""), unit.get("StatusText", ""))
    if pid == "0" or withdrawal is None:
        return ManualWork()
    if withdrawal is Withdrawal.OVERWRITTEN:
        return ManualWork(has_lost_files=True)
    return ManualWork(has_files_back=_measure_idle_s([data / "member"]) >= SETTLED_S)


def runs_with_edits(machine: Machine) -> bool:
    """Whether the running process has read settings that somebody changed by hand."""
    paths, state = machine.paths, machine.store.report.load()
    files = (paths.config, paths.find_unit_file(machine.engine.service))
    edited = [file for file in files if find_edit(paths, state, file) is Notice.CONFIG]
    if not edited or not machine.service.is_running():
        return False
    started_us = int(machine.service.show(STARTED).get(STARTED) or "0")
    started_s = time.time() - time.monotonic() + started_us / 1e6
    return any(file.stat().st_mtime <= started_s for file in edited)


def note_replaced_data(machine: Machine) -> None:
    """Report another directory `member` than the last one. A restore may keep the cluster ID."""
    member = machine.paths.data / "member"
    with suppress(host.ProgramFailed):
        created = host.run_program(["stat", "--format=%W", str(member)]).strip()
        if machine.store.storage.load().data_created not in ("", created):
            logger.warning("%s was replaced outside the charm", member)
            machine.store.add_notice(Notice.DATA)
        machine.store.storage.note(data_created=created)


def _find_stop(paths: Paths, data: Path, unit: Mapping[str, str]) -> ManualStop | None:
    state = unit.get("ActiveState")
    if state not in ("inactive", "failed", "deactivating") or paths.in_charge.exists():
        return None
    if state == "deactivating":
        return ManualStop() if unit.get("Job") else None
    was_checked = unit.get("ConditionTimestampMonotonic", "0") != "0"
    was_refused = was_checked and unit.get("ConditionResult") == "no"
    if was_refused and not _holds_member(data):
        return None  # only the charm can start a member on an empty directory
    if not was_refused and not paths.last_stop.exists():
        return None
    folders = [one for one in data.parent.glob("[!.]*") if one.is_dir()]
    folders = folders if data.is_dir() else [data.parent]  # only that shows when it was moved away
    stopped_s, changed_s = _measure_idle_s([paths.last_stop]), _measure_idle_s(folders)
    is_emptied = data.is_dir() and not any(data.glob("*"))
    return ManualStop(
        min(stopped_s, changed_s),
        has_changed_data=changed_s < stopped_s,
        is_emptied=is_emptied,
        age_s=stopped_s,
    )


def _find_stray(machine: Machine, data: Path, unit: Mapping[str, str]) -> StrayData | None:
    paths, former = machine.paths, machine.store.storage.load().former_home
    configured = find_data_dir(paths.config.read_bytes()) if paths.config.is_file() else None
    used = Path(os.path.realpath(configured or paths.data))
    if not _holds_member(used) or (former and used == Path(os.path.realpath(former), DATA)):
        return None  # a loss of power during a move to storage leaves the old link
    # The service can write only below the home, unless a drop-in says otherwise.
    is_failing = unit.get("ActiveState") != "active" and unit.get("NRestarts", "0") != "0"
    is_confined = is_failing and not used.is_relative_to(os.path.realpath(data.parent))
    is_stray = is_confined or str(used) != os.path.realpath(data)
    return StrayData(str(used), str(data)) if is_stray else None


def _holds_member(data: Path) -> bool:
    return any(data.glob("member/*"))


def _measure_idle_s(trees: Iterable[Path]) -> int:
    """Return how long nothing has changed. Times in the future come from a clock that was wrong."""
    times = [at_s for tree in trees for at_s in _list_change_times(tree)]
    now_s = time.time()
    return int(now_s - max((at_s for at_s in times if at_s <= now_s + 1), default=0))


def _list_change_times(tree: Path) -> Iterator[float]:
    below = (Path(top, name) for top, folders, files in os.walk(tree) for name in folders + files)
    for path in (tree, *below):
        with suppress(OSError):
            found = path.lstat()
            yield from (found.st_mtime, found.st_ctime)
