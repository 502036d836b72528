"""Folders with segments of two histories, overlaps, gaps and damage, and snapshots of both.

A replay gives one history, or refuses, or says what it could not check; ``archive --verify`` says the
same beforehand.
"""

from __future__ import annotations

import hashlib
import json
import random
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire.changes.rows import Row, revision_of, rows_of
from etcdwire.changes.segments import SegmentBuilder, make_link, name_segment
from kvclient.archive.folder import list_spans
from raftkv.bbolt.reader import Database
from raftkv.bbolt.writer import write_database
from raftkv.snapshot import etcd_form as form
from raftkv.snapshot.source import database_bytes
from raftkvctl.__main__ import run
from tests.kit.sweeps import SWEEP, list_seeds

SEEDS = 20 * SWEEP
OWN_WAYS = (53, 83)
"""Seeds in which a snapshot leads through other segments than the folder's beginning does."""
LAST = 10


def draw_rows(chance: random.Random, first: int, life: bytes) -> list[Row]:
    """Some revisions end with a change that is the same in each life, as a counter's is."""
    events = []
    for revision in range(first, LAST + 1):
        for i in range(chance.randint(1, 3)):
            row = m.KeyValue(b"%s/%d" % (life, i), 2, revision, 1, b"v")
            events.append(m.Event(chance.randrange(2), row))
        if revision % 2:
            events.append(m.Event(0, m.KeyValue(b"counter", 2, revision, 1, b"v")))
    return list(rows_of(events))


def cut(rows: list[Row], first: int, last: int) -> list[Row]:
    return [row for row in rows if first <= revision_of(row) <= last]


def archive(chance: random.Random, rows: list[Row], folder: Path) -> None:
    """What is left of the work of one archiver."""
    first, kept = chance.randint(2, 6), chance.choice((1, 0.8, 0.4))
    while first <= LAST:
        last = min(first + chance.randrange(4), LAST)
        builder = SegmentBuilder(1, make_link(rows, first - 1))
        builder.add(cut(rows, first, last), first)
        size = chance.choice((9, -1)) if chance.random() < 0.05 else None
        if chance.random() < kept or not any(folder.iterdir()):
            (folder / name_segment(first, last)).write_bytes(builder.finish({})[:size])
        first = last + 1


def export(rows: list[Row], compacted: int) -> list[tuple[bytes, bytes]]:
    """As an etcd has them that drops the deletions of the compacted revision, too."""
    left = (row for row in rows if not row[0] & 1 or revision_of(row) > compacted)
    return list(form.export_rows((number.to_bytes(8, "big"), row) for number, row in left))


def save(path: Path, rows: list[Row], compacted: int) -> None:
    meta = [(form.FINISHED_COMPACTION, form.encode_revision(compacted))]
    with path.open("wb") as file:
        write_database(file, [(form.KEY, export(rows, compacted)), (form.META, meta)])
    data = path.read_bytes()
    path.write_bytes(data + hashlib.sha256(data).digest())


@pytest.mark.parametrize("seed", sorted({*list_seeds(SEEDS), *OWN_WAYS}))
def test_verify_foretells_the_replay(
    seed: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    chance = random.Random(seed)
    shared, one = chance.randrange(1, LAST), draw_rows(chance, 2, b"one")
    lives = [one, cut(one, 2, shared) + draw_rows(chance, shared + 1, b"two")]
    folder = tmp_path / "changes"
    folder.mkdir()
    archived = chance.choices(lives, k=chance.randint(1, 3))
    for rows in archived:
        archive(chance, rows, folder)
    for revision in chance.sample(range(1, LAST), 5):
        rows, compacted = chance.choice(lives), revision - (chance.random() < 0.7)
        snapshot, later = tmp_path / f"{revision}.db", tmp_path / f"{revision}-later.db"
        save(snapshot, cut(rows, 2, revision), compacted)
        run(["archive", str(folder), str(snapshot), "--verify", "-w", "json"])
        verified = capsys.readouterr()
        code = run(["snapshot", "replay", str(snapshot), str(later), f"--changes={folder}"])
        said = capsys.readouterr().err
        assert bool(json.loads(verified.out)["reaching"]) == (code == 0)
        if code:
            assert "another revision" not in said or any(other != rows for other in archived)
            continue
        if revision > max(span.last for span in list_spans(folder)):
            warning, _, said = said.partition("\n")
            assert "no change was taken from it" in warning
        assert verified.err == said
        if said:
            assert "could not be checked" in said
            assert compacted == revision
            continue
        with Database(later, database_bytes(later)) as database:
            found = list(database.rows(form.KEY))
        assert any(found == export(life, compacted)[: len(found)] for life in lives)


@pytest.mark.parametrize("added", [-4128, -33, -32, -1, 0, 1, 480])
@pytest.mark.parametrize("lease", [b"\x08\x01\x10\x09", b"\x08"], ids=["sound", "torn"])
def test_verify_foretells_the_restore_of_a_damaged_file(
    added: int, lease: bytes, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    chance, snapshot = random.Random(0), tmp_path / "snapshot.db"
    rows = draw_rows(chance, 2, b"one")
    archive(chance, rows, tmp_path)
    with snapshot.open("wb") as file:
        write_database(file, [(form.KEY, export(rows, 0)), (form.LEASE, [(bytes(8), lease)])])
    data = snapshot.read_bytes() + bytes(32)  # not its hash
    snapshot.write_bytes(data[:added] if added < 0 else data + bytes(added))
    verified = run(["archive", str(tmp_path), str(snapshot), "--verify"])
    flags = ["--skip-hash-check"] if "--skip-hash-check" in capsys.readouterr().err else []
    restored = run(["snapshot", "restore", str(snapshot), f"--data-dir={tmp_path}/new", *flags])
    assert bool(verified) == bool(restored)
    if added == -32:  # a copied database
        assert bool(verified) == (lease == b"\x08")


@pytest.mark.parametrize("output", ["simple", "json"])
def test_verify_goes_on_after_a_snapshot_that_cannot_be_read(
    output: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    rows, builder = draw_rows(random.Random(0), 2, b"one"), SegmentBuilder(1, b"")
    builder.add(rows, 1)
    (tmp_path / name_segment(2, LAST)).write_bytes(builder.finish({}))
    with (tmp_path / "sound.db").open("wb") as file:
        write_database(file, [(form.KEY, export(rows, 0))])
    words = ["archive", "-w", output, "--verify", str(tmp_path), f"{tmp_path}/gone.db"]
    assert run(words) == 1
    capsys.readouterr()
    assert run([*words, str(tmp_path), f"{tmp_path}/sound.db"]) == 0
    said = capsys.readouterr()
    assert "sound.db" in said.out
    assert "gone.db: No such file" in (said.err if output == "json" else said.out)
