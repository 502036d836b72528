"""What a member notes of time, as ``history`` and ``revert`` read it."""

from __future__ import annotations

import contextlib
import random
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdwire.changes.segments import Moment
from etcdwire.changes.times import SLOT_BYTES, pack_moment, unpack_moments
from kvbackup.revert import noted_times
from kvbackup.revert.noted_times import SKEW_S, MemberTimes, NotedTimes, find_agreed
from kvclient.archive import ArchiveError
from raftkv.replica.state.standby import Phase, StandbyState
from raftkv.server.samples.times import MARGIN, SLOTS, RevisionTimes
from tests.kit.sweeps import SWEEP

NOON = 1_800_000_000
SEEDS = range(5 * SWEEP)


class Member:
    """A member with clocks of its own. Each second it is asked what it notes."""

    def __init__(self, file: Path, revision: int = 1) -> None:
        self.file = file
        self.wall_s, self.steady_s = float(NOON), 100.0
        self.leader_id = 1
        self.is_cut_off = self.is_disk_full = False
        self.reads: list[Any] = []
        self.state: Any = SimpleNamespace(
            kv=SimpleNamespace(revision=revision), standby=StandbyState()
        )
        self.start()

    def start(self) -> None:
        self.reads.clear()
        self.times = RevisionTimes(
            self,
            self.state,
            self,
            self.file,
            lambda write: None if self.is_disk_full else write(),
            lambda: self.wall_s,
            lambda: self.steady_s,
        )
        self.times.look()
        self.answer()

    def call_later(self, delay_s: float, callback: object) -> None:
        assert 0.5 <= delay_s <= 1.5

    def read(self, waiter: object) -> None:
        self.reads.append(waiter)

    def answer(self) -> None:
        if not self.is_cut_off:
            while self.reads:
                self.reads.pop().ready()

    def live(self, seconds: int, puts: int = 0) -> int:
        """Let time pass, with so many writes in each second; the last revision."""
        for _ in range(seconds):
            self.state.kv.revision += puts
            self.wall_s += 1
            self.steady_s += 1
            self.times.look()
            self.answer()
        return int(self.state.kv.revision)

    @property
    def known(self) -> MemberTimes:
        return MemberTimes("m1", 1, unpack_moments(self.times.read_later()()))

    def at(self, second: int) -> int:
        return self.known.find_revision(NOON + second)


@pytest.fixture
def member(tmp_path: Path) -> Member:
    return Member(tmp_path / "revision-times")


def test_each_second_with_changes_is_noted_once(member: Member) -> None:
    member.live(10, puts=5)
    member.live(1000)
    member.live(10, puts=1)
    assert member.file.stat().st_size == 21 * SLOT_BYTES
    assert [member.at(second) for second in (1, 2, 10, 11, 500, 1010, 1011)] == [
        6, 11, 51, 51, 51, 51, 52,
    ]  # fmt: skip
    assert member.known.find_moment(8) == Moment(NOON + 1, 11)
    assert member.known.find_moment(1) == Moment(NOON - 1, 1, is_late=True)
    with pytest.raises(ArchiveError, match="is in the future"):
        member.at(3000)
    with pytest.raises(ArchiveError, match="since when m1 notes times"):
        member.at(-100)


def test_an_answer_that_comes_a_second_late_leaves_the_time_open(member: Member) -> None:
    """As when the leader was frozen: a second's writes would count as another one's."""
    member.live(10, puts=1)
    member.state.kv.revision += 1
    for part_s in (1.0, 0.8):  # it is asked, and answers
        member.wall_s += part_s
        member.steady_s += part_s
        member.times.look()
    member.state.kv.revision += 1
    member.answer()
    with pytest.raises(ArchiveError, match="m1 was away"):
        member.at(11)


