"""Power cuts where the log's segments end, which a member reaches only every 64 MiB."""

from __future__ import annotations

import json
import os
import random
import shutil
import subprocess
from pathlib import Path

import pytest

from raftkv.log.wal import read_log
from tests.integration.daemon.server.disks.test_power_cut import traced
from tests.kit.power_cut import DiskImage, read_trace
from tests.kit.servers import ROOT, SOURCES
from tests.kit.sweeps import SWEEP

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(shutil.which("strace") is None, reason="strace is not here"),
]
WAYS = ("nothing", "some", "torn", "torn")


@pytest.mark.parametrize("seed", range(2 * SWEEP))
def test_a_log_opens_with_all_that_was_synced(tmp_path: Path, seed: int) -> None:
    root, trace, target = tmp_path / "log", tmp_path / "trace", tmp_path / "cut"
    subprocess.run(
        [*traced(trace, "tests.kit.log_writer"), str(root), str(seed)],
        check=True, env={**os.environ, "PYTHONPATH": f"{SOURCES}:{ROOT}"}, timeout=120,
        stdout=subprocess.DEVNULL,
    )  # fmt: skip
    image, chance = DiskImage(str(root)), random.Random(seed)
    possible: list[dict[int, int]] = []
    """The log as it was synced last, and as it was after each later step: terms by index."""
    for position, call in enumerate(read_trace(trace)):
        if call.name == "write" and call.number(0) == 1:
            kind, terms = json.loads(call.texts[0])
            before = possible or [{0: 0}]
            possible = [dict(terms)] if kind == "must" else [*before, dict(terms)]
        elif image.play(call) and possible:
            for way in WAYS:
                image.leave(target, chance, way)
                found = read_terms(target)
                assert any(one.items() <= found.items() for one in possible), (position, way)
                shutil.rmtree(target)
    assert possible


def read_terms(directory: Path) -> dict[int, int]:
    contents = read_log(directory)[0]
    terms: dict[int, int] = {contents.start_index: contents.start_term}
    return terms | {entry.index: entry.term for entry in contents.entries}


def test_a_traced_close_counts_before_its_descriptor_is_reused(tmp_path: Path) -> None:
    (tmp_path / "trace").write_text(
        "2 1.0 close(5 <unfinished ...>\n1 1.1 dup(4) = 5\n2 1.2 <... close resumed>) = 0\n"
    )
    assert [call.name for call in read_trace(tmp_path / "trace")] == ["close", "dup"]
