"""One hook, from start to finish: repair, prepare, observe, decide, execute, publish, report.

Every event runs the same `Hook._reconcile`, which starts from the present state and never defers.
`observer` reads the facts, and the pure function `decide` turns them into a plan. Whatever has to wait
becomes a status and a timer, which triggers the next hook.
"""

import errno
import logging
import secrets
import time
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace

import ops

from etcd_charm.cluster import crashes, status
from etcd_charm.cluster.conditions import Code, Condition, Report, render
from etcd_charm.cluster.errors import FULL_DISK, NeedsOperator, Retry
from etcd_charm.cluster.facts import Facts, RestoreState
from etcd_charm.cluster.interfaces import tls
from etcd_charm.cluster.interfaces.access import NO_USERS, UNKNOWN
from etcd_charm.cluster.interfaces.consumers import is_publishable
from etcd_charm.cluster.members import standing_back
from etcd_charm.cluster.members.leaving import must_take_part
from etcd_charm.cluster.members.rebuild import find_outlived
from etcd_charm.cluster.members.refresh import find_version_being_replaced
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.schedule import choose_wake
from etcd_charm.cluster.steps import (
    MEMBERSHIP_STEPS,
    Plan,
    Step,
    StopForRebuild,
    UpgradeMember,
    Waiting,
    WokenBy,
)
from etcd_charm.reconcile.gather import JujuFacts, read_known_member, read_storage
from etcd_charm.reconcile.goal_state import DYING
from etcd_charm.reconcile.observer import Observer
from etcd_charm.reconcile.relations.backups import (
    catch_up,
    keep_archiver,
    look_at_bucket,
    request_bucket,
)
from etcd_charm.reconcile.relations.branches import show_revision
from etcd_charm.reconcile.relations.client_answers import ClientAnswers, list_refusals
from etcd_charm.reconcile.relations.monitoring import Monitoring
from etcd_charm.reconcile.relations.publish import Publisher
from etcd_charm.reconcile.resources import fetch_attached
from etcd_charm.workload.engines.interface import Prepared, Supplies
from etcd_charm.workload.interfaces import Workload
from etcdwire.data_classes import frozen

logger = logging.getLogger(__name__)

RETRY_S = 10
SOON_S = 1
ELECTION_S = 5
"""An election takes a second or two."""
SILENT_RESETS = ops.JujuVersion("4.0.0")
"""From this version on, Juju runs no hook when an option is reset."""
ENGINE_RESOURCES = {"raftkv": ("raftkv",), "etcd": ("etcd", "etcdctl")}


