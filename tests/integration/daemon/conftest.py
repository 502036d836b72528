"""Programs that inherit the tests' environment run the same build as the members."""

import pytest

from tests.kit.servers import SOURCES


@pytest.fixture(scope="module", autouse=True)
def _same_build():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", SOURCES)
        yield
