"""Archived changes: who archives, what the bucket then has, and the way back to a time."""

import json
import os
import shutil
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import ops
import pytest
from ops import testing

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.interfaces.buckets import TERMS
from etcd_charm.cluster.operations.rebuild.state import LogPosition
from etcd_charm.workload.backups import archive_service as service
from etcd_charm.workload.backups.room import MEMBER_BYTES, open_sparing
from etcd_charm.workload.backups.snapshots import pack_snapshot
from etcd_charm.workload.engines.interface import Archiving, Replayed
from etcd_charm.workload.machine import charm_metrics, host, http_proxy
from etcd_charm.workload.machine.paths import Paths
from etcdwire.changes.rows import revision_of
from etcdwire.changes.segments import (
    SegmentBuilder,
    SegmentError,
    Span,
    decode_segment,
    name_segment,
)
from etcdwire.hot import encode_key_value
from kvbackup.archiver.report import ArchiveReport
from kvbackup.errors import BackupError
from kvbackup.repository.catalogue import UPLOAD_S, Present
from kvbackup.repository.histories import make_branch, name_history, parse_history
from kvbackup.repository.layout import BEGUN, find_folder, format_place, is_dated
from kvbackup.repository.planning import Point
from kvbackup.repository.repository import LOOKED_AT, Repository, find_repository
from kvbackup.repository.restoring import Restorer
from kvbackup.repository.retention import Retention, list_expired_snapshots
from kvbackup.storage import encryption
from kvbackup.storage.bucket import Bucket
from kvclient.archive.folder import list_spans
from kvclient.archive.times import format_time, parse_time
from tests.kit.memory_storage import FakeStore
from tests.kit.streamed_segments import stream_into
from tests.unit.etcd_charm.conftest import app_bag
from tests.unit.etcd_charm.fake_engine import ENDS_OF_COPIES
from tests.unit.etcd_charm.reconcile.actions.test_buckets import act, name_own_folder, related
from tests.unit.etcd_charm.reconcile.actions.test_operations import silence
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change
from tests.unit.etcd_charm.workload.test_workload_files import note_commands

KEY = "a phrase of some length"
NOON = parse_time("2026-01-02 12:00:00")


def make_segment(first: int, last: int, cluster_id: int = 1) -> bytes:
    """A revision a second, from noon on."""
    builder = SegmentBuilder(cluster_id)
    for revision in range(first, last + 1):
        row = encode_key_value(b"k", 2, revision, revision - 1, b"v", 0)
        builder.add([(revision << 21, row)], NOON + revision)
    return builder.finish({})


@pytest.fixture(autouse=True)
def _quick(monkeypatch):
    monkeypatch.setattr(encryption, "SCRYPT_N", 2)


@pytest.fixture
def store() -> FakeStore:
    """Snapshots of revisions 5 and 20, and segments up to 30."""
    made = FakeStore()
    for name, place in (("1", (1, 5, 5)), ("2", (1, 20, 22)), ("3", None)):
        made.objects[f"app/etcd-snapshot-2026-01-02-00.00.0{name}.tar.gz"] = b""
        if place:
            made.places[f"app/etcd-snapshot-2026-01-02-00.00.0{name}.tar.gz"] = format_place(
                *place
            )
    for first in range(1, 31, 10):
        made.objects[f"app/changes/1/{name_segment(first, first + 9)}"] = make_segment(
            first, first + 9
        )
    return made


def test_the_leader_archives_and_one_from_before_brings_the_rest(bench):
    b, state = related(bench)
    assert b.engine.archiving is not None
    assert b.engine.archiving.folder == name_own_folder(state)
    assert b.engine.archiving.urls
    assert b.engine.archiving.cluster_id == b.engine.cluster.cluster_id
    assert (b.engine.archiving.age_s, b.engine.archiving.collects) == (10, True)
    state = b.run(b.context.on.update_status(), replace(state, leader=False))
    assert not b.engine.archiving.collects
    state = change(replace(state, leader=True), config={"archive-age": 0})
    b.run(b.context.on.config_changed(), state)
    assert b.engine.archiving is None


ORDER = Archiving(Bucket("b", "a", "s"), "app", "", 10, 7, ("https://10.0.0.1:2379",))


def test_this_charm_and_that_of_47ef7f0_read_each_others_orders(tmp_path, monkeypatch):
    paths = Paths(charm=tmp_path, root=tmp_path)
    monkeypatch.setattr(host, "run_program", note_commands(paths, "multi-user.target")[1])
    order, file = (
        replace(ORDER, branch="b", cluster_id=7, window_s=9),
        paths.archive / service.ORDER,
    )
    service.keep(paths, "etcd/0", order)
    assert service.read_order(file) == order
    written = json.loads(file.read_text())
    assert {*written} == {"bucket", "folder", "key", "age_s", "kept", "urls", "collects", "reads"}
    file.write_text(json.dumps(written | {"reads": "a hash"}))
    assert service.read_order(file) == ORDER
    assert service.read_proxy(file) == ""


@pytest.mark.parametrize(("exempt", "wanted"), [("", "http://me:hush@proxy:3128"), ("*", "")])
def test_the_archiver_gets_the_models_proxy_in_private(tmp_path, monkeypatch, exempt, wanted):
    paths = Paths(charm=tmp_path, root=tmp_path)
    commands, run = note_commands(paths, "multi-user.target")
    monkeypatch.setattr(host, "run_program", run)
    hook = {"JUJU_CHARM_HTTPS_PROXY": "http://me:hush@proxy:3128", "JUJU_CHARM_NO_PROXY": exempt}
    monkeypatch.setattr(http_proxy, "os", SimpleNamespace(environ=hook))
    service.keep(paths, "etcd/0", ORDER)
    file = paths.archive / service.ORDER
    assert file.stat().st_mode & 0o777 == 0o600
    assert "hush" not in paths.find_unit_file(service.SERVICE).read_text() + repr(commands)
    assert service.read_proxy(file) == wanted


@pytest.mark.parametrize("last", ["daemon-reload", "enable", "restart"])
def test_the_archiver_gets_the_order_of_a_hook_that_was_cut_short(last, tmp_path, monkeypatch):
    """Without it, one that had brought its rest would never take changes again."""
    paths = Paths(charm=tmp_path, root=tmp_path)
    commands, run = note_commands(paths, "multi-user.target")
    monkeypatch.setattr(host, "run_program", run)
    ended = replace(ORDER, collects=False)
    service.keep(paths, "etcd/0", ended)

    def fail(words):
        if last in words:
            raise host.ProgramFailed("systemctl: timed out")
        return run(words)

    monkeypatch.setattr(host, "run_program", fail)
    with pytest.raises(host.ProgramFailed):
        service.keep(paths, "etcd/0", ORDER)
    monkeypatch.setattr(host, "run_program", run)
    for restarts in (1, 0):
        commands.clear()
        service.keep(paths, "etcd/0", ORDER)
        assert sum("restart" in words for words in commands) == restarts


