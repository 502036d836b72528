"""A backend travels as a file of pages: whole, or not at all."""

from __future__ import annotations

import errno
import random
from collections.abc import Iterator
from contextlib import closing
from io import BytesIO
from pathlib import Path

import pytest

from raftkv.backend import limits
from raftkv.backend.environment import Environment, read_position
from raftkv.backend.errors import CorruptionError
from raftkv.backend.index_building import prepare_index
from raftkv.backend.key_index import read_state
from raftkv.backend.pages import export_pages, import_pages
from raftkv.backend.schema import Table
from tests.unit.raftkv.backend.test_key_index import row_of, write

ROWS = 3000


@pytest.fixture
def source(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Environment]:
    monkeypatch.setattr(limits, "ROWS_IN_MEMORY", 10)
    monkeypatch.setattr(limits, "PAGES_BYTES", 5000)
    environment = Environment(tmp_path / "source")
    chance = random.Random(1)
    write(environment, [row_of(chance, number) for number in range(1, ROWS + 1)], 7)
    prepare_index(environment)
    yield environment
    environment.close()


def save(environment: Environment, path: Path) -> None:
    with path.open("wb") as file:
        export_pages(environment, file)


def contents(environment: Environment) -> list[list[tuple[bytes, bytes]]]:
    with closing(environment.view()) as view:
        return [list(view.scan(table)) for table in Table]


def test_everything_comes_along_with_its_index(source: Environment, tmp_path: Path) -> None:
    save(source, tmp_path / "file")
    assert read_position(tmp_path / "file") == (7, 0)
    import_pages(tmp_path / "file", tmp_path / "target")
    with closing(Environment(tmp_path / "target")) as target:
        with closing(target.view()) as view:
            state = read_state(view)
        assert state is not None
        assert state.is_complete
        assert contents(target) == contents(source)
    assert not (tmp_path / "file").exists()


@pytest.mark.parametrize("damage", ["a byte", "the end", "all but a few bytes", "all"])
def test_damage_is_seen_before_anything_is_opened(
    damage: str, source: Environment, tmp_path: Path
) -> None:
    path = tmp_path / "file"
    save(source, path)
    data = path.read_bytes()
    broken = {
        "a byte": data[:9000] + bytes([data[9000] ^ 1]) + data[9001:],
        "the end": data[:-1],
        "all but a few bytes": data[:10],
        "all": b"",
    }
    path.write_bytes(broken[damage])
    with pytest.raises(CorruptionError, match="hash mismatch"):
        import_pages(path, tmp_path / "target")
    assert not (tmp_path / "target").exists()


def test_a_full_disk_ends_the_copy(source: Environment) -> None:
    class Full(BytesIO):
        def write(self, data: object) -> int:
            raise OSError(errno.ENOSPC, "full")

    with pytest.raises(OSError, match="full"):
        export_pages(source, Full())
    assert contents(source)[Table.ROWS], "the store can still be read"
