"""The real workload: carries out steps on this machine and in the cluster.

One step either happens or raises `Retry`; a plan stops at the first that raises, and the next
hook decides again from what it then sees. No step relies on the one before it having run in the
same hook.
"""

import datetime as dt
import hashlib
import logging
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from pathlib import Path

from etcd_charm.cluster.backups.records import BackupSummary
from etcd_charm.cluster.errors import NeedsOperator, Retry
from etcd_charm.cluster.facts import (
    ClusterView,
    EngineFacts,
    LogPosition,
    MemberId,
    RebuildState,
)
from etcd_charm.cluster.settings import Problem, Settings
from etcd_charm.cluster.steps import (
    AddLearner,
    BeginRepair,
    CompactHistory,
    Defragment,
    DisarmNoSpace,
    DropFormerCopy,
    EndLostRestore,
    FinishRepair,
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
    UpgradeMember,
)
from etcd_charm.workload import (
    cluster_view,
    internal_errors,
    member_metrics,
    moves,
    preflight,
    rebuild,
    removal,
    repair,
    space,
    trial,
)
from etcd_charm.workload.admin import Admin, order_urls
from etcd_charm.workload.backups import restoring, schedule, snapshots, v2_keys
from etcd_charm.workload.backups.local import LocalBackups
from etcd_charm.workload.engines import builds, config_files, service, sync_times
from etcd_charm.workload.engines.etcd import EtcdEngine
from etcd_charm.workload.engines.interface import (
    Addresses,
    Engine,
    Followed,
    Maintenance,
    Prepared,
    Proof,
    RestoreOptions,
    RestoreReport,
    SnapshotEntry,
    SnapshotFile,
    Supplies,
    Wanted,
)
from etcd_charm.workload.engines.raftkv import RaftkvEngine
from etcd_charm.workload.key_files import KeyFiles
from etcd_charm.workload.machine import (
    charm_metrics,
    damage_file,
    debug_bundle,
    host,
    listeners,
    occupancy,
)
from etcd_charm.workload.machine.memory import FirstStart
from etcd_charm.workload.machine.paths import USER, Paths
from etcd_charm.workload.machine.storage import DataDirectory
from etcd_charm.workload.upkeep import Upkeep
from kvclient import Client

logger = logging.getLogger(__name__)

FINGERPRINT_CHARS = 16


def choose_engine(paths: Paths, name: str) -> Engine:
    """Return the engine of a name."""
    return EtcdEngine(paths) if name == "etcd" else RaftkvEngine(paths)


