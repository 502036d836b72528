"""The reconcile loop: gather facts, plan, execute, publish.

Whatever happened since the last hook, this one starts from what is there now. It never defers: a
wait ends in a status, and in the plan, which says what triggers the next hook.
"""

import contextlib
import errno
import logging
import secrets
import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import fields, replace

import ops

from etcd_charm.cluster import crashes, status
from etcd_charm.cluster.clients import ClientFacts
from etcd_charm.cluster.conditions import Code, Condition, Report, render
from etcd_charm.cluster.errors import FULL_DISK, NeedsOperator, Retry
from etcd_charm.cluster.facts import Facts, MemberId, RestoreState, UnitName, name_member
from etcd_charm.cluster.interfaces import access_drift, tls
from etcd_charm.cluster.interfaces.access import UNKNOWN
from etcd_charm.cluster.interfaces.consumers import is_publishable
from etcd_charm.cluster.members import dead, standing_back
from etcd_charm.cluster.members.leaving import must_take_part
from etcd_charm.cluster.members.moving import list_moves
from etcd_charm.cluster.members.rebuild import find_outlived
from etcd_charm.cluster.members.refresh import find_version_being_replaced
from etcd_charm.cluster.members.restore import decide_outcome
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
from etcd_charm.reconcile.gather import JujuFacts, gather
from etcd_charm.reconcile.goal_state import DYING, GoalState, PeerGoalState
from etcd_charm.reconcile.relations import bags
from etcd_charm.reconcile.relations.backups import (
    catch_up,
    keep_archiver,
    look_at_bucket,
    request_bucket,
)
from etcd_charm.reconcile.relations.branches import show_revision
from etcd_charm.reconcile.relations.client_answers import ClientAnswers
from etcd_charm.reconcile.relations.monitoring import Monitoring
from etcd_charm.reconcile.relations.publish import Publisher
from etcd_charm.reconcile.resources import fetch_attached
from etcd_charm.workload.engines.interface import Prepared, Supplies
from etcd_charm.workload.interfaces import Workload

logger = logging.getLogger(__name__)

RETRY_S = 10
"""After a step that could not be done now."""
ELECTION_S = 5
"""An election takes a second or two; related applications are notified after it."""
SILENT_RESETS = ops.JujuVersion("4.0.0")
"""Since then no hook tells that an option was reset, or returned to what it was."""
SOON_S = 1
USERS_S = 1
"""Users of new consumers are the next hook's business."""
TOKEN_BYTES = 8
ENGINE_RESOURCES = {"raftkv": ("raftkv",), "etcd": ("etcd", "etcdctl")}


