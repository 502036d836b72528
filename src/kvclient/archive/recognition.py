"""Whether a cluster has the history that a folder ends with.

The last revision alone does not tell: a heartbeat, or the last step of a script, is the same in a
cluster that was restored and written again. The keys that were written before it differ.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

from etcdwire import messages as m
from etcdwire.changes.rows import is_of_no_key, key_of, revision_of
from etcdwire.changes.segments import SegmentError, decode_segment, name_segment
from etcdwire.protobuf import decode
from kvclient.archive.errors import is_passing
from kvclient.archive.folder import list_spans, read_file
from kvclient.archive.histories import Evidence, Relation, compare_histories
from kvclient.errors import RequestError

if TYPE_CHECKING:
    from kvclient.client import Client

KEYS_MAX: Final = 256
"""Each is a call."""
SEGMENTS_MAX: Final = 1000
READ_BYTES_MAX: Final = 16 << 20
"""Of rows: no further segment is read once there were so many."""


def read_newest_keys(
    folder: Path, is_wanted: Callable[[bytes], bool] = lambda _: True, until: int = 0
) -> tuple[int, dict[bytes, m.KeyValue | None]]:
    """The last revision, and what the wanted keys that were written last are there; None if deleted.

    Nothing before a gap or a damaged segment counts: it may have been changed within that.
    ``until``: segments that end later are left out, as the caller does not use them.
    """
    used = (span for span in list_spans(folder) if not until or span.last <= until)
    spans = sorted(used, key=lambda span: span.last, reverse=True)[:SEGMENTS_MAX]
    last = end = spans[0].last if spans else 0
    keys: dict[bytes, m.KeyValue | None] = {}
    size = 0
    for span in spans:
        if span.last < end or size >= READ_BYTES_MAX:
            break
        try:
            rows = list(decode_segment(read_file(folder / name_segment(*span))).rows())
        except SegmentError:
            break
        for row in reversed(rows):
            size += len(row[1])
            if revision_of(row) > end or is_of_no_key(row[1]) or (key := key_of(row[1])) in keys:
                continue
            if not is_wanted(key):
                continue
            keys[key] = None if row[0] & 1 else decode(m.KeyValue, row[1])
            if len(keys) == KEYS_MAX:
                return last, keys
        end = min(end, span.first - 1)
    return last, keys


def has_other_keys(
    client: Client,
    folder: Path,
    is_wanted: Callable[[bytes], bool] = lambda _: True,
    until: int = 0,
) -> bool:
    """Whether one of the wanted keys that were archived last differs, unless that is compacted.

    Raises:
        Unavailable: the cluster does not answer.
        RequestError: it refuses for the moment.
    """
    return compare_keys(client, *read_newest_keys(folder, is_wanted, until)) is Relation.FORKED


def compare_keys(client: Client, last: int, keys: Mapping[bytes, m.KeyValue | None]) -> Relation:
    """Compare archived keys with the cluster's at a revision. Raises as ``has_other_keys`` does."""
    for key, row in keys.items():
        try:
            found = client.range(m.RangeRequest(key, revision=last)).kvs
        except RequestError as error:
            if is_passing(error):
                raise
            return Relation.UNKNOWN  # compacted, retired or denied: the next read reports it
        archived = Evidence(revision=last, content=[row] if row else [])
        if compare_histories(archived, Evidence(content=found)).is_forked:
            return Relation.FORKED
    return Relation.SAME if keys else Relation.UNKNOWN
