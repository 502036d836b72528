"""The charm pipes segments into the real replay, which answers in JSON."""

import random
import shutil
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.workload.backups import replaying
from etcd_charm.workload.backups.room import MEMBER_BYTES
from etcd_charm.workload.backups.time_limits import extend_limit
from etcdwire.changes.segments import SegmentBuilder
from etcdwire.hot import encode_key_value
from kvclient.archive.stream import Part
from raftkvctl.offline.restore import inspect
from tests.simulation.test_verified_archives import save

VALUE = random.Random(0).randbytes(100_000)


def make_row(revision, value=VALUE):
    return revision << 21, encode_key_value(b"k", 2, revision, revision - 1, value, 0)


def make_parts(first, last, value=VALUE):
    for revision in range(first, last + 1):
        builder = SegmentBuilder(1)
        builder.add([make_row(revision, value)], revision)
        yield Part(builder.finish({}), last)
    yield Part(b"", last)


def replay(folder, parts, *, compacts=True, python=sys.executable):
    save(folder / "5.db", [make_row(5)], 0)
    return replaying.replay(Path(python), folder / "5.db", parts, compacts=compacts)


@pytest.mark.parametrize("first", [5, 6])
def test_the_result_says_whether_histories_were_compared(tmp_path, first):
    result = replay(tmp_path, make_parts(first, 9))
    assert (result.revision, result.is_unchecked) == (9, first == 6)


def test_the_space_follows_the_live_keys(tmp_path, monkeypatch):
    free = MEMBER_BYTES + (1 << 20)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=free))
    with pytest.raises(NeedsOperator, match="needs more than 1 MiB"):
        replay(tmp_path, make_parts(5, 105), compacts=False)
    result = replay(tmp_path, make_parts(5, 105))
    assert list(tmp_path.iterdir()) == [result.snapshot]
    assert (inspect(result.snapshot).revision, inspect(result.snapshot).keys_count) == (105, 1)


@pytest.mark.long
@pytest.mark.parametrize(
    ("parts", "text"),
    [
        (list(make_parts(5, 7))[:-1], "break off after revision 7"),
        (list(make_parts(7, 8)), "break off after revision 5"),
        (list(make_parts(5, 7, b"other")), "has another revision 5"),
        (list(make_parts(3, 4)), "older than the snapshot"),
    ],
)
def test_changes_that_do_not_lead_to_the_target_are_refused(tmp_path, parts, text):
    with pytest.raises(NeedsOperator, match=text):
        replay(tmp_path, parts)


def test_a_replay_that_hangs_is_ended(tmp_path, monkeypatch):
    monkeypatch.setattr(replaying, "STEP_S", 0)
    (tmp_path / "python").write_text("#!/bin/sh\nexec sleep 600")
    (tmp_path / "python").chmod(0o755)
    with pytest.raises(NeedsOperator, match="made no progress"):
        replay(tmp_path, make_parts(5, 9), python=tmp_path / "python")


def test_time_limits_grow_with_the_data(tmp_path):
    with (tmp_path / "data").open("wb") as file:
        file.truncate(1 << 30)
    assert extend_limit(60, tmp_path) == extend_limit(60, tmp_path / "data") == 60 + 1024