def test_what_was_made_while_a_member_was_away_is_late(member: Member) -> None:
    member.live(10, puts=1)
    member.wall_s += 100
    member.steady_s += 100
    member.state.kv.revision += 7
    member.start()
    member.live(10, puts=1)
    assert (member.at(5), member.at(115)) == (6, 23)
    assert member.known.find_moment(15) == Moment(NOON + 109, 18, is_late=True)
    with pytest.raises(ArchiveError, match=r"m1 was away.*\(revision 11\).*\(revision 18\)"):
        member.at(50)
    member.is_cut_off = True
    member.live(10)  # it knows of no writes
    with pytest.raises(ArchiveError, match="m1 was away"):
        member.at(125)
    member.is_cut_off = False
    member.state.kv.revision += 100
    member.live(1)
    member.live(5, puts=1)
    with pytest.raises(ArchiveError, match="m1 was away"):
        member.at(125)
    assert member.at(134) == 131


def test_a_quiet_restart_loses_nothing(member: Member) -> None:
    member.live(10, puts=1)
    member.wall_s += 100
    member.steady_s += 100
    member.start()
    member.live(10, puts=1)
    assert (member.at(5), member.at(50), member.at(112)) == (6, 11, 13)


@pytest.mark.parametrize("jump_s", [-1000, 1000])
def test_a_clock_that_is_set_makes_times_doubtful(member: Member, jump_s: int) -> None:
    member.live(2000, puts=1)
    member.live(100)
    member.wall_s += jump_s
    member.live(2000, puts=1)
    assert member.at(1000) == 1001
    after = 2100 + jump_s + 1500
    assert member.at(after) == 3501
    for doubtful in (2100 + jump_s // 2, 2100 + jump_s // 10):
        with pytest.raises(ArchiveError, match=r"clock (of m1 )?was set"):
            member.at(doubtful)


@pytest.mark.parametrize("is_stopped", [False, True])
def test_a_clock_that_is_set_back_shows_without_a_change(member: Member, is_stopped: bool) -> None:
    member.live(100, puts=1)
    member.wall_s -= 50
    if is_stopped:
        member.start()
    member.live(20)
    member.live(1, puts=1)  # what is to be undone
    member.live(50)
    assert member.at(20) == 21
    with pytest.raises(ArchiveError, match="was set back"):
        member.at(70)


@pytest.mark.parametrize("puts", [0, 1])
def test_a_clock_that_is_set_back_shows_after_a_long_time_without_a_leader(
    member: Member, puts: int
) -> None:
    member.live(100, puts=1)
    member.is_cut_off = True
    member.wall_s -= 50
    member.live(200, puts)
    member.is_cut_off = False
    last = member.live(100, puts=1)
    assert (member.at(20), member.at(349)) == (21, last - 1)
    assert not any(member.known.guess_revision(NOON + second) for second in range(51, 250))


def test_a_second_that_has_just_begun_is_right_before_it_is_noted(member: Member) -> None:
    member.live(10, puts=1)
    member.is_cut_off = True
    last = member.live(1, puts=5)
    assert member.at(11) == last
    assert member.known.find_moment(last) == Moment(NOON + 10, last)


def test_a_small_correction_changes_nothing(member: Member) -> None:
    member.live(10, puts=1)
    member.wall_s -= 0.9
    member.live(10, puts=1)
    member.wall_s += 0.9
    member.live(10, puts=1)
    assert (member.at(5), member.at(25)) == (6, 26)


def test_a_full_file_goes_round(tmp_path: Path) -> None:
    file = tmp_path / "revision-times"
    slots = [pack_moment(Moment(NOON - 2 * SLOTS + n, n)) for n in range(10, SLOTS + 10)]
    file.write_bytes(b"".join(slots[-4:] + slots[:-4]))
    member = Member(file, SLOTS + 9)
    member.live(10)
    member.live(3, puts=1)
    known = member.known
    assert len(known.moments) == SLOTS - MARGIN + 1, "the present is not in the file"
    assert [known.moments[n].revision for n in (0, -2)] == [13 + MARGIN, SLOTS + 12]
    read = member.times.read_later()
    member.live(MARGIN, puts=1)  # before another thread reads the file
    assert MemberTimes("m1", 1, unpack_moments(read())).moments[0] == known.moments[0]
    assert known.find_revision(NOON - 2 * SLOTS + 1000) == 999


def test_a_damaged_slot_makes_the_next_one_late(member: Member) -> None:
    member.live(100, puts=1)
    with member.file.open("r+b") as file:
        file.seek(20 * SLOT_BYTES)
        file.write(b"\xff\0\xff")
    member.live(0)
    member.start()
    assert member.at(10) == 11
    assert member.at(50) == 51
    with pytest.raises(ArchiveError, match="m1 was away"):
        member.at(20)


def test_times_wait_for_a_full_disk(member: Member) -> None:
    member.live(10, puts=1)
    member.is_disk_full = True
    member.live(200, puts=1)
    assert member.at(20) == 21
    member.is_disk_full = False
    member.live(1)
    member.start()
    assert [member.at(second) for second in range(1, 211)] == list(range(2, 212))


def test_times_that_went_with_a_restart_come_from_another_member(tmp_path: Path) -> None:
    full, other = Member(tmp_path / "full"), Member(tmp_path / "other")
    other.live(50, puts=1)
    full.live(10, puts=1)
    full.is_disk_full = True
    full.live(20, puts=1)
    full.start()
    full.live(20, puts=1)
    assert (full.at(5), full.at(40)) == (6, 41)
    assert not full.known.guess_revision(NOON + 20)
    for second in range(1, 40):
        assert find_agreed([full.known, other.known], NOON + second) == second + 1


@pytest.mark.parametrize("is_disk_full", [False, True])
def test_a_restart_goes_on_behind_a_gap(member: Member, is_disk_full: bool) -> None:
    member.live(360, puts=1)
    with member.file.open("r+b") as file:
        file.seek(251 * SLOT_BYTES)
        file.write(bytes(10 * SLOT_BYTES))
    member.is_disk_full = is_disk_full
    member.start()
    member.live(90, puts=1)
    assert (member.at(5), member.at(300), member.at(370)) == (6, 301, 371)


@pytest.mark.parametrize("seed", SEEDS)
def test_no_full_disk_or_outage_hides_a_step_of_the_clock(seed: int, member: Member) -> None:
    chance = random.Random(seed)
    revisions: dict[int, set[int]] = {}
    for _ in range(8):
        member.is_disk_full = chance.random() < 0.5
        member.wall_s += chance.choice((0, -150, -20, 20, 150))
        outage_s = chance.choice((0, 0, 10, 200))
        for elapsed_s in range(outage_s + chance.randrange(1, 150)):
            member.is_cut_off = elapsed_s < outage_s
            revision = member.live(1, chance.randrange(4))
            revisions.setdefault(int(member.wall_s), set()).add(revision)
        known = member.known
        for second, seen in revisions.items():
            found = known.guess_revision(second)
            assert not found or seen == {found}


@pytest.mark.parametrize("seed", SEEDS)
def test_no_time_is_wrong_while_a_disk_is_full_now_and_then(seed: int, member: Member) -> None:
    chance = random.Random(seed)
    revisions = [1]
    for _ in range(8):
        member.is_disk_full = chance.random() < 0.5
        if chance.random() < 0.3:
            member.start()
        revisions += [member.live(1, chance.randrange(4)) for _ in range(chance.randrange(120))]
        known = member.known
        for second, revision in enumerate(revisions):
            assert known.guess_revision(NOON + second) in (0, revision)


@pytest.mark.long
@pytest.mark.parametrize(("refused", "later"), [(10, SLOTS - MARGIN - 5), (SLOTS + MARGIN, 1)])
def test_slots_of_an_earlier_round_do_not_join_later_ones(
    member: Member, refused: int, later: int
) -> None:
    """A full disk that copies on write refuses to overwrite, too. A round later, they come first."""
    member.live(SLOTS + 100, puts=1)
    member.is_disk_full = True
    member.live(refused, puts=1)
    member.is_disk_full = False
    member.live(later, puts=1)
    member.start()
    known = member.known
    for second in (1000, SLOTS + 1000):
        assert known.guess_revision(NOON + second) in (0, second + 1)


def test_a_standby_knows_times_since_it_took_over(member: Member) -> None:
    member.live(10, puts=1)
    member.state.standby.phase = Phase.FOLLOWING
    member.live(10, puts=3)
    with pytest.raises(ArchiveError, match="since when m1 notes times"):
        member.at(5)
    member.state.standby.phase = Phase.PRIMARY
    member.live(10, puts=2)
    assert member.at(28) == 57
    assert member.known.find_moment(5) == Moment(NOON + 20, 43, is_late=True)
    with pytest.raises(ArchiveError):
        member.at(5)


@pytest.mark.parametrize("step_s", [-3600, 3600])
def test_a_clock_that_was_set_on_a_standby_leaves_no_trace(member: Member, step_s: int) -> None:
    member.state.standby.phase = Phase.FOLLOWING
    member.wall_s += step_s
    copied = member.live(10_000, puts=1)
    member.state.standby.phase = Phase.PRIMARY
    member.live(10, puts=1)
    promoted = 10_000 + step_s
    assert member.at(promoted + 5) == copied + 5
    assert member.known.find_moment(copied) == Moment(NOON + promoted, copied + 1, is_late=True)


def test_a_member_that_missed_a_copy_and_a_promotion_forgets_the_former_times(
    member: Member,
) -> None:
    member.live(10, puts=1)
    member.start()
    member.state.standby = StandbyState(number=70, promoted_at=8)
    member.state.kv.revision = 8
    member.live(10, puts=1)
    with pytest.raises(ArchiveError, match="since when m1 notes times"):
        member.at(5)
    assert member.at(15) == 13


def test_a_retired_cluster_that_takes_writes_again_keeps_its_times(member: Member) -> None:
    member.live(10, puts=1)
    member.state.standby = StandbyState(Phase.RETIRED, number=70)
    member.live(1)
    member.state.standby = StandbyState(number=70, promoted_at=11)
    member.live(10, puts=1)
    assert member.at(5) == 6


def test_clocks_that_differ_are_found() -> None:
    one, other = (
        MemberTimes(name, 1, [Moment(NOON + ahead + n, n, n == 0) for n in range(9000)])
        for name, ahead in (("a", 0), ("b", 3600))
    )
    revision = one.find_revision(NOON + 4000)
    assert not one.contradicts(revision, NOON + 4000)
    assert other.contradicts(revision, NOON + 4000)


@pytest.mark.parametrize("ahead_s", [-1000, 1000])
def test_a_member_that_was_away_contradicts_by_what_it_knows(member: Member, ahead_s: int) -> None:
    """The other one's clock was wrong, and is right by now."""
    for is_cut_off in (True, False, True, False):
        member.is_cut_off = is_cut_off
        member.live(1000, puts=1)
    wrong = MemberTimes("m0", 0, [Moment(NOON + ahead_s + n, n + 2) for n in range(4000)])
    with pytest.raises(ArchiveError, match="the clocks of m0 and m1 differ"):
        find_agreed([wrong, member.known], NOON + 1500)


@pytest.mark.parametrize("seed", SEEDS)
def test_no_wrong_clock_decides_while_the_others_come_and_go(seed: int, tmp_path: Path) -> None:
    chance = random.Random(seed)
    members = [Member(tmp_path / name) for name in "abc"]
    skews_s = [chance.choice((-100, -20, 0, 20, 100)), 0, 0]
    members[0].wall_s += skews_s[0]
    members[0].file.unlink()
    members[0].start()
    revisions = [1]
    for _ in range(10):
        puts = chance.randrange(2)
        for one in members:
            one.is_cut_off = chance.random() < (0.2 if one is members[0] else 0.6)
        revisions += [max(one.live(1, puts) for one in members) for _ in range(30)]
    known = [replace(one.known, ahead_s=s) for one, s in zip(members, skews_s, strict=True)]
    for second in range(SKEW_S, 300 - SKEW_S):
        if not skews_s[0] and any(one.guess_revision(NOON + second) for one in known):
            assert find_agreed(known, NOON + second) == revisions[second]
        with contextlib.suppress(ArchiveError):
            found = find_agreed(known, NOON + second)
            assert revisions[second - SKEW_S] <= found <= revisions[second + SKEW_S]


@pytest.mark.parametrize("ahead_s", range(1 - SKEW_S, SKEW_S))
def test_a_time_that_was_shown_leads_back_to_before_its_change(
    ahead_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The member that answers has joined later, and its clock differs a little."""
    founder = MemberTimes("m1", 1, [Moment(NOON + n, n, n == 1) for n in range(1, 60)])
    joiner = MemberTimes("m2", 2, [Moment(NOON + ahead_s + n, n, n == 20) for n in range(20, 60)])
    listed = SimpleNamespace(member_id=1, client_urls=["url"])
    client: Any = SimpleNamespace(member_list=lambda **_: [listed])
    monkeypatch.setattr(noted_times, "_ask", lambda one: joiner if one is client else founder)
    shown = NotedTimes(client, contextlib.nullcontext)
    for revision in (30, 10, 40):
        moment = shown.find_moment(revision)
        assert moment is not None
        assert (
            NotedTimes(client, contextlib.nullcontext).find_revision(moment.second) == revision - 1
        )


@pytest.mark.parametrize("step", [1, 4])
@pytest.mark.parametrize("ahead_s", range(1 - SKEW_S, SKEW_S))
def test_a_revert_agrees_with_all_times_shown_around_an_absence(ahead_s: int, step: int) -> None:
    """There the times of two clocks meet. ``step``: seconds between two changes."""
    away = range(20, 40)
    theirs = [Moment(NOON + n * step, n, n == 1) for n in range(1, 60)]
    own = [Moment(second + ahead_s, n, n in (1, away[-1])) for second, n, _ in theirs]
    shown = [two if two.revision in away else one for one, two in zip(own, theirs, strict=True)]
    noted = [one for one in own if one.revision not in away[:-1]]
    members = [MemberTimes("m1", 1, noted), MemberTimes("m2", 2, theirs)]
    refused = 0
    for second in range(NOON + 10 * step, NOON + 50 * step):
        try:
            revision = find_agreed(members, second)
        except ArchiveError:
            refused += 1
        else:
            assert all((one.second < second) == (one.revision <= revision) for one in shown)
    assert refused <= 2 * abs(ahead_s)


def test_a_time_shown_for_the_end_of_an_absence_keeps_no_change_of_that_time() -> None:
    """The other clock was a minute ahead, and has revisions 2 and 3 in one second."""
    own = [Moment(NOON - 9, 1, is_late=True), Moment(NOON, 2, is_late=True), Moment(NOON + 1, 3)]
    theirs = [Moment(NOON + 50, 1, is_late=True), Moment(NOON + 60, 3)]
    members = [
        MemberTimes("m1", 1, [*own, Moment(NOON + 30, 4), Moment(NOON + 99, 4)]),
        MemberTimes("m2", 2, [*theirs, Moment(NOON + 99, 4, is_late=True)]),
    ]
    with pytest.raises(ArchiveError, match="the clocks of m1 and m2 differ"):
        find_agreed(members, NOON + 60)


def test_a_clock_before_1970_notes_its_beginning() -> None:
    assert unpack_moments(pack_moment(Moment(-60, 7)))[0][:2] == (0, 7)


def test_a_clock_after_2106_leaves_earlier_times_known(member: Member) -> None:
    member.live(10, puts=1)
    member.wall_s += 1 << 32
    member.live(10, puts=1)
    assert member.at(5) == 6


def test_revisions_that_are_made_again_do_not_keep_their_former_times(member: Member) -> None:
    member.live(20, puts=1)
    member.state.kv.revision = 5
    member.start()
    member.live(30, puts=1)
    assert member.at(25) == 10
