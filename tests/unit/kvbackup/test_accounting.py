"""The latest state accounts for the changes of other histories."""

import io

import pytest

from etcdwire.changes.segments import SegmentBuilder, make_link, name_segment
from etcdwire.hot import encode_key_value
from kvbackup.errors import BackupError
from kvbackup.repository.branch_points import Loss, Start
from kvbackup.repository.forks import record_losses
from kvbackup.repository.histories import make_branch, name_history
from kvbackup.repository.latest import demand_current
from kvbackup.repository.layout import Kind, name_snapshot
from kvbackup.repository.planning import Point
from kvbackup.repository.repository import Repository
from kvbackup.repository.restoring import Restorer
from kvbackup.repository.retention import Retention
from tests.kit.memory_storage import FakeStore

NOON = 1_800_000_000
FIRST, NEXT = "1", name_history(1, make_branch("", NOON, 0))
REFUSAL = "nothing shows whether they were abandoned"


@pytest.fixture
def repository():
    """The first history has a snapshot of revision 5, and changes up to 10."""
    made = Repository(FakeStore(), "app")
    save(made, FIRST, 5, NOON - 100)
    archive(made, FIRST, 5, 10, NOON - 50)
    return made


def save(repository, history, revision, second=NOON):
    place = f"{history}/{revision}/{revision}"
    return repository.add_snapshot(name_snapshot(second), io.BytesIO(), Kind.SCHEDULED, place)


def archive(repository, history, first, last, second=NOON + 9, *, link=b"v"):
    """`link` is the value of the revision before; `None` if the archiver did not know it."""

    def make_row(revision, value=b"v"):
        return revision << 21, encode_key_value(b"k", 2, revision, 1, value, 0)

    builder = SegmentBuilder(1, make_link([make_row(first - 1, link)] if link else [], first - 1))
    builder.add([make_row(one) for one in range(first, last + 1)], second)
    repository.write_segment(history, name_segment(first, last), builder.finish({}))


def choose(repository, *point):
    return Restorer(repository).choose(Point(*point))


@pytest.mark.parametrize(
    ("is_guess", "link", "second", "is_applied"),
    [
        (True, b"v", NOON - 9, True),
        (True, None, NOON + 9, True),
        (True, None, NOON - 9, False),
        (False, b"v", NOON + 9, True),
        (False, b"v", NOON - 9, False),
        (False, None, NOON + 9, False),
    ],
)
def test_later_changes_are_applied_or_refused(repository, is_guess, link, second, is_applied):
    repository.begin(NEXT, Start(10, is_guess))
    saved = save(repository, NEXT, 10)
    archive(repository, FIRST, 11, 12, second, link=link)
    if is_applied:
        assert choose(repository).last_revision == 12
        assert choose(repository, 0, 12, saved, NEXT).last_revision == 12
    else:
        with pytest.raises(BackupError, match=f"(?s){REFUSAL}.*restore {saved}\n.*revision=12"):
            choose(repository)


def test_changes_that_follow_another_revision_are_refused_until_the_next_snapshot(repository):
    repository.begin(NEXT, Start(10, is_guess=True))
    save(repository, NEXT, 10)
    archive(repository, NEXT, 11, 11)
    archive(repository, FIRST, 12, 20, link=b"other")
    with pytest.raises(BackupError, match=REFUSAL):
        choose(repository)
    record_losses(repository, NEXT, lambda: 11)
    archive(repository, FIRST, 21, 22)
    assert choose(repository).last_revision == 11, "what follows abandoned changes is abandoned"
    archive(repository, FIRST, 30, 31, link=None)
    with pytest.raises(BackupError, match=REFUSAL):
        choose(repository)


def test_a_branch_point_excuses_only_what_lies_beyond_it(repository):
    save(repository, NEXT, 6)
    repository.record_loss(FIRST, Loss(8, 10))
    with pytest.raises(BackupError, match=REFUSAL):
        choose(repository)
    archive(repository, NEXT, 7, 8)
    assert choose(repository).last_revision == 8


def test_a_later_snapshot_in_an_earlier_history_is_not_passed_over(repository):
    save(repository, NEXT, 10)
    later = save(repository, FIRST, 12, NOON + 1)
    with pytest.raises(BackupError, match=f"restore {later}"):
        choose(repository)


def test_a_history_whose_snapshot_failed_continues_the_former_one(repository):
    repository.begin(NEXT, Start(10, is_guess=True))
    demand_current(repository, choose(repository))
    archive(repository, NEXT, 10, 14)
    repository.prune_segments("2", Retention(1))
    assert choose(repository).last_revision == 14
    archive(repository, NEXT, 16, 17)
    with pytest.raises(BackupError, match="no snapshot of this cluster for its changes"):
        choose(repository)


def test_pruning_keeps_borrowed_changes(repository):
    repository.begin(NEXT, Start(10, is_guess=True))
    saved = save(repository, NEXT, 10)
    archive(repository, FIRST, 11, 12)
    retention = Retention(1, keeps_other_clusters=False)
    assert repository.prune_snapshots(saved, retention)
    repository.prune_segments(NEXT, retention)
    assert choose(repository).last_revision == 12


def test_a_pinned_state_keeps_its_side_of_a_rebuild(repository):
    rebuilt = name_history(1, make_branch("", NOON, 7))
    archive(repository, rebuilt, 8, 9)
    latest = choose(repository)
    assert choose(repository, 0, 9, latest.base.snapshot_id).history == FIRST
    assert choose(repository, 0, 9, latest.base.snapshot_id, rebuilt) == latest