@pytest.mark.parametrize(("collects", "when"), [(True, "always"), (False, "on-failure")])
def test_an_archiver_that_a_signal_ends_starts_again(collects, when, tmp_path, monkeypatch):
    """It ends well on SIGTERM, which programs that free memory send, too."""
    paths = Paths(charm=tmp_path, root=tmp_path)
    monkeypatch.setattr(host, "run_program", note_commands(paths, "multi-user.target")[1])
    service.keep(paths, "etcd/0", replace(ORDER, collects=collects))
    assert f"Restart={when}\n" in paths.find_unit_file(service.SERVICE).read_text()


def test_systemd_refuses_no_start_of_the_archiver(tmp_path, monkeypatch):
    """By default it does so with the sixth order in ten seconds, and starts it no more."""
    paths = Paths(charm=tmp_path, root=tmp_path)
    monkeypatch.setattr(host, "run_program", note_commands(paths, "multi-user.target")[1])
    service.keep(paths, "etcd/0", ORDER)
    text = paths.find_unit_file(service.SERVICE).read_text()
    assert "\nStartLimitIntervalSec=0\n" in text.partition("[Service]")[0]


def test_an_archiver_that_says_nothing_is_reported(tmp_path, monkeypatch):
    paths = Paths(charm=tmp_path, root=tmp_path)
    monkeypatch.setattr(host, "run_program", note_commands(paths, "multi-user.target")[1])
    assert service.judge_report(paths, NOON) == ArchiveReport()
    service.keep(paths, "etcd/0", ORDER)
    os.utime(paths.archive / service.ORDER, (NOON, NOON))
    late_s = ORDER.age_s + service.SILENT_S
    for since_s in (NOON, NOON + 500):
        assert service.judge_report(paths, since_s + late_s - 1) == ArchiveReport()
        report = service.judge_report(paths, since_s + late_s)
        assert (report.since_s, "journalctl -u etcd-archive" in report.problem) == (since_s, True)
        charm_metrics.show_archive(paths, NOON + 500, ArchiveReport())
    service.keep(paths, "etcd/0", replace(ORDER, collects=False))
    assert service.judge_report(paths, 1 << 40) == ArchiveReport()


def test_a_unit_that_is_blocked_archives_while_it_leads(bench, monkeypatch):
    """Its member serves, so nothing else would say that nobody archives."""

    def refuse(*_):
        raise ops.ModelError('ERROR cannot open 3379/tcp: conflicts with "k8s/0"')

    b, state = related(bench)
    monkeypatch.setattr("ops.model.Unit.open_port", refuse)
    b.engine.archiving = None
    state = b.run(b.context.on.leader_elected(), change(state, config={"port": 3379}))
    assert isinstance(state.unit_status, testing.BlockedStatus)
    assert b.engine.archiving, state.app_status
    b.run(b.context.on.update_status(), replace(state, leader=False))
    assert not b.engine.archiving.collects


@pytest.mark.parametrize(
    ("report", "text"),
    [
        (ArchiveReport(5, "it is full"), "no changes archived for"),
        (ArchiveReport(lacks_snapshot=True, requested_s=5), "recovery needs a snapshot"),
    ],
)
def test_the_application_says_what_archiving_lacks(bench, report, text):
    b, state = related(bench)
    b.engine.archive_report = report
    b.engine.wakes.clear()
    state = b.run(b.context.on.update_status(), state)
    assert isinstance(state.app_status, testing.ActiveStatus)
    assert text in state.app_status.message
    assert [after_s for after_s, _ in b.engine.wakes] == [60], "nobody tells its end"
    state = b.run(b.context.on.action("health"), state)
    assert text in state.app_status.message, "an action hides neither"


def test_the_bucket_says_what_can_be_restored(store):
    newest, oldest = Repository(store, "app").list_restorable()
    assert (newest.base.revision, newest.last_revision) == (20, 30)
    assert newest.chain == (Span(11, 20), Span(21, 30))
    assert (oldest.base.revision, oldest.last_revision) == (5, 30)
    del store.objects[f"app/changes/1/{name_segment(11, 20)}"]
    found = Repository(store, "app").list_restorable()
    assert [(one.base.revision, one.last_revision) for one in found] == [(20, 30), (5, 10)]


def test_changes_go_when_no_snapshot_that_is_kept_needs_them(store):
    store.objects[f"app/changes/9/{name_segment(1, 4)}"] = b"of a former cluster"
    archive = Repository(store, "app")
    archive.prune_segments("1", Retention(3))
    assert set(archive.list_segments("1")) == {Span(1, 10), Span(11, 20), Span(21, 30)}
    assert not archive.list_segments("9")
    archive.prune_segments("1", Retention(2))
    assert set(archive.list_segments("1")) == {Span(11, 20), Span(21, 30)}
    archive.prune_segments("1", Retention(1))
    assert set(archive.list_segments("1")) == {Span(11, 20), Span(21, 30)}, "none says where it is"


@pytest.mark.parametrize("folder", ["saved", *(f"1{end}" for end in ENDS_OF_COPIES)])
def test_a_folder_that_somebody_else_has_made_is_left_alone(store, folder):
    archive = Repository(store, "app")
    before = archive.list_continued()
    name = f"app/changes/{folder}/{name_segment(1, 10)}"
    store.objects[name] = make_segment(1, 10)
    assert archive.begin("1")
    assert archive.list_continued() == before
    archive.prune_segments("1", Retention(2))
    assert name in store.objects


@pytest.mark.parametrize(
    "name",
    [
        "migration.tar.gz",
        "saved/etcd-snapshot-2026-01-02-00.00.02.tar.gz",
        "saved/etcd-snapshot-2026-01-02-00.00.02.tar.gz.enc",
    ],
)
def test_a_file_that_somebody_else_has_put_there_costs_no_snapshot_its_changes(store, name):
    store.objects[f"app/{name}"] = b""
    store.places[f"app/{name}"] = format_place(1, 20, 22)
    archive = Repository(store, "app")
    archive.prune_segments("1", Retention(3))
    assert min(archive.list_segments("1")) == Span(1, 10)


RENAMED = ["keep.tar.gz", "before.tar.gz", "etcd-snapshot-keep.tar.gz", "saved/for-good.tar.gz"]
RENAMED += ["etcd-snapshot-20260102.tar.gz", "etcd-snapshot-3.4.tar.gz"]


