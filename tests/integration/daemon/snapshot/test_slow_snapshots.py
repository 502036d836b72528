"""A large store's snapshot takes minutes to write: clients wait for it, and may give it up."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.daemon.snapshot.test_snapshot_form import etcdctl
from tests.kit.servers import NEWEST, ROOT, SOURCES, Cluster, Process, is_running
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

HOLD_WRITERS = """
import os, pathlib, sys, time

if "raftkv.snapshot" in sys.orig_argv:
    here = pathlib.Path(__file__).parent
    (here / f"writer-{os.getpid()}").touch()
    while not (here / "go-on").exists():
        time.sleep(0.02)
"""


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Process]:
    """One whose snapshots are not written until there is a file ``go-on``."""
    (tmp_path / "sitecustomize.py").write_text(HOLD_WRITERS)
    with Cluster("raftkv", tmp_path, sources=f"{tmp_path}:{SOURCES}") as cluster:
        with cluster.client() as client:
            client.put("key", "value")
        try:
            yield cluster.members[0]
        finally:
            (tmp_path / "go-on").touch()


def save(program: list[str], member: Process, path: Path) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [*program, "--endpoints", member.client_url, "snapshot", "save", str(path)],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
        env={**os.environ, "ETCDCTL_API": "3", "PYTHONPATH": f"{SOURCES}:{ROOT}"},
    )


RAFTKVCTL = [sys.executable, "-m", "raftkvctl"]


@pytest.mark.skipif(shutil.which("etcdctl") is None, reason="etcdctl is not here")
def test_clients_hear_of_the_member_while_it_writes(member: Process, tmp_path: Path) -> None:
    programs = [
        [path] for place in (None, NEWEST) if (path := shutil.which("etcdctl", path=place))
    ]
    paths = [tmp_path / f"{number}.db" for number in range(len(programs) + 1)]
    saving = [
        save(one, member, path) for one, path in zip([*programs, RAFTKVCTL], paths, strict=True)
    ]
    said = saving[-1].stderr
    assert said is not None
    for _ in range(2):  # by then the others have heard the same
        assert said.readline() == "The member is writing the snapshot\n"
    (tmp_path / "go-on").touch()
    for process, path in zip(saving, paths, strict=True):
        _, complaint = process.communicate(timeout=60)
        assert process.returncode == 0, complaint
        assert '"revision":2' in etcdctl("snapshot", "status", "-w", "json", str(path))


def test_a_snapshot_that_nobody_waits_for_is_given_up(member: Process, tmp_path: Path) -> None:
    with save(RAFTKVCTL, member, tmp_path / "first.db") as process:
        wait_for(lambda: list(tmp_path.glob("writer-*")), 20, "the writer begins")
        process.kill()
    (writer,) = (int(path.name.partition("-")[2]) for path in tmp_path.glob("writer-*"))
    wait_for(lambda: not is_running(writer), 20, "the writer ends")
    (tmp_path / "go-on").touch()
    with save(RAFTKVCTL, member, tmp_path / "second.db") as process:
        assert process.wait(60) == 0
