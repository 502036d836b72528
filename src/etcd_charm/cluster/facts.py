"""Facts: everything that a hook bases its decisions on.

The engine's member list is the truth about membership. The peer relation carries only what a
member list cannot say: where a unit that is not a member yet can be found, who may found the
cluster, and whose turn it is to restart.
"""

import enum
from collections.abc import Collection, Mapping
from dataclasses import field, replace
from typing import NewType

from etcd_charm.cluster.backups.records import BackupFacts, SnapshotRecord
from etcd_charm.cluster.clients import AuthHistory, ClientFacts, UserSpec
from etcd_charm.cluster.conditions import Condition
from etcd_charm.cluster.damage import AccessRepair
from etcd_charm.cluster.disk import Disk
from etcd_charm.cluster.machine_facts import (
    BuildFacts,
    CertificateFacts,
    Counters,
    MembershipFacts,
    ProcessFacts,
    StorageFacts,
)
from etcd_charm.cluster.manual_work import ManualWork
from etcd_charm.cluster.names import UnitName as UnitName  # noqa: PLC0414 - part of every fact
from etcd_charm.cluster.notices import ClusterIdChange, Notices
from etcd_charm.cluster.operations.rebuild.state import (
    Rebuild,
    RebuildFacts,
    RebuildFailure,
    RebuildStep,
)
from etcd_charm.cluster.operations.restore.state import Restore, RestoreFacts, RestoreStep
from etcd_charm.cluster.operations.tables import Operation, Work
from etcd_charm.cluster.operations.trial.state import Upgrade
from etcd_charm.cluster.settings import Problem, Settings
from etcd_charm.cluster.urls import host_of
from etcd_charm.cluster.usage import Usage
from etcdwire.data_classes import frozen

MemberId = NewType("MemberId", int)
"""A member as the engine names it: 64 bits, written as hexadecimal everywhere outside."""

NO_MEMBER = MemberId(0)
"""The engine never hands out zero."""


def name_member(unit: UnitName) -> str:
    """Return the member name of a unit: its name without the slash, `etcd0`."""
    return unit.replace("/", "")


def number_of(unit: UnitName) -> int:
    """Return the number of a unit, so that `etcd/10` sorts after `etcd/2`."""
    return int(unit.rpartition("/")[2])


@frozen
class Claim:
    """The right to found the cluster: one unit, once. The token becomes the cluster token."""

    unit: UnitName
    token: str
    engine: str = "raftkv"
    """Data of one engine is nothing to the other, so the founder's choice binds all."""


@frozen
class Rotation:
    """An authority that is being replaced."""

    rotation_id: str
    plane: str
    phase: str


@frozen
class Rotated:
    """The last authority that was replaced."""

    plane: str
    ended_s: int


@frozen
class Access:
    """Users, roles, and whether they count."""

    is_enabled: bool
    users: tuple[UserSpec, ...]
    gone: tuple[str, ...] = ()
    """Users that are to be deleted: their certificates were revoked."""
    adds_issued: bool = True
    """Create every missing user of a certificate that is not known to be locked out."""


@frozen
class Turn:
    """The right to restart: one unit at a time. The number identifies the turn."""

    unit: UnitName
    number: int


@frozen
class Refresh:
    """The rollout of a build, as the Juju leader records it."""

    build: str
    unit: UnitName = UnitName("")
    """The unit that upgrades next, or did last."""
    begun: int = 0
    """How many units have been let upgrade."""
    resumed: int = 0
    """That number when an operator last ended a pause."""
    attempt: int = 0
    """Grows when an operator asks for another try. Earlier failures then count no more."""
    skips_checks: bool = False


