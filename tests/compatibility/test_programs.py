"""The last release's tests of the client, ``raftkvctl`` and the API pass on today's code."""

import pytest

from tests.compatibility.released_tests import check_released_tests

pytestmark = pytest.mark.long

COMMANDS = (
    "raftkvctl archive backups_in_repositories export locks ls restore saved_files top undo usage"
)
SUITES = {
    "api": ("conformance/api/test_*",),
    "client": (
        "unit/kvclient/**/test_*",
        "integration/kvclient/test_*",
        "integration/daemon/**/test_testing_package",
        "unit/etcd_charm/**/test_relation_library",
    ),
    "raftkvctl": (
        "unit/raftkvctl/test_*",
        "conformance/raftkvctl/test_*",
        *(f"integration/daemon/**/test_{name}" for name in COMMANDS.split()),
    ),
}


@pytest.mark.parametrize("suite", SUITES)
def test_released_tests_pass(suite, tmp_path):
    check_released_tests(tmp_path, SUITES[suite])
