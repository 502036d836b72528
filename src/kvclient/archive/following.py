"""The archiver: it reads the change feed and writes segments."""

from __future__ import annotations

import contextlib
import queue
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import Final

from etcdwire import messages as m
from etcdwire.changes.rows import Row, TooManyChangesError, revision_of
from etcdwire.errors import COMPACTED
from kvclient.archive.collector import REMEDY, Collector, Look
from kvclient.archive.errors import ArchiveError, DivergedError, is_passing
from kvclient.archive.feed import ALL_KEYS, Batch, ChangeFeed, FeedCursor
from kvclient.archive.histories import split_overlap
from kvclient.archive.phases import read_grants, read_part
from kvclient.archive.proxies import (
    BeyondQuotaError,
    Stall,
    draw_range_end,
    has_namespace,
    is_proxy,
)
from kvclient.archive.sparing import Due, is_lagging, spare_leader
from kvclient.archive.tally import Tally
from kvclient.client import Client
from kvclient.errors import KvClientError, RequestError, Unavailable
from kvclient.following import where_now
from kvclient.methods.versions import may_withhold_deletions
from kvclient.watches import CompactedError

ANSWERS_MAX: Final = 64
"""Waiting to be taken; then the watch is not read until there is room, and the cluster waits."""
ANSWER_BYTES: Final = 1 << 20
"""Each so many count as one more answer: etcd sends a thousand revisions at once, of any size."""
REFILL_S: Final = 0.05
"""For the next answer of a watch that was held up."""
PAUSE_S: Final = 0.5
"""Before a watch that ended is opened again."""
REFUSALS_MAX: Final = 120
"""In a row, of those that usually pass: a token that was issued elsewhere stays old for good."""
REASONS_MAX: Final = 16
"""Of one outage, that are not told again: each endpoint may have its own."""
LOOK_S: Final = 0.5
"""Between two looks at the cluster: they date changes, and show that it was restored."""
CATCH_UP_S: Final = 15.0
"""For the last changes at a stop. Supervisors commonly kill a process after 30 seconds."""
NAMESPACE: Final = (
    "this proxy has a namespace, so its keys do not fit the cluster's snapshots: name the members in "
    "--endpoints"
)
STALLED: Final = (
    "No changes come through the proxy: watching anew. Name the members in --endpoints if you can"
)
Answer = tuple[Batch, float, int] | Exception
"""With the time when it came: who takes it may be busy with a segment."""


class Backlog(queue.Queue[Answer]):
    """Answers that wait to be taken. While it is not full, it takes one of any size."""

    def __init__(self) -> None:
        super().__init__(ANSWERS_MAX)
        self._count = 0

    def _qsize(self) -> int:
        return self._count

    def _put(self, item: Answer) -> None:
        rows = () if isinstance(item, Exception) else item[0][0]
        count = 1 + sum(len(row) for _, row in rows) // ANSWER_BYTES
        self.queue.append((item, count))
        self._count += count

    def _get(self) -> Answer:
        item: Answer
        item, count = self.queue.popleft()
        self._count -= count
        return item


def look_at(client: Client) -> tuple[int, Look]:
    """Which cluster it is, and how far."""
    asked_s = time.monotonic()
    header = client.range(where_now(ALL_KEYS)).header
    assert header is not None, "every answer has one"
    return header.cluster_id, Look(header.revision, asked_s, time.monotonic(), int(time.time()))


def look_at_any(client: Client) -> tuple[int, Look, RequestError | None]:
    """The same, also of a cluster that has retired: then with its refusal, which says who took over."""
    asked_s = time.monotonic()
    try:
        return *look_at(client), None
    except RequestError as error:
        part = read_part(client)
        if part.phase != "retired" or part.header is None:
            raise
        look = Look(part.header.revision, asked_s, time.monotonic(), int(time.time()))
        return part.header.cluster_id, look, error


