"""The fake of the interfaces in `workload.interfaces`: a machine without files or services.

It keeps what it was told and answers with the facts that a test sets. The cluster behind it is
the model of the simulation, so that steps have their real consequences.
"""

import hashlib
import io
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import IO

from etcd_charm.cluster.backups.jobs import Job
from etcd_charm.cluster.backups.records import BackupSummary
from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.damage import Cause, Damage
from etcd_charm.cluster.disk import Disk
from etcd_charm.cluster.errors import NeedsOperator, Retry
from etcd_charm.cluster.facts import (
    Access,
    ClusterView,
    DataState,
    EngineFacts,
    MemberId,
    UnitName,
    name_member,
)
from etcd_charm.cluster.interfaces.access_changes import AuthState
from etcd_charm.cluster.operations.rebuild.state import LogPosition, RebuildFacts
from etcd_charm.cluster.operations.rebuild.state import Phase as RebuildPhase
from etcd_charm.cluster.operations.restore.state import Phase as RestorePhase
from etcd_charm.cluster.operations.restore.state import RestoreFacts
from etcd_charm.cluster.recovery import Records
from etcd_charm.cluster.settings import Problem, Settings
from etcd_charm.cluster.steps import (
    AddLearner,
    BeginRepair,
    DropFormerCopy,
    ForceAlone,
    FoundCluster,
    GiveUpRestore,
    HandOver,
    KeepAccess,
    Promote,
    RemoveMember,
    RestartMember,
    SetDataAside,
    StartJoiner,
    StartMember,
    Step,
    StopForRebuild,
    StopMember,
    SwapRestored,
    UpdateMember,
)
from etcd_charm.workload.engines.interface import (
    Addresses,
    Archiving,
    Fingerprint,
    Followed,
    Prepared,
    Proof,
    Replayed,
    RestoreOptions,
    RestoreReport,
    SnapshotEntry,
    SnapshotFile,
    Supplies,
    Wanted,
)
from etcd_charm.workload.interfaces import Workload
from etcd_charm.workload.machine.state import StateStore, Values
from etcdwire import errors
from etcdwire.changes.segments import decode_segment, name_segment
from etcdwire.messages import KeyValue, RangeRequest, RangeResponse
from kvbackup.archiver.report import ArchiveReport
from kvbackup.storage.bucket import Bucket
from kvclient import RequestError
from kvclient.archive.stream import Part
from tests.kit.charm_facts import make_engine
from tests.kit.memory_storage import FakeStore
from tests.simulation.charm.cluster_model import Cluster

ENDS_OF_COPIES = (
    ".bak",
    " copy",
    ".1",
    "-2026-12-18",
    "-18-12-2026",
    ".20261218",
    ".20261218140320",
)
"""What an operator appends to the name of a folder."""


class FakeKeys:
    """A client of a member that has one key."""

    def __init__(self) -> None:
        self.value = b"v"
        self.refusal: Exception | None = None
        self.revisions: list[int] = []

    def call(self, *_: object) -> None:
        raise RequestError(errors.Code.UNIMPLEMENTED, "it notes no times")

    def range(self, request: RangeRequest) -> RangeResponse:
        if self.refusal:
            raise self.refusal
        self.revisions.append(request.revision)
        return RangeResponse(kvs=[KeyValue(b"k", value=self.value)])


class FakeStateStore(StateStore):
    def __init__(self) -> None:
        super().__init__(Path("/nonexistent"))
        self.state = self.defaults

    def load(self) -> Values:
        return self.state

    def save(self, state: Values) -> None:
        self.state = state