@frozen
class PeerUnit:
    """Another unit of this application, as its databag shows it."""

    unit: UnitName
    peer_url: str = ""
    client_url: str = ""
    member_id: MemberId = NO_MEMBER
    restart_wanted: str = ""
    turn_done: int = 0
    """The last turn that this unit has given back."""
    server_authorities: str = ""
    """PEM of the related authorities whose certificate this unit serves with, or is about to."""
    server_trust: frozenset[str] = frozenset()
    """Fingerprints of the authorities by which this unit knows servers, and has sent to consumers."""
    applications_address: str = ""
    """Where applications on `etcd-client` reach this unit, if that is another address."""
    public_address: str = ""
    client_trust: frozenset[str] = frozenset()
    """Fingerprints of the certificates of `etcd-client` that this unit's engine lets in."""
    round_trip_ms: int = 0
    zone: str = ""
    """The availability zone of its machine."""
    rotation_step: str = ""
    rebuild_step: RebuildStep | None = None
    restore_step: RestoreStep | None = None
    restore_problem: str = ""
    has_bad_disk: bool = False
    """Whether the disk of its data takes no more: it is full, or read-only."""
    is_paused: bool | None = None
    """`None` for a unit of an earlier charm, which does not say."""
    repaired_s: int = 0
    notices: Notices = field(default_factory=dict)
    has_low_disk: bool = False
    lacks_room_for_copy: bool = False
    has_not_started: bool = False
    """Its member tries to start with the present files, and has not come to answer."""
    is_crashing: bool = False
    """See `ProcessFacts`."""
    internal_error: str = ""
    """See `ProcessFacts`."""
    upgrade: Upgrade = Upgrade()
    """Empty for a unit of an earlier charm."""
    has_unlisted_data: bool = False
    """It has data of the cluster that came with its storage, and no id of a member to show yet."""
    reached: frozenset[str] = frozenset()
    """The URLs to which other members are about to move, and that take its connections."""
    quorum_asked_s: int = 0
    quorum_answers: Mapping[str, int] = field(default_factory=dict)
    """Its question whether a quorum exists, and the questions of others that it confirms: `isolation`."""
    stopped_by_hand_s: int = 0
    """When a person stopped its member or last changed the data, by its own clock: see `dead`."""


class DataState(enum.Enum):
    """What the data directory of this unit holds."""

    NEW = "new"
    """Nothing: no member ever ran on it."""
    OURS = "ours"
    """A member of this application's cluster."""
    FOREIGN = "foreign"
    """A member of another cluster: storage that came from elsewhere."""
    UNKNOWN = "unknown"
    """A member, and no token to compare its mark with. It may be the only copy of our data."""
    DETACHED = "detached"
    """The storage under it was taken away from a living unit."""
    UNMOUNTED = "unmounted"
    """The directory is there and what was mounted on it is not."""
    DAMAGED = "damaged"
    """A member of this cluster that cannot use its data: see `StorageFacts.damage`."""


@frozen
class EngineFacts:
    """The engine on this machine: what most decisions read, then the parts that a few do."""

    is_running: bool = False
    is_paused: bool = False
    """An operator has stopped it and wants it to stay stopped."""
    data: DataState = DataState.NEW
    client_url: str = ""
    """Where the running engine listens: the options may have changed since it was started."""
    started_with: str = ""
    """Fingerprint of the configuration that the running engine was started with."""
    notices: Notices = field(default_factory=dict)

    manual: ManualWork = ManualWork()
    disk: Disk = Disk()
    usage: Usage = Usage()
    process: ProcessFacts = ProcessFacts()
    storage: StorageFacts = StorageFacts()
    membership: MembershipFacts = MembershipFacts()
    certificates: CertificateFacts = CertificateFacts()
    build: BuildFacts = BuildFacts()
    counters: Counters = Counters()
    upgrade: Upgrade = Upgrade()
    restore: RestoreFacts = RestoreFacts()
    rebuild: RebuildFacts = RebuildFacts()


@frozen
class MemberView:
    """One line of the member list, and whether that member answered a moment ago."""

    member_id: MemberId
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...] = ()
    is_learner: bool = False
    is_reachable: bool = False
    is_slow: bool = False
    """It takes connections and has not answered: its machine is busy, or its process hangs."""
    has_untimely_certificate: bool = False
    """The handshake failed because a certificate has expired, or is not valid yet."""
    applied_index: int = 0
    """How far it has applied the log: the most caught-up member is the best heir."""
    db_size_bytes: int = 0
    db_in_use_bytes: int = 0
    is_full: bool = False
    """It has no room to write, so it may answer and yet be of no use to a quorum."""
    is_cut_off: bool = False
    """It answers, and cannot read through a quorum while another member can: it may lack writes."""
    is_unsound: bool = False
    """It says that its log sync has stalled. It may still serve reads. etcd never says so."""

    @property
    def takes_part(self) -> bool:
        """Whether it answers and keeps up with the others. Lack of room is judged by itself."""
        return self.is_reachable and (self.is_full or not self.is_cut_off)

    @property
    def is_sound(self) -> bool:
        """Whether a quorum can count on it while another member is stopped or removed."""
        return self.takes_part and not self.is_unsound