class RowCursor(FeedCursor):
    """The archiver's position. It refuses another history, and drops the repeated revision."""

    needs_leases = True

    def __init__(self, collector: Collector) -> None:
        super().__init__(collector.next_revision - 1)
        self._collector = collector
        self._newest = collector.newest
        self.demand_cluster = collector.demand_cluster

    def see_cluster(self, cluster_id: int) -> None:
        """Raise ``ArchiveError`` for another cluster."""
        if cluster_id:
            self.demand_cluster(cluster_id)
        super().see_cluster(cluster_id)

    def take(self, body: bytes, endpoint: str = "") -> m.WatchResponse | None:
        """See ``FeedCursor.take``."""
        try:
            return super().take(body, endpoint)
        except TooManyChangesError as error:
            raise ArchiveError(f"{error}; then run the command again") from None

    def take_rows(self, rows: list[Row], leases: set[int]) -> bool:
        """Take whole revisions, and return whether any of them is new.

        Raises:
            DivergedError: the cluster has another history.
            CompactedError: the next one had only deletions, which were withheld (see ``tally``).
        """
        if rows and self._collector.adopts_newest:
            self._collector.adopts_newest = False
            repeated = [row for row in rows if revision_of(row) == self.next_revision - 1]
            self._collector.newest = self._newest = self._newest or repeated
        verdict, rows = split_overlap(self.next_revision - 1, self._newest, rows)
        if verdict.is_forked:
            raise DivergedError(f"the cluster {verdict.reason} than the archive: {REMEDY}")
        if rows and revision_of(rows[0]) == self.next_revision + 1:
            refusal = m.WatchResponse(canceled=True, compact_revision=self.next_revision)
            raise CompactedError(COMPACTED.code, COMPACTED.message, refusal, self.endpoint)
        self._newest = rows or self._newest
        return super().take_rows(rows, leases)


class _CheckedCursor(RowCursor):
    """Looks for a proxy with each stream: endpoints may differ, and a proxy may start with other flags."""

    is_proxied = False
    _is_checked = False

    def __init__(self, collector: Collector, client: Client) -> None:
        super().__init__(collector)
        self._client = client

    def move_to(self, endpoint: str) -> None:
        super().move_to(endpoint)
        self.is_proxied = is_proxy(self._client, endpoint, self._client.share_s)
        self._is_checked = False
        self._wanted.range_end = draw_range_end() if self.is_proxied else ALL_KEYS

    def take(self, body: bytes, endpoint: str = "") -> m.WatchResponse | None:
        if not self._is_checked:
            # Waiting would lose changes: a compaction is the remedy for a full quota.
            with contextlib.suppress(BeyondQuotaError):
                if has_namespace(self._client, endpoint):
                    raise ArchiveError(NAMESPACE)
                self._is_checked = True
        return super().take(body, endpoint)


