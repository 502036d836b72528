"""Decides which snapshots and segments a repository keeps. Pure.

A count keeps the newest snapshots. A recovery window keeps more: everything that a restore to any time
within it needs, as in pgBackRest and Barman. Daily and triggered snapshots never displace the others, so
they cannot shorten the range that can be restored.
"""

import math
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Final

from etcdwire.data_classes import frozen
from kvbackup.repository.bases import Base
from kvbackup.repository.catalogue import Folders, may_need
from kvbackup.repository.histories import find_end_s, find_root, has_branch_point, is_before
from kvbackup.repository.layout import Dated, Kind, is_dated, parse_dated, read_second

DAY_S: Final = 86_400
WEEK_S: Final = 7 * DAY_S
DAILY_FOR_S: Final = 14 * DAY_S
"""Within a window, one snapshot a day stays for so long. After that, one a week stays."""
WINDOW_MAX_S: Final = 3650 * DAY_S
JUMP_S: Final = 2 * DAY_S
"""A longer time since the previous snapshot may come from a wrong clock."""
_WINDOW: Final = re.compile(r"([0-9]{1,9})([hdw])")
_UNIT_S: Final = {"h": 3600, "d": DAY_S, "w": WEEK_S}
_AUTOMATIC: Final = (Kind.DAILY, Kind.TRIGGERED)


@frozen
class Retention:
    """How much a repository keeps."""

    count: int
    window_s: int = 0
    """The recovery window; 0 for none."""
    keeps_other_clusters: bool = True
    """Whether the last state of every cluster stays, however old it is."""


def parse_window(text: str) -> int:
    """Return the seconds of a recovery window such as ``30d``; 0 for an empty text.

    Raises:
        ValueError: says how to write it.
    """
    match = _WINDOW.fullmatch(text)
    window_s = int(match[1]) * _UNIT_S[match[2]] if match else 0
    if text and not 0 < window_s <= WINDOW_MAX_S:
        raise ValueError(f"{text!r} is not a time from 1h to 3650d, such as 36h, 30d or 8w")
    return window_s


def list_expired_snapshots(
    ids: Iterable[str],
    folder: str,
    newest_id: str,
    retention: Retention,
    is_covered: Callable[[str, str], bool] = lambda _, __: False,
    *,
    bases: Sequence[Base] = (),
) -> list[str]:
    """Return the snapshots to delete after a new one. Manual and renamed snapshots always stay.

    So do snapshots that come after the new one in the order.

    Args:
        ids: all snapshots.
        folder: of the repository.
        newest_id: the snapshot that was just taken.
        retention: what to keep.
        is_covered: whether the first of two snapshots, with its changes, can replace the second.
        bases: those with a place. With any, both lists have the latest first; otherwise names decide.
    """
    newest = parse_dated(newest_id, folder)
    if newest is None:
        return []
    listed = _parse(list(ids), folder)
    if bases:
        listed = listed[: listed.index(newest) + 1] if newest in listed else []
    else:
        listed = sorted(one for one in listed if one <= newest)
    dated = [one for one in listed if one.kind is not Kind.MANUAL]
    ranks = _rank(dated)
    limits = dict.fromkeys(_AUTOMATIC, _find_limit(ranks, retention, Kind.SCHEDULED, Kind.DAILY))
    is_scheduled = newest.kind is Kind.SCHEDULED  # no other kind displaces a scheduled one
    limits[Kind.SCHEDULED] = _find_limit(ranks, retention, Kind.SCHEDULED) if is_scheduled else 0
    expired = {one for one in dated if ranks[one] < limits[one.kind]}
    if retention.window_s:
        now_s = find_window_end(bases, newest.second)
        inside = _list_window(dated, now_s, retention)
        expired.difference_update(_thin(inside, expired, now_s, is_covered))
    return [one.snapshot_id for one in dated if one in expired]


def _thin(
    dated: Sequence[Dated], expired: set[Dated], now_s: int, is_covered: Callable[[str, str], bool]
) -> list[Dated]:
    """Keep the first snapshot of each day or week, and each that no earlier one can replace."""
    kept: list[Dated] = []
    for one in dated:
        period_s = DAY_S if now_s - one.second < DAILY_FOR_S else WEEK_S
        is_first = not kept or kept[-1].second // period_s != one.second // period_s
        if is_first or one not in expired or not is_covered(kept[-1].snapshot_id, one.snapshot_id):
            kept.append(one)
    return kept


