"""Reads what a repository holds, and puts it in order."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from etcdwire.data_classes import frozen
from kvbackup.errors import BackupError
from kvbackup.repository import layout
from kvbackup.repository.bases import Base
from kvbackup.repository.catalogue import Folders, list_bases
from kvbackup.repository.histories import read_cluster
from kvbackup.repository.layout import PLACE, SEQUENCE
from kvbackup.repository.order import LastWrite, Order, find_order
from kvbackup.repository.ownership import Survey
from kvbackup.repository.retention import Retention, select_bases
from kvbackup.storage.interface import Entry
from kvclient.archive.chain import find_end

Snapshots = Mapping[Entry, Mapping[str, str]]
"""Each with its metadata, if that was read."""


@frozen
class Inventory:
    """One look at a repository. Its lists have the latest first."""

    snapshots: list[Entry]
    bases: list[Base]
    folders: Folders
    order: Order
    recorded: Mapping[str, int]
    """The writers' record of the order."""

    @property
    def ids(self) -> list[str]:
        return [one.name for one in self.snapshots]

    @property
    def revisions(self) -> dict[str, int]:
        """The highest known revision of each history, even if its objects have expired."""
        ends = self.order.ends
        return {
            one: max(ends[one], self.recorded.get(one, 0))
            for one in self.order.sort_histories(ends)
        }


def read_snapshots(
    survey: Survey, folder: str, folders: Folders, retention: Retention, now_s: int, named: str
) -> Snapshots:
    """Return a repository's snapshots, and a named one.

    There may be thousands of manual ones, and metadata costs a request. So it is read only for those that
    are recent by either clock, or that some changes may need.
    """
    owners = survey.find_owners()
    listed = [one for one, owner in owners.items() if owner == folder or one.name == named]
    stored = sorted(listed, key=lambda one: one.modified_at, reverse=True)[: retention.count]
    wanted = select_bases([one.name for one in listed], folder, retention, now_s)
    wanted |= {named, *(one.name for one in stored)}
    unseen = {history for history in folders if folders[history]}
    found: dict[Entry, Mapping[str, str]] = {one: {} for one in listed}
    for one in listed:
        if unseen or one.name in wanted or one.name.rpartition("/")[0] != folder:
            try:
                found[one] = survey.read_metadata(one.name)
            except BackupError:  # our access key may not read a file that somebody else has added
                if one.name == named or layout.parse_dated(one.name, folder):
                    raise
            if layout.is_dated(one.name):
                unseen.discard(found[one].get(PLACE, "").partition("/")[0])
    return found


def make_inventory(
    snapshots: Snapshots,
    folders: Folders,
    recorded: Mapping[str, int],
    date_segment: Callable[[str], LastWrite],
    running: str | None,
) -> Inventory:
    """See ``find_order`` for the last three arguments."""
    entries = {one.name: one for one in snapshots}
    places = ((one, metadata.get(PLACE, "")) for one, metadata in snapshots.items())
    bases, folders = list_bases(places, folders)
    ends = {history: find_end(segments) for history, segments in folders.items()}
    for at, base in enumerate(bases):
        ends[base.history] = max(ends[base.history], base.revision, base.last_revision)
        if (sequence := snapshots[entries[base.snapshot_id]].get(SEQUENCE, "")).isdecimal():
            bases[at] = replace(base, recorded_sequence=int(sequence))
    order = find_order(ends, recorded, partial(_date, bases, folders, date_segment), running)
    ordered = [entries[one] for one in order.sort_ids(entries, bases)]
    return Inventory(ordered, order.sort_bases(bases), folders, order, recorded)


def _date(
    bases: Sequence[Base], folders: Folders, date_segment: Callable[[str], LastWrite], cluster: str
) -> LastWrite:
    """Date a cluster by its latest snapshot, and by the last segment of each history."""
    writes = [
        LastWrite(second, base.made_at)
        for base in bases
        if base.cluster == cluster and (second := layout.read_second(base.snapshot_id))
    ][:1]
    for history, segments in folders.items():
        if segments and read_cluster(history) == cluster:
            writes.append(date_segment(segments[max(segments, key=lambda span: span.last)]))
    return LastWrite(
        max((one.written_s for one in writes), default=0),
        max((one.stored_at for one in writes), default=""),
    )
