"""An archive of changes through failover, compaction, lost machines and archivers that take turns.

Two archivers collect what a cluster writes and bring it into one store, which is away at times. They
die with what they have not written yet, lose their disks, and go on where the store and their own
disk end; a compaction may be faster, a calendar wrong, and a machine asleep. Whatever the store then
holds must be the history: each chain of segments has exactly the changes after its beginning, where it
ends early a gap was reported, and a time gives the revision of that time. Planted bugs must be found.
"""

from __future__ import annotations

import contextlib
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire.changes.rows import REVISION_SHIFT, Row, rows_of
from etcdwire.changes.segments import SegmentBuilder, Span, parse_name
from etcdwire.own_services.standby import UNKNOWN_TTL_S
from kvclient.archive import ArchiveError, chain, collector, folder
from kvclient.archive.collector import SILENT_S, Collector, Look
from kvclient.archive.folder import History
from kvclient.archive.passes import Passes
from raftkvctl.past.archived import Continuation
from tests.kit.sweeps import SWEEP, list_seeds

SEEDS = 30 * SWEEP
LEASES_LEFT_OPEN = (411, 1013, 1807, 2082)
MUTANT_SEEDS = 60
STEPS = 400
CLUSTER = 7
START = 1_800_000_000


@dataclass
class Archiver:
    """One process, and the disk that outlives it."""

    collector: Collector | None = None
    spool: dict[str, bytes] = field(default_factory=dict)
    is_cut_off: bool = False
    error_s: int = 0
    """Of its calendar."""
    slept_s: int = 0
    """That its other clock has not counted."""


