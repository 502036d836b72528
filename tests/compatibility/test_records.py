"""Today's code still shows the status codes, result keys, relation data and lock outcomes of each release."""

import pytest

from tests.compatibility.exceptions import CHANGED
from tests.compatibility.record import list_losses, make_record, read_record
from tests.kit.releases import RELEASES

pytestmark = pytest.mark.long

RECORDED = RELEASES[RELEASES.index("6cec0a17") :]
"""Status codes began with 0.2.0."""


def test_nothing_recorded_is_lost(tmp_path):
    today = make_record("", tmp_path)
    losses = {loss for commit in RECORDED for loss in list_losses(read_record(commit), today)}
    assert losses <= CHANGED.keys(), "\n".join(sorted(losses - CHANGED.keys()))


def test_the_breaks_of_0_3_0_are_caught():
    assert {
        "lock: A times out, B acquires, A releases: False, True, None, free",
        "status in test_a_bucket_that_cannot_be_used_is_said_before_the_first_snapshot: backup-failing",
    } <= set(list_losses(read_record("6cec0a17"), read_record("50802e05")))