@pytest.mark.parametrize("name", RENAMED)
@pytest.mark.parametrize(("revision", "at"), [(2, 2), (5, 1), (10, 1), (25, 0)])
def test_a_renamed_snapshot_is_as_new_as_its_revision(store, name, revision, at):
    """A restore begins with the first that fits, and the archiver tries the key on that."""
    store.objects[f"app/{name}"] = b""
    store.places[f"app/{name}"] = format_place(1, revision, revision)
    ids = [f"app/etcd-snapshot-2026-01-02-00.00.0{number}.tar.gz" for number in (2, 1)]
    ids.insert(at, f"app/{name}")
    assert [one.base.snapshot_id for one in Repository(store, "app").list_continued()] == ids


@pytest.mark.parametrize("name", RENAMED)
def test_a_renamed_snapshot_comes_before_those_of_a_former_cluster(store, name):
    store.objects[f"app/{name}"] = b""
    store.places[f"app/{name}"] = format_place(2, 1000, 1000)
    store.objects[f"app/changes/2/{name_segment(1001, 1010)}"] = make_segment(1001, 1010)
    assert (
        Restorer(Repository(store, "app")).choose(Point(0, 1005)).base.snapshot_id == f"app/{name}"
    )


@pytest.mark.parametrize("name", [*RENAMED, "etcd-snapshot-2026-01-02-00.00.00.tar.gz"])
def test_the_present_cluster_comes_first_whatever_its_names_and_revisions(store, name):
    """With the engine etcd a restore may lower them; and a clock may have been ahead."""
    store.objects[f"app/{name}"] = b""
    store.places[f"app/{name}"] = format_place(2, 3, 3)
    store.objects[f"app/changes/2/{name_segment(4, 90)}"] = make_segment(4, 90, 2)
    present = Present("", "2", reuses_revisions=True)
    chosen = Restorer(Repository(store, "app")).choose(Point(NOON + 50), present=present)
    assert chosen.base.snapshot_id == f"app/{name}"


@pytest.mark.parametrize("name", ["app/saved/for-good.tar.gz", "app/scheduled/a/b/x.tar.gz"])
def test_a_snapshot_in_another_folder_finds_the_changes_by_its_id(store, name):
    """``restorable`` and refusals name such an id."""
    store.objects[name] = b""
    store.places[name] = format_place(1, 15, 15)
    found = Restorer(Repository(store, find_repository(store, name))).choose(Point(0, 20, name))
    assert (found.base.snapshot_id, found.last_revision) == (name, 30)
    store.objects[f"{find_folder(name)}/changes/1/{name_segment(11, 20)}"] = make_segment(11, 20)
    assert (
        Restorer(Repository(store, find_repository(store, name)))
        .choose(Point(0, 20, name))
        .last_revision
        == 20
    )


@pytest.mark.parametrize("name", RENAMED)
def test_a_snapshot_that_is_kept_for_good_keeps_no_changes_for_good(store, name):
    store.objects[f"app/{name}"] = b""
    store.places[f"app/{name}"] = format_place(1, 5, 5)
    archive = Repository(store, "app")
    archive.prune_segments("1", Retention(2))
    assert set(archive.list_segments("1")) == {Span(11, 20), Span(21, 30)}


@pytest.mark.parametrize("folder", ["scheduled", "saved"])
@pytest.mark.parametrize("place", ["", format_place(1, 20, 22)])
def test_a_copy_takes_no_snapshot_s_changes_away(store, folder, place):
    """Not every tool copies what an object says of itself."""
    copy = f"app/{folder}/etcd-snapshot-2026-01-02-00.00.02.tar.gz"
    store.objects[copy], store.places[copy] = b"", place
    archive = Repository(store, "app")
    archive.prune_segments("1", Retention(3))
    assert Span(1, 10) in archive.list_segments("1")


@pytest.mark.parametrize("name", RENAMED)
def test_an_upload_takes_no_snapshot_s_changes_away(store, name):
    store.objects[f"app/{name}"] = b""
    archive = Repository(store, "app")
    archive.prune_segments("1", Retention(3))
    assert Span(1, 10) in archive.list_segments("1")


def test_the_name_that_a_snapshot_gets_counts_as_dated(tmp_path):
    """Otherwise no changes would ever be deleted."""
    written = pack_snapshot(lambda write: 0, tmp_path, None, tmp_path, NOON)
    assert is_dated(written.path.name)
    assert "2026-01-02-12.00.00" in written.path.name


def test_a_file_that_is_closed_to_the_access_key_keeps_nobody_from_restoring():
    class ClosedStore(FakeStore):
        def read_metadata(self, snapshot_id):
            if snapshot_id not in self.places:
                raise BackupError("it denies access")
            return super().read_metadata(snapshot_id)

    store, own = ClosedStore(), "app/etcd-snapshot-2026-01-02-00.00.01.tar.gz"
    store.objects = {own: b"", "app/upload.tar.gz": b""}
    store.places[own] = format_place(1, 5, 5)
    archive = Repository(store, "app")
    assert [one.base.snapshot_id for one in archive.list_continued()] == [own]
    with pytest.raises(BackupError):
        archive.list_continued(snapshot_id="app/upload.tar.gz")
    del store.places[own]
    with pytest.raises(BackupError):
        archive.prune_segments("1", Retention(1))


@pytest.mark.parametrize(
    "name",
    [
        "before-upgrade.tar.gz",
        "2025/etcd-snapshot-2026-01-02-00.00.01.tar.gz",
        "etcd-snapshot-2026-01-02-00.00.01-keep.tar.gz",
        "etcd-snapshot-2026-01-02-00.00.01.tar.gz.sha256",
        "etcd-snapshot-2025.tar.gz",
    ],
)
def test_retention_deletes_only_scheduled_snapshots(name):
    names = [
        f"app/scheduled/etcd-snapshot-2026-01-02-00.00.0{number}.tar.gz" for number in (2, 3, 4)
    ]
    assert (
        list_expired_snapshots([*names, f"app/scheduled/{name}"], "app", names[-1], Retention(2))
        == names[:1]
    )


def test_segments_are_encrypted_like_snapshots(store, tmp_path):
    data = make_segment(31, 40)
    archive = Repository(store, "app", KEY)
    archive.write_segment("1", name_segment(31, 40), data)
    (name,) = (name for name in store.objects if name.endswith(".enc"))
    assert make_segment(31, 40)[:20] not in store.objects[name]
    assert archive.read_end(archive.list_restorable()[0]).last == 40
    target = tmp_path / "fetched"
    target.mkdir()
    stream_into(archive, archive.list_restorable()[0], target, second=NOON + 35)
    assert (target / name_segment(31, 40)).read_bytes() == data
    for key, reason in (("", "set the option snapshot-key"), (KEY + "x", "another key")):
        with pytest.raises(BackupError, match=reason):
            Repository(store, "app", key, TERMS).read_end(archive.list_restorable()[0])


