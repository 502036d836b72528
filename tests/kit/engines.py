"""The engines that a test runs with, as parameters: it is skipped for those that are not installed."""

from __future__ import annotations

import pytest

from tests.kit.servers import command_of


def engine(name: str) -> object:
    """Return a parameter. Only the long tests repeat a story with a real etcd."""
    marks = [pytest.mark.skipif(command_of(name) is None, reason=f"no {name} here")]
    return pytest.param(name, marks=marks if name == "raftkv" else [*marks, pytest.mark.long])
