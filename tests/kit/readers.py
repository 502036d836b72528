"""Other processes that read a store, as a slow backup does."""

from __future__ import annotations

import contextlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.kit.servers import SOURCES

_HOLD_VIEW = """
import pathlib, sys
from raftkv.backend.environment import Environment
view = Environment(pathlib.Path(sys.argv[1]), readonly=True).view()
print("open", flush=True)
sys.stdin.read()
"""


@contextlib.contextmanager
def reading(store: Path) -> Iterator[None]:
    """Another process has a view of the store until the block ends."""
    with subprocess.Popen(
        [sys.executable, "-c", _HOLD_VIEW, store],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env={"PYTHONPATH": SOURCES},
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"open\n"
        yield