def test_a_snapshot_with_a_new_key_needs_no_changes_with_the_former_one(store, tmp_path):
    former, present = Repository(store, "app", KEY), Repository(store, "app", KEY + "x")
    former.write_segment("1", name_segment(31, 40), make_segment(31, 40))
    present.write_segment("1", name_segment(41, 50), make_segment(41, 50))
    name = "app/etcd-snapshot-2026-01-02-00.00.04.tar.gz.enc"
    store.objects[name] = b"".join(encryption.encrypt([b"data"], KEY + "x", bytes(16)))
    store.places[name] = format_place(1, 40, 40)
    found = present.list_restorable()
    assert [present.has_key(one) for one in found] == [True, False, False]
    assert not former.has_key(found[0])
    stream_into(present, found[0], tmp_path)
    assert list_spans(tmp_path) == [Span(41, 50)]


def test_a_snapshot_that_was_renamed_without_its_ending_needs_its_key(store):
    name = "app/keep.tar.gz"
    store.objects[name] = b"".join(encryption.encrypt([b"data"], KEY, bytes(16)))
    store.places[name] = format_place(1, 25, 25)
    for key in (KEY, KEY + "x", ""):
        archive = Repository(store, "app", key)
        found = archive.list_restorable()[0]
        assert (found.base.snapshot_id, archive.has_key(found)) == (name, key == KEY)


@pytest.mark.parametrize("key", ["", KEY])
@pytest.mark.parametrize("left", [0, -3])
def test_a_snapshot_needs_no_damaged_changes_that_it_has_itself(store, tmp_path, key, left):
    archive = Repository(store, "app", key)
    del store.objects[f"app/changes/1/{name_segment(11, 20)}"]
    archive.write_segment("1", name_segment(11, 20), make_segment(11, 20))
    name = archive.list_segments("1")[Span(11, 20)]
    store.objects[name] = store.objects[name][:left]
    stream_into(archive, archive.list_restorable()[0], tmp_path)
    assert list_spans(tmp_path) == [Span(21, 30)]


def test_a_segment_that_the_snapshot_does_not_need_is_downloaded_once(store, tmp_path):
    archive, read_many, asked = Repository(store, "app"), store.read_many, []

    def note(names):
        asked.extend(names)
        return read_many(names)

    store.read_many = note
    stream_into(archive, archive.list_restorable()[0], tmp_path)
    assert list_spans(tmp_path) == [Span(11, 20), Span(21, 30)]
    assert asked == [f"app/changes/1/{name_segment(*span)}" for span in list_spans(tmp_path)]


def test_changes_that_had_another_key_for_a_while_are_not_restorable(store):
    """So it is after a snapshot with an older key was verified."""
    archive = Repository(store, "app", KEY)
    for first, key in ((31, KEY), (41, KEY + "x"), (51, KEY)):
        span = (first, first + 9)
        Repository(store, "app", key).write_segment("1", name_segment(*span), make_segment(*span))
        assert archive.has_key(archive.list_restorable()[0]) == (first == 31)


def test_questions_about_what_was_listed_list_nothing_again(store, monkeypatch):
    """A folder has thousands of segments, and there is a question for each snapshot."""
    archive = Repository(store, "app")
    found = archive.list_restorable()[0]
    monkeypatch.setattr(store, "list_objects", pytest.fail)
    assert archive.has_key(found)
    assert Restorer(archive).has_changes_of(found, NOON + 22)
    assert archive.read_end(found).last == 30


def test_many_segments_become_one_and_then_go(store, tmp_path):
    archive = Repository(store, "app")
    paths = []
    for first in (31, 41, 51):
        paths.append(tmp_path / name_segment(first, first + 9))
        paths[-1].write_bytes(make_segment(first, first + 9))
        archive.write_segment("1", paths[-1].name, paths[-1].read_bytes())
    archive.write_joined("1", paths[:2])
    assert {Span(31, 40), Span(31, 50), Span(51, 60)} <= archive.list_segments("1").keys()
    joined = decode_segment(store.objects[f"app/changes/1/{name_segment(31, 50)}"])
    assert [revision_of(row) for row in joined.rows()] == list(range(31, 51))
    assert len(joined.moments) == 20
    archive.write_joined("1", paths[2:])
    assert Span(31, 40) not in archive.list_segments("1")
    assert archive.list_restorable()[0].chain[-2:] == (Span(31, 50), Span(51, 60))
    with pytest.raises(SegmentError, match="begins at revision 51, not at 41"):
        archive.write_joined("1", [paths[0], paths[2]])


def test_segments_that_are_joined_during_a_restore_are_not_missed(store, tmp_path):
    """Before the first one is read, and before the third one."""
    archive = Repository(store, "app")
    found = archive.list_restorable()[-1]

    def join(first: int, last: int) -> None:
        store.objects[f"app/changes/1/{name_segment(first, last)}"] = make_segment(first, last)
        for name in archive.list_segments("1").keys() - {Span(first, last)}:
            if first <= name.first and name.last <= last:
                del store.objects[f"app/changes/1/{name_segment(*name)}"]

    join(1, 20)
    reading = store.read_many

    def read_beside_an_archiver(*asked):
        for one in reading(*asked):
            yield one
            join(11, 40)

    store.read_many = read_beside_an_archiver
    stream_into(archive, found, tmp_path, revision=35)
    assert list_spans(tmp_path) == [Span(1, 20), Span(11, 40)]
    store.read_many = reading
    store.objects[f"app/changes/1/{name_segment(11, 40)}"] = b"damaged"
    with pytest.raises(BackupError, match="is no segment of changes"):
        stream_into(archive, found, tmp_path)


def test_downloads_leave_the_member_its_room(store, tmp_path, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=MEMBER_BYTES))
    archive = Repository(store, "app")
    with pytest.raises(NeedsOperator, match="have to stay"):
        list(
            Restorer(archive, open_sparing).stream(
                archive.list_restorable()[0], Point(NOON + 25), tmp_path
            )
        )


@pytest.mark.parametrize("action", ["restore", "verify-snapshot"])
@pytest.mark.parametrize("is_unchecked", [True, False])
def test_an_action_warns_of_histories_that_were_not_compared(bench, store, action, is_unchecked):
    b, state = related(bench)
    b.engine.bucket_store = place_in(state, store)
    b.engine.replay_changes = lambda source, *_, **__: Replayed(source, 12, is_unchecked)
    warning = act(b, state, action, revision=12).get("warning", "")
    assert ("00.00.01.tar.gz and the changes after it" in warning) == is_unchecked


def test_a_snapshot_is_not_the_state_of_the_second_in_which_it_was_taken(store, tmp_path):
    """The archive lacks its last change, and so the time of that."""
    store.made["app/etcd-snapshot-2026-01-02-00.00.02.tar.gz"] = format_time(NOON + 15)
    del store.objects[f"app/changes/1/{name_segment(11, 20)}"]
    archive = Repository(store, "app")
    found = archive.list_restorable()[0]
    with pytest.raises(BackupError, match="the archive does not know"):
        Restorer(archive).fetch_until(found, Point(NOON + 15), tmp_path)
    assert Restorer(archive).fetch_until(found, Point(NOON + 16), tmp_path) == 20


