"""Writing a snapshot: one view of a backend as a bbolt file.

Runs in a process of its own (``python -m raftkv.snapshot STORE FILE``): a gigabyte takes seconds of
computing, and the member's loop must not wait for that. LMDB lets another process read one
consistent state while the member writes; the pages of that state are only pinned for those
seconds, however slowly a client then takes the file.
"""

from __future__ import annotations

import contextlib
import errno
import io
import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final

from etcdwire.protobuf import DecodeError
from raftkv.auth.state import AuthState
from raftkv.auth.v2_state import is_v2_row
from raftkv.backend import limits, schema
from raftkv.backend.checking import check_tables, scan_checked
from raftkv.backend.environment import Environment, View
from raftkv.backend.errors import StorageError
from raftkv.backend.page_check import LARGE_TABLES, check_pages
from raftkv.backend.schema import Table
from raftkv.bbolt.writer import Row, write_database
from raftkv.disk_answers import RESERVE_BYTES, free_bytes
from raftkv.lease.lessor import Lessor
from raftkv.replica.codecs.replica_state import decode_state
from raftkv.replica.members.membership import MembershipTable
from raftkv.replica.state.sessions import Sessions
from raftkv.replica.state.standby import Phase
from raftkv.replica.state.standby_row import decode_standby_row
from raftkv.snapshot import etcd_form as form

if TYPE_CHECKING:
    from typing_extensions import Buffer

WRITE_BYTES: Final = 1 << 20
SPARED_PART: Final = 4
"""One in so many bytes that are free, but no more than the reserve, is left to the member."""


def export_file(store: Path, target: Path, *, is_checked: bool = True) -> int:
    """Write the present state of a backend; the file's size in bytes.

    Args:
        store: the backend's directory; a member may have it open.
        target: must not exist; made readable by its owner only.
        is_checked: whether the rows have to match their checksums.

    Raises:
        CorruptionError: they do not.
        StorageError: the backend cannot be read, or holds an incomplete copy of another cluster.
        OSError: the file would fill the disk, or the target exists.
    """
    with reading(store) as view:
        if is_checked:
            check_pages(store, skipped=LARGE_TABLES)  # keys are scanned, and not looked up
            check_tables(view, set(schema.REPLICATED) - {Table.ROWS})
        standby = decode_standby_row(view.get(Table.META, schema.META_STANDBY) or b"")
        if standby.phase == Phase.COPYING:
            raise StorageError("this standby is being filled from its primary, try again later")
        rows = scan_checked(view, Table.ROWS) if is_checked else view.scan(Table.ROWS)
        try:
            with sparing_file(target) as file:
                return write_database(file, _buckets(view, rows))
        except (ValueError, IndexError, DecodeError):
            if is_checked:
                check_tables(view)  # a damaged row may fail before its checksum is compared
            raise


@contextlib.contextmanager
def reading(store: Path) -> Iterator[View]:
    """One consistent state of a backend, which a member may have open."""
    environment = Environment(store, readonly=True)
    try:
        view = environment.view()
        try:
            yield view
        finally:
            view.close()
    finally:
        environment.close()


def new_file(target: Path) -> BinaryIO:
    """A file that was not there, readable by its owner only."""
    descriptor = os.open(target, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
    return os.fdopen(descriptor, "wb")


class _SparingFile(io.FileIO):
    """A file that leaves a member on the same disk its room, its turns and its memory.

    It fails before it has filled the disk. It is synced as it grows, or the syncs of the log would wait
    for gigabytes. And it does not take the place of the store's pages in the kernel's cache.
    """

    def __init__(self, descriptor: int) -> None:
        super().__init__(descriptor, "wb")
        self._spared_bytes = min(free_bytes(descriptor) // SPARED_PART, RESERVE_BYTES)
        self._unwritten_bytes = 0

    def write(self, data: Buffer, /) -> int:
        """Write, unless too little would be left."""
        if free_bytes(self.fileno()) < self._spared_bytes + memoryview(data).nbytes:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        count = super().write(data)
        self._unwritten_bytes += count
        if self._unwritten_bytes >= limits.UNWRITTEN_BYTES:
            self._unwritten_bytes = 0
            os.fdatasync(self.fileno())
            os.posix_fadvise(self.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return count


def sparing_file(target: Path) -> BinaryIO:
    """As ``new_file``, on the disk of a member that is running."""
    descriptor = os.open(target, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
    return io.BufferedWriter(_SparingFile(descriptor), WRITE_BYTES)


def _buckets(view: View, rows: Iterable[Row]) -> list[tuple[bytes, Iterable[Row]]]:
    """Every bucket that etcd 3.4 expects, and our own, by name."""
    number = schema.encode_number
    compacted = view.number(schema.META_COMPACT_REVISION)
    meta: list[Row] = [(form.CONSISTENT_INDEX, number(view.number(schema.META_APPLIED_INDEX)))]
    if compacted:
        revision = form.encode_revision(compacted)
        meta += [(form.FINISHED_COMPACTION, revision), (form.SCHEDULED_COMPACTION, revision)]
    table = MembershipTable()
    state = view.get(Table.META, schema.META_REPLICA_STATE)
    if state:
        decode_state(state, table, Sessions())
    members, removed = form.export_members(table.view)
    own: list[Row] = [
        (form.OWN_FORMAT, number(form.OWN_FORMAT_VERSION)),
        form.name_lease_format(),
        (form.OWN_REVISION, number(view.number(schema.META_REVISION))),
        (form.OWN_V2_INDEX, number(view.number(schema.META_V2_INDEX))),
    ]
    buckets: dict[bytes, Iterable[Row]] = {
        b"alarm": (),
        form.CLUSTER: [(form.CLUSTER_VERSION, b"3.4.0")],
        form.KEY: form.export_rows(rows),
        form.LEASE: form.export_leases(Lessor.load(view.scan(Table.LEASES))),
        form.MEMBERS: members,
        form.MEMBERS_REMOVED: removed,
        form.META: sorted(meta),
        form.OWN: own,
        form.OWN_V2: view.scan(Table.V2),
        form.OWN_V2_AUTH: [row for row in view.scan(Table.AUTH) if is_v2_row(row[0])],
        **form.export_auth(AuthState.load(view.scan(Table.AUTH))),
    }
    return sorted(buckets.items())
