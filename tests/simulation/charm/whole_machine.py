"""The machine of one unit whose whole charm runs: the fake engine on the simulated clusters.

What `tests.unit.etcd_charm.fake_engine` answers from attributes comes from `Machines` here, so that
units share clusters, and a restore has its real consequences for the writes of clients.
"""

from __future__ import annotations

import errno
import json
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from etcd_charm.cluster.backups.jobs import Job
from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.disk import Disk
from etcd_charm.cluster.errors import NeedsOperator, Retry
from etcd_charm.cluster.facts import ClusterView, DataState, EngineFacts, MemberId
from etcd_charm.cluster.operations.restore.state import Phase as RestorePhase
from etcd_charm.cluster.operations.restore.state import Restore, RestoreFacts
from etcd_charm.cluster.steps import (
    GiveUpRestore,
    KeepAccess,
    RestartMember,
    Step,
    StopMember,
    SwapRestored,
)
from etcd_charm.reconcile.relations import bags
from etcd_charm.workload.backups import snapshots
from etcd_charm.workload.engines.interface import (
    REVISION_MARGIN,
    Prepared,
    Proof,
    RestoreOptions,
    RestoreReport,
    SnapshotFile,
    Wanted,
)
from etcd_charm.workload.machine.state import Values
from tests.kit.charm_facts import change_engine
from tests.simulation.charm.harm import check_harmless
from tests.unit.etcd_charm.fake_engine import FakeEngine, FakeStateStore

if TYPE_CHECKING:
    from tests.simulation.charm.actors import Unit
    from tests.simulation.charm.whole_model import WholeModel

DAY_S = 86_400
FATAL_LIMIT = 129 << 20
"""No member starts with so little memory."""
SCHEDULED = Job.SCHEDULED_SNAPSHOT.value
JOBS = tuple(job.value for job in Job)


class ActorStore(FakeStateStore):
    """Shares with the simulated machine what both know."""

    def __init__(self, model: WholeModel, actor: Unit) -> None:
        super().__init__()
        self._model, self._actor = model, actor

    def load(self) -> Values:
        return self.state | {"paused": self._actor.is_paused, "has_left": self._actor.has_left}

    def save(self, state: Values) -> None:
        if state["options"] != self.state["options"]:
            self._model.note_options()
        self._actor.is_paused, self._actor.has_left = state["paused"], state["has_left"]
        self.state = state