def test_a_bucket_whose_clock_is_behind_makes_no_snapshot_older(store, tmp_path):
    """The archive lacks its last change, which may be the mistake."""
    name = "app/etcd-snapshot-2026-01-02-12.00.20.tar.gz"
    store.objects[name], store.places[name] = b"", format_place(1, 20, 20)
    store.made[name] = format_time(NOON - 60)
    del store.objects[f"app/changes/1/{name_segment(11, 20)}"]
    archive = Repository(store, "app")
    found = archive.list_restorable()[0]
    for second in (15, 20):
        with pytest.raises(BackupError, match="the archive does not know"):
            Restorer(archive).fetch_until(found, Point(NOON + second), tmp_path)
    assert Restorer(archive).fetch_until(found, Point(NOON + 21), tmp_path) == 20


def set_aside(store: FakeStore) -> None:
    """As the charm of 47ef7f0 does when its cluster has lost changes."""
    for name in store.list_names("app/changes/1"):
        moved = store.objects.pop(f"app/changes/1/{name}")
        store.objects[f"app/changes/1.{NOON + 60}/{name}"] = moved


def rebuild(store: FakeStore, shared: int, *spans: tuple[int, int]) -> str:
    archive = Repository(store, "app")
    history = name_history(1, make_branch("", NOON + 60, shared))
    assert archive.begin(history)
    for span in spans:
        archive.write_segment(history, name_segment(*span), make_segment(*span))
    return history


def test_a_branch_keeps_its_changes_when_a_former_leader_joins_them_with_lost_ones(
    store, tmp_path
):
    archive, history = Repository(store, "app"), rebuild(store, 20, (21, 25))
    store.delete([f"app/changes/1/{name}" for name in store.list_names("app/changes/1")])
    archive.write_segment("1", name_segment(1, 30), make_segment(1, 30))
    found = archive.list_restorable()[-1]
    assert (found.history, found.base.revision, found.last_revision) == (history, 5, 25)
    stream_into(archive, found, tmp_path)
    assert (tmp_path / name_segment(1, 20)).read_bytes() == make_segment(1, 20)
    assert list_spans(tmp_path) == [Span(1, 20), Span(21, 25)]
    assert [revision_of(row) for row in archive.read_newest(history, 20)] == [20]


def test_a_former_history_goes_with_its_snapshots(store):
    archive, history = Repository(store, "app"), rebuild(store, 15, (11, 26), (27, 80))
    assert not archive.begin("1")
    name = "app/etcd-snapshot-2026-01-02-00.00.04.tar.gz"
    store.objects[name], store.places[name] = b"", f"{history}/30/30"
    archive.prune_segments(history, Retention(4))
    assert set(archive.list_segments(history)) == {(1, 10), (11, 15), (11, 26), (27, 80)}
    archive.prune_segments(history, Retention(3))
    assert set(archive.list_segments("1")) == {Span(11, 20), Span(21, 30)}
    archive.prune_segments(history, Retention(2))
    assert store.list_names("app/changes") == [
        f"{history}/{name_segment(27, 80)}",
        f"{history}/{BEGUN}",
    ]


def test_an_archive_that_an_earlier_charm_has_set_aside_keeps_its_snapshots(store, tmp_path):
    """The snapshot of revision 20 has writes that the cluster has lost."""
    archive = Repository(store, "app")
    set_aside(store)
    for span in ((2, 4), (21, 40)):
        archive.write_segment("1", name_segment(*span), make_segment(*span))
    archive.prune_segments("1", Retention(3))
    assert set(archive.list_segments("1")) == {Span(2, 4), Span(21, 40)}
    found = archive.list_restorable()
    assert [(one.base.revision, one.last_revision) for one in found] == [(20, 30), (5, 30)]
    stream_into(archive, found[0], tmp_path)
    assert list_spans(tmp_path) == [Span(11, 20), Span(21, 30)]
    store.made["app/etcd-snapshot-2026-01-02-00.00.02.tar.gz"] = format_time(NOON + 61)
    assert archive.list_restorable()[0].last_revision == 40


def test_an_archive_that_was_set_aside_is_kept_in_a_copied_bucket(store):
    archive = Repository(store, "app")
    set_aside(store)
    objects = set(store.objects)
    for later_s in (1, UPLOAD_S, UPLOAD_S + 1):
        store.made = dict.fromkeys(store.objects, format_time(NOON + 60 + later_s))
        archive.prune_segments("1", Retention(3))
        assert set(store.objects) == objects
    found = Restorer(archive).choose(Point(NOON + 25))
    assert (found.base.revision, found.last_revision) == (20, 30)


def place_in(state: testing.State, store: FakeStore) -> FakeStore:
    """The same bucket, with the folder of the application in a test."""
    folder = name_own_folder(state)
    moved = FakeStore()
    moved.objects = {name.replace("app", folder, 1): data for name, data in store.objects.items()}
    moved.places = {name.replace("app", folder, 1): text for name, text in store.places.items()}
    return moved


def test_restore_goes_to_a_time_or_a_revision(bench, store, tmp_path):
    b, state = related(bench)
    b.engine.bucket_store = place_in(state, store)
    listed = act(b, state, "list-snapshots")
    assert listed["restorable"] == (
        f"2026-01-02 (revision 5) to {format_time(NOON + 30)} (revision 30)"
    )
    act(b, state, "restore", time="2026-01-02 13:00:24+01:00")
    names, arguments = b.engine.replayed
    assert arguments == 23
    assert names == [name_segment(11, 20), name_segment(21, 30)]
    b.engine.scratch = tmp_path / "verified"
    b.engine.scratch.mkdir()
    verified = act(b, state, "verify-snapshot", time="2026-01-02 12:00:25")
    assert verified["output"] == "a member serves from 2026-01-02 12:00:25"
    b.engine.scratch = tmp_path / "next"
    b.engine.scratch.mkdir()
    act(b, state, "restore", revision=12)
    assert b.engine.replayed == ([name_segment(1, 10), name_segment(11, 20)], 12)


def test_the_changes_after_a_snapshot_of_a_lost_application_are_restored_too(bench, store):
    b, state = related(bench)
    b.engine.bucket_store = store
    with pytest.raises(testing.ActionFailed, match="see the result restorable"):
        act(b, state, "restore", revision=12)
    act(b, state, "restore", revision=12, id="app/etcd-snapshot-2026-01-02-00.00.01.tar.gz")
    assert b.engine.replayed == ([name_segment(1, 10), name_segment(11, 20)], 12)


