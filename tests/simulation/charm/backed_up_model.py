"""An ``ExecutorModel`` with a related bucket.

The charm's jobs, the repository, retention and the archiver's maintenance are real. The data is one key
whose value is its revision, so a snapshot is that number, and a replay advances it.
"""

from collections import Counter
from collections.abc import Iterable
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

from ops import testing

from etcd_charm.cluster.backups.jobs import Job
from etcd_charm.cluster.interfaces.buckets import TERMS
from etcd_charm.workload.backups.archive import LocalArchive
from etcd_charm.workload.engines.interface import Archiving, Proof, Replayed, SnapshotFile
from etcd_charm.workload.interfaces import Workload
from etcdwire.changes.rows import REVISION_SHIFT, Row
from etcdwire.changes.segments import SegmentBuilder, decode_segment, make_link, name_segment
from etcdwire.hot import encode_key_value
from etcdwire.messages import KeyValue, RangeResponse
from kvbackup.archiver.report import SPOOL, ArchiveReport, read_report
from kvbackup.archiver.uploading import Archiver, ArchiverOptions
from kvbackup.repository.histories import name_history
from kvbackup.repository.layout import name_snapshot
from kvbackup.repository.repository import Repository
from kvbackup.repository.retention import DAY_S, Retention
from kvclient import Client
from kvclient.archive.chain import find_end
from kvclient.archive.stream import Part
from tests.kit.memory_storage import FakeStore
from tests.simulation.charm.executor_model import ExecutorModel
from tests.simulation.charm.fake_systemd import FakeSystemd
from tests.simulation.charm.whole_model import Agent
from tests.unit.etcd_charm.reconcile.actions.test_buckets import ANSWER, KEYS

JUJU_MODEL = testing.Model("year")


def _make_row(revision: int) -> Row:
    row = encode_key_value(b"k", 2, revision, revision - 1, b"%d" % revision, 0)
    return revision << REVISION_SHIFT, row


def _connect(last_revision: int) -> nullcontext:
    def read(request):
        value = b"%d" % min(request.revision, last_revision)
        return RangeResponse(kvs=[KeyValue(b"k", value=value)])

    return nullcontext(SimpleNamespace(range=read))


class BackedUpModel(ExecutorModel):
    def __init__(self, seed: int, folder: Path) -> None:
        super().__init__(seed, folder)
        self.bucket = FakeStore()
        self.jobs: Counter[Job] = Counter()

    def build_state(self, agent: Agent) -> testing.State:
        state = super().build_state(agent)
        s3 = testing.Relation("s3-parameters", id=2, remote_app_data=ANSWER | KEYS)
        return replace(state, relations={*state.relations, s3}, model=JUJU_MODEL)

    def open_workload(self, machine: FakeSystemd) -> Workload:
        workload = super().open_workload(machine)
        workload.api.connect = lambda _: _connect(self.clusters[-1].revision)
        snapshots = workload.snapshots
        snapshots.save_snapshot = self._save_snapshot
        snapshots.keep_snapshot = lambda source, *_: source
        snapshots.verify_snapshot = lambda _, __, file: Proof(int(file.read_text()))
        snapshots.serve_snapshot = lambda _, __, file: _connect(int(file.read_text()))
        return replace(workload, archive=_Archive(self, machine))

    def _save_snapshot(self, _url: str, _target: Path, second: int) -> SnapshotFile:
        file = self.folder / name_snapshot(second)
        return SnapshotFile(file, "", file.write_text(str(self.clusters[-1].revision)))


class _Archive(LocalArchive):
    """The archiver makes one pass in each hook that asks for it. Hooks start the overdue snapshots."""

    def __init__(self, model: BackedUpModel, machine: FakeSystemd) -> None:
        self._model, self._paths, self._checked = model, machine.paths, None

    def open_store(self, bucket: object) -> FakeStore:
        return self._model.bucket

    def check_bucket(self, bucket: object) -> str:
        return ""

    def read_archiver(self) -> ArchiveReport:
        return read_report(self._paths.archive)

    def keep_archiver(self, unit: str, wanted: Archiving) -> None:
        model, home = self._model, self._paths.archive
        repository = Repository(model.bucket, wanted.folder, wanted.key, TERMS)
        history = name_history(wanted.cluster_id, wanted.branch)
        end, revision = (
            find_end(repository.list_segments(history)) or 1,
            model.clusters[-1].revision,
        )
        if revision > end:
            builder = SegmentBuilder(wanted.cluster_id, make_link([_make_row(end)], end))
            for one in range(end + 1, revision + 1):
                builder.add([_make_row(one)], model.now_s)
            repository.write_segment(history, name_segment(end + 1, revision), builder.finish({}))
        (home / SPOOL / history).mkdir(parents=True, exist_ok=True)
        options = ArchiverOptions((), wanted.age_s, Retention(wanted.kept, wanted.window_s))
        archiver = Archiver(options, repository, home, Client)
        archiver._begin_at = (history, end + 1)
        archiver._maintain()

    def replay_changes(self, archive: Path, parts: Iterable[Part], *, compacts: bool) -> Replayed:
        revision = int(archive.read_text())
        *segments, end = parts
        for header in (decode_segment(part.data).header for part in segments):
            assert header.first <= revision + 1, "the archive has a gap"
            revision = max(revision, min(header.last, end.target))
        archive.write_text(str(revision))
        return Replayed(archive, revision)

    def find_scheduled(self, unit: str, calendar: str, after_s: int) -> int | None:
        return (after_s // DAY_S + 1) * DAY_S if after_s else None

    def start_job(self, unit: str, job: Job) -> None:
        due = self._model.agents[unit].due
        if job.value not in due:
            due.append(job.value)
            self._model.jobs[job] += 1
