"""Damage to LMDB's own structures, which leaves the checksums of the rows intact."""

import hashlib
import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from raftkv.backend import limits, schema
from raftkv.backend.checking import check_everything, check_tables
from raftkv.backend.environment import Environment
from raftkv.backend.errors import CorruptionError
from raftkv.backend.page_check import check_pages
from raftkv.backend.schema import Table
from raftkv.backend.twin import Twin
from raftkv.snapshot.between_members import spool_file, spool_pages, unpack_file
from raftkv.snapshot.export import reading
from tests.kit.bit_flips import Parts, flip, misdirect_lookups, select_former_commit
from tests.kit.sweeps import SWEEP

number = schema.encode_number
ROWS = [(number(key), bytes(200)) for key in range(200)]


@pytest.fixture
def store(tmp_path):
    with closing(Environment(tmp_path / "store")) as environment:
        environment.append_rows(Table.ROWS, ROWS)
        environment.commit()
    return tmp_path / "store"


@pytest.mark.parametrize("spool", [spool_file, spool_pages])
def test_rows_that_lookups_miss_are_never_sent_to_a_peer(store, spool):
    misdirect_lookups(store / "data.mdb")
    with reading(store) as view:
        assert check_tables(view) == {}
        assert view.get(Table.ROWS, ROWS[-1][0]) is None
    with pytest.raises(CorruptionError, match="a lookup would miss"):
        spool(store, store / "snapshot")


def test_they_are_refused_if_an_older_release_sends_them(store):
    misdirect_lookups(store / "data.mdb")
    pages = (store / "data.mdb").read_bytes()
    (store / "snapshot").write_bytes(pages + hashlib.sha256(pages).digest())
    with pytest.raises(CorruptionError, match="a lookup would miss"):
        unpack_file(store / "snapshot", store / "unpacked")


def test_a_deletion_does_not_pass_over_them(store):
    misdirect_lookups(store / "data.mdb")
    with (
        closing(Environment(store)) as environment,
        pytest.raises(CorruptionError, match="lookup"),
    ):
        environment.write_rows([(Table.ROWS, ROWS[-1][0], None)])


def test_a_defragmentation_does_not_pass_over_them(store, monkeypatch):
    monkeypatch.setattr(limits, "SLICE_ROWS", 3)
    path = store / "data.mdb"
    key = next(
        one for one in Parts(path).ranges["rows branch key"] if path.read_bytes()[one[-1]] & 8
    )
    flip(path, key[-1] * 8 + 3)
    with closing(Environment(store)) as original, closing(Twin(original, store / "twin")) as twin:

        def copy():
            while not twin.is_complete:
                twin.copy_slice()

        with pytest.raises(CorruptionError, match="lookup"):
            copy()


def test_the_former_commit_of_a_defragmented_store_is_whole(store, monkeypatch):
    """A partial copy has the applied index of the whole one, so the log would not complete it."""
    monkeypatch.setattr(limits, "SLICE_ROWS", 30)
    monkeypatch.setattr(limits, "COMMIT_EVERY_BYTES", 20_000)
    with closing(Environment(store)) as original, closing(Twin(original, store / "twin")) as twin:
        while not twin.is_complete:
            twin.copy_slice()
        twin.commit()
    select_former_commit(store / "twin/data.mdb")
    with reading(store / "twin") as view:
        check_everything(store / "twin", view)
        assert list(view.scan(Table.ROWS)) == ROWS


def churn(environment, chance, commits):
    """Grow, shrink and empty tables with rows of all sizes."""
    for _ in range(commits):
        table, deleting = chance.choice([Table.ROWS, Table.AUTH]), chance.choice([0, 0.3, 1])
        for _ in range(chance.choice([1, 10, 1000])):
            key = chance.randrange(400)
            value = bytes(chance.choice([0, 7, 300, 1500, 5000, 13000]))
            row = number(key) + bytes(key), None if chance.random() < deleting else value
            environment.write_rows([(table, *row)])
        if chance.random() < 0.05:
            environment.clear(table)
        environment.commit()


@pytest.mark.parametrize("seed", range(SWEEP))
def test_nothing_that_lmdb_writes_is_called_damage(store, seed):
    chance = random.Random(seed)
    with closing(Environment(store)) as environment, ThreadPoolExecutor(1) as threads:
        for _ in range(30):
            churn(environment, chance, 1)
            check_pages(store)
        writing = threads.submit(churn, environment, chance, 15)
        while not writing.done():
            with closing(environment.view()):
                check_pages(store)
        writing.result()
    spool_pages(store, store / "snapshot")
    unpack_file(store / "snapshot", store / "unpacked")
    with reading(store / "unpacked") as view:
        assert check_everything(store / "unpacked", view) == {}


@pytest.mark.long
def test_a_flip_in_a_long_list_of_free_pages_is_found_or_harmless(store):
    """Only a reader that outlasts many commits gives this list branch and overflow pages."""
    with closing(Environment(store)) as environment, closing(environment.view()):
        for size in [2 << 20, *range(150)]:
            environment.write_rows([(Table.V2, number(0), bytes(size))])
            environment.commit()
    path, chance = store / "data.mdb", random.Random(0)
    parts = Parts(path)
    assert {"free branch key", "free overflow value"} <= parts.ranges.keys()
    for part in [one for one in parts.ranges if one.startswith("free")] * 4 * SWEEP:
        path.write_bytes(parts.data)
        flip(path, parts.draw_bit(part, chance))
        try:
            check_pages(store)
        except CorruptionError:
            continue
        with closing(Environment(store)) as environment:
            environment.write_rows((Table.V2, number(key), bytes(3000)) for key in range(2000))
            environment.commit()
        with reading(store) as view:
            assert check_everything(store, view) == {}
            assert list(view.scan(Table.ROWS)) == ROWS