def test_a_revision_from_before_a_restore_of_etcd_is_not_taken_for_the_present_one(bench, store):
    """With allow-revision-rollback, both clusters have it."""
    b, state = related(bench)
    state, bag = replace(state, config={"engine": "etcd"}), state.get_relations("cluster")[0]
    bag.local_app_data["claim"] = bag.local_app_data["claim"].replace("raftkv", "etcd")
    b.engine.bucket_store = place_in(state, store)
    for words in ({}, {"time": format_time(NOON + 99)}):
        with pytest.raises(testing.ActionFailed, match="see the result restorable"):
            act(b, state, "restore", revision=12, **words)
    listed = act(b, state, "list-snapshots")["restorable"]
    act(b, state, "verify-snapshot", revision=12, id=listed.partition("needs id=")[2], **words)
    assert b.engine.replayed[1] == 12
    bag.local_app_data["cluster-id"] = "1"
    assert "needs id=" not in act(b, state, "list-snapshots")["restorable"]


def test_a_revision_that_was_lost_in_a_rebuild_is_not_taken_for_the_present_one(bench, store):
    b, state = related(bench)
    set_aside(store)
    b.engine.bucket_store = place_in(state, store)
    with pytest.raises(testing.ActionFailed, match=r"before a rebuild.*use id=.*00.00.01"):
        act(b, state, "restore", revision=12)
    listed = act(b, state, "list-snapshots")["restorable"]
    snapshot_id = listed.partition("needs id=")[2].split()[0]
    act(b, state, "restore", revision=12, id=snapshot_id)
    assert b.engine.replayed == ([name_segment(1, 10), name_segment(11, 20)], 12)


@pytest.mark.parametrize(
    ("point", "spans"),
    [
        ({"revision": 25}, [(1, 10), (11, 26)]),
        ({"revision": 25, "id": 1}, [(1, 10), (11, 20), (21, 30)]),
        ({"revision": 75, "id": 1}, [(1, 10), (11, 26), (27, 80)]),
        ({"revision": 75, "id": 2}, []),
        ({"time": 25}, [(11, 20), (21, 30)]),
        ({"time": 25, "id": 1}, [(1, 10), (11, 20), (21, 30)]),
        ({"time": 70}, [(1, 10), (11, 26), (27, 80)]),
        ({"time": 70, "id": 1}, [(1, 10), (11, 26), (27, 80)]),
        ({"time": 12, "revision": 25}, [(11, 20), (21, 30)]),
        ({"time": 99, "revision": 25, "id": 1}, [(1, 10), (11, 26)]),
    ],
)
def test_a_restore_after_a_rebuild_stays_in_one_history(bench, store, point, spans):
    """Revisions 16 to 30 were lost, and with them the second snapshot."""
    b, state = related(bench)
    rebuild(store, 15, (11, 26), (27, 80))
    b.engine.bucket_store = place_in(state, store)
    words = {
        "revision": point.get("revision"),
        "time": format_time(NOON + point.get("time", 0)),
        "id": f"{name_own_folder(state)}/etcd-snapshot-2026-01-02-00.00.0{point.get('id')}.tar.gz",
    }
    with (
        nullcontext() if spans else pytest.raises(testing.ActionFailed, match=r"is revision 30\b")
    ):
        act(b, state, "restore", **{name: words[name] for name in point})
    assert b.engine.replayed[0] == [name_segment(*span) for span in spans]


@pytest.mark.parametrize("second", [50, 99])
def test_who_is_asked_for_a_revision_is_told_how_to_stay_in_the_history(bench, store, second):
    b, state = related(bench)
    rebuild(store, 15, (16, 25))
    b.engine.bucket_store = place_in(state, store)

    with pytest.raises(testing.ActionFailed, match=r"name that revision.* (keep|with) time="):
        act(b, state, "restore", time=format_time(NOON + second))


@pytest.mark.parametrize("cluster", ["1", "2"])
def test_who_is_offered_the_end_of_a_former_cluster_is_told_so(bench, store, cluster):
    b, state = related(bench)
    b.engine.bucket_store = place_in(state, store)
    state.get_relations("cluster")[0].local_app_data["cluster-id"] = cluster

    with pytest.raises(testing.ActionFailed, match="name that revision") as refusal:
        act(b, state, "verify-snapshot", time=format_time(NOON + 99))
    assert ("from before a restore" in refusal.value.message) == (cluster == "2")


def test_a_time_in_a_branch_that_the_bucket_never_knew_names_no_other_history(bench, store):
    """Three rebuilds while it was away: only the name of the last one tells of the second."""
    b, state = related(bench)
    branch = ""
    for second in (40, 50, 60):
        branch = make_branch(branch, NOON + second, 10)
    Repository(store, "app").begin(name_history(1, branch))
    b.engine.bucket_store = place_in(state, store)
    named = {"id": min(b.engine.bucket_store.places)}
    for second, words in ((45, {}), (55, {}), (55, named)):
        with pytest.raises(testing.ActionFailed, match="see the result restorable"):
            act(b, state, "restore", revision=12, time=format_time(NOON + second), **words)
    act(b, state, "restore", revision=12, time=format_time(NOON + 35), **named)


@pytest.mark.parametrize("spans", [[(31, 70)], [(31, 60), (61, 70)]])
def test_a_former_history_has_no_changes_from_after_its_end(bench, store, spans):
    """A machine that missed the rebuild takes them from the rebuilt cluster, until it finds that out."""
    b, state = related(bench)
    rebuild(store, 30, (31, 70))
    for span in spans:
        Repository(store, "app").write_segment("1", name_segment(*span), make_segment(*span))
    b.engine.bucket_store = place_in(state, store)
    with pytest.raises(testing.ActionFailed, match=r"ends there.* is revision 60\b"):
        act(b, state, "restore", revision=65, time=format_time(NOON + 50))


def test_a_snapshot_from_after_a_rebuild_does_not_answer_for_a_time_before_it(bench, store):
    b, state = related(bench)
    name = "app/etcd-snapshot-2026-01-02-00.00.04.tar.gz"
    store.objects[name], store.places[name] = b"", f"{rebuild(store, 15, (16, 25))}/15/15"
    b.engine.bucket_store = place_in(state, store)
    name = max(b.engine.bucket_store.places)
    b.engine.bucket_store.made[name] = format_time(NOON + 61)
    with pytest.raises(testing.ActionFailed, match="see the result restorable"):
        act(b, state, "restore", revision=20, time=format_time(NOON + 25), id=name)