class Following:
    """Takes changes from a cluster until it is told to stop."""

    def __init__(
        self,
        client: Client,
        collector: Collector,
        keep: Callable[[str, bytes], None],
        report: Callable[[str], None],
        note: Callable[[int, int], None] = lambda _, __: None,
        *,
        warn: Callable[[str], None] = lambda _: None,
    ) -> None:
        """Begin nothing yet.

        Args:
            client: any endpoints of the cluster.
            collector: where the archive ends.
            keep: stores a segment under a name; what it raises ends the archiving.
            report: hears of a gap, which archiving survives.
            note: gets (revision, second) now and then: all until then is kept.
            warn: hears why the cluster cannot be read, each reason once, and when it can again.
        """
        self._client = client
        self._collector = collector
        self._keep = keep
        self._report = report
        self._note = note
        self._warn = warn
        self._reasons: deque[str] = deque(maxlen=REASONS_MAX)
        self._is_over = threading.Event()
        self._looked_s = 0.0
        """When the cluster was asked for its revision."""
        self._revision = 0
        """What it answered."""
        self._due = Due()
        self._stall = Stall()
        self._refusals = 0
        self._goal = 0
        """The revision at which ``catch_up`` ends."""
        self._tally: Tally | None = None

    def stop(self) -> None:
        """End ``run`` soon, from any thread."""
        self._is_over.set()

    def run(self) -> None:
        """Archive until ``stop``. What was taken is kept, unless a signal's exception ends this: then
        another collector has to go on where the archive ends.

        Raises:
            ArchiveError: the cluster is not the one that the archive is of.
            KvClientError: the cluster does not answer at the beginning, or refuses; or it has retired,
                and its last change is kept.
        """
        self._look()
        try:
            while not self._is_over.is_set():
                try:
                    self._follow()
                except CompactedError as error:
                    self._finish()
                    self._tally = None
                    self._report(self._collector.skip(error.compact_revision))
                except Unavailable as error:
                    self._stall = Stall()
                    self._explain(error)
                    self._pause()
                    self._renew_login()
                except KvClientError as error:
                    self._refusals += 1
                    if not is_passing(error) or self._refusals > REFUSALS_MAX:
                        raise
                    self._pause()
        except RequestError:
            self._report_rest()
            raise
        finally:
            self._finish()

    def catch_up(self) -> None:
        """Archive up to the cluster's present revision, instead of ``run`` or after it.

        Raises:
            ArchiveError: that takes too long, or as in ``run``.
            KvClientError: as in ``run``.
        """
        self._goal = look_at_any(self._client)[1].revision
        if self._collector.next_revision > self._goal:
            return
        self._is_over.clear()
        timer = threading.Timer(CATCH_UP_S, self.stop)
        timer.start()
        try:
            with contextlib.suppress(Unavailable):
                self.run()
        finally:
            timer.cancel()
        if self._collector.next_revision <= self._goal:
            raise ArchiveError(
                f"revisions {self._collector.next_revision} to {self._goal} are not archived: "
                "run the command again"
            )

    def _explain(self, error: Unavailable) -> None:
        if error.message not in self._reasons:
            self._reasons.append(error.message)
            self._warn(f"Archiving waits for the cluster: {error}")

    def _end_outage(self) -> None:
        if self._reasons:
            self._reasons.clear()
            self._warn("The cluster answers again")

    def _pause(self) -> None:
        self._is_over.wait(PAUSE_S)
        if self._measure_wait() <= 0:  # nobody knows whether the cluster comes back
            self._finish(is_away=True)

    def _report_rest(self) -> None:
        """Name the changes that a cluster has refused because it has retired."""
        with contextlib.suppress(Unavailable):
            part, first = read_part(self._client), self._collector.next_revision
            if part.phase == "retired" and part.header and part.header.revision >= first:
                self._report(
                    f"revisions {first} to {part.header.revision} are not archived: a cluster that has "
                    "retired tells them only a user with the role root, and only if none is compacted"
                )

    def _renew_login(self) -> None:
        """An etcd that was restored gives no answer to a token from before. No segment waits for this."""
        if self._collector.wait_s is None and not self._is_over.is_set():
            with contextlib.suppress(KvClientError):  # the next call logs in, and hears why not
                self._client.log_in_again()

    def _look(self) -> bool:
        """Ask for what changes do not say: when they were there, and how long leases are granted for.

        Returns whether some are overdue.
        """
        self._looked_s = time.monotonic()
        cluster_id, look, retirement = look_at_any(self._client)
        self._refusals, self._revision = 0, look.revision
        self._collector.see(cluster_id, look)
        if self._collector.next_revision > look.revision:  # a proxy may serve reads but no watch
            self._end_outage()
        self._ask_for_leases()
        if retirement is not None and self._collector.next_revision > look.revision:
            raise retirement
        is_time = self._due.note(look.answered_s, look.revision)
        return is_time and self._collector.next_revision <= self._due.revision

    def _ask_for_leases(self) -> None:
        asked = self._collector.list_new_leases()
        if asked:
            with contextlib.suppress(KvClientError):  # the changes are to be kept all the same
                self._collector.learn(*read_grants(self._client, asked))

    def _measure_wait(self) -> float:
        """Seconds until the segment is to be finished, at most a pause."""
        due_s = self._collector.wait_s
        return PAUSE_S if due_s is None else min(due_s - time.monotonic(), PAUSE_S)

    def _follow(self) -> None:
        """Take changes from one feed until it ends, its member lags, or its proxy has lost it."""
        self._look()
        spare_leader(self._client, self._due.revision)
        with contextlib.suppress(KvClientError):  # the watch hears of that
            if self._tally is None and may_withhold_deletions(self._client):
                self._tally = Tally(self._client, self._collector.next_revision - 1)
        answers = Backlog()
        cursor = _CheckedCursor(self._collector, self._client)
        feed, ended = ChangeFeed(self._client, cursor), threading.Event()
        threading.Thread(target=_read, args=(feed, answers, ended), daemon=True).start()
        try:
            while not self._is_over.is_set():
                if time.monotonic() - self._looked_s >= LOOK_S:
                    if self._look() and is_lagging(
                        self._client, cursor.endpoint, self._due.revision
                    ):
                        return
                    if not cursor.is_proxied:  # etcd's would log an error for each request
                        feed.request_progress()
                    elif self._stall.note(
                        time.monotonic(),
                        cursor.next_revision - 1,
                        self._revision if answers.empty() else 0,
                    ):
                        self._warn(STALLED)
                        return
                    self._note_kept()  # etcd before 3.4 gives no sign of life
                self._take(answers)
        finally:
            ended.set()
            feed.close()

    def _take(self, answers: Backlog) -> None:
        if self._measure_wait() <= 0:
            self._take_waiting(answers)
            self._finish()
            return
        try:
            answer = answers.get(timeout=max(self._measure_wait(), 0))
        except queue.Empty:
            return
        self._add(answer)

    def _take_waiting(self, answers: Backlog) -> None:
        """Fill a segment that is due: each answer that waits may be overdue, and would get its own.

        More wait behind the backlog while the archive lacks what the last look showed.
        """
        end_s, count = time.monotonic() + LOOK_S, 0
        with contextlib.suppress(queue.Empty):
            while not self._collector.is_full and time.monotonic() < end_s:
                is_behind = self._collector.next_revision <= self._revision
                if count >= ANSWERS_MAX and not is_behind:
                    return
                self._add(answers.get(timeout=REFILL_S if is_behind else 0))
                count += 1

    def _add(self, answer: Answer) -> None:
        if isinstance(answer, Exception):
            raise answer
        self._end_outage()
        (rows, leases), came_s, second = answer
        self._collector.take(rows, leases, came_s, second)
        if self._tally is not None:
            self._tally.add(rows)
        if 0 < self._goal < self._collector.next_revision:
            self.stop()
        self._note_kept()

    def _note_kept(self) -> None:
        """Say until when all is kept, unless changes wait for their segment."""
        if self._collector.wait_s is None and (second := self._collector.find_whole_second()):
            self._note(self._collector.next_revision - 1, second)

    def _finish(self, *, is_away: bool = False) -> None:
        self._ask_for_leases()
        may_check = not is_away and self._collector.wait_s is not None
        if may_check and self._tally is not None and self._tally.has_missed():
            self._report(self._collector.drop())
        segment = self._collector.cut()
        if segment is not None:
            self._keep(*segment)
            self._note_kept()


def _read(feed: ChangeFeed, answers: Backlog, ended: threading.Event) -> None:
    """Pass on changes, and why there are no more."""

    def put(answer: Answer) -> None:
        while not ended.is_set():
            with contextlib.suppress(queue.Full):
                answers.put(answer, timeout=PAUSE_S)
                return

    try:
        for _ in feed.answers():
            put((feed.cursor.taken, time.monotonic(), int(time.time())))
    except Exception as error:  # noqa: BLE001 - who takes the changes must not wait for ever
        put(error)