class World:
    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.lease_chance = random.Random(seed)
        self.has_wrong_clocks = seed % 3 == 2
        self.has_sleep = seed % 4 == 0
        self.misdated: set[int] = set()
        """Revisions that were taken by a wrong calendar."""
        self.now = START
        self.events: list[list[m.Event]] = [[], []]
        """Of each revision; the first two have none."""
        self.made = [START, START]
        self.compacted = 1
        self.store: dict[str, bytes] = {}
        self.is_store_away = False
        self.archivers = [Archiver(), Archiver()]
        self.reported: set[int] = set()
        """Revisions that were said to be missing."""
        self.leases: dict[int, int] = {}
        """Seconds by lease."""
        self.named: dict[int, int] = {}
        """The last revision that names a lease, for those that have not ended since."""
        self.cuts: list[tuple[Collector, Span, list[int]]] = []
        """Who wrote which segment, and the leases whose time it had not heard by then."""

    @property
    def revision(self) -> int:
        return len(self.events) - 1

    def run(self) -> None:
        steps: list[Callable[[], None]] = [self.write] * 12 + [self.deliver] * 12 + [self.wait] * 6
        steps += [self.upload] * 6 + [self.start] * 3 + [self.cut_off] * 2
        steps += [self.compact, self.die, self.lose, self.move_store]
        steps += [self.reboot] * 2 * self.has_wrong_clocks
        steps += [self.sleep] * self.has_sleep
        self.go_on(self.archivers[0])
        for _ in range(STEPS):
            self.chance.choice(steps)()
        self.is_store_away = False
        for archiver in self.archivers:
            archiver.is_cut_off = False
            self.go_on(archiver)
            self.take_all(archiver)
            self.finish(archiver)
            self.store |= archiver.spool

    def write(self) -> None:
        revision = self.revision + 1
        count = self.chance.choice([1, 1, 1, 5])
        if self.lease_chance.random() < 0.2:
            self.grant()
        lease = self.lease_chance.choice([0, *self.leases])
        if lease:
            self.named[lease] = revision
        rows = [m.KeyValue(b"k%d" % i, 2, revision, 1, b"v", lease) for i in range(count)]
        self.events.append([m.Event(kv=row) for row in rows])
        self.made.append(self.now)

    def grant(self) -> None:
        """A lease ends, or is granted, perhaps again with its ID."""
        lease = self.lease_chance.randrange(1, 5)
        self.named.pop(lease, None)
        if self.leases.pop(lease, None) is None or self.lease_chance.random() < 0.7:
            self.leases[lease] = self.lease_chance.randrange(60, 1000)

    def wait(self) -> None:
        """Changes may wait for an archiver that is busy: it looks at the cluster all the same."""
        for archiver in self.archivers:
            if archiver.error_s and self.chance.random() < 0.3:
                self.take_all(archiver)
                archiver.error_s = 0
            if self.chance.random() < 0.7:
                self.take_all(archiver)
        for _ in range(self.chance.choice([1, 1, 2, 30])):
            self.now += 1
            for archiver in self.archivers:
                self.tick(archiver)

    def sleep(self) -> None:
        """Both machines, while the cluster writes. The answer to a look may be on its way."""
        revision = self.revision
        for _ in range(10):
            self.write()
            self.now += 1
        for archiver in self.archivers:
            archiver.slept_s += 10
            if self.chance.random() < 0.5:
                self.look(archiver, revision)

    def tick(self, archiver: Archiver) -> None:
        collector = archiver.collector
        if collector is None:
            return
        self.look(archiver)
        if collector.wait_s is not None and collector.wait_s <= self.now - archiver.slept_s:
            self.finish(archiver)

    def look(self, archiver: Archiver, revision: int = 0) -> None:
        collector = archiver.collector
        if collector is not None and not archiver.is_cut_off:
            now_s, second = self.now - archiver.slept_s, self.now + archiver.error_s
            collector.see(CLUSTER, Look(revision or self.revision, now_s, now_s, second))
            self.check_whole(collector)
            self.ask_for_leases(collector, may_guess=self.lease_chance.random() < 0.3)

    def check_whole(self, collector: Collector) -> None:
        """What its metric says is true."""
        if collector.next_revision <= self.revision and not self.has_wrong_clocks:
            assert collector.find_whole_second() <= self.made[collector.next_revision]

    def ask_for_leases(self, collector: Collector, *, may_guess: bool = False) -> None:
        """A standby guesses at first."""
        times = {i: self.leases[i] for i in collector.list_new_leases() if i in self.leases}
        if may_guess:
            collector.learn(dict.fromkeys(times, UNKNOWN_TTL_S), times)
        else:
            collector.learn(times)

    def deliver(self) -> None:
        """Some whole revisions in one answer."""
        archiver = self.chance.choice(self.archivers)
        if archiver.collector is not None and not archiver.is_cut_off:
            self.take(archiver, self.chance.randrange(1, 6))

    def take_all(self, archiver: Archiver) -> None:
        while (
            archiver.collector
            and not archiver.is_cut_off
            and archiver.collector.next_revision <= self.revision
        ):
            self.take(archiver, 50)

    def take(self, archiver: Archiver, count: int) -> None:
        collector = archiver.collector
        assert collector is not None
        first = collector.next_revision
        if first <= self.compacted:
            self.finish(archiver)
            collector.skip(self.compacted)
            self.reported |= set(range(first, self.compacted + 1))
            return
        events = [event for one in self.events[first : first + count] for event in one]
        leases = {event.kv.lease for event in events if event.kv and event.kv.lease}
        now_s, second = self.now - archiver.slept_s, self.now + archiver.error_s
        collector.take(list(rows_of(events)), leases, now_s, second)
        if collector.second > self.now:
            self.misdated |= set(range(first, collector.next_revision))

    def finish(self, archiver: Archiver) -> None:
        if archiver.collector is None:
            return
        if not archiver.is_cut_off:
            self.ask_for_leases(archiver.collector)
        segment = archiver.collector.cut()
        if segment is not None:
            archiver.spool[segment[0]] = segment[1]
            owed = archiver.collector.list_new_leases()
            self.cuts.append((archiver.collector, parse_name(segment[0]), owed))

    def upload(self) -> None:
        archiver = self.chance.choice(self.archivers)
        if archiver.spool and not self.is_store_away:
            name = min(archiver.spool)
            self.store[name] = archiver.spool[name]
            if self.chance.random() < 0.9:  # or it dies before it knows
                del archiver.spool[name]

    def start(self) -> None:
        if not self.is_store_away:
            self.go_on(self.chance.choice(self.archivers))

    def go_on(self, archiver: Archiver) -> None:
        if archiver.collector is None and not archiver.is_cut_off:
            names = {*self.store, *archiver.spool}
            spans = [span for span in map(parse_name, names) if span]
            archiver.collector = Collector(max(chain.find_end(spans) + 1, 2))
            self.look(archiver)

    def reboot(self) -> None:
        """Cleanly, and with a calendar that is ahead for a while."""
        archiver = self.chance.choice(self.archivers)
        archiver.is_cut_off = False
        self.take_all(archiver)
        self.finish(archiver)
        archiver.collector, archiver.error_s = None, 100_000
        self.start()

    def die(self) -> None:
        self.chance.choice(self.archivers).collector = None

    def lose(self) -> None:
        """The machine, with its disk."""
        archiver = self.chance.choice(self.archivers)
        archiver.collector = None
        archiver.spool.clear()

    def cut_off(self) -> None:
        archiver = self.chance.choice(self.archivers)
        archiver.is_cut_off = not archiver.is_cut_off

    def move_store(self) -> None:
        self.is_store_away = not self.is_store_away

    def compact(self) -> None:
        self.compacted = self.chance.randrange(self.compacted, self.revision + 1)

    def check(self, directory: Path) -> None:
        for name, data in self.store.items():
            (directory / name).write_bytes(data)
        spans = [span for span in map(parse_name, self.store) if span]
        newest = max((span.last for span in spans), default=0)
        if not newest:
            return
        for _ in range(4):
            begin = self.chance.randrange(1, newest + 1)
            history = History(directory, begin)
            end = history.last_revision
            assert end == newest or end + 1 in self.reported, f"a gap after {end} is hidden"
            assert list(history.rows(end)) == self.rows(begin + 1, end)
            for lease, revision in self.named.items():
                if begin < revision <= end and history.leases[lease] != self.leases[lease]:
                    assert self.is_left_open(lease, revision, end), "it has another time"
                    assert history.leases[lease] in (0, UNKNOWN_TTL_S), "it has another time"
            if any(span.first <= begin <= span.last for span in spans):
                self.check_snapshot(directory, begin, end)
            self.check_restore(directory, begin, newest)
            self.check_shown(history, end)
            for _ in range(10):
                self.check_time(history, begin, end)

    def is_left_open(self, lease: int, revision: int, end: int) -> bool:
        """The manual's limit: a segment lacks a lease's time, and its writer's next is not read."""
        return any(
            span.last >= end
            or (other is not writer and after.first <= span.last + 1 <= after.last)
            for writer, span, owed in self.cuts
            if lease in owed and revision <= span.last
            for other, after, _ in self.cuts
        )

    def check_snapshot(self, directory: Path, begin: int, end: int) -> None:
        """The changes follow a snapshot whose last row they have, and no other one."""
        last = self.rows(begin, begin)[-1]
        assert list(History(directory, begin).rows(end, last)) == self.rows(begin + 1, end)
        place, is_deletion = self.lease_chance.randrange(6), self.lease_chance.randrange(2)
        other = begin << REVISION_SHIFT | place << 1 | is_deletion, b"of another history"
        with pytest.raises(ArchiveError):
            list(History(directory, begin).rows(end, other))

    def check_restore(self, directory: Path, begin: int, newest: int) -> None:
        """Who names no revision gets the newest one, or hears why not."""
        wanted = Continuation(directory, 0, 0)
        with contextlib.suppress(ArchiveError):
            wanted.follow(begin, (0, b""))
            assert wanted.revision == newest, "a gap is taken for the end"

    def rows(self, first: int, last: int) -> list[Row]:
        return [row for one in self.events[first : last + 1] for row in rows_of(one)]

    def check_shown(self, history: History, end: int) -> None:
        """A change that is not called late was made shortly before its time."""
        for segment in () if self.has_wrong_clocks else history.segments(end):
            first = segment.header.first
            for moment in segment.moments:
                assert moment.is_late or self.made[first] >= moment.second - SILENT_S
                first = moment.revision + 1

    def check_time(self, history: History, begin: int, end: int) -> None:
        second = self.chance.randrange(self.made[begin], max(self.made[end], self.made[begin]) + 2)
        try:
            found = history.find_revision(second)
        except ArchiveError:
            return  # it does not know
        assert self.made[found] < second, "a change from after the time"
        after = self.made[found + 1] if found < end else second
        # Nothing shows that a calendar was wrong until a change from before the time has the right one.
        is_shown = any(
            found < one.revision and one.second < second - SILENT_S
            for segment in history.segments(end)
            for one in segment.moments
        )
        if found + 1 not in self.misdated or is_shown:
            assert after >= second - SILENT_S, "a change from before is missing"