class LocalWorkload(LocalBackups):
    """An engine under systemd on this machine. What the methods do is said in the interface."""

    def __init__(self, paths: Paths) -> None:
        super().__init__(paths)
        self.etcd_program = paths.etcd_program
        self._data = DataDirectory(paths, self._memory)
        self._keys = KeyFiles(paths)
        self._wanted: Wanted | None = None
        self._storage: Path | None = None
        self._target: Path | None = None
        """Storage to which the next restart moves the data."""
        self._fingerprint = ""
        self._began_s = time.monotonic()

    @property
    def _admin(self) -> Admin:
        return Admin(self._paths)

    @property
    def _engine(self) -> Engine:
        return choose_engine(self._paths, self._memory.load().engine)

    @property
    def _service(self) -> service.Service:
        return service.Service(self._engine.service)

    @property
    def _machine(self) -> restoring.Machine:
        return restoring.Machine(
            self._paths, self._memory, self._data, self._engine, self._service, self._admin
        )

    @property
    def _desired(self) -> Wanted:
        assert self._wanted is not None, "steps run after prepare"
        return self._wanted

    def find_neighbour(self, unit: str) -> str:
        return occupancy.find_neighbour(self._paths, unit)

    def occupy(self, unit: str) -> None:
        former = occupancy.read_occupant(self._paths)
        if former not in ("", unit):
            self.remove(former)
        occupancy.note_occupant(self._paths, unit)

    def find_flaws(
        self, unit: str, settings: Settings, addresses: Addresses
    ) -> tuple[Problem, ...]:
        calendar = schedule.find_flaw(self._paths, unit, settings.snapshot_schedule)
        page = charm_metrics.read_port(self._paths)
        clash = moves.find_clash(self._memory.load(), settings)
        return (*listeners.find_taken(settings, addresses, page), *clash, *calendar)

    def watch_options(self, *, is_wanted: bool, has_changed: bool = False) -> None:
        seen = self._paths.options_seen
        if not is_wanted:
            seen.unlink(missing_ok=True)
        elif has_changed or not seen.is_file():
            host.write_file(seen, "", mode=0o644)

    def load_followed(self) -> Followed | None:
        return config_files.read_followed(self._paths)

    def install(self, engine: str, supplies: Supplies) -> str:
        host.ensure_system_user(USER, self._paths.var)
        host.ensure_directory(self._paths.var, mode=0o755)
        version = trial.stage(choose_engine(self._paths, engine), supplies, self._memory)
        if self._memory.load().engine != engine:
            self._memory.change(engine=engine)
        return version

    def read_version(self, engine: str) -> str:
        return builds.read_version(choose_engine(self._paths, engine).builds.current)

    def prepare(self, wanted: Wanted, storage: Path | None) -> Prepared:
        wanted = replace(wanted, addresses=moves.add_former(self._memory.load(), wanted.addresses))
        self._wanted, self._storage = wanted, storage
        now = dt.datetime.now(dt.timezone.utc)
        self._keys.renew(is_wanted=self._memory.load().renews)
        server_authority = self._keys.write(wanted, now)
        requests = self._keys.keep_requests(wanted, now)
        if self._memory.load().renews:
            self._keys.renew(is_wanted=False)
            self._memory.change(renews=False)
        schedule.keep_timer(self._paths, wanted.unit, wanted.settings.snapshot_schedule)
        home = self._data.choose_home(storage)
        engine = self._engine
        # The token matters at a first start only: a restore, which changes it, is no reason to
        # restart a member that has just been started.
        lasting = replace(wanted, token="")
        steady = config_files.render_files(self._paths, engine, lasting, home, config_files.STEADY)
        self._target, flaw = self._data.choose_target(storage)
        trusted = "" if engine.rereads_authorities else self._keys.hash_authorities()
        text = steady.config + steady.unit_file + trusted + engine.identify()
        self._fingerprint = hashlib.sha256(text.encode()).hexdigest()[:FINGERPRINT_CHARS]
        if self._memory.load().started_with in ("", self._fingerprint):
            self._write_config()
        else:  # the member keeps its files until its restart
            config_files.write_scripts(self._paths, self._render(engine))
        # A member that merely starts again has not moved its data.
        followed = f"{self._fingerprint}-moved" if self._target else self._fingerprint
        followed += "-libraries" if self._service.has_outdated_libraries() else ""
        return Prepared(
            followed, server_authority, requests, served=wanted.addresses.served, flaw=flaw
        )

    def _render(self, engine: Engine) -> config_files.Rendered:
        memory, home = self._memory.load(), self._data.choose_home(self._storage)
        former = moves.find_former(memory, self._desired)
        mode = config_files.StartMode(memory.first_start, former, memory.force_alone)
        return config_files.render_files(self._paths, engine, self._desired, home, mode)

    def _write_config(self) -> None:
        files = self._render(self._engine)
        config_files.write_service(self._paths, self._engine, files)
        config_files.write_scripts(self._paths, files)

    def _write_for_start(self) -> None:
        """Write the files of a start that this hook orders, with the current engine."""
        trial.end(self._machine)
        self._write_config()

    def inspect(self, token: str, storage: Path | None) -> EngineFacts:
        memory = self._memory.load()
        is_running = self._service.is_running()
        is_ready = is_running and self._service.is_ready()
        if is_ready and self._wanted is not None:
            self._forget_start_mode()  # the hook that started it may not have seen it serve
        start = self._service.judge_start() if is_running and not is_ready else None
        report, upgrade = restoring.read_report(memory), trial.read_upgrade(self._machine)
        version = upgrade.staged_version if is_running else upgrade.current_version
        is_crashing = start is service.Start.CRASHED
        data, damage = repair.inspect_data(self._machine, token, storage, is_crashing=is_crashing)
        metrics = member_metrics.fetch(memory.serving_url if is_running else "", self._admin.tls)
        return EngineFacts(
            is_running=is_running,
            is_ready=is_ready,
            is_crashing=is_crashing,
            is_stuck=start is service.Start.STUCK,
            internal_error=memory.internal_error if is_ready else "",
            upgrade=upgrade,
            no_quorum_since_s=memory.no_quorum_since_s,
            start_progress=self._service.read_start_progress() if is_running else "",
            is_locked=is_ready and self._admin.is_locked(memory.serving_url),
            is_paused=memory.paused,
            client_url=memory.serving_url,
            etcd_version=version if memory.engine == "etcd" else "",
            has_former_copy=bool(memory.former_home),
            is_homeless=not memory.home,
            outlived=self._data.read_outlived(storage),
            disk=replace(
                self._data.read_disk(storage),
                sync_p99_ms=sync_times.measure(self._memory, metrics) if is_running else 0,
            ),
            usage=space.measure(self._memory, metrics),
            expires_in_days=self._keys.read_days_left(dt.datetime.now(dt.timezone.utc)),
            has_related_certificate=bool(self._keys.read_related_authority()),
            server_names=self._keys.read_server_names(),
            data=data,
            damage=damage,
            repairs=repair.read_history(memory),
            started_with=memory.started_with,
            first_urls=memory.first_start.urls if memory.first_start else frozenset(),
            founded_token=memory.founded_token,
            has_left=memory.has_left,
            restore_id=memory.restore.restore_id if memory.restore else "",
            restore_state=report.state,
            restore_problem=report.problem,
            has_swapped=restoring.has_swapped(memory),
            is_swap_unrecorded=restoring.is_swap_unrecorded(memory, token),
            rebuild_id=memory.rebuild_id,
            rebuild_state=RebuildState(memory.rebuild_state),
            position=LogPosition(memory.log_term, memory.log_index),
            stopped_for=memory.stopped_for,
        )

    def check_requests(self) -> None:
        internal_errors.check_own(self._memory, self._admin.tls)

    def probe_members(self, view: ClusterView) -> Mapping[str, str]:
        return internal_errors.check_all(view, self._admin.tls)

    def look(self, own_url: str, peers: Mapping[str, MemberId]) -> ClusterView | None:
        wanted, memory = self._wanted, self._memory.load()
        more = moves.list_more(own_url, wanted)
        ids = frozenset((*peers.values(), memory.doors_cluster_id))
        marks = cluster_view.Marks((own_url, *more), ids)
        view = self._admin.look(own_url, (*more, *peers, *memory.doors), marks)
        if view is not None:
            moves.note_places(self._memory, view, wanted)
            cluster_view.note_quorum(self._memory, view, int(time.time()))
        return view

    def execute(self, step: Step, view: ClusterView | None) -> None:
        urls = order_urls(view)
        match step:
            case FoundCluster(token):
                desired = self._desired
                first = FirstStart(f"{desired.member_name}={desired.peer_url}", "new")
                self._data.create(token, self._storage)
                self._start_first(first)
                self._memory.change(founded_token=token)
            case AddLearner(peer_url):
                self._admin.add_learner(urls, peer_url)
            case StartJoiner():
                self._start_joiner(urls)
            case StartMember():
                self._start()
            case RestartMember():
                self._restart(view)
            case UpgradeMember():
                self._upgrade(step, view)
            case StopMember():
                self._service.stop()
            case Promote(member_id, wait_s):
                self._admin.promote_within(urls, member_id, wait_s)
            case HandOver(member_id):
                self.hand_over(self._memory.load().serving_url, member_id)
            case RemoveMember(member_id):
                self._admin.remove(urls, member_id)
            case UpdateMember(member_id, peer_url):
                self._admin.update(urls, member_id, peer_url)
            case SetDataAside():
                self._service.stop()
                self._data.set_aside(self._storage, is_repair=step.is_repair)
            case BeginRepair() if view is not None:
                self._hand_over_before_restart(view)
                repair.begin(self._machine, step)
            case FinishRepair() if view is not None:
                repair.finish(self._machine, self.maintenance, view, self._desired.member_name)
            case CompactHistory() | Defragment() | DisarmNoSpace() if view is not None:
                space.reclaim(self._memory, self.maintenance, step, view)
            case DropFormerCopy():
                self._data.drop_former()
            case StopForRebuild(rebuild_id):
                rebuild.stop(self._machine, rebuild_id, self._desired.token, self._storage)
            case ForceAlone(rebuild_id):
                self._force_alone(rebuild_id)
            case KeepAccess(access):
                self._admin.keep_access(urls, access)
            case SwapRestored(restore_id):
                self._swap_restored(restore_id)
            case EndLostRestore():
                restoring.end_lost(self._machine, self._storage)
            case GiveUpRestore(restore_id, reason):
                if not restoring.give_up(self._memory, restore_id, reason):
                    self._swap_restored(restore_id)

    def _start_joiner(self, urls: Sequence[str]) -> None:
        desired = self._desired
        members = self._admin.list_members(urls)
        pairs = {
            url: member.name or desired.member_name
            for member in members
            for url in member.peer_urls
            if member.name or url == desired.peer_url
        }
        if desired.peer_url not in pairs:
            raise Retry("the member list does not show this unit yet")
        cluster = ",".join(f"{name}={url}" for url, name in sorted(pairs.items()))
        self._data.create(desired.token, self._storage)
        self._start_first(FirstStart(cluster, "existing"))

    def _start_first(self, first: FirstStart) -> None:
        self._memory.change(first_start=first, force_alone=False)
        self._start()

    def _start(self) -> None:
        self._data.take_up(self._storage)
        if self._memory.load().force_alone:
            if not self._start_alone():
                reason = self._service.read_last_words()
                raise NeedsOperator(f"the adopted data does not start: {reason}")
            return
        self._write_for_start()
        self._remember_start()
        if not self._service.start():
            raise Retry(self._service.read_start_progress() or "the engine is starting")
        self._forget_start_mode()

    def _forget_start_mode(self) -> None:
        """Take away what was for one start: a second forced one would leave the other members."""
        memory = self._memory.load()
        if memory.first_start is not None or memory.force_alone:
            started_with = self._fingerprint if memory.started_with == self._fingerprint else ""
            self._memory.change(first_start=None, force_alone=False, started_with=started_with)
            self._write_config()

    def _free_ports(self) -> None:
        settings = self._desired.settings
        ports = {settings.client_port, settings.peer_port, settings.legacy_port}
        ports = (ports | {settings.metrics_ports[0]}) - {0}
        charm_metrics.make_way(self._paths, self._desired.unit, ports)

    def _remember_start(self) -> None:
        self._free_ports()
        start = moves.describe_start(self._memory.load(), self._desired)
        self._memory.change(
            started_with=self._fingerprint, internal_error="", stopped_for=(), **start
        )

    def _restart(self, view: ClusterView | None) -> None:
        if view is not None:
            self._hand_over_before_restart(view)
        self._memory.demand_room()  # a full disk fails here, while the member serves
        if self._target is not None:
            self._move_data(self._target)
        self._memory.change(started_with="")  # the files count once the former process is gone
        self._write_for_start()
        if not self._service.restart(when_stopped=self._remember_start):
            raise Retry("the engine is restarting")

    def _upgrade(self, step: UpgradeMember, view: ClusterView | None) -> None:
        staged = self._engine.builds.staged.name
        self._memory.demand_room()
        failure = ""
        if step.is_checked and not trial.is_under_way(self._machine):
            failure = preflight.run_preflight(self._machine, self._desired.settings)
        if failure:
            failure = f"pre-flight test: {failure}"
        elif self._service.is_running():
            failure = self._try_staged(step, view)
        else:
            self._engine.builds.activate()
            damage_file.forget(self._paths.data)
        if failure:
            logger.error("the engine %s has failed: %s", staged, failure)
        self._memory.change(failed_build=staged, failed_attempt=step.attempt, failure=failure)

    def _try_staged(self, step: UpgradeMember, view: ClusterView | None) -> str:
        """Restart the member with the staged engine, and keep that or return; say why it failed."""
        machine, url = self._machine, self._desired.client_url
        if view is not None:
            self._hand_over_before_restart(view)
        self._free_ports()
        config = self._render(self._engine.as_staged()).config
        trial.begin(machine, self._render(self._engine), config)
        takes_writes = view is None or view.standby is None
        verdict = trial.judge(machine, url, must_serve=step.must_serve, takes_writes=takes_writes)
        if verdict.failure and (trial.go_back(machine) or not verdict.has_started):
            return verdict.failure
        self._engine.builds.activate()
        self.prepare(self._desired, self._storage)
        self._write_for_start()
        self._remember_start()
        if verdict.failure:  # it has changed the data's format, so only it can serve
            self._service.restart_once(service.START_WAIT_S)
        return verdict.failure

    def _move_data(self, target: Path) -> None:
        """Move the data of the stopped engine; whatever goes wrong, start it where it is."""
        self._service.stop()
        try:
            self._data.move(target)
        except host.ProgramFailed as error:
            raise NeedsOperator(f"the data cannot be moved to the storage: {error}") from error
        finally:
            if self._data.find_target(target) is not None:  # the copy does not count
                self._service.start()
        self.prepare(self._desired, self._storage)

    def _hand_over_before_restart(self, view: ClusterView) -> None:
        """Give leadership away first: an orderly change costs clients far less than an election."""
        name = self._desired.member_name
        own = next((member for member in view.members if member.name == name), None)
        heir = view.find_heir()
        if own is None or own.member_id != view.leader_id or heir is None:
            return
        try:
            self.hand_over(own.client_urls[0], heir.member_id)
        except Retry:
            return  # the restart itself then costs an election, which the cluster survives

    def _force_alone(self, rebuild_id: str) -> None:
        self._data.take_up(self._storage)
        self._memory.change(force_alone=True)
        is_serving = self._start_alone()
        self._forget_start_mode()
        state = RebuildState.REBUILT if is_serving else RebuildState.FAILED
        self._memory.change(rebuild_id=rebuild_id, rebuild_state=state.value)

    def _start_alone(self) -> bool:
        """Start with the flag that removes all others, which stays until the member has served."""
        if not self._service.is_running():  # systemd may have begun that start
            self._engine.keep_whole_log(self._paths.data)
        self._write_for_start()
        self._remember_start()
        is_serving = self._service.start() or self._service.wait_loaded()
        if is_serving:
            self._forget_start_mode()
        else:
            self._service.stop()
        return is_serving

    def hand_over(self, own_url: str, heir: MemberId) -> None:
        self._admin.move_leader(own_url, heir)

    def promote_standby(self, urls: Sequence[str], *, force: bool) -> int:
        return self._admin.promote_standby(urls, force=force)

    def ask_removal(self, helper_url: str, leaver: MemberId) -> None:
        self._admin.remove([helper_url], leaver)

    def read_lists(self, urls: Sequence[str]) -> Mapping[str, frozenset[MemberId] | None]:
        return self._admin.read_lists(urls)

    def list_reached(self, urls: Sequence[str]) -> frozenset[str]:
        return cluster_view.list_reached(urls)

    def list_full(self, view: ClusterView) -> frozenset[str]:
        names = {v.client_urls[0]: v.name for v in view.voters if v.is_reachable}
        return frozenset(names[url] for url in self._admin.list_full(tuple(names)))

    def stop(self) -> None:
        self._service.stop()

    def start(self) -> None:
        self._service.start()

    @property
    def maintenance(self) -> Maintenance:
        return Upkeep(self._admin, self._paths.engine / "bin/raftkvctl")

    def pack_debug(self, path: Path, texts: Mapping[str, str]) -> None:
        pack = partial(debug_bundle.pack_bundle, self._paths, self._engine.service, texts)
        self.write_private(path, pack)

    def adopt_data(self, token: str, storage: Path | None) -> None:
        home = self._data.choose_home(storage)
        self._data.demand_engine(home, self._engine.name)
        # Before the mark: data of ours that is not forced would wait for its former members.
        self._memory.change(home=str(home), home_was_mount=home.is_mount(), force_alone=True)
        self._data.link(home)
        self._data.mark(home, token)
        self._memory.change(founded_token=token)

    def replace_lapsed(self, wanted: Wanted) -> None:
        self._keys.replace_lapsed(wanted, dt.datetime.now(dt.timezone.utc))

    def remove(self, unit: str) -> None:
        removal.remove_unit(self._machine, unit)

    def note_outlived(self, rebuild_id: str) -> None:
        self._data.note_outlived(self._storage, rebuild_id)

    def schedule_wake(self, unit: str, after_s: int, reason: str) -> None:
        logger.info("next hook of this unit in %d s: %s", after_s, reason)
        hook_s = time.monotonic() - self._began_s
        try:
            service.schedule_wake(unit, self._paths.charm, after_s, hook_s=hook_s)
        except host.ProgramFailed as error:
            raise Retry(f"no timer: {error}") from error

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def save_snapshot(self, own_url: str, target: Path, second: int) -> SnapshotFile:
        snapshots.demand_folder(target)
        snapshots.demand_outside(self._paths.data, target)
        admin = self._admin
        tree = None
        if not self._engine.keeps_v2_in_snapshot:
            tree = v2_keys.read_tree(own_url, admin.tls)
        return snapshots.pack_snapshot(
            partial(admin.save_snapshot, own_url), target, tree, self._paths.data, second
        )

    def prepare_restore(
        self, wanted: Wanted, storage: Path | None, options: RestoreOptions
    ) -> RestoreReport:
        restoring.demand_idle(self._memory.load())
        self.prepare(wanted, storage)
        return restoring.prepare_restore(self._machine, wanted, storage, options)

    def verify_snapshot(self, wanted: Wanted, storage: Path | None, source: Path) -> Proof:
        self.prepare(wanted, storage)
        return restoring.verify_snapshot(self._machine, wanted, storage, source)

    def serve_snapshot(
        self, wanted: Wanted, storage: Path | None, source: Path
    ) -> AbstractContextManager[Client]:
        self.prepare(wanted, storage)
        return restoring.serve_snapshot(self._machine, wanted, storage, source)

    def keep_snapshot(self, source: Path, target: Path, kept: int) -> Path:
        return snapshots.keep_snapshot(source, target, kept)

    def list_snapshots(self, target: Path) -> tuple[SnapshotEntry, ...]:
        return snapshots.list_with_scheduled(target)

    def open_scratch_folder(self) -> AbstractContextManager[Path]:
        return restoring.open_scratch_folder(self._data.choose_home(self._storage))

    def _swap_restored(self, restore_id: str) -> None:
        if self._memory.load().force_alone:  # that was for adopted data which does not start
            self._forget_start_mode()
        self._write_for_start()
        restoring.swap_restored(self._machine, self._desired.client_url, self._storage, restore_id)
        self._write_config()
        self._remember_start()

    def read_restore(self) -> RestoreReport:
        return restoring.read_report(self._memory.load())

    def read_revision(self, urls: Sequence[str]) -> int:
        return self._admin.read_revision(urls)

    def show_metrics(
        self, unit: str, port: int, backups: BackupSummary, user_ends_s: Mapping[str, int]
    ) -> None:
        figures: dict[str, int] = {}
        if port:
            end = self._keys.read_first_end(dt.datetime.now(dt.timezone.utc))
            since_s = schedule.read_since(self._paths, unit)
            figures = charm_metrics.list_figures(end, backups, since_s)
            figures |= charm_metrics.list_user_figures(user_ends_s)
        charm_metrics.keep_page(self._paths, unit, port, figures)

    def write_private(self, path: Path, write: Callable[[Path], None]) -> None:
        snapshots.write_for_login_user(path, write)
