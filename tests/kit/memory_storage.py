"""A storage in memory, with what tests need to arrange and inspect a repository."""

from collections.abc import Iterable, Iterator, Mapping

from kvbackup.errors import BackupError
from kvbackup.repository.layout import LINEAGE, SEQUENCE
from kvbackup.storage.interface import Entry


class FakeStore:
    """While `problem` is set, it refuses writes."""

    def __init__(self) -> None:
        self.objects: dict[str, bytes] = {}
        self.problem = ""
        self.places: dict[str, str] = {}
        self.origins: dict[str, str] = {}
        self.sequences: dict[str, str] = {}
        self.lineages: dict[str, str] = {}
        self.made: dict[str, str] = {}

    def list_objects(self, folder: str, skipped: str = "") -> list[Entry]:
        prefix = f"{folder}/" if folder else ""
        return [
            Entry(name, len(data), self.made.get(name, "2026-01-02"))
            for name, data in sorted(self.objects.items(), reverse=bool(skipped))
            if name.startswith(prefix)
            and not (skipped and f"/{skipped}/" in f"/{name.removeprefix(prefix)}")
        ]

    def list_names(self, folder: str) -> list[str]:
        return [entry.name.removeprefix(f"{folder}/") for entry in self.list_objects(folder)]

    def read(self, name: str) -> Iterator[bytes]:
        yield from (data for _, data in FakeStore.read_many(self, [name]))

    def read_many(self, names: Iterable[str], size_bytes: int = 0) -> Iterator[tuple[str, bytes]]:
        for name in names:
            if name not in self.objects:
                raise BackupError(f"there is no such snapshot or segment, {name}")
            yield name, self.objects[name][: size_bytes or None]

    def read_metadata(self, name: str) -> dict[str, str]:
        found = {"place": self.places.get(name), "origin": self.origins.get(name)}
        found[SEQUENCE] = self.sequences.get(name)
        found[LINEAGE] = self.lineages.get(name)
        return {key: value for key, value in found.items() if value}

    def write(self, name: str, data: bytes) -> None:
        if self.problem:
            raise BackupError(self.problem)
        self.objects[name] = data

    def upload(
        self, name: str, pieces: Iterable[bytes], size_bytes: int, metadata: Mapping[str, str]
    ) -> None:
        self.write(name, b"".join(pieces))
        assert len(self.objects[name]) == size_bytes
        self.places[name] = metadata.get("place", "")
        self.origins[name] = metadata.get("origin", "")
        self.sequences[name] = metadata.get(SEQUENCE, "")
        self.lineages[name] = metadata.get(LINEAGE, "")

    def delete(self, names: Iterable[str]) -> None:
        for name in names:
            self.objects.pop(name, None)