class WholeMachine(FakeEngine):
    """A machine in a `WholeModel`."""

    checks_target = True
    """Whether a restore looks at its target before anything stops. A mutant does not."""

    def __init__(self, model: WholeModel, actor: Unit, folder: Path) -> None:
        super().__init__(actor.name)
        self.model = model
        self.actor = actor
        self.store = ActorStore(model, actor)
        self.scratch = folder
        self.is_full = False
        """Whether the disk takes no files."""
        self.lacks_storage = False
        self.awaits_mount = False
        """Whether systemd starts the member as soon as its storage is back."""
        """Whether the file system of the data is not mounted."""
        self.no_quorum_since_s = 0
        self.is_failing = False
        """Whether systemd starts the member again and again."""
        self.restore_problem = ""
        self.ordered_s = 0
        """When the last restore was asked for."""
        self.restored_revision = 0
        """Where the data of that restore begins."""
        self.target: Path | None = None
        """Where the present data is archived when a restore replaces it."""

    def prepare(self, wanted: Wanted, storage: Path | None) -> Prepared:
        self._demand_room()
        former = self.prepared[-1].settings if self.prepared else None
        self.model.check_settings(wanted.settings, former)
        prepared = super().prepare(wanted, storage)
        self.actor.port = wanted.settings.peer_port
        self.actor.wanted = prepared.fingerprint
        self.model.settings = wanted.settings
        return prepared

    def _demand_room(self) -> None:
        if self.is_full:
            raise OSError(errno.ENOSPC, "No space left on device", "/etc/etcd/etcd.conf.yml")

    def inspect(self, token: str, storage: Path | None) -> EngineFacts:
        found = self.model.read_engine(self.actor, token)
        if self.lacks_storage and found.data is not DataState.NEW:
            found = change_engine(found, data=DataState.UNMOUNTED)
        disk = Disk(1 << 30, 0) if self.is_full else found.disk
        found = change_engine(found, no_quorum_since_s=self.no_quorum_since_s)
        if self.is_failing:
            found = change_engine(
                found,
                is_running=True,
                is_ready=False,
                is_crashing=True,
                start_progress="out of memory",
            )
        elif self._awaits_leader():
            found = change_engine(
                found, is_ready=False, start_progress="starting: waiting for a leader"
            )
        return change_engine(
            found, restore=replace(found.restore, problem=self.restore_problem), disk=disk
        )

    def _awaits_leader(self) -> bool:
        """Whether this member joins a cluster without a leader: it serves no client then."""
        cluster = self.actor.cluster
        own = cluster.members.get(self.actor.member_id) if cluster else None
        is_joining = own is not None and own.is_learner and own.is_running
        return is_joining and cluster is not None and not cluster.has_quorum()

    def probe_cluster(self, own_url: str, peers: Mapping[str, MemberId]) -> ClusterView | None:
        """Ask the own member, those that others show, and those that were there before."""
        doors = [self.actor] if own_url and self.actor.is_running else []
        doors += [unit for unit in self.model.present if unit.client_url in peers]
        doors += [self.model.units[name] for name in self.actor.doors]
        for door in doors:
            is_open = door.is_running and self.model.can_ask(self.actor, door)
            if is_open and door.cluster is not None and door.cluster.lets_in():
                view = self._hide_refused(door.cluster.view())
                if self._awaits_leader():
                    silent = (replace(one, is_reachable=False) for one in view.learners)
                    view = replace(view, members=(*view.voters, *silent))
                since_s = self.no_quorum_since_s or self.model.now_s
                self.no_quorum_since_s = 0 if view.has_quorum else since_s
                if view.has_quorum:
                    names = {member.name for member in view.members}
                    present = (unit.name for unit in self.model.present)
                    self.actor.doors = [n for n in present if n.replace("/", "") in names]
                return view
        return None

    def _hide_refused(self, view: ClusterView) -> ClusterView:
        """A member with which no handshake succeeds takes connections, and does not answer."""
        running = (unit for unit in self.model.present if unit.is_running)
        refused = {unit.member_id for unit in running if not self.model.can_ask(self.actor, unit)}
        members = tuple(
            replace(one, is_reachable=False, is_slow=True) if one.member_id in refused else one
            for one in view.members
        )
        return replace(view, members=members)

    def execute(self, step: Step, view: ClusterView | None) -> None:
        self.steps.append(step)
        check_harmless(
            self.actor, step, bags.decode_claim(self.model.app_bag), self.model.clusters
        )
        match step:
            case StopMember():
                self.awaits_mount = False
            case KeepAccess(access):
                self.model.keep_users(self.actor, access)
            case RestartMember():
                self.model.check_spared(self.actor, is_leaving=False)
                self._take_timeout()
                if self.prepared[-1].settings.memory_limit_bytes == FATAL_LIMIT:
                    self.model.carry_out(self.actor, step)
                    self.model.stop(self.actor)
                    self.is_failing = True
                    raise Retry("the engine is restarting")
                if self.is_failing:
                    self.is_failing = False
                    self.model.start(self.actor)
            case GiveUpRestore(restore_id, reason) if not self.actor.has_swapped:
                self._give_up(restore_id, reason)
                return
            case SwapRestored():
                self.model.check_age(self.actor, self.ordered_s)
                self._archive_present()
                if self.actor.restore_state is RestorePhase.FAILED:
                    return
                with self.model.check_revisions(self.restored_revision):
                    self.model.carry_out(self.actor, step)
                return
        self.model.carry_out(self.actor, step)

    def _take_timeout(self) -> None:
        self.no_quorum_since_s = 0
        cluster = self.actor.cluster
        if cluster is not None and (member := cluster.members.get(self.actor.member_id)):
            member.election_ms = self.prepared[-1].settings.election_ms

    def _archive_present(self) -> None:
        """Fail as the machine does where the archive of the former data cannot be written."""
        if self.target is None or self.actor.restore_state is not RestorePhase.READY:
            return
        self.model.stop(self.actor)
        if self.target.is_file():
            if not self.checks_target:
                raise FileExistsError(17, "File exists", str(self.target))
            self._give_up(self.actor.restore.restore_id if self.actor.restore else "", "no room")

    def _give_up(self, restore_id: str, reason: str) -> None:
        order = self.actor.restore
        if order is None or order.restore_id != restore_id:
            return
        if self.actor.restore_state is RestorePhase.READY:
            self.actor.restore_state, self.restore_problem = RestorePhase.FAILED, reason

    # --- what actions ask for ---

    def transfer_leadership(self, own_url: str, transferee: MemberId) -> None:
        """The model's leader is whoever answers."""

    def remove_member(self, urls: Sequence[str], leaver: MemberId) -> None:
        cluster = self.model.reach(self.actor)
        if cluster is None:
            raise Retry("no member answers")
        if leaver == self.actor.member_id:
            self.model.check_spared(self.actor, is_leaving=True)
        cluster.remove(leaver)

    def list_reachable(self, urls: Sequence[str]) -> frozenset[str]:
        return self.model.list_reached(urls)

    def list_full(self, view: ClusterView) -> frozenset[str]:
        return self.model.list_full()

    def read_member_lists(self, urls: Sequence[str]) -> Mapping[str, frozenset[MemberId] | None]:
        cluster = self.model.reach(self.actor)
        return {url: frozenset(cluster.members) if cluster else None for url in urls}

    def lose_storage(self) -> None:
        self.lacks_storage = True
        self.awaits_mount |= self.actor.is_running
        self.model.stop(self.actor)

    def mount_storage(self) -> None:
        if self.awaits_mount:
            with suppress(Retry):
                self.start()
        self.lacks_storage = self.awaits_mount = False

    def stop(self) -> None:
        self.awaits_mount = False
        self.model.stop(self.actor)

    def start(self) -> None:
        self.model.start(self.actor)

    def set_role(self, urls: Sequence[str], name: str, role: str) -> None:
        if role not in ("all-keys", "readers"):
            raise Retry(f"role {role} is not found")
        self.model.roles[name] = {role}

    def list_users(self, urls: Sequence[str]) -> list[str]:
        return sorted(self.model.roles)

    def read_roles(self, urls: Sequence[str], names: Collection[str]) -> dict[str, list[str]]:
        return {name: sorted(roles) for name, roles in self.model.roles.items() if name in names}

    def sleep(self, seconds: float) -> None:
        self.model.pass_time(self.actor, seconds)

    def save_snapshot(self, url: str, target: Path, second: int) -> SnapshotFile:
        snapshots.demand_folder(target)
        self._demand_room()
        cluster = self.model.reach(self.actor)
        if cluster is None:
            raise Retry("no snapshot: no member answers")
        host = url.partition("//")[2].rpartition(":")[0]
        (source,) = (unit for unit in self.model.present if f"//{host}:" in unit.client_url)
        self.model.check_caught_up(source)
        path = self.scratch / f"snapshot-{self.model.hooks_run}.db"
        path.write_text(json.dumps(sorted(cluster.writes)))
        return SnapshotFile(path, "ab" * 32, path.stat().st_size)

    def find_scheduled(self, unit: str, calendar: str, after_s: int) -> int | None:
        """Every calendar is `daily` here, and was made when the story began."""
        return (after_s // DAY_S + 1) * DAY_S

    def start_job(self, unit: str, job: Job) -> None:
        due = self.model.agents[self.actor.name].due
        if job.value not in due:
            due.append(job.value)

    def verify_snapshot(self, wanted: Wanted, storage: Path | None, source: Path) -> Proof:
        read_writes(source)
        self.prepare(wanted, storage)
        return Proof(12)

    def prepare_restore(
        self, wanted: Wanted, storage: Path | None, options: RestoreOptions
    ) -> RestoreReport:
        if options.keeps_backup and self.checks_target:
            snapshots.demand_folder(options.target)
        kept = read_writes(options.source)
        self.prepare(wanted, storage)
        actor = self.actor
        actor.restore = Restore(options.restore_id, actor.name, options.token)
        actor.restore_state, self.restore_problem = RestorePhase.READY, ""
        # A restorer that is joining again has no data of its own.
        ours = (unit.cluster for unit in self.model.present if unit.data_token == wanted.token)
        actor.snapshot, actor.replaces = kept, actor.cluster or next(filter(None, ours), None)
        actor.restored_from, self.ordered_s = wanted.token, self.model.now_s
        actor.snapshot_has_auth = True
        self.target = options.target if options.keeps_backup else None
        self.restored.append(options)
        self.restored_revision = max(options.seen_revision, len(kept)) + REVISION_MARGIN
        return RestoreReport(self.read_restore().progress, revision=self.restored_revision)

    def read_restore(self) -> RestoreReport:
        order = self.actor.restore
        restore_id = order.restore_id if order else ""
        return RestoreReport(
            RestoreFacts(restore_id, self.actor.restore_state, self.restore_problem)
        )


def read_writes(source: Path) -> frozenset[int]:
    """Return what a snapshot holds.

    Raises:
        NeedsOperator: it is damaged.
    """
    try:
        return frozenset(json.loads(source.read_text()))
    except ValueError as error:
        raise NeedsOperator(
            Code.BACKUP_FAILING, f"{source} is damaged or incomplete: {error}"
        ) from error