class FakeEngine:
    def __init__(self, unit: str = "etcd/0") -> None:
        self.unit = UnitName(unit)
        self.store = FakeStateStore()
        self.etcd_program = Path("/nonexistent/etcd")
        self.cluster: Cluster | None = None
        self.is_running = False
        self.data = DataState.NEW
        self.damage = Damage(Cause.DIVERGED)
        self.started_with = ""
        self.founded_token = ""
        self.diagnosis = "Nothing unusual."
        self.heirs: list[MemberId] = []
        self.prepared: list[Wanted] = []
        self.steps: list[Step] = []
        self.wakes: list[tuple[int, str]] = []
        self.private_files: dict[Path, bytes] = {}
        self.full_members: set[str] = set()
        self.internal_errors: dict[str, str] = {}
        self.rests = 0
        self.archiving: Archiving | None = None
        self.archive_report = ArchiveReport()
        self.replayed: tuple[list[str], int] = ([], 0)
        self.has_compacted_replay = False
        self.uploaded: dict[str, int] = {}
        self.during_rest: Callable[[], None] = lambda: None
        """What happens elsewhere while a hook waits."""
        self.stopped = 0
        self.removed = False
        self.restored: list[RestoreOptions] = []
        self.restore_state: RestorePhase | None = None
        self.restore_ends = RestorePhase.RESTORED
        self.engine = ""
        self.lacks = ""
        self.unsigned: set[str] = set()
        """Addresses that a related authority has not put into the server certificate."""
        self.untimely: set[str] = set()
        self.outlived = ""
        self.rebuild_id = ""
        self.rebuild_state = RebuildPhase.UNAWARE
        self.position = LogPosition()
        self.cared: list[tuple[str, object, bool]] = []
        self.hashes: dict[str, int] = {}
        self.has_former_copy = False
        self.users: list[tuple[str, str]] = []
        self.present: list[str] = []
        """Users that somebody has made by hand."""
        self.former: list[str] = []
        """Users that came with data, each with a role of its own."""
        self.roles: dict[str, list[str]] = {}
        """Roles that differ from those that the charm has granted."""
        self.restored_bytes = 1 << 20
        self.restored_roles: dict[str, list[str]] | None = None
        self.lapse_checks = 0
        self.proof_hash = 5
        self.access: list[Access] = []
        self.requests: tuple[str, ...] = ()
        self.elects_after_steps = False
        """A look after a step meets an election, until the test says otherwise."""
        self.taken_ports: set[int] = set()
        """Ports that other programs of the machine have."""
        self.watches_options = False
        self.options_seen: object = None
        self.looks_count = 0
        self.doors = False
        """Whether this machine remembers where other members are."""
        self.during_reservation: Callable[[], None] = lambda: None
        self.during_stop: Callable[[], None] = lambda: None
        """What happens elsewhere while the engine stops."""
        self.disk = Disk()
        self.expires_in_days: int | None = None
        self.client_url = ""
        self.refusal = ""
        self.installed = 0
        self.neighbour = ""
        self.metrics_port = 0
        self.bucket_store = FakeStore()
        self.live_keys, self.restored_keys = FakeKeys(), FakeKeys()
        self.bucket: Bucket | None = None

    def give_cluster(self, *names: str, joined: bool = True) -> Cluster:
        """Put a running cluster behind this unit, whose first member is its own."""
        self.cluster = Cluster(cluster_id=7)
        for number, name in enumerate(names):
            self.cluster.found(name, f"https://10.0.0.{number}:2380")
        if joined:
            self.is_running, self.data = True, DataState.OURS
        return self.cluster

    @property
    def fingerprint(self) -> str:
        wanted = self.prepared[-1]
        settings = replace(wanted.settings, snapshot_schedule="")  # the engine does not read it
        return hashlib.sha256(
            repr(replace(wanted, settings=settings, peer_urls=())).encode()
        ).hexdigest()[:16]

    def find_neighbour(self, unit: str) -> str:
        return self.neighbour

    def occupy(self, unit: str) -> None:
        assert not self.neighbour

    def check_options(
        self, unit: str, settings: Settings, addresses: Addresses
    ) -> tuple[Problem, ...]:
        ports = {"port": settings.client_port, "management_port": settings.peer_port}
        return tuple(Problem(name, "taken") for name, p in ports.items() if p in self.taken_ports)

    def watch_options(self, *, is_wanted: bool, has_changed: bool = False) -> None:
        self.watches_options = is_wanted
        if has_changed or not is_wanted:
            self.options_seen = None

    def read_followed(self) -> Followed | None:
        return self.prepared[-1].followed if self.prepared else None

    def install(self, engine: str, supplies: Supplies) -> None:
        if self.lacks:
            raise NeedsOperator(Code.ENGINE_UNUSABLE, self.lacks)
        self.installed += 1
        self.engine = engine

    def read_version(self, engine: str) -> str:
        return "0.1.0" if self.installed else ""

    def prepare(self, wanted: Wanted, storage: Path | None) -> Prepared:
        self.prepared.append(wanted)
        related = wanted.related_server
        authority, served = related.ca if related else "", wanted.addresses.served
        return Prepared(self.fingerprint, authority, self.requests, served=served)

    def inspect(self, token: str, storage: Path | None) -> EngineFacts:
        has_member = self.data in (DataState.OURS, DataState.FOREIGN, DataState.DAMAGED)
        served = self.prepared[-1].addresses.served if self.prepared else ()
        return make_engine(
            server_names=frozenset(served) - self.unsigned,
            is_running=self.is_running,
            is_paused=self.store.member.load().paused,
            disk=self.disk,
            expires_in_days=self.expires_in_days,
            client_url=self.client_url,
            rebuild=RebuildFacts(
                self.rebuild_id, self.rebuild_state, self.position, outlived=self.outlived
            ),
            data=self.data if token or not has_member else DataState.UNKNOWN,
            damage=self.damage if self.data is DataState.DAMAGED else None,
            started_with=self.started_with,
            founded_token=self.founded_token,
            has_left=self.store.member.load().has_left,
            restore=RestoreFacts(
                self.restored[-1].restore_id if self.restored else "", self.restore_state
            ),
        )

    def record_samples(self, engine: EngineFacts, view: ClusterView | None) -> None:
        """It measures no trends."""

    def finish_start(self, engine: EngineFacts) -> EngineFacts:
        return engine

    def read_records(self, known: object, storage: Path | None) -> Records:
        return Records()

    def drop_leftovers(self) -> None:
        """Nor does it leave any."""

    def read_auth(self, view: ClusterView, expected: Access) -> AuthState | None:
        return None

    def list_disconnected(self, view: ClusterView, listen_s: float) -> frozenset[MemberId]:
        return frozenset(one.member_id for one in view.members if not one.is_reachable)

    def list_untimely(self, urls: Sequence[str]) -> frozenset[str]:
        return frozenset(self.untimely.intersection(urls))

    def check_requests(self) -> None:
        """Its member gives no internal errors but those of `probe_members`."""

    def find_internal_errors(self, view: ClusterView) -> Mapping[str, str]:
        return self.internal_errors

    def probe_cluster(self, own_url: str, peers: Mapping[str, MemberId]) -> ClusterView | None:
        self.looks_count += 1
        is_reached = bool(own_url or peers or self.doors)
        view = self.cluster.view() if self.cluster and is_reached else None
        self.doors = self.doors or (view is not None and len(view.members) > 1)
        is_electing = self.elects_after_steps and bool(self.steps)
        return replace(view, has_quorum=False) if view and is_electing else view

    def execute(self, step: Step, view: ClusterView | None) -> None:
        if self.refusal:
            raise Retry(self.refusal)
        self.steps.append(step)
        match step:
            case FoundCluster(token):
                self.give_cluster()
                self._cluster.found(name_member(self.unit), self.prepared[-1].peer_url)
                self.founded_token = token
                self.started_with = self.fingerprint
            case AddLearner(peer_url):
                self._cluster.add_learner(peer_url, 0)
            case StartJoiner():
                url = self.prepared[-1].peer_url
                member = next(m for m in self._cluster.members.values() if m.peer_url == url)
                member.name, member.is_running = name_member(self.unit), True
                self.is_running, self.data = True, DataState.OURS
                self.started_with = self.fingerprint
            case StartMember():
                self._note_running(is_running=True)
                self.started_with = self.fingerprint
            case RestartMember(wanted):
                self.started_with = wanted
            case StopMember():
                self._note_running(is_running=False)
                self.during_stop()
            case Promote(member_id):
                self._cluster.promote(member_id)
            case HandOver(member_id):
                self.heirs.append(member_id)
            case RemoveMember(member_id):
                self._cluster.remove(member_id)
            case UpdateMember(member_id, peer_url):
                self._cluster.update(member_id, peer_url)
            case BeginRepair(_, damage):
                self._note_running(is_running=False)
                if self.data is DataState.OURS:
                    self.data, self.damage = DataState.DAMAGED, damage
            case SetDataAside():
                self.is_running, self.data = False, DataState.NEW
            case StopForRebuild(rebuild_id):
                self.is_running, self.rebuild_id = False, rebuild_id
                self.rebuild_state = RebuildPhase.STOPPED
            case ForceAlone():
                self.rebuild_state = RebuildPhase.REBUILT
                self.give_cluster(name_member(self.unit))
            case KeepAccess(access):
                self.access.append(access)
            case DropFormerCopy():
                self.has_former_copy = False
            case GiveUpRestore():
                self.restore_state = RestorePhase.FAILED
            case SwapRestored():
                self.restore_state = self.restore_ends
                self.give_cluster(name_member(self.unit))

    def _note_running(self, *, is_running: bool) -> None:
        self.is_running = is_running
        for member in self.cluster.members.values() if self.cluster else ():
            if member.name == name_member(self.unit):
                member.is_running = is_running

    @property
    def _cluster(self) -> Cluster:
        assert self.cluster is not None
        return self.cluster

    def transfer_leadership(self, own_url: str, transferee: MemberId) -> None:
        self._cluster.history.append(f"lead {transferee}")

    def promote_standby(self, urls: Sequence[str], *, force: bool) -> int:
        self.cared.append(("promote", tuple(urls), force))
        return 42

    def remove_member(self, urls: Sequence[str], leaver: MemberId) -> None:
        self._cluster.remove(leaver)

    def read_member_lists(self, urls: Sequence[str]) -> Mapping[str, frozenset[MemberId] | None]:
        return {url: frozenset(self._cluster.members) for url in urls}

    def list_reachable(self, urls: Sequence[str]) -> frozenset[str]:
        return frozenset(urls)

    def list_full(self, view: ClusterView) -> frozenset[str]:
        return frozenset(self.full_members)

    def stop(self) -> None:
        self.stopped += 1
        self.is_running = False

    def take_charge(self) -> None:
        """Nobody stops it by hand."""

    def start(self) -> None:
        self.is_running = True

    @property
    def workload(self) -> Workload:
        return Workload(self, self, self, self, self, self, self, self.store)

    def diagnose(self, urls: Sequence[str], *, since: str, at: str) -> str:
        self.cared.append(("diagnose", since, at))
        return self.diagnosis

    def reserve_pause(self, urls: Sequence[str]) -> AbstractContextManager[None]:
        self.during_reservation()
        return nullcontext()

    def compact(self, urls: Sequence[str], revision: int, *, physical: bool) -> int:
        self.cared.append(("compact", revision, physical))
        return revision or 77

    def defragment(self, url: str) -> tuple[int, int]:
        self.cared.append(("defragment", url, True))
        return 4 << 20, 1 << 20

    def set_role(self, urls: Sequence[str], name: str, role: str) -> None:
        self.users.append((name, role))

    def list_users(self, urls: Sequence[str]) -> list[str]:
        return [user.name for access in self.access[-1:] for user in access.users] + self.present

    def read_roles(self, urls: Sequence[str], names: Collection[str]) -> dict[str, list[str]]:
        roles = {user.name: [user.role] for access in self.access[-1:] for user in access.users}
        roles |= {name: [] for name in self.present}
        roles |= {name: [f"etcd-client:{name}"] for name in self.former}
        roles |= self.roles
        return {name: roles[name] for name in names if name in roles}

    def replace_lapsed(self, wanted: Wanted, now: object) -> None:
        self.lapse_checks += 1

    def disarm_alarms(self, urls: Sequence[str], *, only_nospace: bool = False) -> int:
        self.cared.append(("disarm", urls[0], True))
        return 1

    def save_applied_index(self, urls: Sequence[str]) -> None:
        self.cared.append(("save", urls[0], True))

    def hash_data(self, url: str, revision: int) -> Fingerprint:
        return Fingerprint(self.hashes.get(url, 5), 3)

    def pack_debug(self, path: Path, texts: Mapping[str, str]) -> None:
        self.private_files[path] = "".join(texts.values()).encode()

    def adopt_data(self, token: str, storage: Path | None) -> None:
        self.data = DataState.OURS
        self.founded_token = token
        self.give_cluster(name_member(self.unit))
        self.is_running = False

    def verify_snapshot(self, wanted: Wanted, storage: Path | None, source: Path) -> Proof:
        if self.lacks:
            raise NeedsOperator(Code.BACKUP_FAILING, self.lacks)
        self.prepare(wanted, storage)
        return Proof(12, self.proof_hash, 3, size_bytes=self.restored_bytes)

    def keep_snapshot(self, source: Path, target: Path, kept: int) -> Path:
        self.cared.append(("keep", target.name, kept))
        return target / source.name

    def list_snapshots(self, target: Path) -> tuple[SnapshotEntry, ...]:
        return (SnapshotEntry(target / "etcd-snapshot-1.tar.gz", 69_000, "2026-01-02"),)

    def remove_unit(self, unit: str) -> None:
        self.removed = True

    def note_outlived(self, rebuild_id: str) -> None:
        self.outlived = rebuild_id

    def schedule_wake(self, unit: str, after_s: int, reason: str) -> None:
        self.wakes.append((after_s, reason))

    def sleep(self, seconds: float) -> None:
        self.rests += 1
        self.during_rest()

    def save_snapshot(self, url: str, target: Path, second: int) -> SnapshotFile:
        self.snapshot_source = url
        return SnapshotFile(target / "etcd-snapshot-2026-01-02-03.04.05.tar.gz", "ab" * 32, 69_000)

    def prepare_restore(
        self, wanted: Wanted, storage: Path | None, options: RestoreOptions
    ) -> RestoreReport:
        if self.lacks:
            raise NeedsOperator(Code.BACKUP_FAILING, self.lacks)
        self.prepare(wanted, storage)
        self.restored.append(options)
        self.restore_state = RestorePhase.READY
        return RestoreReport(
            self.read_restore().progress,
            revision=10_000_005,
            roles=self.restored_roles,
            size_bytes=self.restored_bytes,
        )

    def read_restore(self) -> RestoreReport:
        if not self.restored:
            return RestoreReport()
        backup = self.restored[-1].target / "etcd-data-before-restore.tar.gz"
        is_done = self.restore_state is RestorePhase.RESTORED
        problem = (
            "the new data does not start" if self.restore_state is RestorePhase.FAILED else ""
        )
        return RestoreReport(
            RestoreFacts(self.restored[-1].restore_id, self.restore_state, problem),
            backup if is_done and self.restored[-1].keeps_backup else None,
        )

    def read_revision(self, urls: Sequence[str] | str) -> int:
        return 5 if urls else 0

    def open_scratch_folder(self) -> AbstractContextManager[Path]:
        return nullcontext(self.scratch)

    def open_store(self, bucket: Bucket) -> FakeStore:
        self.bucket = bucket
        return self.bucket_store

    def open_snapshot(self, path: Path) -> IO[bytes]:
        return io.BytesIO(b"data")

    def connect(
        self, urls: Sequence[str], timeout_s: float = 0.0
    ) -> AbstractContextManager[FakeKeys]:
        return nullcontext(self.live_keys)

    def serve_snapshot(
        self, wanted: Wanted, storage: Path | None, source: Path
    ) -> AbstractContextManager[FakeKeys]:
        self.verify_snapshot(wanted, storage, source)
        return nullcontext(self.restored_keys)

    def keep_archiver(self, unit: str, wanted: Archiving) -> None:
        self.archiving = wanted

    def read_archiver(self) -> ArchiveReport:
        return self.archive_report

    def end_archiver(self, unit: str, *, brings_rest: bool) -> None:
        if self.archiving is not None:
            self.archiving = replace(self.archiving, collects=False) if brings_rest else None

    def read_uploaded(self, history: str) -> int:
        return self.uploaded.get(history, 0)

    def replay_changes(self, archive: Path, parts: Iterable[Part], *, compacts: bool) -> Replayed:
        *segments, end = parts
        headers = [decode_segment(part.data).header for part in segments]
        self.replayed = ([name_segment(one.first, one.last) for one in headers], end.target)
        self.has_compacted_replay = compacts
        return Replayed(archive, end.target)

    def find_scheduled(self, unit: str, calendar: str, after_s: int) -> int | None:
        return after_s + 86_400 if after_s else None

    def start_job(self, unit: str, job: Job) -> None:
        self.cared.append((job.value, unit, True))

    def check_bucket(self, bucket: Bucket) -> str:
        return self.bucket_store.problem

    def record_bucket_check(self) -> None:
        """Every hook asks the bucket."""

    def show_metrics(
        self,
        unit: str,
        port: int,
        backups: BackupSummary,
        user_ends_s: Mapping[str, int],
        dead_units: Sequence[str],
    ) -> None:
        self.metrics_port, self.backup_summary = port, backups

    def write_private(self, path: Path, write: Callable[[Path], None]) -> None:
        temporary = self.scratch / path.name
        write(temporary)
        self.private_files[path] = temporary.read_bytes()

    scratch = Path()
