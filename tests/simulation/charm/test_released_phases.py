"""In each stored phase, today's charm goes on from what the last release wrote, and the other way round.

The release's own code runs in the same model, as packages with other names.
"""

import importlib
import re
import sys

import pytest
from ops import testing

from etcd_charm.cluster.operations.rebuild import state as rebuild
from etcd_charm.cluster.operations.trial import state as trial
from tests.kit.releases import LAST_RELEASE, LAST_VERSION, unpack_release
from tests.simulation.charm.interruptions import STORIES, deploy, finish, reach
from tests.simulation.charm.operated_model import OperatedModel
from tests.unit.etcd_charm.conftest import DECLARED, ROOT

pytestmark = pytest.mark.long

PACKAGES = ("etcd_charm", "kvbackup")
UNKNOWN = {
    "0.5.0": (rebuild.Phase.REFUSED, rebuild.Stage.CALLED_OFF, trial.Phase.POSTPONED),
}.get(LAST_VERSION, ())
"""The phases that the last release never enters."""


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    tree = tmp_path_factory.mktemp("release")
    paths = ("src/charm.py", "templates", *(f"src/{name}" for name in PACKAGES))
    if not unpack_release(LAST_RELEASE, tree, *paths):
        pytest.skip(f"needs commit {LAST_RELEASE}: use a full clone, or git fetch --unshallow")
    imports = re.compile(rf"^(\s*(?:from|import) )({'|'.join(PACKAGES)})\b", re.MULTILINE)
    for file in tree.glob("src/**/*.py"):
        file.write_text(imports.sub(r"\1released_\2", file.read_text()))
    for name in (*PACKAGES, "charm.py"):
        (tree / "src" / name).rename(tree / "src" / f"released_{name}")
    with (tree / "src/released_etcd_charm/cluster/errors.py").open("a") as errors:
        errors.write("from etcd_charm.cluster.errors import Retry\n")  # the fakes raise this one
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(tree / "src")
        yield tree
    for name in [name for name in sys.modules if name.startswith("released_")]:
        del sys.modules[name]


class MixedModel(OperatedModel):
    """Each unit runs either charm."""

    packages = ("etcd_charm", "released_etcd_charm")

    def __init__(self, folder, release):
        super().__init__(0, folder)
        self.release, self.begins_released = release, False

    def add_unit(self):
        super().add_unit()
        if self.begins_released:
            self.change_charm(list(self.agents.values())[-1], is_released=True)

    def change_charm(self, agent, *, is_released):
        prefix, model, machine = "released_" * is_released, self, agent.machine
        paths = importlib.import_module(f"{prefix}etcd_charm.workload.machine.paths")
        local = importlib.import_module(f"{prefix}etcd_charm.workload.local")

        class Charm(importlib.import_module(f"{prefix}charm").EtcdCharm):
            def make_workload(self):
                model.here = machine
                return local.open_workload(paths.Paths(machine.paths.charm, machine.paths.root))

            def make_goal_state(self):
                return model.goal_state

        machine.paths.templates.unlink()
        machine.paths.templates.symlink_to((self.release if is_released else ROOT) / "templates")
        agent.context = testing.Context(
            Charm,
            meta=DECLARED["metadata"],
            config=DECLARED["config"],
            actions=DECLARED["actions"],
            unit_id=agent.context.unit_id,
            juju_version="4.0.0",
        )

    def refresh_units(self, agents, *, is_released):
        for agent in agents:
            self.change_charm(agent, is_released=is_released)
            agent.due.append("upgrade_charm")


@pytest.mark.parametrize(
    ("name", "is_rollback"),
    [
        pytest.param(name, is_rollback, id=f"{name}-{'rollback' if is_rollback else 'upgrade'}")
        for name, story in STORIES.items()
        for is_rollback in (False, True)
        if story.operation != "rotation" and (is_rollback or story.phase not in UNKNOWN)
    ],
)
@pytest.mark.parametrize("who", ["all", pytest.param("leader", marks=pytest.mark.weekly)])
def test_the_other_charm_goes_on(release, tmp_path, name, is_rollback, who):
    story, model = STORIES[name], MixedModel(tmp_path, release)
    model.begins_released = not is_rollback
    with model.patch():
        deploy(model, story.units)
        reach(model, story)
        agents = [
            one
            for one in model.agents.values()
            if who in ("all", "leader" * (one.actor.name == model.leader))
        ]
        model.refresh_units(agents, is_released=is_rollback)
        model.guards_majority = story.phase not in UNKNOWN  # 0.5.0 stops a majority that serves
        finish(model, story, causes=None if is_rollback or who == "leader" else [])