@frozen
class StandbyView:
    """A cluster that takes no writes: it follows another one, or another one took over."""

    phase: str
    """copying, following, handing-over or retired."""
    other: str
    """A URL of the other cluster."""
    behind: int = 0
    """Revisions that are missing."""
    lag_ms: int = 0
    problem: str = ""
    """Why nothing is followed at the moment."""
    has_auth: bool = False
    """Whether users count: they are those of the other cluster."""


@frozen
class ClusterView:
    """The cluster as a member reported it within this hook."""

    cluster_id: int
    members: tuple[MemberView, ...]
    leader_id: MemberId = NO_MEMBER
    has_quorum: bool = False
    """The list was read through a quorum: it is current, and changes are possible."""
    version: str = ""
    """The lowest API version among the members that answered."""
    alarms: tuple[str, ...] = ()
    """Raised alarms, such as `NOSPACE at etcd0`."""
    is_fenced: bool = False
    """It is an etcd whose writes a standby has stopped by an alarm, to take over."""
    round_trip_ms: int = 0
    """The slowest round trip from this unit to another member."""
    standby: StandbyView | None = None
    follow_problem: str = ""
    """Why a cluster that is told to follow another one takes writes of its own."""
    is_promoted: bool = False
    """It took over from another cluster, and follows none any more."""
    is_empty: bool = False
    """It has never had a key, so it may become a standby."""
    revision: int = 0
    """The highest among the members that answered."""
    foreign_urls: frozenset[str] = frozenset()
    """Client URLs of lost members at which another cluster answers."""
    rival_urls: frozenset[str] = frozenset()
    """Client URLs whose members have another cluster ID, or a quorum of their own."""
    term: int = 0

    @property
    def is_being_filled(self) -> bool:
        """Whether this is a standby without a whole copy: it tells readers to try again later."""
        return self.standby is not None and self.standby.phase == "copying"

    @property
    def voters(self) -> tuple[MemberView, ...]:
        """The members that count for the quorum."""
        return tuple(member for member in self.members if not member.is_learner)

    @property
    def learners(self) -> tuple[MemberView, ...]:
        """The members that catch up and do not vote yet."""
        return tuple(member for member in self.members if member.is_learner)

    def mark_full(self, names: Collection[str]) -> "ClusterView":
        """Return the view in which these members have no room to write, and all others have."""
        members = tuple(replace(one, is_full=one.name in names) for one in self.members)
        return replace(self, members=members)

    def find_transferee(self) -> MemberView | None:
        """Return who is best to lead next: with room to write, and the most caught-up."""
        others = [v for v in self.voters if v.takes_part and v.member_id != self.leader_id]
        return max(
            others,
            key=lambda v: (not v.is_full, v.is_sound, v.applied_index, v.name),
            default=None,
        )

    def list_full_without(self, own: MemberView, *, is_leaving: bool) -> tuple[str, ...]:
        """Return the members without room, if their lack would stop writes while this one is away.

        A member that has no room itself is never needed: it may be on its way to a larger disk.
        """
        needed = () if own.is_full else self._list_needed(own, is_leaving=is_leaving)
        return tuple(sorted(voter.name for voter in needed if voter.is_full))

    def list_unsound_without(self, own: MemberView) -> tuple[str, ...]:
        """Return the unsound members, if writes would wait for them while this one restarts.

        An unsound member is never needed itself. So all members restart if all disks are slow.
        """
        needed = () if own.is_unsound else self._list_needed(own, is_leaving=False)
        return tuple(sorted(voter.name for voter in needed if voter.is_unsound))

    def _list_needed(self, own: MemberView, *, is_leaving: bool) -> tuple[MemberView, ...]:
        """Return the other voters, unless those that can write are a majority without this one."""
        others = tuple(voter for voter in self.voters if voter.member_id != own.member_id)
        able = sum(voter.is_sound and not voter.is_full for voter in others)
        is_spare = own.is_learner or able > len(others if is_leaving else self.voters) // 2
        return () if is_spare else others

    def find(self, unit: UnitName, peer_url: str) -> MemberView | None:
        """Return the member of a unit: by name, or by the host of its address while it never ran.

        The port may have been changed by an option since the member was entered.
        """
        name = name_member(unit)
        for member in self.members:
            if member.name == name:
                return member
        host = host_of(peer_url)
        for member in self.members:
            if not member.name and host in map(host_of, member.peer_urls):
                return member
        return None


