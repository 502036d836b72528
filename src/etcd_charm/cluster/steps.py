"""Steps: the actions that a plan consists of."""

import enum

from etcd_charm.cluster.conditions import Condition
from etcd_charm.cluster.damage import AccessRepair, Damage
from etcd_charm.cluster.facts import Access, Claim, MemberId, Refresh, Rotation, Turn, UnitName
from etcd_charm.cluster.identity import KnownMember
from etcd_charm.cluster.operations.rebuild.state import Rebuild, RebuildFailure
from etcdwire.data_classes import frozen


@frozen
class FoundCluster:
    """Start the first member of a new cluster on an empty data directory."""

    token: str


@frozen
class AddLearner:
    """Enter this unit into the member list, without a vote."""

    peer_url: str


@frozen
class StartJoiner:
    """Start a member that the list shows and that never ran: empty data, existing cluster."""


@frozen
class StartMember:
    """Start the engine on the data that it has."""


@frozen
class RestartMember:
    """Restart the running engine with the wanted configuration, handing leadership over first."""

    wanted: str


@frozen
class UpgradeMember:
    """Test the staged engine and change to it; if it fails, keep the present one and note why."""

    attempt: int
    is_checked: bool
    """Test it on a scratch directory first."""
    must_serve: bool
    """Check it through the client port too, which needs a quorum."""


@frozen
class StopMember:
    """Stop the engine cleanly."""

    keeps_manual_stop: bool = False
    """A person has stopped it already, and it stays stopped for as long as that lasts."""


@frozen
class Promote:
    """Give a learner its vote, as soon as it has caught up; wait for that no longer than said."""

    member_id: MemberId
    wait_s: int


@frozen
class HandOver:
    """Give Raft leadership to another member."""

    member_id: MemberId


@frozen
class RemoveMember:
    """Take a member off the list."""

    member_id: MemberId
    reason: str


@frozen
class UpdateMember:
    """Tell the cluster this member's new peer address."""

    member_id: MemberId
    peer_url: str


@frozen
class SetDataAside:
    """Move the data directory out of the way."""

    reason: str
    is_repair: bool = False
    """Only such copies are ever deleted, after a later repair has been verified."""


@frozen
class BeginRepair:
    """Stop a member that is to be replaced, and count the repair."""

    member_id: MemberId
    damage: Damage


@frozen
class FinishRepair:
    """Verify the new member's data, and delete the copies that earlier repairs set aside."""


@frozen
class SwapRestored:
    """Put the restored data in the place of the present, and start it as a cluster of one."""

    restore_id: str


@frozen
class GiveUpRestore:
    """Keep the present data, unless the restored data has taken its place already."""

    restore_id: str
    reason: str


@frozen
class EndLostRestore:
    """Make whichever data a restore has left in place the application's; Juju has no record of it."""


@frozen
class DropFormerCopy:
    """Delete what a move to other storage left behind, now that the member is healthy there."""


@frozen
class StopForRebuild:
    """Stop the engine and note where its log ends."""

    rebuild_id: str
    keeps_manual_stop: bool = False
    """See `StopMember`."""


@frozen
class ForceAlone:
    """Start the engine once as the only member of its cluster."""

    rebuild_id: str


@frozen
class KeepAccess:
    """Make users, roles and the switch of v3 auth what they should be."""

    access: Access


@frozen
class CompactHistory:
    """Discard the history before a revision, ahead of the configured retention."""

    revision: int
    in_use_bytes: int
    """The fullest member's size now, by which the next decision judges the effect."""


@frozen
class Defragment:
    """Return one member's free pages to its disk."""

    member_id: MemberId


@frozen
class DisarmNoSpace:
    """Let the cluster accept writes again."""


@frozen
class CreateAccount:
    """Create the engine's lost user, by which the charm recognises the member's ports."""


@frozen
class RelinkStorage:
    """Use this member's storage, which has come back at another mount point."""

    home: str


@frozen
class RewriteState:
    """Rewrite a lost state file. The member's settings stay unknown, so it restarts in its turn."""

    home: str
    member: KnownMember


@frozen
class RewriteToken:
    """Rewrite the token file beside data that has this cluster's ID."""

    home: str
    token: str


@frozen
class RecordIssued:
    """Publish the client certificates of an action that was cut short."""

    issued: str


Recovery = CreateAccount | RelinkStorage | RewriteState | RewriteToken
Step = (
    Recovery
    | FoundCluster
    | AddLearner
    | StartJoiner
    | StartMember
    | RestartMember
    | UpgradeMember
    | StopMember
    | Promote
    | HandOver
    | RemoveMember
    | UpdateMember
    | SetDataAside
    | BeginRepair
    | FinishRepair
    | SwapRestored
    | GiveUpRestore
    | EndLostRestore
    | DropFormerCopy
    | StopForRebuild
    | ForceAlone
    | KeepAccess
    | CompactHistory
    | Defragment
    | DisarmNoSpace
)

MEMBERSHIP_STEPS = (AddLearner, Promote, RemoveMember, UpdateMember)
"""At most one of these per hook: the next decision must see what the last one did."""


class WokenBy(enum.Enum):
    """Who makes the next hook of a waiting unit happen."""

    TIMER = "a timer on this machine"
    PEER = "a databag of another unit"
    OPERATOR = "the operator"


@frozen
class Waiting:
    """Why nothing more can be done in this hook, and what ends the wait."""

    reason: str
    woken_by: WokenBy
    after_s: int = 0
    """For a timer: how long it runs."""


@frozen
class AppWrites:
    """What the Juju leader records for all units. `None` leaves a key as it is."""

    claim: Claim | None = None
    releases_claim: bool = False
    cluster_id: str | None = None
    turn: Turn | None = None
    leader: str | None = None
    """Said by a new leader, so that the former one gets a hook and corrects its status."""
    makes_authorities: bool = False
    replaces_claim: bool = False
    """A restored cluster is a new one: its token takes the place of the former."""
    ends_restore: bool = False
    restore_failure: str | None = None
    """Why a restore that ends did not happen."""
    rebuild: Rebuild | None = None
    """The rebuild under way, with its survivor."""
    ends_rebuild: bool = False
    rebuild_failure: RebuildFailure | None = None
    rebuilt: Rebuild | None = None
    """A rebuild that ends after its survivor was started alone."""
    rotation: Rotation | str | None = None
    """The next phase of a rotation; an empty text ends it."""
    refresh: Refresh | str | None = None
    """How far the rollout of an engine is; an empty text ends it."""
    access: str | None = None
    """Recorded only if the step about access succeeds."""
    access_repair: AccessRepair | None = None
    dead_units: frozenset[UnitName] | None = None
    round_trip_ms: int | None = None
    revision: int | None = None


@frozen
class Plan:
    """The outcome of a decision. Steps run in order and stop at the first that fails."""

    steps: tuple[Step, ...] = ()
    app: AppWrites = AppWrites()
    waiting: Waiting | None = None
    blocked: Condition | None = None
    restart_wanted: str = ""
    """For this unit's databag: the configuration it wants to restart with, empty if none."""
    turn_done: int = 0
    """For this unit's databag: the turn that it gives back once its steps have run."""
    absent_since_s: tuple[tuple[MemberId, int], ...] = ()
    """For this unit's own memory: see `Facts.absent_since_s`."""
