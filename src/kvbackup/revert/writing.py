"""Compares a range of keys with its earlier state, and writes that state back."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import field
from itertools import islice

from etcdwire import messages as m
from etcdwire.data_classes import changeable
from etcdwire.errors import Code
from kvbackup.errors import BackupError
from kvbackup.progress import Meter
from kvbackup.revert.difference import (
    TXN_OPERATIONS_MAX,
    Change,
    build_txn,
    compare,
    find_overtaken,
    split,
)
from kvbackup.revert.live_history import is_too_large, list_keys, read_header, read_rows
from kvbackup.revert.states import Past
from kvclient import Client, RequestError


class FutureRevisionError(BackupError):
    """The cluster has not reached that revision."""


@changeable
class Revert:
    """One way back. It overwrites nothing that was written after it had looked."""

    client: Client
    revision: int
    past: Past
    operations_max: int = TXN_OPERATIONS_MAX
    ignore_lease: bool = False
    report: Callable[[bytes, str], None] = field(default=lambda _, __: None)
    """Hears of each key that is skipped or written without its lease, and why."""
    meter: Meter = field(default_factory=Meter)
    lease_option: str = "ignore_lease"
    """What the front end calls that option."""
    written_count: int = 0
    """If ``write`` fails, its last transaction may have succeeded as well."""
    left: set[bytes] = field(default_factory=set)
    """Keys that differ and are not written."""
    _ended: set[bytes] = field(default_factory=set)
    """Keys whose lease has ended, as was reported."""

    def find_changes(self, key: bytes, end: bytes) -> list[Change]:
        """What differs in a range. Values are read only for keys that were written since.

        Raises:
            FutureRevisionError: there is no such revision yet.
        """
        now = read_header(self.client, key).revision
        if self.revision > now and self.past.is_live_history:
            raise FutureRevisionError(
                f"revision {self.revision} is in the future: the last one is {now}"
            )
        for unknown in sorted(self.past.unknown):
            self._leave(unknown, "what it was then is older than the archive")
        old = self.past.list_keys(key, end)
        new = list_keys(self.client, key, end, now)
        written = list(
            compare(
                old,
                self.meter.count_items(new, "keys compared"),
                trusts_revisions=self.past.is_live_history,
            )
        )
        changes: list[Change] = []
        for part in self._parts(
            self.meter.count_items(written, f"of {len(written)} values compared")
        ):
            before = self._read_old(part)
            in_both = [
                change.key for change in part if change.key in before and change.new_revision
            ]
            after = read_rows(self.client, in_both, now)
            changes += [
                change
                for change in part
                if change.key not in self.left
                and not _is_same(before.get(change.key), after.get(change.key))
            ]
        return changes

    def write(self, changes: Sequence[Change]) -> None:
        """Write the old state back."""
        for part in self._parts(
            self.meter.count_items(changes, f"of {len(changes)} keys written")
        ):
            old = self._read_old(part)
            for fitting in split(part, old):
                self.written_count += self._write_together(fitting, old)

    def _write_together(self, changes: Sequence[Change], old: Mapping[bytes, m.KeyValue]) -> int:
        """Write in one transaction what nobody has changed meanwhile; return the number of keys."""
        while changes := [change for change in changes if change.key not in self.left]:
            try:
                answer = self.client.txn(build_txn(changes, old))
            except RequestError as error:
                if is_too_large(error):
                    return self._write_apart(changes, old)
                if error.code != Code.NOT_FOUND or not self._drop_ended_leases(old.values()):
                    raise
                continue  # a lease has ended since the old rows were read
            if answer.succeeded:
                return len(changes)
            for key in find_overtaken(changes, answer):
                self._leave(key, "it was changed meanwhile")
        return 0

    def _write_apart(self, changes: Sequence[Change], old: Mapping[bytes, m.KeyValue]) -> int:
        """Write in halves what the server finds too large; a put alone was smaller than this is."""
        if len(changes) == 1:
            self._leave(changes[0].key, "a transaction with it is larger than --max-request-bytes")
            return 0
        half = len(changes) // 2
        return sum(self._write_together(part, old) for part in (changes[:half], changes[half:]))

    def _parts(self, changes: Iterable[Change]) -> Iterator[list[Change]]:
        remaining = iter(changes)
        while part := list(islice(remaining, self.operations_max)):
            yield part

    def _read_old(self, changes: Sequence[Change]) -> dict[bytes, m.KeyValue]:
        keys = [change.key for change in changes if change.old_revision]
        old = self.past.read_rows(keys)
        self._drop_ended_leases(old.values())
        return old

    def _drop_ended_leases(self, rows: Iterable[m.KeyValue]) -> bool:
        """Take leases that have ended from old rows, and report their keys; whether there were any."""
        with_lease = [row for row in rows if row.lease]
        leases = {row.lease for row in with_lease}
        ended = {lease for lease in leases if self.client.lease_time_to_live(lease) is None}
        for row in with_lease:
            if row.lease not in ended:
                continue
            reason = f"its lease {row.lease:016x} has ended"
            row.lease = 0
            if not self.ignore_lease:
                self._leave(row.key, f"{reason} ({self.lease_option} writes it without one)")
            elif row.key not in self._ended:
                self._ended.add(row.key)
                self.report(row.key, f"written without a lease: {reason}")
        return bool(ended)

    def _leave(self, key: bytes, reason: str) -> None:
        self.left.add(key)
        self.report(key, f"left as it is: {reason}")


def _is_same(before: m.KeyValue | None, after: m.KeyValue | None) -> bool:
    return (
        before is not None
        and after is not None
        and (before.value, before.lease) == (after.value, after.lease)
    )
