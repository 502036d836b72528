"""The store's own checksums."""

import random
from contextlib import closing

import pytest

from raftkv.backend import schema
from raftkv.backend.checking import check_tables
from raftkv.backend.environment import Environment
from raftkv.backend.errors import CorruptionError
from raftkv.backend.schema import Table
from raftkv.snapshot.between_members import spool_file, spool_pages, unpack_file
from raftkv.snapshot.export import export_file

number = schema.encode_number
NEXT_ENTRY = [
    (Table.META, schema.META_APPLIED_INDEX, number(6)),
    (Table.META, schema.META_APPLIED_TERM, number(2)),
]


def write(store, rows, **options):
    with closing(Environment(store, **options)) as environment:
        environment.write_rows(rows)
        environment.commit()


def write_without_checksums(store, rows):
    write(store, rows, is_copy=True)


def check(store):
    with closing(Environment(store, readonly=True)) as opened, closing(opened.view()) as view:
        return check_tables(view)


@pytest.fixture
def store(tmp_path):
    rows = [(table, number(key), b"good") for table in schema.REPLICATED for key in range(3)]
    position = schema.META_APPLIED_INDEX, schema.META_COMPACT_REVISION
    write(tmp_path, [*rows, *((Table.META, name, number(5)) for name in position)])
    return tmp_path


def change_randomly(environment, chance):
    table = chance.choice(schema.REPLICATED[1:])
    if chance.random() < 0.03:
        environment.clear(table)
    elif chance.random() < 0.3:
        key = number(schema.decode_number(environment.last_written(table)) + 1)
        environment.append_rows(table, [(key, chance.randbytes(5))])
    else:
        value = chance.choice([None, b"", chance.randbytes(9000)])
        environment.write_rows([(table, number(chance.randrange(5)), value)])


@pytest.mark.parametrize("table", schema.REPLICATED, ids=lambda table: table.name)
@pytest.mark.parametrize(("key", "value"), [(1, b"goof"), (7, b"")], ids=["changed", "added"])
def test_every_table_is_covered(store, table, key, value):
    assert check(store) == {}
    write_without_checksums(store, [(table, number(key), value)])
    with pytest.raises(CorruptionError, match="differ from their checksum"):
        check(store)


def test_damage_still_shows_after_its_row_is_gone(store):
    write_without_checksums(store, [(Table.ROWS, number(1), b"goof")])
    write(store, [(Table.ROWS, number(1), None)])
    with pytest.raises(CorruptionError, match="keys"):
        check(store)


@pytest.mark.parametrize("snapshot", [export_file, spool_file, spool_pages])
@pytest.mark.parametrize("row", [b"\x0a\x01j", b""], ids=["another key", "no row at all"])
def test_no_snapshot_is_made_of_damage(tmp_path, snapshot, row):
    write(tmp_path, [(Table.ROWS, number(2), b"\x0a\x01k")])
    write_without_checksums(tmp_path, [(Table.ROWS, number(2), row)])
    with pytest.raises(CorruptionError, match="keys"):
        snapshot(tmp_path, tmp_path / "snapshot")


@pytest.mark.parametrize("spool", [spool_file, spool_pages])
def test_a_snapshot_of_an_older_release_gets_checksums(store, spool):
    write_without_checksums(store, NEXT_ENTRY)
    spool(store, store / "snapshot")
    unpack_file(store / "snapshot", store / "unpacked")
    assert check(store / "unpacked") == {}


def test_an_older_release_may_begin_the_chain_and_change_nothing_else(store):
    write_without_checksums(store, [(Table.META, schema.META_CHAIN, bytes(8) + number(5))])
    assert check(store) == {}
    write(store, [])
    assert check(store) == {}
    write_without_checksums(store, [(Table.META, number(1), b"goof")])
    with pytest.raises(CorruptionError, match="metadata"):
        check(store)


@pytest.mark.parametrize("applied", [4, 7])
def test_an_applied_index_that_changed_alone_is_damage(store, applied):
    write_without_checksums(store, [(Table.META, schema.META_APPLIED_INDEX, number(applied))])
    with pytest.raises(CorruptionError, match="metadata"):
        check(store)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    "rows",
    [
        [*NEXT_ENTRY, (Table.V2, number(1), b"new")],
        [(Table.ROWS, number(0), None)],
    ],
    ids=["an entry", "a compacted row"],
)
def test_checksums_are_rebuilt_among_writes_after_those_of_an_older_release(store, rows, seed):
    write_without_checksums(store, rows)
    chance = random.Random(seed)
    with closing(Environment(store)) as environment:
        for step in range(100):
            change_randomly(environment, chance)
            if step == 10:
                environment.commit()
                with closing(environment.view()) as view:
                    corrections = check_tables(view)
                assert corrections
            elif step == 50:
                environment.correct_checksums(corrections)
                environment.commit()
        environment.commit()
    assert check(store) == {}
