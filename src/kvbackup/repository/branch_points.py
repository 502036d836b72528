"""What writers have recorded about the points at which histories part. Pure.

| object in `changes/writers` | meaning |
|---|---|
| `begun-v1/HISTORY/REVISION` | The history exists, and its archive continues from that revision. |
| `begun-v1/HISTORY/REVISION-guess` | The same, but nothing proved that the cluster had forked. |
| `abandoned-v1/HISTORY/POINT-END` | The cluster was at POINT, and lacked the history's revision END. |

The names say everything, so a listing reads them, no key is needed, and none is ever replaced.
Releases before 0.6 ignore them.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from etcdwire.changes.segments import Span
from kvbackup.repository.histories import parse_history
from kvclient.archive.chain import find_chain, find_end

_START: Final = re.compile(r"begun-v1/([^/]+)/([0-9]{1,20})(-guess)?")
_LOSS: Final = re.compile(r"abandoned-v1/([^/]+)/([0-9]{1,20})-([0-9]{1,20})")


class Start(NamedTuple):
    """Where a history begins."""

    revision: int
    is_guess: bool = False


class Loss(NamedTuple):
    """The changes of a history after `point` are abandoned: up to `end`, and all that follow those."""

    point: int
    end: int


class BranchPoints(NamedTuple):
    """All records of a repository, by history."""

    starts: Mapping[str, Start]
    losses: Mapping[str, list[Loss]]

    def is_abandoned(self, history: str, segments: Iterable[Span], after: int, end: int) -> bool:
        """Whether all revisions of a history are abandoned, from after one up to its end.

        Those behind a gap may not be: an archiver skips a compaction without comparing anything.
        """
        spans = list(segments)
        return any(
            loss.point <= after and end <= max(loss.end, find_end(find_chain(spans, loss.end)))
            for loss in self.losses.get(history, ())
        )


def name_start(history: str, start: Start) -> str:
    return f"begun-v1/{history}/{start.revision}{'-guess' if start.is_guess else ''}"


def name_loss(history: str, loss: Loss) -> str:
    return f"abandoned-v1/{history}/{loss.point}-{loss.end}"


def parse_branch_points(names: Iterable[str], folder: str) -> BranchPoints:
    """Return the records in a folder. If two writers began a history, a proof outranks a guess."""
    starts: dict[str, Start] = {}
    losses: dict[str, list[Loss]] = {}
    prefix = f"{folder}/"
    for name in (one.removeprefix(prefix) for one in names if one.startswith(prefix)):
        if (match := _START.fullmatch(name)) and parse_history(match[1]):
            start = Start(int(match[2]), bool(match[3]))
            both = (start, starts.get(match[1], start))
            starts[match[1]] = min(both, key=lambda one: (one.is_guess, one.revision))
        elif match := _LOSS.fullmatch(name):
            losses.setdefault(match[1], []).append(Loss(int(match[2]), int(match[3])))
    return BranchPoints(starts, losses)
