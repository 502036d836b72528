"""`MemberService` on this machine: writes the member's files and carries out the steps of a plan.

One step either happens or raises `Retry`; a plan stops at the first that raises, and the next
hook decides again from what it then sees. No step relies on the one before it having run in the
same hook.
"""

import datetime as dt
import hashlib
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from etcd_charm.cluster import steps
from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.crashes import are_repeated
from etcd_charm.cluster.errors import NeedsOperator, Retry
from etcd_charm.cluster.facts import ClusterView, EngineFacts, MemberId
from etcd_charm.cluster.identity import KnownMember
from etcd_charm.cluster.manual_work import EDITED, ManualWork
from etcd_charm.cluster.members.guard import ORDERS, RESTARTS
from etcd_charm.cluster.notices import Notice
from etcd_charm.cluster.operations.trial.state import Verdict
from etcd_charm.cluster.recovery import Records
from etcd_charm.workload import (
    cluster_view,
    engine_facts,
    internal_errors,
    manual_work,
    moves,
    rebuild,
    recovery,
    repair,
    sandbox_check,
    space,
    trial,
)
from etcd_charm.workload.admin import Admin, order_urls
from etcd_charm.workload.backups import restoring, schedule
from etcd_charm.workload.engines import builds, config_files, service
from etcd_charm.workload.engines.etcd import EtcdEngine
from etcd_charm.workload.engines.interface import Engine, Prepared, Supplies, Wanted
from etcd_charm.workload.engines.raftkv import RaftkvEngine
from etcd_charm.workload.interfaces import Maintenance
from etcd_charm.workload.key_files import KeyFiles
from etcd_charm.workload.machine import charm_metrics, damage_file, host
from etcd_charm.workload.machine.edited_files import reporting_edits
from etcd_charm.workload.machine.paths import USER, Paths
from etcd_charm.workload.machine.state import FirstStart, StateStore
from etcd_charm.workload.machine.storage import DataDirectory

FINGERPRINT_CHARS = 16
FRESH_S = 1.0
"""If `prepare` finds no manual work, that holds this long for the next `inspect` of a serving member."""
TLS_FILES = ("server.crt", "server.key", "client-ca.crt", "peer.crt", "peer.key", "peer-ca.crt")
REPLACING = (
    steps.FoundCluster,
    steps.StartJoiner,
    steps.SetDataAside,
    steps.SwapRestored,
    steps.GiveUpRestore,
    steps.EndLostRestore,
)
"""The steps that may put another data directory in place."""
CONTROLLING = (*REPLACING, *ORDERS, *RESTARTS, steps.BeginRepair, steps.StartMember)
"""The steps that may stop or start the member."""


def choose_engine(paths: Paths, name: str) -> Engine:
    """Return the engine of a name."""
    return EtcdEngine(paths) if name == "etcd" else RaftkvEngine(paths)


def open_machine(paths: Paths, store: StateStore, admin: Admin) -> restoring.Machine:
    """Return the parts of the member that this machine runs now."""
    engine = choose_engine(paths, store.member.load().engine)
    data, unit = DataDirectory(paths, store), service.Service(engine.service)
    return restoring.Machine(paths, store, data, engine, unit, admin)


