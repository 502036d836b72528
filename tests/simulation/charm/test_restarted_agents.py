"""Units that leave after their agent has restarted: Juju breaks their peer relation before `stop`."""

from pathlib import Path

import pytest

from tests.simulation.charm.stories import begin_story, judge, settle
from tests.simulation.charm.whole_model import WholeModel


@pytest.mark.parametrize("is_skipped", [False, True], ids=["broken-runs", "broken-skipped"])
@pytest.mark.parametrize(("units", "added", "removed"), [(1, 1, 1), (3, 0, 2)])
def test_scaling_in_keeps_the_data_and_the_quorum(
    tmp_path: Path, units: int, added: int, removed: int, *, is_skipped: bool
) -> None:
    with begin_story(1, tmp_path, WholeModel, units=units) as model:
        leavers = model.staying[:removed]
        for _ in range(added):
            model.add_unit()
        for unit in leavers:
            unit.forgets_peers, unit.has_broken_peers = True, is_skipped
            model.remove_unit(unit.name)
            model.run_hook(model.agents[unit.name], model.agents[unit.name].due.pop())
        settle(model)
        judge(model)
        assert len(model.present) == 1
