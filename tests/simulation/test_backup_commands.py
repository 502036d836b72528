"""No restore succeeds without an archived write. See `backup_model` for the oracle."""

from itertools import count

import pytest

from kvbackup.repository import accounting, forks
from tests.kit.sweeps import SWEEP, list_seeds
from tests.simulation.backup_model import draw_story, play

pytestmark = pytest.mark.long

QUIET_GROWTH = [("write_unseen", 0), ("save", 0), ("change_members", 0)]
REGRESSIONS = (75, 155, 271, 587)
"""75: an archiver began during the upload of a restored cluster's first snapshot.
155, 271: after a change of the key, an archiver had no revision to recognise its cluster by.
587: a cluster fell behind its snapshot, but not behind the archive."""


@pytest.mark.parametrize("seed", sorted({*list_seeds(250 * SWEEP), *REGRESSIONS}))
def test_the_latest_state_has_every_archived_write(seed):
    steps, options = draw_story(seed)
    play(steps, **options)


@pytest.mark.parametrize("seed", sorted({*list_seeds(50 * SWEEP), 335}))
def test_it_does_even_if_every_snapshot_begins_a_history(seed, monkeypatch):
    """335: an earlier history had lost changes with higher revisions than the cluster's own."""
    monkeypatch.setattr(forks, "is_fork", lambda *_, **__: True)
    steps, options = draw_story(seed)
    play(steps, **options)


@pytest.mark.parametrize(
    "command",
    [
        [("save", 1)],
        [("change_key", 0)],
        [("change_key", 1)],
        [("read_failing", 0)],
        [("write", 0)],
    ],
    ids=str,
)
def test_a_command_may_fail_at_any_operation(command):
    """Each runs around a history that a guess begins."""
    before = [] if command[0][0] in ("save", "change_key") else [("save", 0), ("write_unseen", 0)]
    for number in count():
        steps = [
            *QUIET_GROWTH,
            *before,
            ("fail_soon", number),
            *command,
            ("write", 1),
            ("save", 0),
        ]
        if not play(steps, is_etcd=True)["failures"]:
            break
    assert number > 5


def test_the_model_finds_a_reader_that_trusts_the_histories(monkeypatch):
    monkeypatch.setattr(accounting.Account, "extend", lambda account: account._found)
    monkeypatch.setattr(accounting.Account, "list_unaccounted", lambda *_: {})
    with pytest.raises(AssertionError, match="a wrong state"):
        play([*QUIET_GROWTH, ("save", 0), ("write", 0)], is_etcd=True, is_archiver_old=True)
