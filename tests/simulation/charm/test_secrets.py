"""An option that was right becomes wrong by its secret alone: the charm goes on with its work."""

from pathlib import Path

from ops import testing

from tests.kit.sweeps import list_seeds, long_after_first
from tests.simulation.charm.stories import (
    SEEDS,
    TYPED,
    begin_story,
    correct_all,
    judge,
    pass_hours,
    run_action,
    settle,
    step_until,
    type_line,
)
from tests.simulation.charm.typist import RIGHT
from tests.simulation.charm.whole_model import WholeModel

(URI,) = RIGHT["follow"]
PRIMARY = "https://10.0.1.1:2379"
GOOD = {"endpoints": PRIMARY}
SPOILT = (None, {"endpoints": "10.0.1.1"})


def set_secret(model: WholeModel, content: dict[str, str] | None) -> None:
    """Type `juju update-secret`; `None` removes it."""
    model.trace.append(f"--- the secret is {content}")
    others = {secret for secret in model.secrets if secret.id != URI}
    model.secrets = frozenset(others | {testing.Secret(content, id=URI)} if content else others)
    for agent in model.agents.values():
        agent.due.append("update_status")


def follow(model: WholeModel) -> None:
    set_secret(model, GOOD)
    model.configure("follow", URI)
    settle(model)
    pass_hours(model)


@long_after_first("content", SPOILT)
def test_members_resume_join_and_follow_beside_a_spoilt_secret(
    tmp_path: Path, content: dict[str, str] | None
) -> None:
    with begin_story(1, tmp_path, WholeModel, units=3) as model:
        follow(model)
        agents = list(model.agents.values())
        assert not run_action(model, "pause", {"force": True}, agents[1])
        set_secret(model, content)
        assert not run_action(model, "resume", {}, agents[1])
        model.add_unit()
        step_until(model, lambda: all(unit.is_running for unit in model.staying))
        pass_hours(model)
        for agent in agents:
            followed = agent.machine.prepared[-1].followed
            assert followed is not None
            assert followed.endpoints == (PRIMARY,)
            assert "wrong option follow" in agent.status.message


@long_after_first("seed", list_seeds(SEEDS // 8))
def test_whatever_is_typed_while_the_secret_changes_loses_nothing(
    seed: int, tmp_path: Path
) -> None:
    with begin_story(seed, tmp_path, WholeModel) as model:
        follow(model)
        for _ in range(TYPED):
            if model.rng.random() < 0.4:
                set_secret(model, model.rng.choice([GOOD, *SPOILT]))
            type_line(model)
            for _ in range(model.rng.choice([0, 1, 4, 10])):
                model.step()
        correct_all(model)
        judge(model)