def select_bases(ids: Sequence[str], folder: str, retention: Retention, now_s: int) -> set[str]:
    """Return the snapshots whose changes are kept. ``ids`` has the newest first.

    A file that somebody else has added takes no snapshot's place.
    """
    dated = _parse(ids, folder)
    ranks = _rank(dated)
    automatic = {one.snapshot_id for one in dated if one.kind in _AUTOMATIC}
    others = sorted((one for one in ids if one not in automatic), key=is_dated, reverse=True)
    own_limit = _find_limit(ranks, retention, Kind.MANUAL, Kind.SCHEDULED)
    limit = _find_limit(ranks, retention, Kind.MANUAL, Kind.SCHEDULED, Kind.DAILY)
    kept = [one for one in dated if ranks[one] >= (limit if one.kind in _AUTOMATIC else own_limit)]
    if retention.window_s:
        kept += _list_window(dated, now_s, retention)
        # A manual snapshot may have no place, and its owner may delete it.
        kept += _list_window(
            [one for one in dated if one.kind is not Kind.MANUAL], now_s, retention
        )
    return {*others[: retention.count], *(one.snapshot_id for one in kept)}


def select_last_bases(bases: Sequence[Base], folders: Folders) -> set[str]:
    """Return the snapshot that each cluster's last state needs. ``bases`` has the newest first.

    That is not its newest one if a rebuild has lost some of that one's changes.
    """
    last: dict[str, str] = {}
    for history in sorted(folders, key=lambda history: find_end_s(history, folders) or math.inf):
        own = (base.snapshot_id for base in bases if base.is_part_of(history, folders))
        if newest := next(filter(is_dated, own), ""):
            last[find_root(history, folders)] = newest
    return set(last.values())


def select_window_bases(bases: Sequence[Base], folders: Folders, start_s: int) -> set[str]:
    """Return the last snapshot before a window, for each history that may reach into it.

    Names alone do not tell: a later one may have no place, or changes that a rebuild has lost.
    """
    before = [base for base in bases if 0 < read_second(base.snapshot_id) < start_s]
    found = set()
    for history in folders:
        if not 0 < find_end_s(history, folders) < start_s:
            found.update(
                [one.snapshot_id for one in before if one.is_part_of(history, folders)][:1]
            )
    return found


def select_needed(
    bases: Sequence[Base], folders: Folders, retention: Retention, now_s: int
) -> set[str]:
    """Return the snapshots that stay because of their place in a history, whatever their age."""
    needed = select_last_bases(bases, folders) if retention.keeps_other_clusters else set()
    if retention.window_s:
        own = [
            one
            for one in bases
            if retention.keeps_other_clusters or one.cluster == bases[0].cluster
        ]
        needed |= select_window_bases(own, folders, now_s - retention.window_s)
    return needed


def list_expired_segments(
    bases: Sequence[Base], folders: Folders, present: str, abandoned: Collection[str] = ()
) -> list[str]:
    """Return the segments that no base needs. The present history keeps all while it has no base."""

    def may_be_same(earlier: str, later: str) -> bool:
        """Whether a restore may borrow the changes of one for the other; see ``accounting``."""
        has_ended = earlier in abandoned or has_branch_point(earlier, folders)
        return is_before(earlier, later) and not has_ended

    expired: list[str] = []
    for history, segments in folders.items():
        needed = [base.revision for base in bases if may_need(base, history, folders)]
        if not needed:
            needed = [base.revision for base in bases if may_be_same(base.history, history)]
            needed += [0] if history == present else []
        needed += (base.revision for base in bases if may_be_same(history, base.history))
        first = min(needed, default=math.inf)
        expired += (name for span, name in segments.items() if span.last < first)
    return expired


def find_window_end(bases: Sequence[Base], now_s: int) -> int:
    """Return the time from which a recovery window counts back. ``bases`` has the latest first.

    A jump of the clock counts only after two snapshots, because one wrong time would empty the window.
    """
    seconds = [second for one in bases if (second := read_second(one.snapshot_id))]
    steps = pairwise([now_s, *seconds[:2]])
    return min([now_s, *(before for after, before in steps if after - before > JUMP_S)])


def _parse(ids: Sequence[str], folder: str) -> list[Dated]:
    """Return the dated snapshots in reverse: the earliest first."""
    return list(filter(None, (parse_dated(one, folder) for one in reversed(ids))))


def _rank(dated: Sequence[Dated]) -> dict[Dated, int]:
    """Number snapshots in their order. A copy shares the number of its original."""
    by_second = {one.second: number for number, one in enumerate(dated)}
    return {one: by_second[one.second] for one in dated}


def _find_limit(ranks: Mapping[Dated, int], retention: Retention, *kinds: Kind) -> int:
    """Return the rank of the earliest snapshot that the count keeps; 0 while there are fewer."""
    counted = sorted({rank for one, rank in ranks.items() if one.kind in kinds})
    return counted[-retention.count] if len(counted) >= retention.count else 0


def _list_window(dated: Sequence[Dated], now_s: int, retention: Retention) -> Sequence[Dated]:
    """Return the last snapshot that is certainly before a window, and all later ones.

    A time in the future proves nothing. Neither does one that is earlier than its predecessor's.
    """
    first = peak_s = 0
    for at, one in enumerate(dated):
        if peak_s <= one.second <= now_s:
            if one.second >= now_s - retention.window_s:
                break
            first, peak_s = at, one.second
    return dated[first:]
