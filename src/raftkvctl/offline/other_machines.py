"""The commands that restore a cluster's other members to the same state as the first.

A member joins only those that began with the same rows and the same revision. The latest state and
``--bump-revision`` both depend on what the repository holds at that moment, so the commands pin them.
"""

import argparse
import re
import shlex
from collections.abc import Iterable, Iterator
from pathlib import PurePath

from raftkv.values import Member
from raftkvctl.past.repositories import Backup


def list_commands(
    arguments: argparse.Namespace, backup: Backup, members: Iterable[Member], bumped_to: int
) -> Iterator[str]:
    """Give a command for each other member, once a backup is restored. ``bumped_to``: 0 without a bump."""
    state = [backup.name]
    if backup.continuation:
        state += [f"--to-revision={backup.continuation.revision}", f"--history={backup.history}"]
    if bumped_to:
        state += [f"--bump-revision-to={bumped_to}", "--mark-compacted"]
    state += ["--skip-hash-check"] * arguments.skip_hash_check
    state += (f"--old-key-file={path}" for path in arguments.old_key_file or ())
    for member in (one for one in members if one.name != arguments.name):
        flags = {
            "encryption-key-file": arguments.encryption_key_file,
            "name": member.name,
            "data-dir": _rename(arguments.data_dir, arguments.name, member.name),
            "wal-dir": _rename(arguments.wal_dir, arguments.name, member.name),
            "initial-advertise-peer-urls": ",".join(member.peer_urls),
            "initial-cluster": arguments.initial_cluster,
            "initial-cluster-token": arguments.initial_cluster_token,
        }
        words = (f"--{flag}={value}" for flag, value in flags.items() if value)
        yield shlex.join(["raftkvctl", "snapshot", "restore", *state, *words])


def _rename(directory: str, name: str, other: str) -> str:
    """Return a directory for another member, if its last part is named after this one."""
    path = PurePath(directory)
    renamed = re.sub(rf"\b{re.escape(name)}\b", lambda _: other, path.name)
    return directory if renamed == path.name else str(path.parent / renamed)