class Reconciler:
    """Brings one unit from what it is to what it should be."""

    def __init__(self, charm: ops.CharmBase, workload: Workload, goal_state: GoalState) -> None:
        self._charm = charm
        self._service = workload.service
        self._api = workload.api
        self._snapshots = workload.snapshots
        self._archive = workload.archive
        self._host = workload.host
        self._store = workload.store
        self._goal_state = goal_state
        self._publisher = Publisher(charm)
        self._monitoring = Monitoring(charm, workload.host)
        self._clients = ClientAnswers(charm, workload.maintenance)
        self._report: Report | None = None
        self._app_report: Report | None = None
        self._waits: list[Waiting] = []
        """What the last plan waits for, whether or not the status says so."""
        self._observed: tuple[JujuFacts, Facts] | None = None
        self._is_pausing = False

    @property
    def unit(self) -> str:
        """The name of this unit."""
        return self._charm.unit.name

    def find_neighbour(self) -> str:
        """Return the other unit whose etcd this machine has: this one then touches nothing."""
        return self._host.find_neighbour(self.unit)

    def run(self, *, is_wake: bool = False) -> str:
        """Reconcile; return what kept this unit from it, if anything did.

        Failures that the charm knows become a status, all others a hook error.
        """
        self._clients.is_wake = is_wake
        self._waits = []
        obstacle = self._try_reconciling()
        if obstacle is not None:
            self._report = render([obstacle, *(self._report.conditions if self._report else ())])
        self._schedule()
        return str(obstacle or "")

    def _schedule(self) -> None:
        """Set the timer that the waits and conditions of this hook ask for."""
        reports = [self._report, self._app_report if self._charm.unit.is_leader() else None]
        conditions = [one for report in reports if report for one in report.conditions]
        if timer := choose_wake(self._waits, conditions):
            self.wake(timer.reason, timer.after_s)

    def forget_missing_resources(self) -> None:
        """Ask Juju for every resource again: one may have been attached."""
        if not self.find_neighbour():
            self._store.model.note(missing_resources={})

    def drop_leftovers(self) -> None:
        """Free the disk space of an action or a job that was killed."""
        if not self.find_neighbour():
            self._host.drop_leftovers()

    def inherit(self, relation_id: int, peer: str) -> None:
        """Record what a departing peer has issued: Juju skips its last changes for a busy unit."""
        bag = self._goal_state.read_leaver(relation_id, UnitName(peer))
        self._publisher.recover_issued(bag.get(bags.ISSUED, ""))

    def _try_reconciling(self) -> Condition | None:
        self._report = None
        try:
            self._report = self._reconcile()
        except Retry as obstacle:
            return _describe_retry(obstacle)
        except NeedsOperator as need:
            return self._await_operator(need.condition)
        except OSError as error:
            if error.errno not in FULL_DISK:
                raise
            return self._await_operator(describe_full_disk(error))
        if self._clients.needs_wake:
            self._waits.append(Waiting("granting secrets", WokenBy.TIMER, SOON_S))
        return None

    def _await_operator(self, obstacle: Condition) -> Condition:
        """Say what keeps this unit from all work, and keep no other member stopped meanwhile.

        Its member may serve all the same: peers still learn of its disk, and a leader still archives
        and says how the cluster is.
        """
        with contextlib.suppress(OSError):
            self._store.report.note(errors=(obstacle,))
        with contextlib.suppress(Retry, OSError):
            juju = self.read_juju()
            is_restoring = juju.record.restore is not None and not self.withdraw_restore(
                str(obstacle)
            )
            if is_restoring and juju.is_leader:
                self._publisher.write_app(decide_outcome(self.observe(juju, None)))
            if juju.record.cluster_id and juju.has_settings:
                facts = self.observe(juju, None)
                self._publisher.show_disk(facts)
                if facts.record.restore is None:
                    facts = look_at_bucket(self._charm, self._archive, facts)
                    self._report = self._report_on(facts, decide(facts))
                    self._waits = []  # no step of that plan can run
                    if not facts.is_dying:
                        keep_archiver(self._charm, self._archive, facts)
        return obstacle

    def withdraw_restore(self, reason: str) -> bool:
        """Give up a restore of this unit, unless it has swapped its data; return whether it did.

        Nothing is written here, where the disk may be full.
        """
        order = self.read_juju().record.restore
        if order is None or order.unit != self.unit:
            return False
        known = self._snapshots.read_restore()
        if known.restore_id != order.restore_id:
            return False
        if known.state is not RestoreState.READY or known.has_swapped:
            return False
        self._publisher.withdraw_restore(order, reason)
        return True

    def describe(self) -> Report:
        """Return the status: of the reconciliation in this hook, or of a look taken now."""
        return self._describe_both()[0]

    def describe_app(self) -> Report | None:
        """Return the application's status as its leader sees it; `None` where nothing is known."""
        return self._describe_both()[1]

    def conclude(self) -> None:
        """Give back what a leaver holds for the application: the right to found the cluster."""
        with contextlib.suppress(Retry):
            juju = self.read_juju()
            if juju.is_dying:
                self._report = self._reconcile_dying(juju)

    def show(self, message: str) -> None:
        """Show at once what a long hook waits for; its end shows the status of the unit again."""
        self._charm.unit.status = ops.MaintenanceStatus(message)

    def block_app(self, message: str) -> None:
        """Show at once that the application needs the operator, if this unit leads."""
        if self._charm.unit.is_leader():
            self._charm.app.status = ops.BlockedStatus(message)

    def wake(self, reason: str, after_s: int = SOON_S) -> None:
        """Have a timer run another hook of this unit, at the latest after so many seconds."""
        self._host.schedule_wake(self.unit, after_s, reason)

    def report_diverged(self, members: Iterable[MemberId]) -> None:
        """Tell the units of these members, this one included, to replace them."""
        self._publisher.write_diverged(members)
        self.wake("members were compared")

    def wake_peers(self, reason: str) -> None:
        """Give all other units a hook, for a change of the cluster that no databag shows."""
        self._publisher.write_nonce(f"{reason} {secrets.token_hex(4)}")

    @contextlib.contextmanager
    def try_pause(self) -> Iterator[None]:
        """Let this unit count as paused within the block; the machine does not remember that."""
        self._is_pausing = True
        try:
            yield
        finally:
            self._is_pausing = False

    def keep_observation(self, juju: JujuFacts, facts: Facts) -> None:
        """Base the status of a read-only hook on these facts, instead of probing again."""
        self._observed = (juju, facts)

    def _describe_both(self) -> tuple[Report, Report | None]:
        if self._report is None:
            self._report = self._observe_and_report()
            self._schedule()
        return self._report, self._app_report

    def _observe_and_report(self) -> Report:
        """Report for a hook that changes nothing (an action, a teardown)."""
        neighbour = self.find_neighbour()
        if neighbour:
            return self._report_neighbour(neighbour)
        try:
            juju = self._observed[0] if self._observed else self.read_juju()
            if not juju.has_settings:
                return self._report_problems(juju)
            facts = self._observed[1] if self._observed else self.observe(juju, None)
        except Retry as obstacle:
            return render([_describe_retry(obstacle)])
        facts = look_at_bucket(self._charm, self._archive, facts)
        # Only a reconciliation finds that an error has ended.
        return self._report_on(facts, decide(facts), self._store.report.load().errors)

    def _report_neighbour(self, neighbour: str) -> Report:
        """Say it for the application too: a leader that cannot work holds the others up."""
        report = self._app_report = render([status.describe_neighbour(self.unit, neighbour)])
        with contextlib.suppress(Retry):
            if all(state == DYING for state in self._goal_state.read_units().values()):
                self._app_report = render([status.NO_UNITS])
        return report

    def _report_problems(self, juju: JujuFacts) -> Report:
        """Report wrong options where none is known that was right: nothing is changed meanwhile.

        They are said for the application too, because all units have the same.
        """
        effect = status.UNATTENDED if juju.record.cluster_id else ""
        self._app_report = render([status.describe_problems(juju.problems, effect)])
        return self._app_report

    def _report_on(self, facts: Facts, plan: Plan, errors: Sequence[Condition] = ()) -> Report:
        clients = replace(facts.clients, refusals=self._clients.list_refusals())
        facts = replace(facts, clients=clients)
        if plan.waiting is not None:
            self._waits.append(plan.waiting)
        if crashes.is_recent(facts.engine.crashes_s, facts.now_s):
            self._waits.append(Waiting("the member has crashed", WokenBy.TIMER, crashes.POLL_S))
        self._app_report = status.describe_app(facts, plan, errors)
        return status.describe(facts, plan, errors)

    def _reconcile(self) -> Report:
        neighbour = self.find_neighbour()
        if neighbour:
            return self._report_neighbour(neighbour)
        self._publisher.recover_issued(self._store.certificates.load().issued)
        juju = self.read_juju()
        if juju.is_dying:
            return self._reconcile_dying(juju)
        if not juju.has_settings:
            return self._report_problems(juju)
        self._publisher.open_ports(juju.settings)
        self._host.occupy(juju.unit)
        program = self._host.etcd_program.resolve()
        found = [self._install(juju)]
        if program != self._host.etcd_program.resolve():
            juju = self.read_juju()  # the new one may read more certificates
        wanted = juju.describe_wanted()
        prepared = self._service.prepare(wanted, juju.storage) if wanted else None
        self._watch_options(juju)
        self._service.check_requests()
        facts = self.observe(juju, prepared)
        facts, plan = self._carry_out(juju, prepared, facts, decide(facts))
        version = find_version_being_replaced(facts)
        self._charm.unit.set_workload_version(
            version or self._service.read_version(juju.settings.engine)
        )
        if waiting := request_bucket(self._charm, facts.now_s):
            self._waits.append(waiting)
        if prepared is not None:
            found += [prepared.storage_error, juju.grant_error, self._tell_agents(juju, facts)]
        errors = [error for error in found if error is not None]
        self._store.report.note(errors=tuple(errors))
        return self._report_on(facts, plan, errors)

    def adopt_options(self, juju: JujuFacts) -> None:
        """Remember the options with which an action is about to write the member's files.

        It may run ahead of ``config-changed``, and a wrong option may come between the two.
        """
        self._watch_options(juju)
        self._keep_options(juju)

    def _keep_options(self, juju: JujuFacts) -> None:
        record = self._publisher.keep_options(juju)
        self._store.model.change(options=dict(juju.options), options_record=record)

    def _watch_options(self, juju: JujuFacts) -> None:
        is_wanted = juju.is_leader and self._charm.model.juju_version >= SILENT_RESETS
        has_changed = is_wanted and juju.options != self._store.model.load().options
        self._host.watch_options(is_wanted=is_wanted, has_changed=has_changed)

    def _install(self, juju: JujuFacts) -> Condition | None:
        """Stage the engine; return what is wrong with a new one while the present one does.

        Raises:
            NeedsOperator: there is none.
        """
        engine = juju.settings.engine
        try:
            self._service.install(engine, self._fetch_supplies(juju))
        except NeedsOperator as need:
            if not self._service.read_version(engine):
                raise
            return need.condition
        return None

    def _tell_agents(self, juju: JujuFacts, facts: Facts) -> Condition | None:
        """Show metrics; return what is in their way, which keeps no hook from its work."""
        try:
            self._monitoring.tell(juju, facts.removed_as_dead)
        except NeedsOperator as need:
            return need.condition
        return None

    def _reconcile_dying(self, juju: JujuFacts) -> Report:
        facts = self.observe(juju, None)
        if must_take_part(facts):
            if not juju.has_settings:
                return self._report_problems(juju)
            wanted = juju.describe_wanted()
            prepared = self._service.prepare(wanted, juju.storage) if wanted else None
            return self._report_on(*self._carry_out(juju, prepared, facts, decide(facts)))
        plan = decide(facts)
        self._publisher.write_app(plan.app)
        return self._report_on(facts, plan)

    def _carry_out(
        self, juju: JujuFacts, prepared: Prepared | None, facts: Facts, plan: Plan
    ) -> tuple[Facts, Plan]:
        """Run the steps and publish; return how things are then, and what is still awaited."""
        done, obstacle = self._execute(plan, facts)
        if done or obstacle:
            facts = self.observe(juju, prepared)
        if obstacle is not None:
            repair = plan.app.access_repair if done else None  # it is the first step
            access = UNKNOWN if plan.app.access == UNKNOWN else None  # that one claims no success
            app = replace(plan.app, access=access, access_repair=repair)
            waiting = Waiting(str(obstacle), WokenBy.TIMER, RETRY_S)
            plan = replace(plan, app=app, waiting=waiting)
        if plan.app.access is not None:
            facts = replace(facts, record=replace(facts.record, access=plan.app.access))
        if repair := plan.app.access_repair:
            facts = replace(facts, record=replace(facts.record, access_repair=repair))
        news = self._publish(juju, prepared, facts, plan, _name_change(done))
        self._store.absence.note(absences=plan.absent_since_s)
        if outlived := find_outlived(facts):
            self._service.note_outlived(outlived)
        if news is not None and juju.is_leader:
            self._waits.append(news)
        if done and plan.waiting is None and not is_publishable(facts.view):
            # The look after the step met an election, whose end no event announces.
            reason = "waiting for an election to end"
            plan = replace(plan, waiting=Waiting(reason, WokenBy.TIMER, ELECTION_S))
        if not (facts.is_dying or facts.record.restore or standing_back.find_split(facts)):
            keep_archiver(self._charm, self._archive, facts)
        facts = look_at_bucket(self._charm, self._archive, facts)
        catch_up(self._charm, self._archive, facts)
        return facts, plan

    def _execute(self, plan: Plan, facts: Facts) -> tuple[list[Step], Retry | None]:
        done: list[Step] = []
        for step in plan.steps:
            logger.info("step: %s", step)
            if isinstance(step, StopForRebuild):
                revision = self._api.read_revision([facts.serving_url])
                show_revision(self._charm, step.rebuild_id, revision)
            if isinstance(step, UpgradeMember):
                self.show(f"testing the engine {facts.engine.upgrade.staged_version}")
            try:
                self._service.execute(step, facts.view)
            except Retry as obstacle:
                logger.info("not now: %s", obstacle)
                return done, obstacle
            done.append(step)
            if notice := standing_back.find_undone(facts, step):
                self._store.add_notice(notice)
        return done, None

    def _publish(
        self, juju: JujuFacts, prepared: Prepared | None, facts: Facts, plan: Plan, nonce: str
    ) -> Waiting | None:
        """Write what others read; return what the leader has to come back for."""
        publisher = self._publisher
        shown = tls.join_authorities(
            prepared.server_authority if prepared else "", juju.related_ca
        )
        publisher.write_app(plan.app)
        publisher.keep_issued(juju)
        if prepared is not None:
            self._keep_options(juju)
        publisher.write_unit(juju, facts, plan, shown, nonce)
        publisher.request_certificate(juju, prepared)
        if facts.is_dying:
            return None  # its relations are broken for this unit only: the applications stay
        if standing_back.find_split(facts):
            return None  # they keep their endpoints until the operator has chosen a cluster
        has_news = publisher.write_consumers(juju, facts)
        publisher.forget_consumers()
        publisher.close_ports(facts)
        news = self._clients.serve(juju, facts)
        return Waiting("making users", WokenBy.TIMER, USERS_S) if has_news else news

    def observe(self, juju: JujuFacts, prepared: Prepared | None) -> Facts:
        """Look at the engine and the cluster, and join that with what Juju said."""
        token = juju.record.claim.token if juju.record.claim else ""
        engine = self._service.inspect(token, juju.storage)
        if self._is_pausing:
            engine = replace(engine, is_paused=True)
        shown = (*juju.peers, *juju.leavers)
        others = {
            one.client_url: one.member_id for one in shown if one.member_id and one.client_url
        }
        own_url = (engine.client_url or juju.client_url) if engine.is_running else ""
        # During a restore all members are stopped: asking them would only take time.
        # That is all others until it is over, and the restorer until it has swapped.
        stands_by = juju.record.restore is not None and (
            juju.record.restore.unit != juju.unit or engine.restore_state is RestoreState.READY
        )
        view = None if stands_by else self._service.probe_cluster(own_url, others)
        public = juju.addresses.public
        clients = ClientFacts(
            users=juju.users,
            users_gone=juju.users_gone,
            user_ends_s=juju.user_ends_s,
            applications_address=juju.addresses.applications,
            public_address=public if public in engine.server_names else "",
        )
        shared = (one.name for one in fields(Facts) if hasattr(JujuFacts, one.name))
        facts = Facts(
            **{name: getattr(juju, name) for name in shared},
            clients=clients,
            provider_note=status.describe_provider(juju.provider_problem, engine),
            units_known=frozenset(juju.units),
            has_authorities=juju.authorities is not None,
            is_to_follow=juju.followed is not None,
            engine=engine,
            wanted=prepared.fingerprint if prepared else "",
            view=view,
            diverged=self._publisher.read_diverged(),
            absent_since_s=self._store.absence.load().absences,
            now_s=int(time.time()),
            fresh_token=make_token(),
        )
        if moves := list_moves(facts):
            facts = replace(facts, reached=self._api.list_reachable(sorted(moves)))
        leaving = (peer.unit for peer in shown if peer.has_bad_disk)  # they vote to their end
        full = set(map(name_member, (*facts.bad_disks, *leaving)))
        facts = replace(facts, view=view.mark_full(full)) if view and full else facts
        return self._track_silence(self.check_access(facts) if facts.is_leader else facts)

    def check_access(self, facts: Facts) -> Facts:
        """Add what the cluster lacks of the charm's users, roles and authentication."""
        expected = access_drift.find_expected(facts)
        if expected is None or facts.view is None:
            return facts
        state = self._api.read_auth(facts.view, expected)
        if state is None:
            return facts
        clients = access_drift.compare(facts, expected, state)
        if clients.drift:
            logger.warning("access was changed outside the charm: %s", "; ".join(clients.drift))
        self._publisher.write_users(clients)  # now: this may be the action `restore`
        return replace(facts, clients=clients)

    def _track_silence(self, facts: Facts) -> Facts:
        """Add since when neither this unit nor the Raft leader has reached a member."""
        suspects, state = dead.list_suspects(facts), self._store.absence.load()
        lost = self._api.list_disconnected(facts.view) if suspects and facts.view else frozenset()
        silent = [unit for unit, member in suspects.items() if member.member_id in lost]
        since_s = dead.track_silence(
            state.silent_since_s, state.silence_seen_s, silent, facts.now_s
        )
        self._store.absence.note(
            silent_since_s=since_s, silence_seen_s=facts.now_s if silent else 0
        )
        return replace(facts, silent_since_s=since_s)

    def read_juju(self, *, needs_goal_state: bool = True) -> JujuFacts:
        """Return what Juju says, and restore from it any record that this machine has lost."""
        units = self._goal_state
        if not needs_goal_state:
            units = PeerGoalState(units, self._charm.model)
        juju = gather(self._charm, units, self._host, self._store.model.load())
        if known := juju.known_member:
            self._service.recover(known, juju.storage)
        return juju

    def _fetch_supplies(self, juju: JujuFacts) -> Supplies:
        """Return the attached programs of the engine."""
        names = ENGINE_RESOURCES[juju.settings.engine]
        files = fetch_attached(self._charm.model, self._store.model, names, int(time.time()))
        return Supplies(
            self._charm.app.name,
            files,
            has_peers=len(juju.units) > 1,
            certificates=juju.related_certificates,
        )


def _describe_retry(obstacle: Retry) -> Condition:
    return Code.RETRYING.report(str(obstacle), retry_after_s=RETRY_S)


def describe_full_disk(error: OSError) -> Condition:
    """Return what an error of `FULL_DISK` means to an operator."""
    state = "read-only" if error.errno == errno.EROFS else "full"
    place = f" ({error.filename})" if error.filename else ""
    return Code.WRITE_FAILED.report(f"disk {state}: {error.strerror}{place}")


def make_token() -> str:
    """Return a new token for a cluster. Operators type it: no token looks like a number."""
    return f"t{secrets.token_hex(TOKEN_BYTES)}"


def _name_change(done: list[Step]) -> str:
    """Return what the databag shows of a membership change: unique, since ids are never reused."""
    for step in done:
        if isinstance(step, MEMBERSHIP_STEPS):
            return f"{type(step).__name__} {secrets.token_hex(4)}"
    return ""