def run(seed: int, directory: Path) -> None:
    world = World(seed)
    world.run()
    world.check(directory)


@pytest.mark.parametrize("seed", [*list_seeds(SEEDS), *LEASES_LEFT_OPEN])
def test_the_archive_is_the_history(seed: int, tmp_path: Path) -> None:
    run(seed, tmp_path)


def go_on_too_far(monkeypatch: pytest.MonkeyPatch) -> None:
    """The archiver goes on one revision behind the one that it should begin with."""
    real = chain.find_end
    monkeypatch.setattr(chain, "find_end", lambda spans: real(spans) + bool(spans))


def forget_lateness(monkeypatch: pytest.MonkeyPatch) -> None:
    """What was made while nobody watched gets the time at which it was seen."""
    real = SegmentBuilder.add

    def add(builder: SegmentBuilder, rows: list[Row], second: int, **_: bool) -> None:
        real(builder, rows, second)

    monkeypatch.setattr(SegmentBuilder, "add", add)


def bridge_gaps(monkeypatch: pytest.MonkeyPatch) -> None:
    """A chain goes on behind a missing revision."""

    def find_all(spans: list[Span], revision: int) -> list[Span]:
        return sorted(span for span in spans if span.last >= revision)

    monkeypatch.setattr(folder, "find_chain", find_all)