@frozen
class AppRecord:
    """What Juju leaders have recorded for all units, in the application's databag."""

    claim: Claim | None = None
    """As committed before this hook began: a claim written by this very hook is not in it."""
    cluster_id: str = ""
    """Recorded by a leader once the cluster exists; from then on no unit bootstraps another."""
    cluster_id_change: ClusterIdChange | None = None
    leader: str = ""
    """The unit that last said it leads; a deposed leader gets no hook of its own from Juju."""
    restore: Restore | None = None
    restore_failure: str = ""
    """Why the last restore did not happen, until an operator asks for another."""
    revision: int = 0
    """Roughly the highest that a leader has seen, also in a cluster that was replaced since."""
    rebuild: Rebuild | None = None
    rebuild_failure: RebuildFailure | None = None
    rebuilt: Rebuild | None = None
    """The last one whose survivor was started alone."""
    rotation: Rotation | None = None
    rotated: Rotated | None = None
    snapshot: SnapshotRecord | None = None
    access: str = ""
    """What the leader last did about users and roles: see `access.describe_access`."""
    access_repair: AccessRepair | None = None
    last_roles: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """See `UserSpec.last_roles`."""
    auth_history: AuthHistory = field(default_factory=dict)
    created_users: frozenset[str] = frozenset()
    """See `UserSpec.was_created`."""
    dead_units: frozenset[UnitName] = frozenset()
    round_trip_ms: int = 0
    """The slowest round trip between two members, as recorded for all."""
    refresh: Refresh | None = None
    turn: Turn | None = None
    """The last turn that was granted, in use or given back."""


@frozen
class OwnRecord:
    """What this unit has published in earlier hooks. `PeerUnit` describes the fields."""

    member_id: MemberId = NO_MEMBER
    serving_url: str = ""
    is_paused: bool = False
    restore_step: RestoreStep | None = None
    rotation_step: str = ""
    client_trust: frozenset[str] = frozenset()
    turn_done: int = 0
    quorum_asked_s: int = 0
    stopped_by_hand_s: int = 0


@frozen
class ModelFacts:
    """What decisions take from the Juju model unchanged."""

    unit: UnitName
    settings: Settings
    problems: tuple[Problem, ...]
    """What is wrong with the options; the settings are then the last that were right."""
    is_leader: bool
    zone: str
    """The availability zone of this machine; empty where the cloud has none."""
    has_peer_relation: bool
    trust_awaited: tuple[UnitName, ...]
    """Units that must trust a new related authority before this one serves with its certificate."""
    peers: tuple[PeerUnit, ...]
    leavers: tuple[PeerUnit, ...]
    """Units on their way out that left the peer relation, but whose databag is still readable."""
    record: AppRecord
    shown: OwnRecord


