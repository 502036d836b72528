"""The unit tests and the conformance cases pass on the Python of each supported Ubuntu."""

import pytest

from tests.kit.pythons import run_tests
from tests.runner.programs import PYTHONS, is_installed

pytestmark = pytest.mark.long

TESTS = ("tests/unit", "tests/conformance/api/test_api.py", "tests/conformance/hooktools")


@pytest.mark.parametrize("name", PYTHONS)
def test_the_suites_pass(name):
    if not is_installed(name):
        pytest.skip(f"needs {name} with venv in PATH")
    assert run_tests(name, *TESTS) == 0
