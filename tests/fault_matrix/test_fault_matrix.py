"""While a fault lasts, no client fares worse than on etcd or on a release."""

from fnmatch import fnmatch

import pytest

from tests.fault_matrix.accepted import ACCEPTED
from tests.fault_matrix.cell import run_cell
from tests.fault_matrix.faults import CELLS
from tests.fault_matrix.outcomes import Outcome, judge_requests, list_worse
from tests.fault_matrix.recordings import format_result, read_recordings
from tests.kit.releases import LAST_RELEASE


@pytest.mark.long
@pytest.mark.parametrize("cell", CELLS)
def test_no_client_fares_worse(cell, tmp_path):
    result = run_cell(cell, tmp_path)
    print(cell, format_result(result))
    others = {engine: one.outcomes for engine, one in read_recordings()[cell].items()}
    accepted = [clients for where, clients in ACCEPTED if where == cell]
    worse = {
        client: text
        for client, text in list_worse(result.outcomes, others).items()
        if not any(fnmatch(client, pattern) for pattern in accepted)
    }
    assert worse == {}
    assert not any("Traceback" in log.read_text() for log in tmp_path.glob("m*.log"))


def test_every_cell_is_recorded_for_etcd_and_the_last_release():
    recordings = read_recordings()
    assert set(recordings) == set(CELLS) >= {cell for cell, _ in ACCEPTED}
    assert all({"etcd", LAST_RELEASE} <= set(engines) for engines in recordings.values())


@pytest.mark.parametrize(
    ("times_s", "outcome"),
    [
        ([0.1, 2.0], Outcome.SERVED),
        ([0.1, 5.0], Outcome.LATE),
        ([0.1, 0.1, None], Outcome.SOME_FAILED),
        ([0.1, None, None], Outcome.MOST_FAILED),
    ],
)
def test_requests_are_judged_together(times_s, outcome):
    assert judge_requests(times_s) is outcome


def test_the_best_of_the_others_counts_for_each_client():
    others = {"a": {"put": Outcome.LATE}, "b": {"put": Outcome.MOST_FAILED, "get": Outcome.LATE}}
    ours = dict.fromkeys(("put", "get"), Outcome.LATE)
    assert list_worse(ours, others) == {"get": "late, but served on a"}
