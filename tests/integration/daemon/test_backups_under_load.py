"""``backup`` beside a member that takes writes: a copy has all that was acknowledged, or is refused."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import FrameType

import pytest

from raftkvctl.offline.backup import ATTEMPTS, Place, copy_member
from raftkvctl.options import UsageError
from tests.kit.servers import SOURCES, Cluster
from tests.kit.waiting import wait_for

STORED_REVISION = """
import pathlib, sys
from raftkv.backend import environment, schema
view = environment.Environment(pathlib.Path(sys.argv[1]), readonly=True).view()
print(view.number(schema.META_REVISION))
"""


@contextlib.contextmanager
def reach(source: Path, way: str) -> Iterator[Place]:
    """A member's directory as the command sees it."""
    seen = source.with_name("seen")
    if way == "directly":
        yield Place(source)
    elif way == "with another lock file":  # as on btrfs, in a container with its own /dev/shm
        Place(seen).store.mkdir(parents=True)
        os.link(Place(source).store / "data.mdb", Place(seen).store / "data.mdb")
        yield Place(seen, Place(source).log)
    else:
        seen.mkdir()
        if subprocess.run(["mount", "-o", "bind,ro", source, seen], check=False).returncode:
            pytest.skip("a mount needs root")
        try:
            yield Place(seen)
        finally:
            subprocess.run(["umount", "--lazy", seen], check=True)


def read_stored_revision(source: Path) -> int:
    """By another process: one may open a store only once."""
    command = [sys.executable, "-c", STORED_REVISION, Place(source).store]
    return int(subprocess.check_output(command, env={"PYTHONPATH": SOURCES}))


@pytest.mark.parametrize("written_count", [ATTEMPTS - 1, ATTEMPTS])
@pytest.mark.parametrize("way", ["directly", "read-only", "with another lock file"])
def test_no_copy_is_kept_whose_pages_the_member_may_have_used_again(
    tmp_path: Path, way: str, written_count: int
) -> None:
    source, copy = tmp_path / "m0", tmp_path / "copy"
    revisions: list[int] = []

    def write_while_copied(_: FrameType, event: str, called: object) -> None:
        is_copied = event == "c_return" and called.__qualname__ == "Environment.copy"
        if is_copied and len(revisions) < written_count:
            revisions.append(client.put("key", "value"))
            wait_for(lambda: read_stored_revision(source) == revisions[-1], 30, "a commit")

    is_refused = way != "directly" and written_count == ATTEMPTS
    refusal = pytest.raises(UsageError, match="the member cannot see a reader here")
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        first = client.put("key", "value")
        wait_for(lambda: read_stored_revision(source) == first, 30, "a commit")
        with reach(source, way) as place, refusal if is_refused else contextlib.nullcontext():
            sys.setprofile(write_while_copied)
            try:
                copy_member(place, Place(copy))
            finally:
                sys.setprofile(None)
    assert len(revisions) == (1 if way == "directly" else written_count)
    assert (copy / "member").exists() != is_refused
    if not is_refused:
        assert read_stored_revision(copy) == (first if way == "directly" else revisions[-1])