@pytest.mark.parametrize("is_named", [False, True])
def test_a_later_history_does_not_answer_for_a_time_before_it(bench, store, is_named):
    """The bucket ends where the survivor was. Whether more was written until the rebuild is unknown."""
    b, state = related(bench)
    rebuild(store, 30, (31, 70))
    b.engine.bucket_store = place_in(state, store)
    words = {"id": min(b.engine.bucket_store.places)} if is_named else {}
    with pytest.raises(testing.ActionFailed, match="after the last archived change, revision 30 "):
        act(b, state, "restore", time=format_time(NOON + 50), **words)


def test_no_lost_revision_is_restored_before_the_bucket_has_heard_of_the_rebuild(bench, store):
    b, state = related(bench)
    b.engine.bucket_store = place_in(state, store)
    state.get_relations("cluster")[0].local_app_data["branch"] = make_branch("", NOON + 60, 15)
    with pytest.raises(testing.ActionFailed, match=r"ends there.* is revision 15\b"):
        act(b, state, "restore", revision=25)


def test_a_rebuild_that_lost_nothing_is_listed_as_one_history(bench, store):
    b, state = related(bench)
    rebuild(store, 30, (31, 70))
    b.engine.bucket_store = place_in(state, store)
    assert act(b, state, "list-snapshots")["restorable"] == (
        f"2026-01-02 (revision 5) to {format_time(NOON + 70)} (revision 70)\n"
        f"not by time: after {format_time(NOON + 30)} and up to {format_time(NOON + 60)}, "
        "because of a rebuild"
    )


def test_what_a_former_key_opens_is_listed_with_it(bench, store):
    b, state = related(bench)
    for first, key in ((31, KEY), (41, "")):
        span = (first, first + 9)
        Repository(store, "app", key).write_segment("1", name_segment(*span), make_segment(*span))
    b.engine.bucket_store = place_in(state, store)
    assert act(b, state, "list-snapshots")["restorable"] == (
        f"2026-01-02 (revision 5) to {format_time(NOON + 30)} (revision 30), "
        "then with another snapshot-key"
    )


def test_a_key_that_came_back_is_listed_with_both_its_times(bench, store):
    b, state = related(bench)
    del store.objects[f"app/changes/1/{name_segment(11, 20)}"]
    Repository(store, "app", KEY).write_segment("1", name_segment(11, 20), make_segment(11, 20))
    b.engine.bucket_store = place_in(state, store)
    later, earlier = act(b, state, "list-snapshots")["restorable"].splitlines()
    assert later == f"2026-01-02 (revision 22) to {format_time(NOON + 30)} (revision 30)"
    assert earlier.endswith("(revision 10), then with another snapshot-key")


def test_an_unreadable_segment_hides_no_later_snapshot(bench, store, monkeypatch):
    """A store refuses the first bytes of an empty object."""
    b, state = related(bench)
    name = f"app/changes/1/{name_segment(11, 20)}"
    store.objects[f"{name}.enc"] = store.objects.pop(name)
    b.engine.bucket_store = place_in(state, store)
    read_many = b.engine.bucket_store.read_many

    def refuse(names, *size_bytes):
        if any(one.endswith(".enc") for one in names):
            raise BackupError("InvalidRange")
        return read_many(names, *size_bytes)

    monkeypatch.setattr(b.engine.bucket_store, "read_many", refuse)
    assert act(b, state, "list-snapshots")["restorable"].splitlines() == [
        f"2026-01-02 (revision 22) to {format_time(NOON + 30)} (revision 30)",
        "not known: from 2026-01-02 on: InvalidRange",
    ]


def test_a_damaged_segment_hides_no_snapshot(bench, store):
    b, state = related(bench)
    name = name_segment(21, 30)
    store.objects[f"app/changes/1/{name}"] = b""
    b.engine.bucket_store = place_in(state, store)
    results = act(b, state, "list-snapshots")
    assert results["output"].count("id=") == 3
    assert results["restorable"].startswith("not known: from 2026-01-02 on: ")
    assert name in results["restorable"]


def test_a_rebuild_begins_a_branch_where_its_survivor_was(bench):
    b, state = related(bench)
    for number in (1, 2):
        b.engine.cluster.found(f"etcd{number}", f"https://10.0.0.{number}:2380")
    silence(b, "etcd1", "etcd2")
    b.engine.position = LogPosition(3, 40)
    state = b.run(b.context.on.action("rebuild-cluster", params={"confirm": "7"}), state)
    while "rebuild" in app_bag(state):
        assert not b.engine.archiving.collects
        state = b.run(b.context.on.update_status(), state)
    state = b.run(b.context.on.update_status(), state)
    assert b.engine.archiving.collects
    history = name_history(b.engine.cluster.cluster_id, b.engine.archiving.branch)
    assert parse_history(history).shared == b.engine.read_revision("url")
    snapshot_id = act(b, state, "snapshot")["snapshot"]["id"]
    assert b.engine.bucket_store.places[snapshot_id].startswith(f"{history}/")


def test_the_leader_begins_one_branch_for_an_archiver_that_asks_for_it(bench):
    b, state = related(bench)
    b.engine.archive_report = ArchiveReport(ended_branch="")
    state = b.run(b.context.on.update_status(), state)
    branch = b.engine.archiving.branch
    assert branch.endswith("-0-0")
    state = b.run(b.context.on.update_status(), state)
    assert b.engine.archiving.branch == app_bag(state)["branch"] == branch


def test_snapshots_are_listed_beside_changes_with_a_former_key(bench, store):
    b, state = related(bench)
    for span in ((1, 10), (21, 30)):
        data = store.objects.pop(f"app/changes/1/{name_segment(*span)}")
        Repository(store, "app", KEY).write_segment("1", name_segment(*span), data)
    b.engine.bucket_store = place_in(state, store)
    assert act(b, state, "list-snapshots")["restorable"].startswith("not with this snapshot-key")


@pytest.mark.parametrize(("second", "is_late"), [(15, False), (21, False), (15, True)])
def test_a_time_before_the_first_archived_change_is_the_snapshot(bench, store, second, is_late):
    """On a quiet cluster that change may be the very mistake."""
    b, state = related(bench)
    del store.objects[f"app/changes/1/{name_segment(11, 20)}"]
    builder = SegmentBuilder(1)
    for revision in range(21, 31):
        row = encode_key_value(b"k", 2, revision, revision - 1, b"v", 0)
        builder.add([(revision << 21, row)], NOON + revision, is_late=is_late)
    store.objects[f"app/changes/1/{name_segment(21, 30)}"] = builder.finish({})
    store.places["app/etcd-snapshot-2026-01-02-00.00.02.tar.gz"] = format_place(1, 20, 20)
    b.engine.bucket_store = place_in(state, store)
    when = format_time(NOON + second)
    if is_late:
        with pytest.raises(testing.ActionFailed, match="the archive does not know"):
            act(b, state, "restore", time=when)
    else:
        act(b, state, "restore", time=when)
        assert b.engine.replayed[1] == 20


