"""The index beside the rows: the same answers as from looking at every row."""

from __future__ import annotations

import random
from itertools import islice
from pathlib import Path

import pytest

from etcdwire.changes.rows import key_of
from etcdwire.hot import encode_key_value, encode_tombstone
from raftkv.backend import index_building, limits, schema
from raftkv.backend.environment import Environment
from raftkv.backend.errors import NoSpaceError
from raftkv.backend.index_building import prepare_index
from raftkv.backend.key_index import IndexView, IndexWriter, read_state
from raftkv.backend.schema import Table
from tests.kit.rows import DictIndex
from tests.kit.sweeps import SWEEP

KEYS = [b"", b"\0", b"\0\0", b"\0\1", b"a", b"a\0", b"a\0\0", b"a\0\1", b"a\1", b"ab", b"\xff" * 9]
KEYS += [
    b"l" * 499,
    b"l" * 500,
    b"l" * 501,
    b"l" * 500 + b"\0",
    b"\0" * 250,
    b"\0" * 251,
    b"z" * 3000,
]
"""Also with as many bytes as LMDB takes, and with more."""
ENDS = [None, *KEYS, b"m"]
END = 1 << 63


def row_of(chance: random.Random, number: int) -> tuple[bytes, bytes]:
    key = chance.choice(KEYS)
    if chance.random() < 0.2:
        return (number << 21 | 1).to_bytes(8, "big"), encode_tombstone(key, number)
    created, version = chance.choice(((number, 1), (number, 2), (1, 1), (3, 300)))
    row = encode_key_value(key, created, number, version, b"value", chance.choice((0, 0, 7, -7)))
    return (number << 21).to_bytes(8, "big"), row


def write(environment: Environment, rows: list[tuple[bytes, bytes]], applied: int) -> None:
    environment.append_rows(Table.ROWS, rows)
    number = schema.encode_number(applied)
    environment.write_rows([(Table.META, schema.META_APPLIED_INDEX, number)])
    environment.commit()