@frozen
class Outcome:
    """The result of a hook: the statuses to show, and when to run the next hook."""

    unit: Report
    app: Report | None
    timer: Waiting | None
    obstacle: Condition | None = None
    """The error that kept the hook from its work."""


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
        if neighbour := self.workload.host.find_neighbour(self.charm.unit.name):
            return self._report_neighbour(neighbour)
        try:
            return self._reconcile()
        except Retry as error:
            return self._report_obstacle(_describe_retry(error))
        except NeedsOperator as need:
            obstacle = need.condition
        except OSError as error:
            if error.errno not in FULL_DISK:
                raise
            obstacle = describe_full_disk(error)
        with suppress(OSError):
            self.workload.store.report.note(errors=(obstacle,))
        with suppress(Retry, OSError):
            return self._reconcile(obstacle)
        return self._report_obstacle(obstacle)

    def _reconcile(self, obstacle: Condition | None = None) -> Outcome:
        """The whole hook. With an obstacle it prepares nothing, and its plan has no steps."""
        self.repair()
        self.publisher.recover_issued(self.workload.store.certificates.load().issued)
        juju, prepared, engine_error = self.observer.read_juju(), None, None
        if obstacle:
            self.withdraw_restore(juju, str(obstacle))  # other members are stopped for it
        elif juju.is_dying:
            return self.reconcile_leaver(juju)
        elif not juju.has_settings:
            return self._report_wrong_options(juju)
        else:
            juju, prepared, engine_error = self._prepare(juju)
        facts = replace(self.observe(juju, prepared), obstacle=obstacle)
        facts, plan, nonce = self._execute(juju, prepared, facts, decide(facts))
        waits = self._publish(juju, prepared, facts, plan, nonce)
        facts = self._keep_backups(facts)
        errors = () if obstacle else self._finish(juju, prepared, facts, engine_error)
        return self._report(facts, plan, errors, waits)

    def reconcile_leaver(self, juju: JujuFacts) -> Outcome:
        """Release a dying unit's claim. It runs steps only for a restore or a rebuild."""
        facts = self.observe(juju)
        plan = decide(facts)
        if not must_take_part(facts):
            self.publisher.write_app(plan.app)
            return self._report(facts, plan)
        if not juju.has_settings:
            return self._report_wrong_options(juju)
        prepared = self._write_files(juju)
        facts, plan, nonce = self._execute(juju, prepared, facts, plan)
        self._publish(juju, prepared, facts, plan, nonce)
        return self._report(self._keep_backups(facts), plan)

    def repair(self) -> None:
        """Restore the machine's lost records, which every fact about the member depends on."""
        known = read_known_member(self.charm)
        self.workload.service.recover(known, read_storage(self.charm.model))

    def _prepare(self, juju: JujuFacts) -> tuple[JujuFacts, Prepared | None, Condition | None]:
        """Open ports, stage the engine and write files. None of that disturbs a running member."""
        host = self.workload.host
        self.publisher.open_ports(juju.settings)
        host.occupy(juju.unit)
        program = host.etcd_program.resolve()
        engine_error = self._install(juju)
        if program != host.etcd_program.resolve():
            juju = self.observer.read_juju()  # another etcd may accept other certificates
        prepared = self._write_files(juju)
        self.watch_options(juju)
        self.workload.service.check_requests()
        return juju, prepared, engine_error

    def _install(self, juju: JujuFacts) -> Condition | None:
        """Stage the engine. A failure is an obstacle only if no earlier engine is installed."""
        charm, engine, part = self.charm, juju.settings.engine, self.workload.store.model
        files = fetch_attached(charm.model, part, ENGINE_RESOURCES[engine], int(time.time()))
        has_peers, related = len(juju.units) > 1, juju.related_certificates
        supplies = Supplies(charm.app.name, files, has_peers=has_peers, certificates=related)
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

    def record_options(self, juju: JujuFacts) -> None:
        """Record the options in use, as the fallback for a later invalid one."""
        record = self.publisher.keep_options(juju)
        self.workload.store.model.change(options=dict(juju.options), options_record=record)

    def withdraw_restore(self, juju: JujuFacts, reason: str) -> None:
        """Cancel this unit's pending restore. That writes only to Juju: the disk may be full."""
        order, local = juju.record.restore, self.workload.snapshots.read_restore()
        is_pending = local.state is RestoreState.READY and not local.has_swapped
        if (
            is_pending
            and order
            and (order.unit, order.restore_id) == (juju.unit, local.restore_id)
        ):
            self.publisher.withdraw_restore(order, reason)

    def observe(self, juju: JujuFacts, prepared: Prepared | None = None) -> Facts:
        """Read the facts, then record those that a later hook could not read again."""
        facts = self.observer.read_facts(juju)
        if drift := "; ".join(facts.clients.drift):
            logger.warning("access was changed outside the charm: %s", drift)
        self.publisher.write_users(facts.clients)  # before a restore hides a lock-out
        silent, absence = dict(facts.silent_since_s), self.workload.store.absence
        absence.note(silent_since_s=silent, silence_seen_s=facts.now_s if silent else 0)
        engine = self.workload.service.finish_start(facts.engine)
        engine = replace(engine, is_paused=engine.is_paused or self.is_pausing)
        return replace(facts, engine=engine, wanted=prepared.fingerprint if prepared else "")

    def _execute(
        self, juju: JujuFacts, prepared: Prepared | None, facts: Facts, plan: Plan
    ) -> tuple[Facts, Plan, str]:
        """Run steps until one fails. Return fresh facts, the plan as it went, and a nonce.

        The nonce wakes the other units after a change of membership, which no databag shows.
        """
        nonce = ""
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
            if isinstance(step, MEMBERSHIP_STEPS) and not nonce:
                nonce = f"{type(step).__name__} {secrets.token_hex(4)}"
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
        return replace(facts, record=record), plan, nonce

    def _run_step(self, step: Step, facts: Facts) -> None:
        logger.info("step: %s", step)
        if isinstance(step, StopForRebuild):
            revision = self.workload.api.read_revision([facts.serving_url])
            show_revision(self.charm, step.rebuild_id, revision)
        if isinstance(step, UpgradeMember):
            version = facts.engine.upgrade.staged_version
            self.charm.unit.status = ops.MaintenanceStatus(f"testing the engine {version}")
        self.workload.service.execute(step, facts.view)
        if notice := standing_back.find_undone(facts, step):
            self.workload.store.add_notice(notice)

    def _publish(
        self, juju: JujuFacts, prepared: Prepared | None, facts: Facts, plan: Plan, nonce: str
    ) -> list[Waiting | None]:
        """Write databags and this unit's records. Return what needs another hook."""
        publisher = self.publisher
        publisher.write_app(plan.app)
        publisher.show_disk(facts)
        if facts.obstacle:
            return []  # the rest describes files that this hook could not write
        publisher.keep_issued(juju)
        if prepared is not None:
            self.record_options(juju)
        served = prepared.server_authority if prepared else ""
        authorities = tls.join_authorities(served, juju.related_ca)
        publisher.write_unit(juju, facts, plan, authorities, nonce)
        publisher.request_certificate(juju, prepared)
        self.workload.store.absence.note(absences=plan.absent_since_s)
        if outlived := find_outlived(facts):
            self.workload.service.note_outlived(outlived)
        if facts.is_dying:
            return []  # Juju shows its relations as broken, although the applications stay
        waits = [request_bucket(self.charm, facts.now_s)]
        if standing_back.find_split(facts):
            return waits  # clients keep their endpoints until the operator chooses a cluster
        if publisher.write_consumers(juju, facts) and juju.is_leader:
            waits.append(Waiting("making users", WokenBy.TIMER, SOON_S))
        publisher.forget_consumers()
        publisher.close_ports(facts)
        clients = ClientAnswers(self.charm, self.workload.maintenance, may_grant=self.is_wake)
        return [*waits, clients.serve(juju, facts)]

    def _keep_backups(self, facts: Facts) -> Facts:
        """Run the archiver, start any job that is due, and add the state of the backups."""
        archive = self.workload.archive
        with suppress(Retry, OSError) if facts.obstacle else nullcontext():
            if not (facts.is_dying or facts.record.restore or standing_back.find_split(facts)):
                keep_archiver(self.charm, archive, facts)
        facts = look_at_bucket(self.charm, archive, facts)
        if not facts.obstacle:
            catch_up(self.charm, archive, facts)
        return facts

    def _finish(
        self, juju: JujuFacts, prepared: Prepared | None, facts: Facts, error: Condition | None
    ) -> tuple[Condition, ...]:
        """Show the version and the metrics. Record and return the errors that stopped nothing."""
        installed = self.workload.service.read_version(juju.settings.engine)
        self.charm.unit.set_workload_version(find_version_being_replaced(facts) or installed)
        found = [error]
        if prepared is not None:
            found += [prepared.storage_error, juju.grant_error]
            try:
                Monitoring(self.charm, self.workload.host).tell(juju, facts.removed_as_dead)
            except NeedsOperator as need:
                found.append(need.condition)
        errors = tuple(filter(None, found))
        self.workload.store.report.note(errors=errors)
        return errors

    def describe(self, observed: tuple[JujuFacts, Facts] | None = None) -> Outcome:
        """Report without reconciling, after an action or a teardown."""
        if neighbour := self.workload.host.find_neighbour(self.charm.unit.name):
            return self._report_neighbour(neighbour)
        try:
            juju = observed[0] if observed else self.observer.read_juju()
            if not juju.has_settings:
                return self._report_wrong_options(juju)
            facts = observed[1] if observed else self.observe(juju)
        except Retry as error:
            return self._report_obstacle(_describe_retry(error))
        facts = look_at_bucket(self.charm, self.workload.archive, facts)
        return self._report(facts, decide(facts), self.workload.store.report.load().errors)

    def _report(
        self,
        facts: Facts,
        plan: Plan,
        errors: Sequence[Condition] = (),
        waits: Sequence[Waiting | None] = (),
    ) -> Outcome:
        if facts.obstacle and (facts.record.restore or not facts.record.cluster_id):
            return self._report_obstacle(facts.obstacle)  # no cluster serves
        facts = replace(facts, clients=replace(facts.clients, refusals=list_refusals(self.charm)))
        unit, app = status.describe(facts, plan, errors), status.describe_app(facts, plan, errors)
        if facts.obstacle:
            outcome = self._add_timer(render([facts.obstacle, *unit.conditions]), app)
            return replace(outcome, obstacle=facts.obstacle)
        if crashes.is_recent(facts.engine.crashes_s, facts.now_s):
            waits = [*waits, Waiting("the member has crashed", WokenBy.TIMER, crashes.POLL_S)]
        return self._add_timer(unit, app, *waits, plan.waiting)

    def _report_obstacle(self, obstacle: Condition) -> Outcome:
        return replace(self._add_timer(render([obstacle]), None), obstacle=obstacle)

    def _report_neighbour(self, neighbour: str) -> Outcome:
        """Another unit owns this machine. If this one leads, that blocks the application too."""
        unit = app = render([status.describe_neighbour(self.charm.unit.name, neighbour)])
        with suppress(Retry):
            if all(state == DYING for state in self.observer.goal_state.read_units().values()):
                app = render([status.NO_UNITS])
        return self._add_timer(unit, app)

    def _report_wrong_options(self, juju: JujuFacts) -> Outcome:
        """An option is invalid, and there are no earlier options to fall back on."""
        effect = status.UNATTENDED if juju.record.cluster_id else ""
        report = render([status.describe_problems(juju.problems, effect)])
        return self._add_timer(report, report)

    def _add_timer(self, unit: Report, app: Report | None, *waits: Waiting | None) -> Outcome:
        shown = (
            *unit.conditions,
            *(app.conditions if app and self.charm.unit.is_leader() else ()),
        )
        return Outcome(unit, app, choose_wake(filter(None, waits), shown))


def _describe_retry(obstacle: Retry) -> Condition:
    return Code.RETRYING.report(str(obstacle), retry_after_s=RETRY_S)


def describe_full_disk(error: OSError) -> Condition:
    """Return what an error of `FULL_DISK` means to an operator."""
    state = "read-only" if error.errno == errno.EROFS else "full"
    place = f" ({error.filename})" if error.filename else ""
    return Code.WRITE_FAILED.report(f"disk {state}: {error.strerror}{place}")
