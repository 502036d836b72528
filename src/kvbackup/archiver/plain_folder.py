"""Archives into a plain folder: unencrypted segments of one history, without snapshots."""

import errno
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from kvbackup.errors import BackupError
from kvclient import Client
from kvclient.archive.chain import find_begin
from kvclient.archive.collector import REMEDY, Collector
from kvclient.archive.errors import DivergedError
from kvclient.archive.folder import drop_partial, list_spans, read_end, write_segment
from kvclient.archive.following import NAMESPACE, look_at_any
from kvclient.archive.proxies import has_namespace
from kvclient.archive.recognition import has_other_keys

ROOM_PAUSE_S: Final = 1.0
_FULL: Final = frozenset({errno.ENOSPC, errno.EDQUOT})


class StartError(BackupError):
    """Archiving cannot start at that revision, or through that endpoint."""


def resume(client: Client, folder: Path, revision: int) -> Collector:
    """Return a collector that continues a folder. An empty one begins at a revision, or else now."""
    drop_partial(folder)
    end = read_end(folder)
    cluster_id, look, _ = look_at_any(client)
    if has_namespace(client):
        raise StartError(NAMESPACE)
    if revision > look.revision + 1:
        raise StartError(f"revision {revision} is in the future: the last one is {look.revision}")
    if end is None:
        first = max(revision or look.revision + 1, 2)  # the first revision has no change
        collector = Collector(first, first_revision=first)
    else:
        last, newest = end
        if revision not in (0, last.last + 1):
            raise StartError(f"revision {revision}: {folder} goes on at revision {last.last + 1}")
        collector = Collector(last.last + 1, last.cluster_id, last.last_second)
        collector.newest, collector.first_revision = newest, find_begin(list_spans(folder))
    collector.see(cluster_id, look)
    if has_other_keys(client, folder):
        raise DivergedError(f"the cluster has other keys than the end of the archive: {REMEDY}")
    return collector


def write_patiently(
    folder: Path,
    name: str,
    data: bytes,
    say: Callable[[str], None],
    is_stopping: Callable[[], bool],
) -> None:
    """Write a segment. On a full disk, wait for room: the cluster keeps later changes meanwhile."""
    is_told = False
    while True:
        try:
            write_segment(folder, name, data)
        except OSError as error:
            if error.errno not in _FULL or is_stopping():
                raise
            if not is_told:
                say(f"{folder}: {error.strerror}: archiving goes on when there is room")
                is_told = True
            time.sleep(ROOM_PAUSE_S)
        else:
            if is_told:
                say(f"{folder}: archiving goes on")
            return
