"""A revision that cannot be read is not asked for again at once, and named until it is passed."""

import pytest

from etcdwire.changes.rows import TooManyChangesError
from raftkv.server.following.impasse import Impasse


@pytest.fixture
def impasse():
    found = Impasse()
    found.note(TooManyChangesError(7), 100, 115)
    return found


def test_it_rests_ten_times_as_long_as_the_attempt_took(impasse):
    assert impasse.is_resting(264)
    assert not impasse.is_resting(265)


def test_it_is_named_until_the_standby_has_that_revision(impasse):
    assert "revision 7 has more than" in impasse.describe(6)
    assert not impasse.describe(7)


@pytest.mark.parametrize(
    ("revision", "compacted", "stays"), [(7, 0, True), (9, 6, True), (9, 7, False), (6, 0, False)]
)
def test_it_ends_with_a_compaction_or_a_restore(impasse, revision, compacted, stays):
    impasse.review(revision, lambda asked: asked < compacted)
    assert (bool(impasse.describe(6)), impasse.is_resting(116)) == (stays, stays)


def test_without_one_the_primary_is_not_asked():
    Impasse().review(5, lambda _: pytest.fail("asked"))
