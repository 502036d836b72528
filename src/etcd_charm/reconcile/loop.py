"""One hook, from start to finish: recover, prepare, observe, decide, execute, publish, report.

Every event that means "something may have changed" runs `Hook.run`, which never defers.
`observer` only reads. The pure functions `decide_recovery` and `decide` turn its facts into steps.
A wait becomes a status, and a timer unless only an event can end it. `lifecycle` removes members.
"""

import logging
import time
from contextlib import nullcontext, suppress
from dataclasses import replace

import ops

from etcd_charm.cluster import steps
from etcd_charm.cluster.conditions import Condition
from etcd_charm.cluster.errors import FULL_DISK, NeedsOperator, Retry
from etcd_charm.cluster.facts import Facts
from etcd_charm.cluster.interfaces.access import NO_USERS, UNKNOWN
from etcd_charm.cluster.interfaces.consumers import is_publishable
from etcd_charm.cluster.members import dead, standing_back
from etcd_charm.cluster.members.leaving import must_take_part
from etcd_charm.cluster.operations.tables import Work
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.recovery import decide_recovery
from etcd_charm.cluster.schedule import RETRY_S
from etcd_charm.cluster.steps import Plan, Step, Waiting, WokenBy
from etcd_charm.reconcile import outcome
from etcd_charm.reconcile.gather import JujuFacts
from etcd_charm.reconcile.observer import Observer
from etcd_charm.reconcile.outcome import Outcome
from etcd_charm.reconcile.relations.backups import catch_up, keep_archiver
from etcd_charm.reconcile.relations.branches import show_revision
from etcd_charm.reconcile.relations.publish import Publisher
from etcd_charm.reconcile.resources import fetch_attached
from etcd_charm.workload.engines.interface import Prepared, Supplies
from etcd_charm.workload.interfaces import Workload
from etcdwire.data_classes import frozen

logger = logging.getLogger(__name__)

ELECTION_S = 5
"""An election takes a second or two."""
SILENT_RESETS = ops.JujuVersion("4.0.0")
"""From this version on, Juju runs no hook when an option is reset."""
ENGINE_RESOURCES = {"raftkv": ("raftkv",), "etcd": ("etcd", "etcdctl")}


