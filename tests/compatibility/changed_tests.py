"""Finds the tests of a release that today's suite does not run in the same form."""

import ast
import re

_TIER = re.compile(r"pytest\.mark\.(long|weekly)")


def _split(source: str) -> tuple[dict[str, str], set[str]]:
    """Return a file's tests by name, and the fixtures, functions and constants that they share."""
    tests, shared = {}, set()
    for node in ast.parse(source).body:
        if isinstance(node, ast.FunctionDef) and node.name.startswith("test_"):
            decorators = node.decorator_list
            decorators[:] = [one for one in decorators if not _TIER.fullmatch(ast.unparse(one))]
            tests[node.name] = ast.unparse(node)
        elif not isinstance(node, ast.Expr) and not ast.unparse(node).startswith("pytestmark"):
            shared.add(ast.unparse(node))
    return tests, shared


def list_changed_tests(released: str, today: str) -> list[str]:
    """Return the released tests that differ or are gone; all of them if shared code differs."""
    (tests, shared), (tests_today, shared_today) = _split(released), _split(today)
    return [
        name for name in tests if shared - shared_today or tests[name] != tests_today.get(name)
    ]