@frozen
class Facts(ModelFacts):
    """Everything that one hook of one unit knows when it decides."""

    clients: ClientFacts = field(default_factory=ClientFacts)
    backups: BackupFacts = field(default_factory=BackupFacts)
    obstacle: Condition | None = None
    """An error that needs the operator, and keeps this hook from running any step."""
    clock_error: Condition | None = None
    provider_note: Condition | None = None
    """Why the TLS provider's certificate is not in use."""
    is_dying: bool = False
    units_alive: frozenset[UnitName] = frozenset()
    """Units in goal-state that are not dying, this one included unless it is dying."""
    units_known: frozenset[UnitName] = frozenset()
    """Units in goal-state, dying ones included."""
    units_in_maintenance: frozenset[UnitName] = frozenset()
    """Units whose status in goal-state is `maintenance`."""
    peer_url: str = ""
    client_url: str = ""
    has_authorities: bool = False
    """The certificate authorities of the charm are committed and readable here."""
    is_to_follow: bool = False
    """The option `follow` names another cluster."""
    engine: EngineFacts = field(default_factory=EngineFacts)
    wanted: str = ""
    """Fingerprint of the configuration that the next restart brings."""
    view: ClusterView | None = None
    reached: frozenset[str] = frozenset()
    """What this unit has just reached: see `PeerUnit.reached`."""
    untimely_urls: frozenset[str] = frozenset()
    """If no member answers: those whose handshakes failed for the dates of a certificate."""
    diverged: frozenset[MemberId] = frozenset()
    """The members whose data `check-consistency` found to differ from a majority's."""
    absent_since_s: tuple[tuple[MemberId, int], ...] = ()
    """When this unit first missed the units of these members in goal-state, seconds."""
    silent_since_s: Mapping[str, int] = field(default_factory=dict)
    """Since when the cluster has had no contact with the members of these units."""
    now_s: int = 0
    fresh_token: str = ""
    """Randomness for a claim, drawn outside."""

    @property
    def operation(self) -> Operation | None:
        """The restore or the rebuild that is under way."""
        order = self.record.restore or self.record.rebuild
        return order.operation if order else None

    def forbids(self, work: Work) -> bool:
        """Whether an operation under way rules out some work."""
        return self.operation is not None and work in self.operation.forbidden

    @property
    def member(self) -> MemberView | None:
        """This unit's own line of the member list."""
        return self.view.find(self.unit, self.peer_url) if self.view else None

    @property
    def other_voters(self) -> list[MemberView]:
        """The voters beside this unit's member."""
        return [voter for voter in self.view.voters if voter != self.member] if self.view else []

    @property
    def start_problem(self) -> str:
        """What this unit's engine says of its start, as long as its member does not answer."""
        return (
            "" if self.member and self.member.is_reachable else self.engine.process.start_progress
        )

    @property
    def silent_units(self) -> frozenset[UnitName]:
        """Units that have shown nothing yet: one of them may be a member."""
        shown = {peer.unit for peer in (*self.peers, *self.leavers) if peer.peer_url}
        return self.units_known - shown - {self.unit}

    @property
    def removed_as_dead(self) -> tuple[UnitName, ...]:
        """The units whose members the charm has removed as dead, and that have no new one yet."""
        listed = {member.name for member in self.view.members} if self.view else set()
        dead = self.record.dead_units & self.units_known
        return tuple(unit for unit in sorted(dead) if name_member(unit) not in listed)

    @property
    def bad_disks(self) -> tuple[UnitName, ...]:
        """The units whose members may answer, and have no room to write."""
        units = {peer.unit for peer in self.peers if peer.has_bad_disk} & self.units_alive
        own = {self.unit} if self.engine.disk.is_bad else set()
        return tuple(sorted(units | own, key=number_of))

    @property
    def internal_errors(self) -> dict[UnitName, str]:
        """The units whose members answer with internal errors, and what fails."""
        errors = {peer.unit: peer.internal_error for peer in self.peers}
        errors[self.unit] = self.engine.process.internal_error
        return {unit: errors[unit] for unit in sorted(self.units_alive) if errors.get(unit)}

    def list_full_after_leaving(self, member: MemberView) -> tuple[str, ...]:
        """Return the members without room, if their lack would stop writes once this one has left.

        The worst order counts: all other leavers with room go first. Of units that leave at once, the
        last one to be removed knows of all others, so no two of them rely on each other.
        """
        if self.view is None:
            return ()
        leaving = set(map(name_member, self.units_known - self.units_alive))
        rest = tuple(one for one in self.view.members if one.is_full or one.name not in leaving)
        return replace(self.view, members=rest).list_full_without(member, is_leaving=True)

    @property
    def has_unlisted_data(self) -> bool:
        """Whether this unit has the data of a member that has served, and sees no member of its own."""
        has_served = self.engine.data is DataState.OURS and not self.engine.membership.first_urls
        return has_served and self.member is None

    @property
    def data_holders(self) -> tuple[UnitName, ...]:
        """The other units that show a member, or its data. One that leaves may have the only copy."""
        shown = (*self.peers, *self.leavers)
        return tuple(peer.unit for peer in shown if peer.member_id or peer.has_unlisted_data)

    @property
    def has_shown_members(self) -> bool:
        """Whether there is such a unit."""
        return bool(self.data_holders)

    @property
    def has_lost_voters(self) -> bool:
        """Whether the units of all voters are gone: what is left here never was the whole data.

        A voter whose storage is back stays listed with its former name and address until there is a quorum.
        """
        if self.view is None or self.view.has_quorum or not self.view.voters:
            return False
        if self.has_unlisted_data or any(peer.has_unlisted_data for peer in self.peers):
            return False
        names = {name_member(unit) for unit in self.units_known}
        return not any(v.name in names or v.is_reachable for v in self.view.voters)

    @property
    def serving_url(self) -> str:
        """Where this unit's running engine is reached, else where it will be."""
        is_serving = self.engine.is_running and self.engine.client_url
        return self.engine.client_url if is_serving else self.client_url

    @property
    def is_cluster_known(self) -> bool:
        """Whether anything shows that this application's cluster exists already."""
        return bool(self.record.cluster_id or self.view or self.has_shown_members)
