"""The parts of `EngineFacts`, grouped by the decisions that read them."""

from etcd_charm.cluster.crashes import Kill
from etcd_charm.cluster.damage import Damage, Repairs
from etcd_charm.cluster.identity import Identity
from etcdwire.data_classes import frozen


@frozen
class ProcessFacts:
    """How the member's process fares. The guard and the status read this."""

    is_ready: bool = True
    """Whether it has served since it was started; without a quorum it cannot begin to."""
    is_crashing: bool = False
    """It ends again and again before it is ready."""
    crashing_since_s: int = 0
    crashes_s: tuple[int, ...] = ()
    """The times of its last crashes."""
    killed_by: Kill | None = None
    """What ended it the last time, unless it ended by itself."""
    is_stuck: bool = False
    """It has run for a minute, and is still not ready."""
    start_progress: str = ""
    """What an engine that is not ready yet says of its start."""
    internal_error: str = ""
    """The request that it answers with an internal error, and that error."""
    is_locked: bool = False
    """It serves plain http, and its data has auth on: it refuses the charm, and all without a password."""
    sandbox_problem: str = ""
    """Why the unit's services run without their sandbox."""
    no_quorum_since_s: int = 0
    """Since when every probe of this unit has found no quorum, after the member's last start; else 0."""


@frozen
class StorageFacts:
    """Whose data this is, and whether it is sound. Repairs and the guard read this."""

    is_homeless: bool = False
    """This machine has taken up no data yet: what there is came with its storage."""
    has_former_copy: bool = False
    """The data was moved to other storage, and the previous copy is still there."""
    identity: Identity | None = None
    damage: Damage | None = None
    repairs: Repairs = Repairs()


@frozen
class MembershipFacts:
    """What this machine knows of its place in the member list. Founding, moving and leaving read this."""

    founded_token: str = ""
    """Token of the cluster that was founded on this machine; survives the loss of the data."""
    first_urls: frozenset[str] = frozenset()
    """The peer URLs of all members as they were at its first start, until it has served."""
    has_lost_address: bool = False
    """It was started for an address that the machine no longer has."""
    is_listed_elsewhere: bool = False
    """The member list last had it at such an address."""
    has_left: bool = False
    """A teardown hook has let this unit go; later ones need not ask again."""


@frozen
class CertificateFacts:
    """The certificates that the member serves with. The status and what clients are told read this."""

    expires_in_days: int | None = None
    """When the first of them ends."""
    has_related_certificate: bool = False
    """Whether a related CA signed the server certificate that is in use."""
    server_names: frozenset[str] = frozenset()
    """The addresses and host names in that certificate."""


@frozen
class BuildFacts:
    """What only this unit needs to know of its engine. `Upgrade` is what it publishes."""

    etcd_version: str = ""
    """Of the etcd that would start or restart next; empty for raftkv, whose versions all mix."""
    compiled_failure: str = ""
    """Why the current build has the interpreted wheel, although a compiled one fits."""


@frozen
class Counters:
    """Readings that no decision uses. The hook records them, so that the next one can see a trend."""

    restarts: int = 0
    sync_counts: tuple[int, ...] = ()
    """The histogram of log syncs; empty if it has too few new ones for a percentile."""
    revision: int = 0
