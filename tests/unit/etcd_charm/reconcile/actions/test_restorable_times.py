"""`restorable` and `time=` agree, also after a restore and a rebuild."""

import re
import shutil

import pytest
from ops import testing

from etcdwire.changes.segments import SegmentBuilder, name_segment
from etcdwire.hot import encode_key_value
from kvbackup.repository.histories import make_branch, name_history
from kvbackup.repository.layout import format_place
from kvbackup.repository.repository import Repository
from kvclient.archive.times import format_time
from tests.unit.etcd_charm.reconcile.actions.test_archives import NOON
from tests.unit.etcd_charm.reconcile.actions.test_buckets import act, name_own_folder, related

TIME = r"(\d{4}-\d\d-\d\d \S+ UTC)"


class Story:
    """Cluster 1 is restored as cluster 2, which takes a snapshot at second 100."""

    def __init__(self, bench) -> None:
        self.bench, self.state = related(bench)
        self.store, self.folder = self.bench.engine.bucket_store, name_own_folder(self.state)
        self.bag = self.state.get_relations("cluster")[0].local_app_data
        self.take_snapshot(1, revision=5, second=5)
        self.archive("1", revision=6, second=10)
        self.bag["cluster-id"] = "2"
        self.take_snapshot(2, revision=1000, second=100)

    def take_snapshot(self, cluster: int, revision: int, second: int) -> None:
        name = f"{self.folder}/etcd-snapshot-2026-01-02-00.00.0{cluster}.tar.gz"
        self.store.objects[name] = b""
        self.store.places[name] = format_place(cluster, revision, revision)
        self.store.made[name] = format_time(NOON + second)

    def archive(self, history: str, revision: int, second: int, *, is_late: bool = False) -> None:
        builder = SegmentBuilder(int(history[0]))
        row = encode_key_value(b"k", 2, revision, revision - 1, b"v", 0)
        builder.add([(revision << 21, row)], NOON + second, is_late=is_late)
        name = name_segment(revision, revision)
        Repository(self.store, self.folder).write_segment(history, name, builder.finish({}))

    def rebuild(self, shared: int, second: int) -> str:
        self.bag["branch"] = make_branch("", NOON + second, shared)
        return name_history(2, self.bag["branch"])

    def verify(self, second: int, **more) -> str:
        """Return the revision that a time leads to, or the refusal."""
        shutil.rmtree(self.bench.engine.scratch / "changes", ignore_errors=True)
        try:
            act(self.bench, self.state, "verify-snapshot", time=format_time(NOON + second), **more)
        except testing.ActionFailed as refusal:
            return refusal.message
        return f"--to-revision={self.bench.engine.replayed[1]}"

    def keep_listed(self, seconds) -> list[int]:
        """Return those times that `restorable` includes."""
        listed = act(self.bench, self.state, "list-snapshots")["restorable"]
        ranges = re.findall(rf"^{TIME} .* to {TIME}", listed, re.MULTILINE)
        gaps = re.findall(rf"^not by time: after {TIME} .*up to {TIME}", listed, re.MULTILINE)

        def is_in(pairs, second: int) -> bool:
            return any(after < format_time(NOON + second) <= until for after, until in pairs)

        return [second for second in seconds if is_in(ranges, second) and not is_in(gaps, second)]


@pytest.mark.parametrize("is_archived_in_time", [False, True])
def test_the_listed_times_are_those_that_can_be_restored(bench, is_archived_in_time):
    """A put at second 110, a rebuild at 150, and another put at 170."""
    story = Story(bench)
    branch = story.rebuild(1001, 150)
    if is_archived_in_time:
        story.archive("2", 1001, 110)
    else:
        story.archive(branch, 1001, 155, is_late=True)
    story.archive(branch, 1002, 170)
    answers = {second: story.verify(second) for second in (101, 110, 111, 150, 151, 155, 156, 170)}
    restored = [second for second, text in answers.items() if text.startswith("--to-revision=")]
    assert restored == ([101, 110, 151, 155, 156, 170] if is_archived_in_time else [156, 170])
    assert restored == story.keep_listed(answers)
    if is_archived_in_time:
        assert f'name that revision, with time="{format_time(NOON + 110)}"' in answers[150]
        assert story.verify(110, revision=1001) == "--to-revision=1001"
    else:
        assert answers[150].endswith("00.00.02.tar.gz alone restores that snapshot")


@pytest.mark.parametrize("is_rebuilt", [False, True])
def test_a_time_after_a_restore_is_not_sent_back_to_the_former_cluster(bench, is_rebuilt):
    """No archived change follows the new snapshot. This survivor did not tell its revision."""
    story = Story(bench)
    if is_rebuilt:
        story.archive(story.rebuild(0, 150), 1001, 170)
    assert "00.00.02.tar.gz alone restores that snapshot" in story.verify(140)
    assert story.verify(10) == "--to-revision=5"
    assert "after the last archived change, revision 6 " in story.verify(50)
