"""Finds the repository of each snapshot. Repositories may be nested, and may have any name.

| snapshot | repository |
|---|---|
| as it was written | the one that its folder and its metadata name |
| in `daily/` and the like, without that metadata | the folder that has its cluster's changes |
| renamed | the nearest one at or above it |
"""

from collections.abc import Mapping
from contextlib import suppress

from kvbackup.errors import BackupError, DeniedError
from kvbackup.repository import layout
from kvbackup.repository.catalogue import group_segments
from kvbackup.repository.histories import read_cluster
from kvbackup.repository.layout import CHANGES, ORIGIN, PLACE, Kind
from kvbackup.storage.interface import Entry, Storage


def list_snapshots(storage: Storage, folder: str = "") -> list[Entry]:
    """Return the snapshots of all repositories below a folder, the latest name first."""
    found = [one for one in storage.list_objects(folder, CHANGES) if layout.is_snapshot(one.name)]
    return sorted(found, key=lambda entry: entry.name.rpartition("/")[2], reverse=True)


class Survey:
    """One look at a folder of a storage. It repeats no request."""

    def __init__(self, storage: Storage, folder: str) -> None:
        self._storage = storage
        self._folder = folder
        self._metadata: dict[str, Mapping[str, str]] = {}
        self._clusters: dict[str, set[str]] = {}

    def read_metadata(self, snapshot_id: str) -> Mapping[str, str]:
        if snapshot_id not in self._metadata:
            self._metadata[snapshot_id] = self._storage.read_metadata(snapshot_id)
        return self._metadata[snapshot_id]

    def list_clusters(self, folder: str) -> set[str]:
        """Return the clusters that have changes in a folder. Our credentials may end below it."""
        if folder not in self._clusters:
            changes, names = layout.join(folder, CHANGES), []
            with suppress(DeniedError):
                names = [entry.name for entry in self._storage.list_objects(changes)]
            self._clusters[folder] = set(map(read_cluster, group_segments(names, changes)))
        return self._clusters[folder]

    def find_owners(self) -> dict[Entry, str]:
        """Return each snapshot below the folder, the latest name first, with its repository."""
        homes = {
            one: self.find_home(one.name) for one in list_snapshots(self._storage, self._folder)
        }
        known = {home for one, home in homes.items() if layout.is_dated(one.name)}

        def find_owner(home: str) -> str:
            above = (one for one in _list_upwards(home) if len(one) >= len(self._folder))
            return next((one for one in above if one in known or self.list_clusters(one)), home)

        return {one: find_owner(home) for one, home in homes.items()}

    def find_home(self, snapshot_id: str) -> str:
        """Return the repository that would have written a snapshot where it is."""
        inner, outer = snapshot_id.rpartition("/")[0], layout.find_folder(snapshot_id)
        if inner == outer:
            return inner
        try:
            metadata = self.read_metadata(snapshot_id)
        except BackupError as error:
            is_near = self._folder in (inner, outer) and layout.is_dated(snapshot_id)
            if is_near and not isinstance(error, DeniedError):
                raise
            metadata = {}
        if origin := _find_origin(snapshot_id, metadata):
            return origin
        cluster = read_cluster(metadata.get(PLACE, "").partition("/")[0])
        if cluster in self.list_clusters(inner):
            return inner
        is_asked_for = inner == self._folder and cluster not in self.list_clusters(outer)
        return inner if is_asked_for else outer


def list_repositories(storage: Storage, folder: str, *, nested: bool = False) -> list[str]:
    """Return the repositories at or below a folder; those within another one only if ``nested``."""
    survey = Survey(storage, folder)
    found = set(survey.find_owners().values())
    if found and folder not in found and survey.list_clusters(folder):
        found.add(folder)  # it has lost its snapshots, and no neighbour may stand in for it
    if folder in found:
        found = {one for one in found if len(one) >= len(folder)}
    return sorted(one for one in found if nested or found.isdisjoint(_list_upwards(one)[1:]))


def find_repository(storage: Storage, snapshot_id: str) -> str:
    """Return the folder of a snapshot's repository. It may have been moved to a subfolder."""
    survey = Survey(storage, "")
    if origin := _find_origin(snapshot_id, survey.read_metadata(snapshot_id)):
        return origin
    home = survey.find_home(snapshot_id)
    return next((one for one in _list_upwards(home) if survey.list_clusters(one)), home)


def _find_origin(snapshot_id: str, metadata: Mapping[str, str]) -> str:
    """Return the repository of a snapshot whose metadata fits its folder; otherwise nothing."""
    parent = snapshot_id.rpartition("/")[0]
    for kind in Kind:
        folder = parent.rpartition("/")[0] if kind.value else parent
        is_in_place = layout.join(folder, kind.value) == parent
        if is_in_place and metadata.get(ORIGIN) == layout.format_origin(folder, kind):
            return folder
    return ""


def _list_upwards(folder: str) -> list[str]:
    parts = folder.split("/")
    return ["/".join(parts[:count]) for count in range(len(parts), 0, -1)]
