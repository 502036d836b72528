"""Verification of an archive: every segment is read and followed."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from etcdwire.changes.segments import SegmentError, Span, decode_segment, name_segment
from etcdwire.data_classes import frozen
from kvclient.archive.errors import ArchiveError
from kvclient.archive.folder import History, list_spans, read_file


@frozen
class Verified:
    """What a folder has."""

    runs: tuple[Span, ...]
    """Revisions without a gap, the oldest first."""
    damaged: tuple[tuple[str, str], ...]
    """Files that do not count, and what is wrong with each."""
    foreign: tuple[str, ...] = ()
    """Where files do not fit together although their names do."""


def verify(folder: Path, report: Callable[[int], None] = lambda _: None) -> Verified:
    """Read all segments; ``report`` gets the number of those that were read.

    Raises:
        ArchiveError: there are none, or they are of several clusters.
        OSError: a file cannot be read.
    """
    runs: list[Span] = []
    damaged = []
    spans = list_spans(folder)
    if not spans:
        raise ArchiveError(f"{folder} has no segments of changes: the first follows a write")
    for count, span in enumerate(spans, 1):
        name = name_segment(*span)
        try:
            header = decode_segment(read_file(folder / name)).header
            if Span(header.first, header.last) != span:
                raise SegmentError("was renamed")  # noqa: TRY301 - one place says what is wrong
        except SegmentError as error:
            damaged.append((name, str(error)))
        else:
            runs = _join(runs, span)
        report(count)
    return Verified(tuple(runs), tuple(damaged), tuple(_find_foreign(folder, runs)))


def _join(runs: list[Span], span: Span) -> list[Span]:
    """Add a segment; they come by their first revision."""
    if runs and span.first <= runs[-1].last + 1:
        return [*runs[:-1], Span(runs[-1].first, max(runs[-1].last, span.last))]
    return [*runs, span]


def _find_foreign(folder: Path, runs: list[Span]) -> list[str]:
    """Follow each run as a restore does, which compares where segments overlap."""
    found = []
    for run in runs:
        try:
            for _ in History(folder, run.first).rows(run.last):
                pass
        except ArchiveError as error:
            found.append(str(error))
    return found