class LocalService:
    """The member under systemd on this machine. See `MemberService` for each method."""

    def __init__(
        self, paths: Paths, store: StateStore, admin: Admin, maintenance: Maintenance
    ) -> None:
        self._paths = paths
        self._store = store
        self._admin = admin
        self._maintenance = maintenance
        self._data = DataDirectory(paths, store)
        self._keys = KeyFiles(paths)
        self._wanted: Wanted | None = None
        self.storage: Path | None = None
        """The attached storage, once `prepare` has run."""
        self._target: Path | None = None
        """Storage to which the next restart moves the data."""
        self._fingerprint = ""
        self._undisturbed_until_s = 0.0

    @property
    def machine(self) -> restoring.Machine:
        """The parts of the member. They change when another engine is installed."""
        return open_machine(self._paths, self._store, self._admin)

    @property
    def _engine(self) -> Engine:
        return choose_engine(self._paths, self._store.member.load().engine)

    @property
    def _service(self) -> service.Service:
        return service.Service(self._engine.service)

    @property
    def _desired(self) -> Wanted:
        assert self._wanted is not None, "steps run after prepare"
        return self._wanted

    def install(self, engine: str, supplies: Supplies) -> None:
        host.ensure_system_user(USER, self._paths.var)
        host.ensure_directory(self._paths.var, mode=0o755)
        own = (self._paths.untold.name, self._paths.archive.name)  # other folders may hold data
        host.restore_owner(self._paths.var, "root", enters=lambda name: name in own)
        chosen = choose_engine(self._paths, engine)
        try:
            trial.stage(chosen, supplies, self._store.trial)
        except NeedsOperator:  # the current build still has to start
            sandbox_check.keep_checked(chosen, self._paths, self._store.sandbox)
            raise
        sandbox_check.keep_checked(chosen, self._paths, self._store.sandbox)
        if self._store.member.load().force_alone:
            chosen.builds.activate()  # adopted data that does not start may need this build
        self._store.member.change(engine=engine)

    def read_version(self, engine: str) -> str:
        return builds.read_version(choose_engine(self._paths, engine).builds.current)

    def read_records(self, known: KnownMember | None, storage: Path | None) -> Records:
        engine = choose_engine(self._paths, known.engine) if known else self._engine
        return recovery.read(replace(self.machine, engine=engine), known, storage)

    def prepare(self, wanted: Wanted, storage: Path | None) -> Prepared:
        wanted = replace(
            wanted, addresses=moves.add_former(self._store.addresses.load(), wanted.addresses)
        )
        self._wanted, self.storage = wanted, storage
        now = dt.datetime.now(dt.timezone.utc)
        self._keys.renew(is_wanted=self._store.certificates.load().renews)
        with reporting_edits(self._paths, self._store, [self._paths.tls / n for n in TLS_FILES]):
            server_authority = self._keys.write(wanted, now)
        config_files.write_peer_urls(self._paths, wanted)
        requests = self._keys.keep_requests(wanted, now)
        if self._store.certificates.load().renews:
            self._keys.renew(is_wanted=False)
            self._store.certificates.change(renews=False)
        schedule.keep_timer(self._paths, wanted.unit, wanted.settings.snapshot_schedule)
        home = self._data.choose_home(storage)
        engine = self._engine
        # The token matters at a first start only: a restore, which changes it, is no reason to
        # restart a member that has just been started.
        lasting = replace(wanted, token="")
        steady = config_files.render_files(self._paths, engine, lasting, home, config_files.STEADY)
        target = self._data.find_target(storage)
        error = self._data.check_target(target) if target else None
        self._target = None if error else target
        trusted = "" if engine.rereads_authorities else self._keys.hash_authorities()
        text = steady.config + steady.unit_file + trusted + engine.identify()
        self._fingerprint = hashlib.sha256(text.encode()).hexdigest()[:FINGERPRINT_CHARS]
        manual = manual_work.inspect(self.machine)
        self._undisturbed_until_s = time.monotonic() + FRESH_S if manual == ManualWork() else 0.0
        if manual.stop or manual.stray:
            config_files.write_scripts(self._paths, self._render(engine))
        else:
            if not self._store.member.load().paused:
                self._data.keep_usable(wanted.token, storage)
            self._keep_files(engine)
            if self._rescue():
                return self.prepare(wanted, storage)
        # A member that merely starts again has not moved its data.
        followed = f"{self._fingerprint}-moved" if self._target else self._fingerprint
        followed += "-libraries" if self._service.has_outdated_libraries() else ""
        followed += "-reopened" if manual.has_files_back else ""
        return Prepared(
            followed,
            server_authority,
            requests,
            served=wanted.addresses.served,
            storage_error=error,
        )

    def take_charge(self) -> None:
        manual_work.take_charge(self._paths)

    def _keep_files(self, engine: Engine) -> None:
        """Write the member's files. New settings wait for its restart, unless the old ones are lost."""
        state = self._store.member.load()
        is_current = state.started_with in ("", EDITED, self._fingerprint)
        if is_current and manual_work.runs_with_edits(self.machine):
            self._store.member.note(started_with=EDITED)  # it restarts in its turn
        if is_current or not config_files.keep_service(self._paths, engine):
            self._write_config()
        else:
            config_files.write_scripts(self._paths, self._render(engine))
        if not state.paused and self._service.is_running():
            service.keep_supervised(self._paths, engine.service)

    def _rescue(self) -> bool:
        """Drop a sandbox that stops the member. One that waits for new settings gets those first."""
        if self._store.member.load().started_with != self._fingerprint:
            return False
        return sandbox_check.rescue(self.machine, self._store.sandbox, self._write_config)

    def _render(self, engine: Engine) -> config_files.Rendered:
        member, home = self._store.member.load(), self._data.choose_home(self.storage)
        former = moves.find_former(self._store.addresses.load(), self._desired)
        mode = config_files.StartMode(member.first_start, former, member.force_alone)
        return config_files.render_files(self._paths, engine, self._desired, home, mode)

    def _write_config(self) -> None:
        files = self._render(self._engine)
        unit_file = self._paths.find_unit_file(self._engine.service)
        with reporting_edits(self._paths, self._store, [self._paths.config, unit_file]):
            config_files.write_service(self._paths, self._engine, files)
        config_files.write_scripts(self._paths, files)

    def _write_for_start(self) -> None:
        """Write the files of a start that this hook orders, with the current engine."""
        trial.end(self.machine)
        self._write_config()

    def inspect(self, token: str, storage: Path | None) -> EngineFacts:
        machine, store = self.machine, self._store
        is_ready = self._service.is_ready()
        is_running = is_ready or self._service.is_running()
        is_undisturbed = is_ready and time.monotonic() < self._undisturbed_until_s
        manual = ManualWork() if is_undisturbed else manual_work.inspect(self.machine)
        self._undisturbed_until_s = 0.0
        found = engine_facts.read(
            machine, store, token, storage, manual, is_running=is_running, is_ready=is_ready
        )
        return replace(found, membership=engine_facts.read_membership(store, self._wanted))

    def record_samples(self, engine: EngineFacts, view: ClusterView | None) -> None:
        with self._store.noting():
            engine_facts.record(self._store, engine)
            if view is not None:
                moves.note_places(self._store, view, self._wanted)
                cluster_view.note_quorum(self._store.absence, view, int(time.time()))

    def finish_start(self, engine: EngineFacts) -> EngineFacts:
        if engine.is_running:
            manual_work.stand_back(self._paths)
        if not engine.process.is_ready or engine.manual != ManualWork() or self._wanted is None:
            return engine
        self._forget_start_mode()  # the hook that started it may not have seen it serve
        if are_repeated(engine.process.crashes_s):
            self._store.add_notice(Notice.CRASHES, engine.process.crashes_s[-1])
        manual_work.note_replaced_data(self.machine)
        started = self._store.member.load().started_with
        notices = self._store.report.load().notices
        membership = replace(engine.membership, first_urls=frozenset())
        return replace(engine, membership=membership, started_with=started, notices=notices)

    def check_requests(self) -> None:
        url = self._store.addresses.load().serving_url
        internal_errors.check_own(self._store.metrics, url, self._admin.tls)

    def probe_cluster(self, own_url: str, peers: Mapping[str, MemberId]) -> ClusterView | None:
        wanted, known = self._wanted, self._store.addresses.load()
        # After a power cut, systemd has started the member with the newest files.
        more = (wanted.client_url,) if own_url and wanted else ()
        ids = frozenset((*peers.values(), known.last_known_cluster_id))
        marks = cluster_view.Marks((own_url, *more), ids)
        return self._admin.probe(own_url, (*more, *peers, *known.last_known_endpoints), marks)

    def execute(self, step: steps.Step, view: ClusterView | None) -> None:
        stops = (steps.StopMember, steps.StopForRebuild)
        is_manual = isinstance(step, stops) and step.keeps_manual_stop
        if isinstance(step, CONTROLLING) and not (
            is_manual or isinstance(step, steps.GiveUpRestore)
        ):
            self.take_charge()
            self._paths.crashes.unlink(missing_ok=True)
        if isinstance(step, REPLACING):
            self._store.storage.note(data_created="")
        if isinstance(step, steps.Recovery):
            recovery.run(self.machine, self._store.addresses, step)
        else:
            self._run(step, view)

    def _run(self, step: steps.Step, view: ClusterView | None) -> None:
        urls, own_url = order_urls(view), self._store.addresses.load().serving_url
        match step:
            case steps.FoundCluster(token):
                desired = self._desired
                first = FirstStart(f"{desired.member_name}={desired.peer_url}", "new")
                self._data.create(token, self.storage)
                self._start_first(first)
                self._store.member.change(founded_token=token)
            case steps.AddLearner(peer_url):
                self._admin.add_learner(urls, peer_url)
            case steps.StartJoiner():
                self._start_joiner(urls)
            case steps.StartMember():
                self._start()
            case steps.RestartMember():
                self._restart(view)
            case steps.UpgradeMember():
                self._upgrade(step, view)
            case steps.StopMember():
                self._service.stop()
            case steps.Promote(member_id, wait_s):
                self._admin.promote_within(urls, member_id, wait_s)
            case steps.HandOver(member_id):
                self._admin.transfer_leadership(own_url, member_id)
            case steps.RemoveMember(member_id):
                self._admin.remove_member(urls, member_id)
            case steps.UpdateMember(member_id, peer_url):
                self._admin.update(urls, member_id, peer_url)
            case steps.SetDataAside():
                self._service.stop()
                self._data.set_aside(self.storage, is_repair=step.is_repair)
            case steps.BeginRepair() if view is not None:
                self._hand_over_before_restart(view)
                repair.begin(self.machine, self._store.repair, step)
            case steps.FinishRepair() if view is not None:
                repair.finish(self.machine, self._maintenance, view, self._desired.member_name)
                self._store.repair.change(is_repairing=False)
            case steps.CompactHistory() | steps.Defragment() | steps.DisarmNoSpace() if (
                view is not None
            ):
                space.reclaim(self._store.space, self._maintenance, step, view)
            case steps.DropFormerCopy():
                self._data.drop_former()
            case steps.StopForRebuild(rebuild_id):
                token = self._desired.token
                rebuild.stop(self.machine, self._store.rebuild, rebuild_id, token, self.storage)
            case steps.ForceAlone(rebuild_id):
                self._force_alone(rebuild_id)
            case steps.KeepAccess(access):
                self._admin.keep_access(urls, access)
            case steps.SwapRestored(restore_id):
                self._swap_restored(restore_id)
            case steps.EndLostRestore():
                restoring.end_lost(self.machine, self.storage)
            case steps.GiveUpRestore(restore_id, reason):
                if not restoring.give_up(self._store.storage, restore_id, reason):
                    self.take_charge()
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
        self._data.create(desired.token, self.storage)
        self._start_first(FirstStart(cluster, "existing"))

    def _start_first(self, first: FirstStart) -> None:
        self._store.member.change(first_start=first, force_alone=False)
        self._start()

    def _start(self) -> None:
        self._data.take_up(self.storage)
        self._data.keep_usable(self._desired.token, self.storage)
        if self._store.member.load().force_alone:
            if not self._start_alone():
                reason = self._service.read_last_words()
                raise NeedsOperator(
                    Code.ADOPTED_DATA_FAILS, f"the adopted data does not start: {reason}"
                )
            return
        self._write_for_start()
        self._remember_start()
        if not self._service.start():
            raise Retry(self._service.read_start_progress() or "the engine is starting")
        self._forget_start_mode()

    def _forget_start_mode(self) -> None:
        """Take away what was for one start: a second forced one would leave the other members."""
        member = self._store.member.load()
        if member.first_start is not None or member.force_alone:
            started_with = self._fingerprint if member.started_with == self._fingerprint else ""
            self._store.member.change(
                first_start=None, force_alone=False, started_with=started_with
            )
            self._write_config()

    def _free_ports(self) -> None:
        settings = self._desired.settings
        ports = {settings.client_port, settings.peer_port, settings.legacy_port}
        ports = (ports | {settings.metrics_ports[0]}) - {0}
        charm_metrics.make_way(self._paths, self._desired.unit, ports)

    def _remember_start(self) -> None:
        self._free_ports()
        with self._store.transaction():
            moves.record_start(self._store.addresses, self._desired)
            self._store.member.change(started_with=self._fingerprint)
            self._store.metrics.change(internal_error="")
            self._store.rebuild.change(stopped_for=())
            self._store.absence.change(no_quorum_since_s=0)

    def _restart(self, view: ClusterView | None) -> None:
        if view is not None:
            self._hand_over_before_restart(view)
        self._store.demand_room()  # a full disk fails here, while the member serves
        if self._target is not None:
            self._move_data(self._target)
        self._store.member.change(started_with="")  # until the old process is gone
        self._write_for_start()
        if not self._service.restart(when_stopped=self._remember_start):
            raise Retry("the engine is restarting")

    def _upgrade(self, step: steps.UpgradeMember, view: ClusterView | None) -> None:
        self._store.demand_room()
        verdict = Verdict()
        if step.is_checked and not trial.is_under_way(self.machine):
            verdict = trial.check_beside(self.machine, self._desired.settings)
        if not verdict.failure and self._service.is_running():
            verdict = self._try_staged(step, view)
        elif not verdict.failure:
            self._engine.builds.activate()
            trial.end(self.machine)  # one that was cut short before the member stopped
            damage_file.forget(self._paths.data)
        trial.finish(self.machine, self._store.trial, verdict, step.attempt)

    def _try_staged(self, step: steps.UpgradeMember, view: ClusterView | None) -> Verdict:
        """Restart the member with the staged engine, and keep that or return to the current one."""
        machine, url = self.machine, self._desired.client_url
        if view is not None:
            self._hand_over_before_restart(view)
        takes_writes = step.must_serve and trial.can_check_writes(
            machine, view, self._store.addresses.load().serving_url
        )
        self._free_ports()
        self._begin_trial()
        repeat = partial(
            sandbox_check.repeat_start, machine, self._store.sandbox, self._begin_trial
        )
        verdict = trial.judge(
            machine,
            url,
            view,
            self.storage,
            must_serve=step.must_serve,
            takes_writes=takes_writes,
            repeat=repeat,
        )
        if verdict.failure and not verdict.is_irreversible:
            return verdict
        self._engine.builds.activate()
        self.prepare(self._desired, self.storage)
        self._write_for_start()
        self._remember_start()
        if verdict.failure:  # it has changed the data's format, so only it can serve
            self.take_charge()
            self._service.restart_once(service.START_WAIT_S)
        return verdict

    def _begin_trial(self) -> None:
        config = self._render(self._engine.as_staged()).config
        unit_file = self._paths.find_unit_file(self._engine.service)
        with reporting_edits(self._paths, self._store, [unit_file]):
            trial.begin(self.machine, self._render(self._engine), config)

    def _move_data(self, target: Path) -> None:
        """Move the data of the stopped engine; whatever goes wrong, start it where it is."""
        self._service.stop()
        try:
            self._data.move(target)
        except host.ProgramFailed as error:
            raise NeedsOperator(
                Code.STORAGE_UNUSABLE, f"the data cannot be moved to the storage: {error}"
            ) from error
        finally:
            if self._data.find_target(target) is not None:  # the copy does not count
                self._service.start()
        self.prepare(self._desired, self.storage)

    def _hand_over_before_restart(self, view: ClusterView) -> None:
        """Give leadership away first: an orderly change costs clients far less than an election."""
        name = self._desired.member_name
        own = next((member for member in view.members if member.name == name), None)
        transferee = view.find_transferee()
        if own is None or own.member_id != view.leader_id or transferee is None:
            return
        if transferee.is_unsound:
            return  # the engine chooses when it stops
        try:
            self._admin.transfer_leadership(own.client_urls[0], transferee.member_id)
        except Retry:
            return  # the restart itself then costs an election, which the cluster survives

    def _force_alone(self, rebuild_id: str) -> None:
        self._data.take_up(self.storage)
        self._store.member.change(force_alone=True)
        is_serving = self._start_alone()
        self._forget_start_mode()
        rebuild.finish(self._store.rebuild, rebuild_id, is_serving=is_serving)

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

    def stop(self) -> None:
        self.take_charge()
        self._service.stop()

    def start(self) -> None:
        self._service.start()

    def adopt_data(self, token: str, storage: Path | None) -> None:
        home = self._data.choose_home(storage)
        self._data.demand_engine(home, self._engine.name)
        # Before the mark: data of ours that is not forced would wait for its former members.
        with self._store.transaction():
            self._data.record_home(home)
            self._store.member.change(force_alone=True)
        self._data.link(home)
        self._data.mark(home, token)
        self._store.member.change(founded_token=token)

    def note_outlived(self, rebuild_id: str) -> None:
        self._data.note_outlived(self.storage, rebuild_id)

    def _swap_restored(self, restore_id: str) -> None:
        if self._store.member.load().force_alone:  # that was for adopted data which does not start
            self._forget_start_mode()
        self._write_for_start()
        restoring.swap_restored(self.machine, self._desired.client_url, self.storage, restore_id)
        self._write_config()
        self._remember_start()
