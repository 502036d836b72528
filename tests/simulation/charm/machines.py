"""The half of the world that units act on: what they see of each other, and what steps do."""

import random
from collections.abc import Callable, Collection
from dataclasses import dataclass, replace

from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import (
    NO_MEMBER,
    ClusterView,
    DataState,
    EngineFacts,
    Facts,
    MemberId,
    PeerUnit,
    UnitName,
    name_member,
)
from etcd_charm.cluster.identity import Identity
from etcd_charm.cluster.interfaces.access import must_serve_tls
from etcd_charm.cluster.members.leaving import (
    Farewell,
    LeaveDecision,
    decide_leave,
    is_removal_known,
)
from etcd_charm.cluster.members.membership import decide_ghosts
from etcd_charm.cluster.members.moving import list_moves
from etcd_charm.cluster.operations.rebuild.state import LogPosition, RebuildFacts
from etcd_charm.cluster.operations.rebuild.state import Phase as RebuildPhase
from etcd_charm.cluster.operations.restore.decisions import may_serve
from etcd_charm.cluster.operations.restore.state import Phase as RestorePhase
from etcd_charm.cluster.operations.restore.state import Restore, RestoreFacts
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.settings import Settings
from etcd_charm.cluster.steps import (
    AddLearner,
    BeginRepair,
    EndLostRestore,
    ForceAlone,
    FoundCluster,
    GiveUpRestore,
    HandOver,
    KeepAccess,
    Plan,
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
from tests.kit.charm_facts import make_engine, make_facts
from tests.simulation.charm.actors import RESTART_CHANCE, AppBag, OpenHook, Unit
from tests.simulation.charm.cluster_model import Cluster, Member, is_closed

PLAIN = " in plain http"
"""Ends the fingerprint of a configuration without TLS for clients."""


WATCH_S = 10
"""The watch looks every five seconds, and acts when a member is missing twice."""


@dataclass(frozen=True)
class Rules:
    """The decisions under test. A mutant has one of them wrong, to prove that it is noticed."""

    decide: Callable[[Facts], Plan] = decide
    decide_leave: Callable[[Facts], LeaveDecision] = decide_leave


def is_large(order: Restore) -> bool:
    """Whether the snapshot of a restore takes more than one hook to read."""
    return sum(order.restore_id.encode()) % 3 == 0


class Machines:
    """Units, their machines and the clusters on them. Time and chance are the world's."""

    def __init__(self, rng: random.Random, rules: Rules, *, announces_departures: bool) -> None:
        self.rng = rng
        self.agents_rng = random.Random(str(rng.getstate()))
        """When agents restart: chance of its own, so that the rest of a seed's story stays."""
        self.rules = rules
        self.settings = Settings()
        self.announces_departures = announces_departures
        """Juju 4.0 keeps removed units in the peer relation, and tells nobody that they went."""
        self.now_s = 1000
        self.units: dict[UnitName, Unit] = {}
        self.leader: UnitName | None = None
        self.app = AppBag()
        self.clusters: list[Cluster] = []
        self.open_hooks: dict[UnitName, OpenHook] = {}
        self.rereads_authorities = True
        """Whether a running engine follows the phases of a rotation, as raftkvd does."""
        self.faults = True
        self.hooks_run = 0
        self.foundings = 0
        self.next_write = 0

    @property
    def present(self) -> list[Unit]:
        return [unit for unit in self.units.values() if not unit.is_dead]

    @property
    def staying(self) -> list[Unit]:
        return [unit for unit in self.present if not unit.is_dying]

    def may_restart_agent(self, unit: Unit) -> None:
        """Call before every operation of a unit."""
        unit.forgets_peers |= self.agents_rng.random() < RESTART_CHANCE

    # --- clients ---

    def write(self) -> None:
        """Let a client write one key to every cluster that would acknowledge it."""
        for cluster in self.clusters:
            if cluster.accepts_writes():
                self.next_write += 1
                cluster.writes.add(self.next_write)

    def find_cluster(self) -> Cluster | None:
        """Return the cluster that the application's databag names."""
        token = self.app.claim.token if self.app.claim else ""
        found = [unit.cluster for unit in self.present if unit.data_token == token]
        return next((cluster for cluster in found if cluster is not None), None)

    def list_lost(self) -> set[int]:
        """Return the acknowledged writes that no restore gave up and that nobody has any more."""
        cluster = self.find_cluster()
        kept = cluster.writes | cluster.replaced if cluster else set()
        return set().union(*(other.writes for other in self.clusters)) - kept

    def _stop_engine(self, unit: Unit) -> None:
        member = unit.cluster.members.get(unit.member_id) if unit.cluster else None
        if member is not None:
            member.is_running = False
        if self.announces_departures:
            return
        for other in self.present:
            # etcd-watch.service beside the engine notices that a connection is gone.
            if other is not unit and other.is_running and other.cluster is unit.cluster:
                wake_at_s = self.now_s + WATCH_S
                other.wake_at_s = min(other.wake_at_s or wake_at_s, wake_at_s)

    # --- facts ---

    def _read_peers(self, unit: Unit) -> tuple[PeerUnit, ...]:
        known = [name for name in sorted(unit.cached) if not self.units[name].is_dead]
        return tuple(unit.cached[name] for name in known)

    def _read_leavers(self, unit: Unit) -> tuple[PeerUnit, ...]:
        leaving = [u for u in self.present if u.is_dying and u is not unit]
        return tuple(
            u.bag or PeerUnit(u.name) for u in leaving if u.in_scope and u.name not in unit.cached
        )

    def _look(
        self, unit: Unit, peers: tuple[PeerUnit, ...], *, flaky: bool = True
    ) -> ClusterView | None:
        """Ask through this unit's own member or through members that its peers show."""
        if flaky and self.faults and self.rng.random() < 0.05:
            return None
        doors = [unit] if unit.is_running else []
        doors += [self.units[peer.unit] for peer in peers if peer.member_id]
        doors += [self.units[name] for name in unit.doors]
        for door in doors:
            if door.is_running and door.cluster is not None and door.cluster.lets_in():
                view = door.cluster.view()
                if flaky and self.faults and self.rng.random() < 0.05:
                    return replace(view, has_quorum=False, leader_id=NO_MEMBER)
                if view.has_quorum:
                    names = {member.name for member in view.members}
                    unit.doors = [u.name for u in self.present if name_member(u.name) in names]
                return view
        return None

    def describe_wanted(self, unit: Unit, app: AppBag) -> str:
        """Return the fingerprint of the configuration that the unit's files describe.

        An engine that does not read authorities again restarts for each phase of a rotation.
        """
        phase = app.rotation and not self.rereads_authorities
        wanted = f"{unit.wanted} {app.rotation}" if phase else unit.wanted
        return wanted if must_serve_tls(self.settings, app.access) else f"{wanted}{PLAIN}"

    def read_engine(self, unit: Unit, token: str) -> EngineFacts:
        """Return what a machine says of its engine, beside a cluster with this token."""
        data = DataState.NEW
        if unit.cluster is not None:
            ours = {token}
            if unit.restore is not None and unit.restored_from == token:
                ours.add(unit.restore.token)
            data = (
                DataState.OURS
                if unit.has_token_file and unit.data_token in ours
                else DataState.FOREIGN
            )
            data = data if token else DataState.UNKNOWN
        own = unit.cluster.members.get(unit.member_id) if unit.cluster else None
        return make_engine(
            is_running=unit.is_running,
            client_url=own.client_url if own else "",
            data=data,
            identity=Identity(unit.cluster.cluster_id, unit.member_id) if unit.cluster else None,
            started_with=unit.started_with,
            first_urls=unit.first_urls,
            founded_token=unit.founded_token,
            has_left=unit.has_left,
            is_locked=unit.is_running and unit.cluster is not None and not unit.cluster.lets_in(),
            is_paused=unit.is_paused,
            no_quorum_since_s=unit.no_quorum_since_s,
            restore=RestoreFacts(
                unit.restore.restore_id if unit.restore else "",
                unit.restore_state,
                is_unrecorded=data is DataState.OURS and unit.data_token != token,
            ),
            rebuild=RebuildFacts(
                unit.rebuild_id, unit.rebuild_state, unit.position, unit.stopped_for
            ),
        )

    def read_facts(
        self, unit: Unit, opened: OpenHook | None = None, *, flaky: bool = True
    ) -> Facts:
        """Return what a hook sees: databags as they were when it began, the rest as it is."""
        peers = opened.peers if opened else self._read_peers(unit)
        leavers = self._read_leavers(unit)
        app = opened.app if opened else self.app
        if unit.has_broken_peers:
            peers, leavers, app = (), (), AppBag()
        engine = self.read_engine(unit, app.claim.token if app.claim else "")
        stands_by = not may_serve(app.restore, unit.name, engine.restore)
        facts = make_facts(
            unit=unit.name,
            settings=self.settings,
            is_leader=self.leader == unit.name,
            is_dying=unit.is_dying,
            units_alive=frozenset(other.name for other in self.staying),
            units_known=frozenset(other.name for other in self.present),
            peer_url=unit.peer_url,
            client_url=unit.client_url,
            has_peer_relation=unit.in_scope and not unit.has_broken_peers,
            has_authorities=app.has_authorities,
            claim=app.claim,
            cluster_id=app.cluster_id,
            leader=app.leader,
            restore=app.restore,
            restore_step=unit.bag.restore_step if unit.bag else None,
            rebuild=app.rebuild,
            rebuilt=app.rebuilt,
            rotation=app.rotation,
            access=app.access,
            turn=app.turn,
            turn_done=unit.bag.turn_done if unit.bag else 0,
            peers=peers,
            leavers=leavers,
            engine=engine,
            wanted=self.describe_wanted(unit, app),
            view=None if stands_by else self._look(unit, (*peers, *leavers), flaky=flaky),
            absent_since_s=unit.absences,
            now_s=self.now_s,
            fresh_token=f"token-{unit.name}-{self.hooks_run}",
        )
        if facts.view is not None:
            since_s = unit.no_quorum_since_s or self.now_s
            unit.no_quorum_since_s = 0 if facts.view.has_quorum else since_s
        return replace(facts, reached=self.list_reached(list_moves(facts)))

    def list_reached(self, urls: Collection[str]) -> frozenset[str]:
        """Return the URLs at which a member listens, and that no firewall hides."""
        members = (member for cluster in self.clusters for member in cluster.members.values())
        places = {url for member in members if member.is_running for url in member.listens}
        return frozenset(url for url in urls if url in places and not is_closed(url))

    # --- effects ---

    def _execute(self, unit: Unit, step: Step, facts: Facts) -> None:
        cluster = self._reach_cluster(unit)
        match step:
            case FoundCluster(token):
                self._found(unit, token)
            case AddLearner(peer_url):
                self._need(cluster).add_learner(peer_url, self.rng.randrange(3))
            case StartJoiner():
                self._start_joiner(unit, self._need(cluster))
            case StartMember():
                self._start(unit)
            case RestartMember(wanted):
                unit.started_with = wanted
                self._listen(unit)
                self._check_restart(unit)
            case Promote(member_id):
                self._need(cluster).promote(member_id)
            case HandOver():
                pass  # who leads makes no difference here
            case RemoveMember(member_id):
                self._check_removal(unit, self._need(cluster), member_id)
                self._need(cluster).remove(member_id)
            case UpdateMember(member_id, peer_url):
                self._need(cluster).update(member_id, peer_url)
            case SetDataAside():
                self._stop_engine(unit)
                unit.cluster, unit.member_id, unit.started_with = None, NO_MEMBER, ""
            case KeepAccess(access):
                self._need(cluster).keep_auth(enabled=access.is_enabled)
            case StopMember() | BeginRepair():
                self._stop_engine(unit)
            case StopForRebuild(rebuild_id):
                self._stop_engine(unit)
                unit.rebuild_id, unit.rebuild_state = rebuild_id, RebuildPhase.STOPPED
                unit.stopped_for += (rebuild_id,)
                index = self.rng.randrange(1, 5) if unit.cluster is not None else 0
                # Older clusters have had more elections.
                term = 1 + len(self.clusters) - unit.cluster.cluster_id if unit.cluster else 0
                if unit.cluster is not None and unit.member_id in unit.cluster.members:
                    term += unit.cluster.forced_starts
                unit.position = LogPosition(term, index)
            case ForceAlone():
                self._force_alone(unit)
            case GiveUpRestore(restore_id, _):
                if unit.has_swapped:
                    self._swap_restored(unit, restore_id)
                else:
                    unit.restore_state = RestorePhase.FAILED
            case SwapRestored(restore_id):
                self._swap_restored(unit, restore_id)
            case EndLostRestore():
                self._end_lost_restore(unit)
        del facts

    def _force_alone(self, unit: Unit) -> None:
        """Go on alone: all others are off the list, and may never be a majority again."""
        assert unit.cluster is not None
        data = self.read_engine(unit, self.app.claim.token if self.app.claim else "").data
        assert data is DataState.OURS, f"{unit.name} is forced on another cluster's data"
        for other in self.present:
            assert not other.is_running, f"{other.name} runs while {unit.name} is forced"
        member = unit.cluster.members.get(unit.member_id)
        if member is None:
            unit.rebuild_state, unit.stopped_for = RebuildPhase.FAILED, ()
            return
        unit.cluster.removed |= set(unit.cluster.members) - {unit.member_id}
        unit.cluster.members = {unit.member_id: member}
        unit.cluster.forced_starts += 1
        member.is_learner, member.is_running = False, True
        unit.started_with = self.describe_wanted(unit, self.app)
        self._listen(unit)
        unit.rebuild_state = RebuildPhase.REBUILT

    def _swap_restored(self, unit: Unit, restore_id: str) -> None:
        """Start a cluster of one on the restored data, or put the former data back."""
        order = unit.restore
        if order is None or order.restore_id != restore_id:
            return
        if unit.has_swapped:
            unit.restore_state = RestorePhase.RESTORED
        if unit.restore_state is not RestorePhase.READY:
            return
        self._stop_engine(unit)
        if self.faults and self.rng.random() < 0.2:
            unit.restore_state = RestorePhase.FAILED
            return
        for other in self.present:
            assert not other.is_running, f"{other.name} runs during the swap"
        former = unit.replaces
        cluster = Cluster(cluster_id=len(self.clusters) + 1, writes=set(unit.snapshot))
        cluster.has_auth = unit.snapshot_has_auth
        if former is not None:
            cluster.replaced = (former.writes | former.replaced) - unit.snapshot
        self.clusters.append(cluster)
        unit.cluster, unit.data_token = cluster, order.token
        unit.member_id = cluster.found(name_member(unit.name), unit.peer_url)
        unit.founded_token = order.token
        unit.started_with = self.describe_wanted(unit, self.app)
        self._listen(unit)
        if is_large(order):
            unit.restore_state = RestorePhase.SWAPPED
            raise Retry("restoring: the restored data is still being read")
        unit.restore_state = RestorePhase.RESTORED

    def _end_lost_restore(self, unit: Unit) -> None:
        unit.data_token = unit.founded_token = unit.restored_from
        unit.restore_state = RestorePhase.RESTORED
        for other in self.present:
            is_alike = other.cluster is not None and other.data_token == unit.data_token
            assert not is_alike or other.cluster is unit.cluster, "two clusters have one token"

    def _reach_cluster(self, unit: Unit) -> Cluster | None:
        doors = [unit, *(self.units[peer.unit] for peer in self._read_peers(unit))]
        doors += [self.units[name] for name in unit.doors]
        return next((door.cluster for door in doors if door.is_running), None)

    @staticmethod
    def _need(cluster: Cluster | None) -> Cluster:
        if cluster is None:
            raise Retry("no member answers")
        return cluster

    def _found(self, unit: Unit, token: str) -> None:
        cluster = Cluster(cluster_id=len(self.clusters) + 1)
        self.clusters.append(cluster)
        self.foundings += 1
        assert self.foundings == 1, "the cluster is founded once"
        unit.cluster, unit.data_token = cluster, token
        unit.member_id = cluster.found(name_member(unit.name), unit.peer_url)
        unit.founded_token = token
        unit.started_with = self.describe_wanted(unit, self.app)
        self._listen(unit)

    def _start_joiner(self, unit: Unit, cluster: Cluster) -> None:
        mine = [m for m in cluster.members.values() if m.peer_url == unit.peer_url]
        if not mine:
            raise Retry("the member list does not show this unit yet")
        assert not mine[0].name, "a member that has run never starts on empty data"
        unit.cluster, unit.member_id = cluster, mine[0].member_id
        unit.data_token = self.app.claim.token if self.app.claim else ""
        named = (member.peer_url for member in cluster.members.values() if member.name)
        unit.first_urls = frozenset((*named, unit.peer_url))
        self._start(unit)

    def _join(self, unit: Unit, member: Member) -> None:
        """A new engine asks where its first start says, and has to be reached where it is listed."""
        is_found = unit.peer_url == member.peer_url and not is_closed(member.peer_url)
        if not is_found or not self.list_reached(unit.first_urls):
            raise Retry("cannot join the cluster")
        member.name, unit.first_urls = name_member(unit.name), frozenset()

    def _start(self, unit: Unit) -> None:
        assert unit.cluster is not None
        member = unit.cluster.members.get(unit.member_id)
        if member is None and unit.stopped_for:
            beside = [
                other.name for other in self.present if other.rebuild_state is RebuildPhase.REBUILT
            ]
            assert not beside, f"{unit.name} starts with its former members, beside {beside}"
        if member is not None:
            if not member.name:
                self._join(unit, member)
            member.is_running = True
            unit.started_with = self.describe_wanted(unit, self.app)
            self._listen(unit)

    def _listen(self, unit: Unit) -> None:
        """A restarted engine listens where it is to be, and where it was announced."""
        unit.stopped_for = ()
        member = unit.cluster.members.get(unit.member_id) if unit.cluster else None
        if member is not None and unit.cluster is not None:
            for other in (member,) if member.is_learner else unit.cluster.members.values():
                other.is_astray = False
            member.listens = frozenset((unit.peer_url, member.peer_url))
            member.has_tls = not unit.started_with.endswith(PLAIN)

    def _check_restart(self, unit: Unit) -> None:
        """No two voters may restart in hooks that overlap."""
        if not self._votes(unit):
            return
        also = [
            name
            for name, opened in self.open_hooks.items()
            if any(isinstance(step, RestartMember) for step in opened.plan.steps)
            and self._votes(self.units[name])
        ]
        assert not also, f"{unit.name} and {also} restart at once"

    @staticmethod
    def _votes(unit: Unit) -> bool:
        member = unit.cluster.members.get(unit.member_id) if unit.cluster else None
        return member is not None and not member.is_learner

    def _check_removal(self, unit: Unit, cluster: Cluster, member_id: MemberId) -> None:
        member = cluster.members.get(member_id)
        if member is None or not member.name:
            return
        staying = {name_member(other.name) for other in self.staying}
        is_own = member.name == name_member(unit.name)
        assert is_own or member.name not in staying, f"{member.name} is removed though it stays"

    # --- leaving ---

    def _leave(self, unit: Unit, opened: OpenHook) -> bool | None:
        """Take one look on the way out; return how the hook ends, `None` while it waits."""
        facts = self.read_facts(unit, opened)
        decision = self.rules.decide_leave(facts)
        if decision.farewell is Farewell.STOP or self._try_leaving(unit, decision):
            self._stop_engine(unit)
            return True
        opened.tries = opened.tries + 1 if decision.farewell is opened.farewell else 1
        opened.farewell = decision.farewell
        if decision.farewell is Farewell.TAKE_PART:
            unit.wake_at_s = self.now_s + 1
            return False
        if decision.farewell is Farewell.START and unit.cluster is not None:
            member = unit.cluster.members.get(unit.member_id)
            if member is not None:
                member.is_running = True
        if opened.tries < decision.tries:
            self.now_s += 1
            self._apply_ghost_rule(unit, facts)
            return None
        if decision.farewell is Farewell.ABANDON:
            self._stop_engine(unit)
            unit.has_left = True
            return True
        return False

    def _apply_ghost_rule(self, unit: Unit, facts: Facts) -> None:
        if facts.view is None:
            return
        step, unit.absences = decide_ghosts(facts, facts.view)
        if step is not None:
            try:
                self._execute(unit, step, facts)
            except Retry:
                return

    def _try_leaving(self, unit: Unit, decision: LeaveDecision) -> bool:
        if decision.farewell is not Farewell.LEAVE or not decision.helpers:
            return False
        cluster = unit.cluster or self._reach_cluster(unit)
        if cluster is None:
            return False
        try:
            cluster.remove(decision.member_id)
        except Retry:
            return False
        lists = {
            m.peer_url: frozenset(cluster.members) if m.is_running else None
            for m in cluster.members.values()
            if not m.is_learner
        }
        if not is_removal_known(lists, decision.member_id):
            return False
        unit.has_left = True
        return True
