"""The sweep of files without machines: the real executor loses each file that it has written.

`tests/integration/etcd/sweep.py` adds what needs a machine: owners, services, users and the data.
"""

import re
import shutil

import pytest

from tests.integration.etcd.sweep import IN_A_TREE, STANDS_FOR_ITS_TREE, WRITTEN_WHEN_NEEDED
from tests.simulation.charm.test_repairs import heal, list_copies
from tests.simulation.charm.test_upgrades import deploy

__all__ = ["deploy"]

pytestmark = pytest.mark.long


def list_files(paths):
    """Return the charm's files and folders by their names on a machine, except those with data."""
    data = paths.data.resolve()
    found = {f"/{path.relative_to(paths.root)}": path for path in paths.root.rglob("*")}
    return {
        name: path
        for name, path in sorted(found.items())
        if re.match(r"/(etc|opt|usr|var)/.*(etcd|raftkv)", name)
        if not IN_A_TREE.search(name) or STANDS_FOR_ITS_TREE.search(name)
        if not data.is_relative_to(path) and not path.is_relative_to(data)
    }


def read_modes(paths):
    lasting = (one for one in list_files(paths).items() if not WRITTEN_WHEN_NEEDED.search(one[0]))
    return {name: (path.lstat().st_mode, path.lstat().st_size > 0) for name, path in lasting}


def delete(path):
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def empty(path):
    if path.is_file():
        path.write_bytes(b"")
    elif not path.is_symlink():
        for inner in list(path.glob("*")):
            delete(inner)


@pytest.mark.parametrize("fault", [delete, empty])
@pytest.mark.parametrize("units", [1, 3])
def test_each_file_is_written_again(deploy, units, fault):
    """Of three units one is paused, so the model fails if the charm stops another."""
    model = deploy(units)
    agent = model.agents[model.leader]
    paused = [one for one in model.agents.values() if one is not agent][:1]
    for other in paused:
        assert not model.run_action(other, "pause", {})
    model.run_hook(agent, "update_status")
    paths, member, status = agent.machine.paths, agent.actor.member_id, agent.status.name
    expected = read_modes(paths)
    assert {"/etc/etcd/tls/peer.key", "/var/lib/etcd-charm/local/cluster-token"} < expected.keys()
    for name, path in list_files(paths).items():
        fault(path)
        model.run_hook(agent, "update_status")
        assert read_modes(paths) == expected, name
        assert agent.status.name == status, f"{name}: {agent.status}"
        assert agent.actor.is_running, name
        assert (agent.actor.member_id, list_copies(agent)) == (member, []), name
    for other in paused:
        assert not model.run_action(other, "resume", {})
    heal(model)
