"""Whatever is typed in whatever order: nothing is lost, no hook fails, and what is said is so.

A seed is one story of the whole charm on one to three units, beside a client that writes. At its end
the operator resets all options and resumes all members: then the cluster has to be healthy. Further
stories have certificates that count, and a related authority: see `authority_stories`.
FIRST_SEED=n replays one story.
"""

from pathlib import Path

import pytest

from tests.kit.sweeps import list_seeds, long_after_first
from tests.simulation.charm.authority import Mood
from tests.simulation.charm.authority_stories import (
    change_mood,
    come_to_rest,
    end_story,
    tell_authority_story,
)
from tests.simulation.charm.certified_model import CertifiedModel
from tests.simulation.charm.planted import (
    CarelessModel,
    FickleModel,
    ForgetfulModel,
    HastyModel,
    NegligentModel,
    SleepyModel,
    StubbornModel,
)
from tests.simulation.charm.stories import (
    SEEDS,
    TYPED,
    begin_story,
    correct_all,
    judge,
    pass_hours,
    run_action,
    settle,
    tell_story,
)
from tests.simulation.charm.typist import (
    choose_recovery,
)
from tests.simulation.charm.whole_model import Fault, WholeModel

FAILED_ONCE = (40614, 491448, 870149, 941036, 980473)
FAILED_BESIDE_AN_AUTHORITY = (2, 57, 5125, 850116)
FAILED_IN_RECOVERIES = (910049, 2281002)
PLANTED = (
    (SleepyModel, 3, "it is not valid now"),
    (NegligentModel, 2, "it is not valid now"),
    (HastyModel, 15, "its authority is not trusted"),
    (StubbornModel, 89, "still speaks of an authority"),
)
"""With a seed that finds each, and that the charm itself has to pass."""
PINNED = {*FAILED_BESIDE_AN_AUTHORITY, *(seed for _, seed, _ in PLANTED)}


@long_after_first("seed", [*FAILED_ONCE, *list_seeds(SEEDS)])
def test_whatever_is_typed_loses_nothing_and_is_told_truly(seed: int, tmp_path: Path) -> None:
    tell_story(seed, tmp_path)


@pytest.mark.parametrize("seed", sorted({*PINNED, *list_seeds(SEEDS // 2)}))
@pytest.mark.long
def test_whatever_is_typed_beside_an_authority_all_reach_each_other(
    seed: int, tmp_path: Path
) -> None:
    tell_authority_story(seed, tmp_path)


def test_an_authority_whose_clock_is_corrected_is_asked_again(tmp_path: Path) -> None:
    with begin_story(3, tmp_path, CertifiedModel, units=1) as model:
        model.relate(is_legacy=False)
        change_mood(model, Mood.CLOCK_BEHIND)
        come_to_rest(model)
        end_story(model)


def test_a_withdrawn_certificate_serves_while_the_authority_is_silent(tmp_path: Path) -> None:
    def withdraw(kind: type[CertifiedModel]) -> None:
        folder = tmp_path / kind.__name__
        folder.mkdir()
        with begin_story(3, folder, kind, units=1) as model:
            model.relate(is_legacy=False)
            come_to_rest(model)
            change_mood(model, Mood.SILENT)
            assert model.authority is not None
            (request,) = model.authority.answers
            model.authority.withdraw(request)
            model.tell_units()
            come_to_rest(model)

    withdraw(CertifiedModel)
    with pytest.raises(Fault, match="gives up a related certificate"):
        withdraw(FickleModel)


@pytest.mark.parametrize("seed", [*FAILED_IN_RECOVERIES, *list_seeds(SEEDS // 4)])
@pytest.mark.long
def test_recoveries_in_any_order_lose_nothing(seed: int, tmp_path: Path) -> None:
    with begin_story(seed, tmp_path, WholeModel, units=3) as model:
        leader, *others = model.agents.values()
        for _ in range(2 * TYPED):
            name, params = choose_recovery(model)
            agent = model.rng.choice(others) if name in ("pause", "resume") else leader
            run_action(model, name, params, agent)
            for _ in range(model.rng.choice([0, 2, 12])):
                model.step()
        correct_all(model)
        judge(model)


def find_fault(folder: Path, kind: type[WholeModel], action: str, *, has_typo: bool) -> str:
    """Return what is wrong if one action is typed beside a typo that is corrected hours later."""
    with begin_story(7, folder, kind, units=3) as model:
        for right in (("port", 2479), ("quota", "4G")):
            model.configure(*right)
            settle(model)
        pass_hours(model)  # no member pauses before the others have restarted
        snapshot = str(next(folder.glob("snapshot-*.db")))
        parameters = {
            "restore": {"path": snapshot, **({} if has_typo else {"target": snapshot})},
            "verify-snapshot": {"path": snapshot},
            "revoke-client-certificate": {"cn": "bob"},
        }
        if has_typo:
            is_tried = action == "verify-snapshot"  # whose port must not become the default
            model.configure(*(("port", 70_000) if is_tried else ("log-level", "loud")))
        try:
            assert model.leader is not None
            run_action(model, action, parameters.get(action, {}), model.agents[model.leader])
            if has_typo:
                pass_hours(model)
            correct_all(model)
            judge(model)
        except Fault as fault:
            return str(fault)
    return ""


@pytest.mark.parametrize(
    ("kind", "action", "fault"),
    [
        (ForgetfulModel, "restore", "long after the restore was typed"),
        (ForgetfulModel, "revoke-client-certificate", "said to be revoked"),
        (ForgetfulModel, "pause", "said to be stopped, and runs"),
        (ForgetfulModel, "verify-snapshot", "what nobody has typed"),
        (CarelessModel, "restore", "File exists"),
    ],
)
@pytest.mark.long
def test_the_stories_notice_what_is_planted(
    tmp_path: Path, kind: type[WholeModel], action: str, fault: str
) -> None:
    has_typo = kind is ForgetfulModel
    assert find_fault(tmp_path, WholeModel, action, has_typo=has_typo) == ""
    assert fault in find_fault(tmp_path, kind, action, has_typo=has_typo)


@long_after_first(("kind", "seed", "fault"), PLANTED)
def test_the_stories_beside_an_authority_notice_what_is_planted(
    tmp_path: Path, kind: type[CertifiedModel], seed: int, fault: str
) -> None:
    with pytest.raises(Fault, match=f"^seed {seed}: .*{fault}"):
        tell_authority_story(seed, tmp_path, kind)
