"""Applies archived changes to a snapshot, by piping them into `raftkvctl.offline.piped_replay`."""

import json
import shutil
import subprocess
import tarfile
import tempfile
import threading
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.workload.backups import room, snapshots
from etcd_charm.workload.backups.time_limits import extend_limit
from etcd_charm.workload.engines.interface import Replayed
from kvbackup.snapshot_files import DATABASE, V2_KEYS
from kvclient.archive.stream import Part, write_part

STEP_S: Final = 1800.0
"""For each segment, and for writing the result. The whole has no limit while it makes progress."""


def replay(python: Path, archive: Path, parts: Iterable[Part], *, compacts: bool) -> Replayed:
    """Replace a snapshot in a scratch folder by a later one. ``python`` is that of the charm's engine.

    Raises:
        NeedsOperator: the changes do not continue it, something is damaged, or there is no room.
    """
    folder = archive.parent
    content = snapshots.unpack_content(archive, folder)
    if content.database != archive:
        archive.unlink()
    later = folder / f"later-{DATABASE}"
    room_bytes = max(0, shutil.disk_usage(folder).free - room.MEMBER_BYTES)
    files_count = 2 if compacts else 1  # the table of live keys, and the result
    command = ["prlimit", f"--fsize={room_bytes // files_count}", str(python), "-I", "-m"]
    command += ["raftkvctl.offline.piped_replay", str(content.database), str(later)]
    result = _feed([*command, "--compact"] if compacts else command, parts, content.database)
    if result.get("lacks_room"):
        raise NeedsOperator(
            Code.BACKUP_FAILING,
            f"the snapshot with its changes needs more than {room_bytes >> 20} MiB on the disk of "
            f"the data, where {room.MEMBER_BYTES >> 20} MiB have to stay for the member",
        )
    if "error" in result:
        raise NeedsOperator(Code.BACKUP_FAILING, result["error"])
    content.database.unlink()  # a member is made from the result, and needs the room
    if content.v2_keys is not None:
        later = _add_v2_keys(later, content.v2_keys)
    return Replayed(later, result["revision"], result["is_unchecked"])


def _feed(command: list[str], parts: Iterable[Part], database: Path) -> dict[str, Any]:
    """Run the replay on the parts, and return its result."""
    limit_s, pipe = extend_limit(STEP_S, database), subprocess.PIPE
    with tempfile.TemporaryFile() as log:
        process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=log)
        try:
            for part in parts:
                if not _send(process, part, limit_s):
                    break
            with suppress(subprocess.TimeoutExpired):
                process.communicate(timeout=limit_s)
        finally:
            process.kill()
            output, _ = process.communicate()
        if not process.returncode:
            return dict(json.loads(output))
        log.seek(0)
        last = log.read().decode(errors="replace").strip().rpartition("\n")[2]
    reason = last or f"it ran out of memory, or made no progress for {limit_s:.0f} s"
    return {"error": f"the replay ended with {process.returncode}: {reason}"}


def _send(process: subprocess.Popen[bytes], part: Part, limit_s: float) -> bool:
    """Return whether the replay has taken a part. It ends early if it finds an error."""
    assert process.stdin is not None, "it was started with a pipe"
    watchdog = threading.Timer(limit_s, process.kill)
    watchdog.start()
    try:
        write_part(process.stdin, part)
        process.stdin.flush()
    except BrokenPipeError:
        return False
    finally:
        watchdog.cancel()
    return True


def _add_v2_keys(database: Path, v2_keys: Path) -> Path:
    room.demand_room(database.parent, database.stat().st_size + v2_keys.stat().st_size)
    joined = database.with_name("later.tar")
    with tarfile.open(joined, "w") as target:
        target.add(database, arcname=DATABASE)
        target.add(v2_keys, arcname=V2_KEYS)
    database.unlink()
    return joined
