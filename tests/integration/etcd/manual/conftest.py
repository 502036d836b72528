"""Runs the Juju commands of the manual, taken from its pages.

The tests of a file share one cluster of three units, and each leaves it healthy. Where a page tells
the reader to wait, the test waits for the same condition.
"""

from collections.abc import Iterator

import jubilant
import pytest

from tests.integration.etcd.conftest import open_model
from tests.integration.etcd.manual.reader import open_shell, wait_idle
from tests.integration.etcd.stories import (
    Keys,
)
from tests.kit.pages import Page


@pytest.fixture(scope="module")
def juju(tmp_path_factory) -> Iterator[jubilant.Juju]:
    with open_model() as model:
        model.model_config({"localjuju-lease-seconds": 5})
        shell = open_shell(tmp_path_factory.mktemp("production"), model.model)
        page = Page("docs/how-to/production.md", shell)
        page.replace("ebs-ssd,20G", "rootfs,1G")
        page.skip("./run pack", "the charm is packed")
        page.run("juju deploy")
        wait_idle(model)
        page.run("juju status", shows="3 members, tolerates 1 failure")
        page.run("add-ssh-key", instead=("cat ~/.ssh/id_ed25519.pub", "echo ssh-ed25519 BBBB me"))
        page.end()
        yield model


@pytest.fixture
def shell(juju, tmp_path):
    return open_shell(tmp_path, juju.model)


@pytest.fixture
def keys(juju, tmp_path):
    """A client. Its credentials are in the shell's directory."""
    return Keys(juju, tmp_path)
