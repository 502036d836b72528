"""The last release's tests of actions pass on machines that run today's charm."""

import os

import pytest

from tests.compatibility.released_tests import check_released_tests

pytestmark = pytest.mark.integration


def test_released_action_tests_pass(tmp_path):
    # A localjuju daemon of its own puts the model's subnet into the tests' network namespace.
    data = f"/var/lib/localjuju-released-{os.getpid()}"
    check_released_tests(tmp_path, ["integration/etcd/three_units/test_*"], LOCALJUJU_DATA=data)
