"""A pytest plugin that lets a release's tests import that release's engine internals.

The tests borrow a few tables and constants from ``raftkv``, which promises only ``raftkv.testing``. The
code under test, and every process that the tests start, still imports the new ``raftkv``.
"""

import builtins
import re
from collections.abc import Iterator
from unittest.mock import patch

import pytest

_INTERNAL = re.compile(r"raftkv\.(?!testing\b)")
_import = builtins.__import__


def _redirect(name, scope=None, local_scope=None, fromlist=(), level=0, **keywords):
    scope = keywords.get("globals", scope)
    if _INTERNAL.match(name) and (scope or {}).get("__name__", "").startswith("tests."):
        name = f"released_{name}"
    return _import(name, scope, local_scope, fromlist, level)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    with patch.object(builtins, "__import__", _redirect):
        return (yield)


pytest_load_initial_conftests = pytest_collection
