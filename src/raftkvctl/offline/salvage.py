"""Offline: a snapshot of what can still be read in a damaged member's directory.

It copies the readable rows to a scratch store, applies the rest of the log there, and exports the current
value of each key. Checksums cover whole tables, so they cannot tell which value has changed. Dropping the
history removes the damage if it is in an old value.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Final

from etcdwire.changes.rows import REVISION_SHIFT, key_of
from etcdwire.messages import KeyValue
from etcdwire.protobuf import DecodeError, decode
from raftkv.backend import schema
from raftkv.backend.checking import check_tables
from raftkv.backend.environment import Environment, RowWrite, View, translating_errors
from raftkv.backend.errors import CorruptionError
from raftkv.backend.errors import StorageError as BackendError
from raftkv.backend.schema import Table
from raftkv.log.errors import StorageError as LogError
from raftkv.log.wal import read_log
from raftkv.raft.settings import RaftSettings
from raftkv.replica.members.forcing import NotForceableError, force_alone
from raftkv.replica.step import Replica
from raftkv.server.disks.directory.data_dir import StoreView, load_machine
from raftkv.server.disks.writing.threads import meta_rows
from raftkv.snapshot.export import export_file, reading
from raftkv.snapshot.source import append_hash
from raftkvctl.offline.member_directory import read_boot
from raftkvctl.offline.whole_files import making
from raftkvctl.options import UsageError

COMMIT_ROWS: Final = 10_000
SHOWN_KEY_BYTES: Final = 100


@dataclass
class Salvaged:
    """What the snapshot has, and what it lacks."""

    revision: int = 0
    keys: int = 0
    dropped: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def salvage(data_dir: Path, wal_dir: Path | None, target: Path) -> Salvaged:
    """Write the snapshot. The member's files stay as they are.

    Raises:
        UsageError: there is no store, or too little of it can be read.
    """
    store, report = data_dir / "member/store", Salvaged()
    if not (store / "data.mdb").is_file() or not (store / "data.mdb").stat().st_size:
        raise UsageError(f"{data_dir} has no store of raftkvd to salvage: restore a snapshot")
    if target.exists():
        raise UsageError(f"{target} exists: name a new file")
    with tempfile.TemporaryDirectory(dir=target.parent, prefix=".salvage-") as folder:
        try:
            with closing(Environment(Path(folder))) as scratch:
                with reading(store) as damaged:
                    _write(scratch, _list_readable(damaged, report))
                _apply_log(scratch, wal_dir or data_dir / "member/wal", report)
                _drop_history(scratch, report)
            with making(target) as file:
                export_file(Path(folder), file)
                append_hash(file)
        except (BackendError, DecodeError, ValueError, IndexError) as error:
            raise UsageError(f"cannot salvage {store} ({error}): restore a snapshot") from None
    return report


def _write(scratch: Environment, rows: Iterator[RowWrite]) -> None:
    for first in rows:
        scratch.write_rows([first])
        scratch.write_rows(islice(rows, COMMIT_ROWS))
        scratch.commit()


def _list_readable(view: View, report: Salvaged) -> Iterator[RowWrite]:
    for table in schema.REPLICATED:
        try:
            check_tables(view, [table])
        except CorruptionError as error:
            report.warnings.append(
                f"{error}. The checksum cannot tell which value has changed, so check the current values that matter"
            )
        missing = view.count(table)
        with translating_errors("cannot read the store"):
            for key, row in view.scan(table):
                missing -= 1
                if table is Table.ROWS and not _is_well_formed(key, row):
                    report.dropped.append(_describe_row(key, row))
                elif (table, key) != (Table.META, schema.META_CHECKSUMS):
                    yield table, key, row
        if missing > 0:
            report.dropped.append(f"{missing} unreachable rows of the table {table.name.lower()}")


def _is_well_formed(row_id: bytes, row: bytes) -> bool:
    number = int.from_bytes(row_id, "big")
    with suppress(DecodeError, IndexError):
        found = decode(KeyValue, row)
        is_deletion = bool(number & 1)
        is_in_place = is_deletion or found.mod_revision == number >> REVISION_SHIFT
        return len(row_id) == schema.NUMBER.size and found.key == key_of(row) and is_in_place
    return False


def _describe_row(row_id: bytes, row: bytes) -> str:
    text = f"an unreadable change at revision {int.from_bytes(row_id, 'big') >> REVISION_SHIFT}"
    with suppress(IndexError):
        key = key_of(row)[:SHOWN_KEY_BYTES].decode(errors="backslashreplace")
        return f"{text}, probably of the key {key!r}"
    return text


def _apply_log(scratch: Environment, wal_dir: Path, report: Salvaged) -> None:
    """Add the writes that the member had acknowledged, and not yet flushed to its store."""
    with closing(scratch.view()) as view:
        machine = load_machine(StoreView(view))[0]
        try:
            boot = force_alone(read_boot(read_log(wal_dir)[0], view, wal_dir)).boot
        except (LogError, OSError, UsageError, NotForceableError) as error:
            revision = machine.state.kv.revision
            report.dropped.append(
                f"any write after revision {revision}: the log is unusable ({error})"
            )
            return
        replica = Replica(RaftSettings(), boot, machine, seed=0)
        unflushed, number = machine.unflushed.take(), schema.encode_number
        if unflushed.is_anew:
            scratch.clear(Table.ROWS)
        rows: list[RowWrite] = [
            *((Table.ROWS, number(change.row_id), change.row) for change in unflushed.rows),
            *((Table.V2, number(node), row) for node, row in unflushed.v2.items()),
            *unflushed.others,
            *meta_rows(
                replica.views.applied_index,
                replica.views.applied_term,
                replica.views.encode_state(),
                machine,
            ),
        ]
    _write(scratch, iter(rows))


def _drop_history(scratch: Environment, report: Salvaged) -> None:
    current: dict[bytes, bytes] = {}
    old: list[bytes] = []
    with closing(scratch.view()) as view:
        report.revision = view.number(schema.META_REVISION)
        for row_id, row in view.scan(Table.ROWS):
            if former := current.pop(key_of(row), None):
                old.append(former)
            if row_id[-1] & 1:
                old.append(row_id)
            else:
                current[key_of(row)] = row_id
    _write(scratch, ((Table.ROWS, row_id, None) for row_id in old))
    compacted = (Table.META, schema.META_COMPACT_REVISION, schema.encode_number(report.revision))
    _write(scratch, iter([compacted]))
    report.keys = len(current)
    history = (
        f"the history before revision {report.revision} (old values and deletions: {len(old)})"
    )
    report.dropped.insert(0, history)