@frozen
class Hook:
    """One reconciliation. Its phases share only their arguments and results."""

    charm: ops.CharmBase
    workload: Workload
    observer: Observer
    publisher: Publisher
    is_wake: bool = False
    """A timer triggered this hook. Only such a hook grants secrets."""
    is_pausing: bool = False
    """Treat the unit as paused, before the action `pause` records that."""

    def run(self) -> Outcome:
        """Reconcile. An error that needs the operator becomes a fact of a second pass."""
        if neighbour := self.workload.host.find_neighbour(unit := self.charm.unit.name):
            return outcome.report_neighbour(unit, neighbour, self.observer.goal_state)
        try:
            return self._reconcile()
        except Retry as error:
            return outcome.report_obstacle(error)
        except NeedsOperator as need:
            obstacle = need.condition
        except OSError as error:
            if error.errno not in FULL_DISK:
                raise
            obstacle = outcome.describe_full_disk(error)
        with suppress(OSError):
            self.workload.store.report.note(errors=(obstacle,))
        with suppress(Retry, OSError):
            return self._reconcile(obstacle)
        return outcome.report_obstacle(obstacle)

    def _reconcile(self, obstacle: Condition | None = None) -> Outcome:
        """The whole hook. With an obstacle it prepares nothing, and its plan has no steps."""
        self.recover(self.workload.store.certificates.load().issued)
        juju, prepared, engine_error = self.observer.read_juju(), None, None
        if obstacle:
            self.publisher.withdraw_restore(juju, str(obstacle))  # other members have stopped
        elif juju.is_dying:
            return self.reconcile_leaver(juju)
        elif not juju.has_settings:
            return outcome.report_wrong_options(juju)
        else:
            juju, prepared, engine_error = self._prepare(juju)
        facts = replace(self.observe(juju, prepared), obstacle=obstacle)
        facts, plan = self._execute(juju, prepared, facts, decide(facts))
        waits = self.publisher.publish(juju, prepared, facts, plan, may_grant=self.is_wake)
        facts = self._keep_backups(facts)
        if obstacle:
            return outcome.report(self.charm, facts, plan)
        errors = self.publisher.show_workload(juju, prepared, facts, engine_error)
        return outcome.report(self.charm, facts, plan, errors, waits)

    def reconcile_leaver(self, juju: JujuFacts) -> Outcome:
        """Release a dying unit's claim. It runs steps only for a restore or a rebuild."""
        facts = self.observe(juju)
        plan = decide(facts)
        if not must_take_part(facts):
            self.publisher.write_app(plan.app)
            return outcome.report(self.charm, facts, plan)
        if not juju.has_settings:
            return outcome.report_wrong_options(juju)
        prepared = self._write_files(juju)
        facts, plan = self._execute(juju, prepared, facts, plan)
        self.publisher.publish(juju, prepared, facts, plan, may_grant=False)
        return outcome.report(self.charm, self._keep_backups(facts), plan)

    def recover(self, issued: str = "") -> None:
        """Restore the charm's lost records. One step may reveal the next, and none runs twice."""
        read, done = self.observer.read_records, list[object]()
        while todo := [step for step in decide_recovery(read(issued)) if step not in done]:
            for step in todo:
                logger.warning("step: %s", step)
                if isinstance(step, steps.RecordIssued):
                    self.publisher.recover_issued(step.issued)
                else:
                    self.workload.service.execute(step, None)
            done += todo

    def _prepare(self, juju: JujuFacts) -> tuple[JujuFacts, Prepared | None, Condition | None]:
        """Open ports, stage the engine and write files, without disturbing a running member."""
        host = self.workload.host
        self.publisher.open_ports(juju.settings)
        host.occupy(juju.unit)
        program = host.etcd_program.resolve()
        engine_error = self._install(juju)
        if program != host.etcd_program.resolve():
            juju = self.observer.read_juju()  # another etcd may accept other certificates
        prepared = self._write_files(juju)
        self.watch_options(juju)
        self.workload.service.check_requests()  # records internal errors, for `observe`
        return juju, prepared, engine_error

    def _install(self, juju: JujuFacts) -> Condition | None:
        """Stage the engine. A failure is an obstacle only if no earlier engine is installed."""
        charm, engine, part = self.charm, juju.settings.engine, self.workload.store.model
        files = fetch_attached(charm.model, part, ENGINE_RESOURCES[engine], int(time.time()))
        supplies = Supplies(
            charm.app.name,
            files,
            has_peers=len(juju.units) > 1,
            certificates=juju.related_certificates,
            allows_compiled=juju.settings.allows_compiled,
        )
        try:
            self.workload.service.install(engine, supplies)
        except NeedsOperator as need:
            if not self.workload.service.read_version(engine):
                raise
            return need.condition
        return None

    def _write_files(self, juju: JujuFacts) -> Prepared | None:
        wanted = juju.describe_wanted()
        return self.workload.service.prepare(wanted, juju.storage) if wanted else None

    def watch_options(self, juju: JujuFacts) -> None:
        """Have the leader's watcher poll the options if Juju does not announce every change."""
        is_wanted = juju.is_leader and self.charm.model.juju_version >= SILENT_RESETS
        has_changed = is_wanted and juju.options != self.workload.store.model.load().options
        self.workload.host.watch_options(is_wanted=is_wanted, has_changed=has_changed)

    def observe(self, juju: JujuFacts, prepared: Prepared | None = None) -> Facts:
        """Read the facts, then record those that a later hook could not read again."""
        facts = self.observer.read_facts(juju)
        self.workload.service.record_samples(facts.engine, facts.view)
        self.workload.store.absence.note(
            silent_since_s=dict(facts.silent_since_s),
            silence_seen_s=facts.now_s if facts.silent_since_s else 0,
            stop_marks={str(unit): mark for unit, mark in dead.list_stop_marks(facts).items()},
        )
        if drift := "; ".join(facts.clients.drift):
            logger.warning("access was changed outside the charm: %s", drift)
        self.publisher.write_users(facts)  # before a restore hides a lock-out
        engine = self.workload.service.finish_start(facts.engine)  # drops flags for one start
        engine = replace(engine, is_paused=engine.is_paused or self.is_pausing)
        return replace(facts, engine=engine, wanted=prepared.fingerprint if prepared else "")

    def observe_backups(self, facts: Facts) -> Facts:
        """Add the state of the backups, then record the bucket's answer for the next hooks."""
        facts = self.observer.read_backups(facts)
        self.workload.archive.record_bucket_check()
        return facts

    def _execute(
        self, juju: JujuFacts, prepared: Prepared | None, facts: Facts, plan: Plan
    ) -> tuple[Facts, Plan]:
        """Run steps until one has to wait. Return fresh facts, and the plan as it went."""
        for index, step in enumerate(plan.steps):
            try:
                self._run_step(step, facts)
            except Retry as error:
                logger.info("not now: %s", error)
                repair = plan.app.access_repair if index else None  # it is the first step
                access = plan.app.access if plan.app.access in (UNKNOWN, NO_USERS) else None
                app = replace(plan.app, access=access, access_repair=repair)  # claim no success
                plan = replace(plan, app=app, waiting=Waiting(str(error), WokenBy.TIMER, RETRY_S))
                break
        if plan.steps:
            facts = self.observe(juju, prepared)
            if plan.waiting is None and not is_publishable(facts.view):
                reason = "waiting for an election to end"
                plan = replace(plan, waiting=Waiting(reason, WokenBy.TIMER, ELECTION_S))
        record = replace(
            facts.record,
            access=plan.app.access or facts.record.access,
            access_repair=plan.app.access_repair or facts.record.access_repair,
        )
        return replace(facts, record=record), plan

    def _run_step(self, step: Step, facts: Facts) -> None:
        logger.info("step: %s", step)
        if isinstance(step, steps.StopForRebuild):
            revision = self.workload.api.read_revision([facts.serving_url])
            show_revision(self.charm, step.rebuild_id, revision)
        if isinstance(step, steps.UpgradeMember):
            version = facts.engine.upgrade.staged_version
            self.charm.unit.status = ops.MaintenanceStatus(f"testing the engine {version}")
        self.workload.service.execute(step, facts.view)
        if isinstance(step, steps.MEMBERSHIP_STEPS):
            self.publisher.wake_peers(type(step).__name__)  # no databag shows the member list
        if notice := standing_back.find_undone(facts, step):
            self.workload.store.add_notice(notice)

    def _keep_backups(self, facts: Facts) -> Facts:
        """Run the archiver, start any job that is due, and add the state of the backups."""
        archive = self.workload.archive
        with suppress(Retry, OSError) if facts.obstacle else nullcontext():
            if not (
                facts.is_dying
                or facts.forbids(Work.ARCHIVER_CHANGE)
                or standing_back.find_split(facts)
            ):
                keep_archiver(self.charm, archive, facts)
        facts = self.observe_backups(facts)
        if not facts.obstacle:
            catch_up(self.charm, archive, facts)
        return facts

    def describe(self, observed: tuple[JujuFacts, Facts] | None = None) -> Outcome:
        """Report without reconciling, after an action or a teardown."""
        if neighbour := self.workload.host.find_neighbour(unit := self.charm.unit.name):
            return outcome.report_neighbour(unit, neighbour, self.observer.goal_state)
        try:
            juju = observed[0] if observed else self.observer.read_juju()
            if not juju.has_settings:
                return outcome.report_wrong_options(juju)
            facts = observed[1] if observed else self.observe(juju)
        except Retry as error:
            return outcome.report_obstacle(error)
        facts, errors = self.observe_backups(facts), self.workload.store.report.load().errors
        return outcome.report(self.charm, facts, decide(facts), errors)