@pytest.mark.parametrize("is_named", [False, True])
def test_changes_are_restored_as_far_back_as_they_are_kept(bench, store, is_named):
    b, state = related(bench)
    for number in range(LOOKED_AT):
        name = f"app/etcd-snapshot-2026-01-02-00.01.{number:02}.tar.gz"
        store.objects[name], store.places[name] = b"", format_place(1, 25, 25)
    b.engine.bucket_store = place_in(state, store)
    if is_named:
        act(b, state, "restore", revision=12, id=min(b.engine.bucket_store.places))
    else:
        act(b, replace(state, config={"snapshot-retention": 30}), "restore", revision=12)
    assert b.engine.replayed[1] == 12


@pytest.mark.parametrize("made", [15, 12])
def test_a_snapshot_with_changes_of_the_time_is_not_taken_for_one_before_it(bench, store, made):
    """It was taken in the second of the mistake, or the bucket's clock is behind."""
    b, state = related(bench)
    store.places["app/etcd-snapshot-2026-01-02-00.00.02.tar.gz"] = format_place(1, 15, 15)
    b.engine.bucket_store = place_in(state, store)
    snapshot_id = f"{name_own_folder(state)}/etcd-snapshot-2026-01-02-00.00.02.tar.gz"
    b.engine.bucket_store.made[snapshot_id] = when = format_time(NOON + made)
    act(b, state, "restore", time=when)
    assert b.engine.replayed[1] == made - 1
    assert name_segment(1, 10) in b.engine.replayed[0]
    with pytest.raises(testing.ActionFailed, match="is from before that"):
        act(b, state, "restore", time=when, id=snapshot_id)


def test_a_copied_bucket_goes_back_to_times_before_the_copy(bench, store):
    b, state = related(bench)
    b.engine.bucket_store = place_in(state, store)
    b.engine.bucket_store.made = dict.fromkeys(
        b.engine.bucket_store.places, format_time(NOON + 86_400)
    )
    assert act(b, state, "list-snapshots")["restorable"].startswith("2026-01-02 00:00:01 UTC")
    act(b, state, "restore", time=format_time(NOON + 15))
    assert b.engine.replayed[1] == 14
    assert name_segment(1, 10) in b.engine.replayed[0], "the later one's name is too early"


def test_what_is_restorable_on_both_sides_of_a_gap_is_listed(bench, store):
    b, state = related(bench)
    del store.objects[f"app/changes/1/{name_segment(11, 20)}"]
    b.engine.bucket_store = place_in(state, store)
    assert act(b, state, "list-snapshots")["restorable"].splitlines() == [
        f"2026-01-02 (revision 22) to {format_time(NOON + 30)} (revision 30)",
        f"2026-01-02 (revision 5) to {format_time(NOON + 10)} (revision 10)",
    ]


@pytest.mark.parametrize("point", [{"time": format_time(NOON + 15)}, {"revision": 15}])
@pytest.mark.parametrize("is_missing", [True, False])
def test_a_gap_is_not_taken_for_the_end_of_the_changes(bench, store, point, is_missing):
    """The replay gets nothing from behind it, so it would say that nothing was changed since."""
    b, state = related(bench)
    name = f"app/changes/1/{name_segment(11, 20)}"
    store.objects[name] = b""
    if is_missing:
        del store.objects[name]
    b.engine.bucket_store = place_in(state, store)
    gap = "lacks revisions 11 to 20" if is_missing else name_segment(11, 20)
    with pytest.raises(testing.ActionFailed, match=f"{gap}.*00.00.01.tar.gz is revision 10"):
        act(b, state, "restore", **point)
    assert b.engine.replayed == ([], 0)


def test_a_refusal_names_no_scratch_folder(bench, store):
    b, state = related(bench)
    b.engine.bucket_store = place_in(state, store)

    with pytest.raises(testing.ActionFailed, match="revision 99: the archive ends there"):
        act(b, state, "restore", revision=99)


@pytest.mark.parametrize(
    ("wrong", "text"),
    [
        ({"time": "noon"}, "write it like 2026-12-18 14:03:20"),
        ({"time": "2025-01-02 12:00", "revision": 12}, "see the result restorable"),
        ({"revision": -1}, "revision is between 1 and"),
        ({"revision": 0}, "revision is between 1 and"),
        ({"time": ""}, "time is empty"),
        ({"time": "1970-01-01 00:00", "revision": 12}, "before any snapshot"),
        (
            {"revision": 12, "id": "app/etcd-snapshot-2026-01-02-00.00.09.tar.gz"},
            "has no changes from app/etcd-snap",
        ),
        ({"id": " "}, "id is empty"),
        ({"path": ""}, "path is empty"),
        ({"revision": 4}, "see the result restorable"),
        ({"time": "2025-01-02 12:00"}, "see the result restorable"),
        ({"revision": 4, "path": "/x"}, "path= is one snapshot"),
    ],
)
def test_a_point_that_cannot_be_reached_is_refused(bench, store, wrong, text):
    b, state = related(bench)
    b.engine.bucket_store = place_in(state, store)
    with pytest.raises(testing.ActionFailed, match=text):
        act(b, state, "restore", **wrong)
    assert b.engine.replayed == ([], 0)


def test_a_time_needs_a_bucket(bench):
    b = bench()
    with pytest.raises(testing.ActionFailed, match="relate s3-parameters"):
        act(b, b.found(), "restore", revision=5)


def test_other_segments_stand_in_for_a_damaged_one(store, tmp_path):
    """Those that were joined stay in the bucket until the next join."""
    for span in ((11, 14), (15, 20)):
        store.objects[f"app/changes/1/{name_segment(*span)}"] = make_segment(*span)
    store.objects[f"app/changes/1/{name_segment(11, 20)}"] = make_segment(11, 20)[:-1]
    archive = Repository(store, "app")
    stream_into(archive, Restorer(archive).choose(Point(revision=19)), tmp_path, revision=19)
    assert list_spans(tmp_path) == [(1, 10), (11, 14), (15, 20)]


def test_a_refusal_suggests_no_revision_that_is_refused_as_well(store, tmp_path):
    store.objects[f"app/changes/1/{name_segment(21, 30)}"] = b""
    archive = Repository(store, "app", terms=TERMS)
    with pytest.raises(
        BackupError, match=r"; id=app/etcd-snapshot-2026-01-02-00.00.02.tar.gz alone restores"
    ):
        stream_into(archive, Restorer(archive).choose(Point(revision=25)), tmp_path, revision=25)


@pytest.mark.parametrize("now_s", [0, 2026, 946_684_800, NOON])
def test_a_branch_is_known_as_one_whatever_the_clock_said(now_s):
    first = make_branch("", now_s, 5)
    assert parse_history(name_history(1, first)).shared == 5
    assert parse_history(name_history(1, make_branch(first, now_s, 7))).shared == 7