@pytest.mark.parametrize("seed", range(2 * SWEEP))
def test_answers_are_those_of_all_rows(seed: int, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(limits, "ROWS_IN_MEMORY", 1)
    monkeypatch.setattr(limits, "INDEX_RUN_ROWS", 7)
    monkeypatch.setattr(limits, "INDEX_BLOCK_ENTRIES", 3)
    monkeypatch.setattr(limits, "INDEX_BLOCKS_PER_COMMIT", 2)
    chance = random.Random(seed)
    environment = Environment(tmp_path / "store")
    rows = [row_of(chance, number) for number in range(1, 120)]
    write(environment, rows[:80], 3)
    told: list[int] = []
    prepare_index(environment, lambda done, _: told.append(done))
    assert told == sorted(told)
    assert len(told) > 10
    view = environment.view()
    writer = IndexWriter(environment, read_state(view))
    view.close()
    environment.append_rows(Table.ROWS, rows[80:])
    writer.add(rows[80:])
    gone = sorted(chance.sample(range(119), 40))
    ids = [int.from_bytes(rows[i][0], "big") for i in gone]
    environment.write_rows(writer.remove(ids))
    environment.write_rows((Table.ROWS, rows[i][0], None) for i in gone)
    environment.commit()
    kept = {int.from_bytes(i, "big"): row for i, row in rows}
    for row_id in ids:
        del kept[row_id]
    view = environment.view()
    index, model = IndexView(view), DictIndex(kept)
    model.is_unordered = index.is_unordered
    assert list(index.leased_rows()) == list(model.leased_rows())
    assert {key_of(kept[i]) for i in index.unordered_rows()} == {
        key_of(kept[i]) for i in model.unordered_rows()
    }
    for key in KEYS:
        until = chance.choice((END - 1, chance.randrange(1, 120 << 21)))
        newest = model.latest(key)
        found = index.latest(key)
        assert found[:1] == newest[:1] if newest[0] & 1 else found == newest
        assert index.newest(key, until) == model.newest(key, until)
        assert list(index.versions_of(key, until)) == list(model.versions_of(key, until))
        for end in ENDS:
            assert list(index.scan(key, end, until)) == list(model.scan(key, end, until))
            for rows_max in (1, 3, 20, 1000):
                counted = index.count(key, end, until, rows_max)
                assert counted == model.count(key, end, until, rows_max)
            found = list(index.versions(key, end, until))
            assert found == list(model.versions(key, end, until))
            keys = len(list(model.scan(key, end, END - 1)))
            assert keys <= index.count_at_most(key, end, 1000)
            assert index.count_at_most(key, end, 2) == min(
                2, len(list(islice(model.versions(key, end, END), 2)))
            )
    view.close()
    environment.close()


def state_of(environment: Environment) -> tuple[bool, int] | None:
    """(whether the index is complete, how many keys exist)."""
    view = environment.view()
    state = read_state(view)
    view.close()
    return (state.is_complete, state.live_count) if state is not None else None


def test_an_index_is_made_once_and_only_for_many_rows(tmp_path: Path, monkeypatch) -> None:
    chance = random.Random(1)
    environment = Environment(tmp_path / "store")
    rows = [row_of(chance, number) for number in range(1, 101)]
    write(environment, rows[:90], 3)
    prepare_index(environment)
    assert state_of(environment) is None
    monkeypatch.setattr(limits, "ROWS_IN_MEMORY", 50)
    monkeypatch.setattr(limits, "INDEX_BLOCK_ENTRIES", 5)
    monkeypatch.setattr(limits, "INDEX_BLOCKS_PER_COMMIT", 1)
    with pytest.raises(KeyboardInterrupt):  # killed half-way
        prepare_index(environment, lambda done, _: stop_at(done, 60))
    view = environment.view()
    assert view.count(Table.INDEX) > 0
    view.close()
    assert state_of(environment) is None
    prepare_index(environment)
    newest = {key_of(row): int.from_bytes(i, "big") for i, row in rows[:90]}
    live_count = sum(not row_id & 1 for row_id in newest.values())
    assert state_of(environment) == (True, live_count)
    prepare_index(environment, lambda *_: pytest.fail("it is there already"))
    # A version that does not know the index adds rows, or only deletes some.
    write(environment, rows[90:], 4)
    assert state_of(environment) is None
    prepare_index(environment)
    assert state_of(environment) is not None
    environment.write_rows([(Table.ROWS, rows[0][0], None)])
    environment.commit()
    assert state_of(environment) is None
    monkeypatch.setattr(limits, "ROWS_IN_MEMORY", 500)
    prepare_index(environment)
    view = environment.view()
    assert view.count(Table.INDEX) == 0
    view.close()
    environment.close()


def test_an_index_is_completed_among_rows_that_came_meanwhile(tmp_path: Path, monkeypatch) -> None:
    chance = random.Random(1)
    environment = Environment(tmp_path / "store")
    rows = [row_of(chance, number) for number in range(1, 101)]
    write(environment, rows[:60], 3)
    writer = IndexWriter(environment)  # as a member does while it serves, until it is killed
    writer.build(20)
    writer.add(rows[60:])
    environment.append_rows(Table.ROWS, rows[60:])
    environment.write_rows([writer.state_row(3, 0, 0)])
    environment.commit()
    assert state_of(environment) == (False, 0)
    monkeypatch.setattr(limits, "ROWS_IN_MEMORY", 50)
    monkeypatch.setattr(limits, "ROWS_LOADED_MAX", 100)
    prepare_index(environment, lambda *_: pytest.fail("the member goes on with it"))
    assert state_of(environment) == (False, 0)
    monkeypatch.setattr(limits, "ROWS_LOADED_MAX", 99)
    prepare_index(environment, lambda done, _: done <= 100 or pytest.fail("it never ends"))
    newest = {key_of(row): int.from_bytes(i, "big") for i, row in rows}
    assert state_of(environment) == (True, sum(not row_id & 1 for row_id in newest.values()))
    environment.close()


def test_without_room_there_is_no_index(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(limits, "ROWS_IN_MEMORY", 50)
    chance = random.Random(1)
    environment = Environment(tmp_path / "store")
    write(environment, [row_of(chance, number) for number in range(1, 101)], 3)
    with monkeypatch.context() as patched:
        patched.setattr(index_building, "has_room", lambda *_: False)
        prepare_index(environment)
    assert state_of(environment) is None
    with monkeypatch.context() as patched:
        refusals = [NoSpaceError("full")]
        append = Environment.append_rows

        def refuse_once(*given) -> None:
            if refusals:
                raise refusals.pop()
            append(*given)

        patched.setattr(Environment, "append_rows", refuse_once)
        prepare_index(environment)
        assert state_of(environment) is None
        assert not (tmp_path / "store" / "sorting").exists()
        prepare_index(environment)
        assert state_of(environment) is not None
    environment.close()


def stop_at(done: int, enough: int) -> None:
    if done >= enough:
        raise KeyboardInterrupt