def trust_a_silent_watch(monkeypatch: pytest.MonkeyPatch) -> None:
    """What a member sends that was frozen for some seconds gets the time at which it came."""
    monkeypatch.setattr(collector, "SILENT_S", 1e9)


def forget_what_waited(monkeypatch: pytest.MonkeyPatch) -> None:
    """What waited for a busy archiver is taken for new when it comes."""

    def pass_all(collector: Collector, _: int) -> None:
        while collector._looks:
            collector._before = collector._looks.popleft()

    monkeypatch.setattr(Collector, "_pass_looks", pass_all)


def end_at_gaps(monkeypatch: pytest.MonkeyPatch) -> None:
    """A restore takes a gap for the end of the archive."""
    monkeypatch.setattr(History, "demand_end", lambda _: None)


def trust_the_last_segment(monkeypatch: pytest.MonkeyPatch) -> None:
    """A lease that was granted again with its ID keeps the time that it had before."""
    real = Collector.list_new_leases
    monkeypatch.setattr(
        Collector,
        "list_new_leases",
        lambda one: [lease for lease in real(one) if lease not in one._leases],
    )


def trust_a_guess(monkeypatch: pytest.MonkeyPatch) -> None:
    """What a standby says of a lease at first is not asked again."""
    monkeypatch.setattr(collector, "ASKS_MAX", 1)


def trust_the_first_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    """A calendar that was ahead counts, although it came to the same time again."""
    real = Passes.found
    monkeypatch.setattr(Passes, "found", property(lambda one: real.__get__(one)[:1]))


@pytest.mark.parametrize(
    "plant",
    [
        go_on_too_far,
        forget_lateness,
        bridge_gaps,
        trust_a_silent_watch,
        forget_what_waited,
        end_at_gaps,
        trust_the_last_segment,
        trust_a_guess,
        trust_the_first_pass,
    ],
)
def test_planted_bugs_are_found(
    plant: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    plant(monkeypatch)
    for seed in range(MUTANT_SEEDS):
        directory = tmp_path / str(seed)
        directory.mkdir()
        try:
            run(seed, directory)
        except (AssertionError, ArchiveError):
            return
    pytest.fail(f"{MUTANT_SEEDS} seeds did not find it")
