"""Deletes what has expired in a repository. ``retention`` decides what that is."""

from collections.abc import Callable
from contextlib import suppress

from kvbackup.errors import (
    ColdError,
)
from kvbackup.repository import catalogue, layout
from kvbackup.repository.histories import (
    read_cluster,
)
from kvbackup.repository.reading import Reader
from kvbackup.repository.retention import (
    Retention,
    find_window_end,
    list_expired_segments,
    list_expired_snapshots,
    select_needed,
)


class Pruner(Reader):
    """Deletes snapshots and segments."""

    def prune_snapshots(
        self, newest_id: str, retention: Retention, report: Callable[[str], None] = lambda _: None
    ) -> list[str]:
        """Delete the snapshots that have expired with a new one. Report each ID, and return all."""
        continued = self.list_continued(retention) if retention.window_s else []

        def is_covered(earlier: str, later: str) -> bool:
            cover = catalogue.find_cover(continued, earlier, later)
            with suppress(ColdError):  # in doubt both stay
                return cover is not None and self.has_key(cover) and self._opens(later)
            return False

        found = self._take_inventory(retention)
        expired = list_expired_snapshots(
            found.ids, self.folder, newest_id, retention, is_covered, bases=found.bases
        )
        now_s = find_window_end(found.bases, layout.read_second(newest_id))
        needed = select_needed(found.bases, found.folders, retention, now_s)
        expired = [one for one in expired if one not in needed]
        for snapshot_id in expired:
            self._storage.delete([snapshot_id])
            report(snapshot_id)
        return expired

    def prune_segments(self, present: str, retention: Retention) -> list[str]:
        """Delete and return the segments that no kept snapshot needs. ``present``: the cluster's history."""
        found = self._take_inventory(retention, running=read_cluster(present))
        bases = self._list_bases(found, retention)
        expired = list_expired_segments(bases, found.folders, present, self.branch_points.losses)
        self._storage.delete(expired)
        return expired
