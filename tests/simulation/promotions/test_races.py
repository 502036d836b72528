"""Promotions in random orders of their threads: see ``races``. Planted bugs must be found."""

from __future__ import annotations

from functools import partial
from itertools import count

import pytest

from raftkv.replica.state.standby import Phase
from raftkv.replication import poller, promotion
from raftkv.replication.poller import MetadataPoller
from raftkv.replication.promotion import Promotion
from raftkv.replication.proposals import NotAppliedError, propose
from raftkv.replication.raftkvd_stop import UnconfirmedError
from raftkv.replication.standby import Standby
from raftkv.replication.state import Stage
from tests.kit.sweeps import SWEEP, list_seeds
from tests.simulation.promotions.races import run_race

SEEDS = 30 * SWEEP
MUTANT_SEEDS = 10_000


def test_a_planned_promotion_loses_nothing_in_any_order():
    races = map(run_race, sorted({*range(SEEDS), *list_seeds(SEEDS)}))
    assert sum(bool(race.successes) for race in races) > SEEDS / 2


def let_a_stopped_poller_end_stops(patch):
    def may_end(made):
        is_following = made._target.replicated.standby.phase == Phase.FOLLOWING
        return is_following and made.replication.state.stage is not Stage.SWITCHING

    patch.setattr(MetadataPoller, "_may_end_stops", may_end)


def ask_for_a_switch_after_confirming(patch):
    """Its promotion may be in the log by then, behind the entry that confirms."""
    look = MetadataPoller._check_alarms

    def look_once(made, *given, **named):
        asked = count()
        made._may_end_stops = lambda: not next(asked) or MetadataPoller._may_end_stops(made)
        look(made, *given, **named)
        del made._may_end_stops

    patch.setattr(MetadataPoller, "_check_alarms", look_once)


def end_stops_without_a_quorum(patch):
    patch.setattr(poller, "confirm_leadership", lambda _: None)


def switch_with_the_threads_of_a_former_term(patch):
    switch_over = Standby.switch_over

    def in_any_term(part, *given, **named):
        term, part._term = part._term, part._target.term
        switch_over(part, *given, **named)
        part._term = term

    patch.setattr(Standby, "switch_over", in_any_term)


def promote_in_any_term(patch):
    patch.setattr(promotion, "propose", lambda host, command, _: propose(host, command, None))


def take_force_for_success(after, patch):
    """After an error of this kind."""
    judge = Promotion._judge

    def praise(made, problem):
        is_praised = isinstance(problem, after) and made._has_taken_over()
        return 0.0 if is_praised else judge(made, problem)

    patch.setattr(Promotion, "_judge", praise)


LUCKY_SEEDS = {
    let_a_stopped_poller_end_stops: 13,
    ask_for_a_switch_after_confirming: 1006,
    switch_with_the_threads_of_a_former_term: 281,
}
"""Tried first, to save time; after a change to the races the others have to find the bug."""


@pytest.mark.long
@pytest.mark.parametrize(
    "plant",
    [
        let_a_stopped_poller_end_stops,
        pytest.param(ask_for_a_switch_after_confirming, marks=pytest.mark.long),  # rare
        end_stops_without_a_quorum,
        switch_with_the_threads_of_a_former_term,
        promote_in_any_term,
        pytest.param(partial(take_force_for_success, NotAppliedError), id="take_early_force"),
        pytest.param(partial(take_force_for_success, UnconfirmedError), id="take_late_force"),
    ],
)
def test_planted_bugs_are_found(plant, monkeypatch):
    plant(monkeypatch)
    with pytest.raises(AssertionError, match=r"take writes|on its way|taken over"):
        list(map(run_race, (LUCKY_SEEDS.get(plant, 0), *range(1, MUTANT_SEEDS))))
