"""The snapshot of what a new copy replaces."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdwire.errors import ApiError, Code
from raftkv.replica.state.standby import Phase, StandbyState
from raftkv.replication.former_data import keep_former_data
from raftkv.replication.proposals import NotAppliedError
from raftkv.replication.session import ReplicaPosition


def keep(member: Path, revision: int, *, coming_bytes: int = 0, failure: str = "") -> list[bytes]:
    """What the files have afterwards."""

    def export(deliver: Callable[[object], None]) -> None:
        pieces = iter([b"%d" % revision, None])
        source = SimpleNamespace(next_chunk=pieces.__next__, close=lambda: None)
        deliver(ApiError(Code.UNAVAILABLE, failure) if failure else source)

    loop = SimpleNamespace(call_soon_threadsafe=lambda work: work())
    host: Any = SimpleNamespace(
        loop=loop, backend=SimpleNamespace(used_bytes=lambda: 1, export_snapshot=export)
    )
    keep_former_data(
        host,
        ReplicaPosition(StandbyState(Phase.FOLLOWING), revision),
        member / "spool",
        coming_bytes,
    )
    return sorted(path.read_bytes() for path in member.iterdir())


def test_attempts_with_the_same_data_take_no_other_file_s_place(tmp_path: Path) -> None:
    keep(tmp_path, 5)
    os.utime(next(tmp_path.iterdir()), (0, 0))
    for _ in range(3):
        assert keep(tmp_path, 6) == [b"5", b"6"]
    assert keep(tmp_path, 7) == [b"6", b"7"]


def test_a_copy_waits_for_the_snapshot_unless_there_is_no_room(tmp_path: Path) -> None:
    assert not keep(tmp_path, 5, coming_bytes=1 << 60)
    assert not keep(tmp_path, 5, failure=os.strerror(errno.EDQUOT))
    with pytest.raises(NotAppliedError, match="what is here stays"):
        keep(tmp_path, 5, failure="the writer ended with -15")
