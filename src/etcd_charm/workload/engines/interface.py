"""The interface of an engine: what `raftkv` and `etcd` have in common.

`Workload` is what `reconcile` sees. The real one is `executor.LocalWorkload`; tests use one fake.
Below it lies `Engine`: the little that raftkv and etcd do not have in common.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import field
from pathlib import Path
from typing import Protocol

from etcd_charm.cluster.backups.records import BackupSummary
from etcd_charm.cluster.conditions import Condition
from etcd_charm.cluster.facts import (
    Access,
    ClusterView,
    EngineFacts,
    LogPosition,
    MemberId,
    RestoreState,
)
from etcd_charm.cluster.interfaces.tls import ServerMaterial
from etcd_charm.cluster.settings import Option, Problem, Settings
from etcd_charm.cluster.steps import Step
from etcd_charm.workload.backups.interface import Backups
from etcd_charm.workload.certificates import KeyPair
from etcd_charm.workload.engines.builds import Builds
from etcdwire.data_classes import frozen
from kvclient import Client

REVISION_MARGIN = 10_000_000
"""What clients of the former cluster may have written since anybody last looked."""


@frozen
class Addresses:
    """Where this unit listens and how others reach it: one plane for peers, one for clients."""

    peer: str
    client: str
    peer_bind: str
    client_bind: str
    applications: str = ""
    """Where applications on `etcd-client` reach it, if their space has another address."""
    applications_bind: str = ""
    former: tuple[str, ...] = ()
    """Where it was reached before it moved: members and clients follow one after another."""
    former_peers: tuple[str, ...] = ()
    """Where members reached it, which may be where clients still do."""
    public: str = ""
    """Where clients outside the model reach it, if that is another address."""

    @property
    def served(self) -> tuple[str, ...]:
        """All addresses at which somebody reaches it."""
        return self.client, self.peer, self.applications, self.public, *self.former


@frozen
class Authorities:
    """The charm's own certificate authorities, from Juju secrets."""

    peer: KeyPair
    client: KeyPair
    server: KeyPair
    peer_trust: str = ""
    """What members trust: the peer authority, and during a rotation another one. Empty: it."""
    client_trust: str = ""
    server_trust: str = ""
    server_chain: str = ""
    """The server authority as its predecessor signed it, for clients that know only that one."""

    @property
    def peers_trust(self) -> str:
        """The bundle that members verify each other with."""
        return self.peer_trust or self.peer.certificate

    @property
    def clients_trust(self) -> str:
        """The bundle that members verify clients with."""
        return self.client_trust or self.client.certificate

    @property
    def servers_trust(self) -> str:
        """The bundle that clients verify members with, as far as the charm's own CA goes."""
        return self.server_trust or self.server.certificate


@frozen
class Followed:
    """The cluster that this one follows, and how it shows who it is: PEM texts."""

    endpoints: tuple[str, ...]
    ca: str = ""
    certificate: str = ""
    key: str = ""
    user: str = ""
    password: str = ""


@frozen
class Wanted:
    """All that the files of a unit are made from."""

    unit: str
    member_name: str
    token: str
    """Token of the cluster; empty while no unit may bootstrap it."""
    settings: Settings
    addresses: Addresses
    peer_url: str
    client_url: str
    authorities: Authorities
    related_server: ServerMaterial | None = None
    """The server certificate of a related authority, instead of one of our own."""
    revoked: tuple[int, ...] = ()
    """Serial numbers of client certificates that are not welcome any more."""
    former_requests: tuple[str, ...] = ()
    """Certificate requests that this unit shows, newest first."""
    wants_request: bool = False
    """An authority is related, so there has to be a request."""
    server_bundle: str = ""
    """What verifies the servers of all units, whichever authority signed them."""
    client_certificates: tuple[str, ...] = ()
    """Certificates of others that are let in, each for itself: PEM."""
    trusts_related: bool = True
    """All members' units trust the related authority: its certificate may be shown."""
    followed: Followed | None = None


@frozen
class Prepared:
    """What the files on disk amount to."""

    fingerprint: str
    """Changes whenever a running engine would have to be restarted to follow the files."""
    server_authority: str = ""
    """The related authority that signed the server certificate; empty for the charm's own."""
    requests: tuple[str, ...] = ()
    """Certificate requests for the related authority, newest first."""
    served: tuple[str, ...] = ()
    """The addresses that server certificates have to name."""
    flaw: str = ""
    """What is wrong with attached storage, which keeps the member from nothing else."""


@frozen
class SnapshotFile:
    """A snapshot that was written."""

    path: Path
    sha256: str
    size_bytes: int


@frozen
class Fingerprint:
    """What a member says of its data at one revision."""

    hash: int
    compact_revision: int
    revision: int = 0


@frozen
class Supplies:
    """What an engine may be installed from, and how to name the application in advice."""

    application: str
    files: Mapping[str, Path]
    """Attached resources by name; a placeholder is an empty file."""
    has_peers: bool = False
    """The application has other units, whether they are members at the moment or not."""
    certificates: tuple[tuple[str, str], ...] = ()
    """Those of related applications that the engine has to go on reading: whose each is, and PEM."""


@frozen
class RestoreOrder:
    """A database, and the one-member cluster that is to be made of it."""

    database: Path
    member_name: str
    peer_url: str
    token: str
    target: Path
    seen_revision: int | None = None
    """The highest one that is known, 0 for none; `None` leaves revisions as they are."""
    allows_rollback: bool = False
    """The operator accepts that revisions go back, where the engine cannot raise them."""

    def list_arguments(self, revision: int, *, can_bump: bool = True) -> list[str]:
        """Return the arguments that the tools of both engines take.

        ``revision``: the snapshot's. Clients have seen that one as well, and perhaps the only members
        that know of later ones are lost. To add more than is missing would double revisions with each
        restore, until the engine holds no larger one.
        """
        bump = []
        if self.seen_revision is not None and can_bump:
            missing = max(0, self.seen_revision - revision) + REVISION_MARGIN
            bump = ["--bump-revision", str(missing), "--mark-compacted"]
        return [
            str(self.database),
            *("--name", self.member_name),
            *("--data-dir", str(self.target)),
            *("--initial-cluster", f"{self.member_name}={self.peer_url}"),
            *("--initial-advertise-peer-urls", self.peer_url),
            *("--initial-cluster-token", self.token),
            *bump,
        ]


@frozen
class RestoreOptions:
    """What the operator asked for."""

    restore_id: str
    token: str
    source: Path
    target: Path
    """Folder for the archive of the data from before."""
    keeps_backup: bool
    allows_rollback: bool = False
    seen_revision: int = 0
    """The revision that clients of the present cluster may have seen."""
    access: Access | None = None
    """The users that the restored data has from its first moment on."""


@frozen
class RestoreReport:
    """How far the last restore on this machine came."""

    state: RestoreState = RestoreState.NONE
    backup: Path | None = None
    problem: str = ""
    revision: int = 0
    restore_id: str = ""
    has_swapped: bool = False
    """Whether the restored data took the place of the present, and may serve."""
    v2_left: Path | None = None
    """The file with the snapshot's keys of v2, if the engine does not serve these."""
    roles: Mapping[str, Sequence[str]] | None = None
    """The roles of each user in the prepared data; `None` if they are not known."""


class Engine(Protocol):
    """What differs between the engines; all else is common, and in the executor."""

    name: str
    service: str
    """Name of the systemd service."""
    description: str
    rereads_authorities: bool
    """Whether a running engine follows a changed authority file; leaves are re-read by both."""
    feeds_watchdog: bool
    """Whether it notifies systemd's watchdog."""
    keeps_v2_in_snapshot: bool
    """Whether a snapshot holds the v2 store too, or it has to be read separately."""

    def install(self, supplies: Supplies) -> str:
        """Install and stage the engine if it is not there; return its version."""

    @property
    def builds(self) -> Builds:
        """Its installed builds."""

    def as_staged(self) -> "Engine":
        """Return the engine as it is once the staged build is the current one."""

    def identify(self) -> str:
        """Return what changes with the version that starts next."""

    @property
    def mark(self) -> Path:
        """A file beside that version, with its number as JSON; absent if there is none."""

    @property
    def program(self) -> Path:
        """The daemon; it takes `--config-file`."""

    @property
    def environment(self) -> Mapping[str, str]:
        """Variables of the daemon."""

    def list_options(self, settings: Settings) -> Mapping[str, object]:
        """Return the options that this engine needs beyond those of both."""

    def list_client_options(self, revoked: Path) -> tuple[Mapping[str, object], dict[str, str]]:
        """Return options for the file of revoked certificates: of the top and of client TLS."""

    def restore(self, order: RestoreOrder) -> None:
        """Make a data directory from a database."""

    def read_position(self, data: Path) -> LogPosition:
        """Return where the log of a stopped member ends.

        Raises:
            host.ProgramFailed: it cannot be read, or there is none.
        """

    def keep_whole_log(self, data: Path) -> None:
        """See to it that the forced start of a stopped member drops no entry."""


@frozen
class Proof:
    """What a throw-away member on a snapshot says of its data."""

    revision: int
    hash: int = 0
    """0 where it does not say: it wants to know who asks, or does not serve the call."""
    compact_revision: int = 0
    lacks_v2: bool = False
    """Whether the snapshot has keys of v2 that it did not take, because it does not serve v2."""
    roles: Mapping[str, Sequence[str]] | None = None
    """The roles of each user, if it was asked and has answered."""


@frozen
class SnapshotEntry:
    """A snapshot that lies on this unit."""

    path: Path
    size_bytes: int
    made_at: str


class Maintenance(Protocol):
    """What an operator asks of the members now and then. The real one is `upkeep.Upkeep`.

    Each call raises `Retry`, with the engine's message or because no member answers.
    """

    def reserve_pause(self, urls: Sequence[str]) -> AbstractContextManager[None]:
        """Keep other units from pausing within the block; raise `Retry` only if one does so now.

        A cluster that takes no writes reserves nothing, and the block runs all the same.
        """

    def compact(self, urls: Sequence[str], revision: int, *, physical: bool) -> int:
        """Forget history below a revision (0: the present one) and return it."""

    def defragment(self, url: str) -> tuple[int, int]:
        """Give free space of one member back to the disk; return its size before and after."""

    def disarm_alarms(self, urls: Sequence[str], *, only_nospace: bool = False) -> int:
        """Take back alarms; return how many there were."""

    def save_applied_index(self, urls: Sequence[str]) -> None:
        """Have all members of an etcd note on disk how much of the log they have applied."""

    def read_revision(self, url: str) -> int:
        """Return the revision that one member has applied."""

    def set_role(self, urls: Sequence[str], name: str, role: str) -> None:
        """Let a user who comes by certificate have one role, which exists, and no other."""

    def list_users(self, urls: Sequence[str]) -> Sequence[str]:
        """Return the names of all users."""

    def read_roles(
        self, urls: Sequence[str], names: Collection[str]
    ) -> Mapping[str, Sequence[str]]:
        """Return the roles of those among the names that are users."""

    def diagnose(self, urls: Sequence[str], *, since: str, at: str) -> str:
        """Return which members gave no record; then what was slow or unavailable, and the remedy."""

    def hash_data(self, url: str, revision: int) -> Fingerprint:
        """Return a hash over one member's data at a revision, 0 for the present one."""


@frozen
class FollowedOptions:
    """The last options that a machine followed, and what the Juju leader had recorded then."""

    options: Mapping[str, Option] = field(default_factory=dict)
    record: Mapping[str, Option] = field(default_factory=dict)


class OptionsHere(Protocol):
    """What a machine says about the charm's options, and about certificates."""

    etcd_program: Path
    """The etcd that starts next, if that engine is installed."""

    def find_flaws(
        self, unit: str, settings: Settings, addresses: Addresses
    ) -> tuple[Problem, ...]:
        """Return the options that this machine cannot follow, such as a port that is taken."""

    def load_options(self) -> FollowedOptions:
        """Return the last options that this machine followed; empty for none."""

    def load_followed(self) -> Followed | None:
        """Return the cluster that the engine's files tell it to follow, if any."""


class Workload(OptionsHere, Backups, Protocol):
    """The engine on this machine and, through its API, the cluster."""

    def save_options(self, followed: FollowedOptions) -> None:
        """Remember options that this machine follows."""

    def watch_options(self, *, is_wanted: bool, has_changed: bool = False) -> None:
        """Notice from now on that options change without a hook, or leave it to another unit.

        ``has_changed``: this hook follows new options. The watch then forgets what it saw last, because
        they may return to that before it looks again.
        """

    def find_neighbour(self, unit: str) -> str:
        """Return the other unit whose etcd this machine has; empty if a unit may touch it."""

    def occupy(self, unit: str) -> None:
        """Make the machine's etcd this unit's, and clear away what a former unit left."""

    def install(self, engine: str, supplies: Supplies) -> str:
        """Stage the engine of that name; return its version. Only a first one is current at once."""

    def read_version(self, engine: str) -> str:
        """Return the version that starts next; empty for none."""

    def prepare(self, wanted: Wanted, storage: Path | None) -> Prepared:
        """Write certificates and scripts. A new configuration waits for the next step that starts."""

    def inspect(self, token: str, storage: Path | None) -> EngineFacts:
        """Return what the engine does and what its data directory holds."""

    def check_requests(self) -> None:
        """Find out whether this member answers with internal errors; `inspect` then says so."""

    def probe_members(self, view: ClusterView) -> Mapping[str, str]:
        """Return the internal errors with which members answer harmless requests, by their names."""

    def look(self, own_url: str, peers: Mapping[str, MemberId]) -> ClusterView | None:
        """Ask the members how the cluster is: at these members' addresses, and where members were before."""

    def execute(self, step: Step, view: ClusterView | None) -> None:
        """Carry out one step of a plan.

        Raises:
            Retry: it cannot be done now.
        """

    def hand_over(self, own_url: str, heir: MemberId) -> None:
        """Give Raft leadership to another member."""

    def promote_standby(self, urls: Sequence[str], *, force: bool) -> int:
        """Take over from the cluster that is followed; return the last revision of its data."""

    def ask_removal(self, helper_url: str, leaver: MemberId) -> None:
        """Have a surviving member carry out the removal of this one."""

    def read_lists(self, urls: Sequence[str]) -> Mapping[str, frozenset[MemberId] | None]:
        """Return the member list as each survivor has applied it."""

    def list_reached(self, urls: Sequence[str]) -> frozenset[str]:
        """Return the URLs that take a connection from this machine."""

    def list_full(self, view: ClusterView) -> frozenset[str]:
        """Return the names of the members that say that their disk has refused a write."""

    def stop(self) -> None:
        """Stop the engine cleanly and keep it stopped."""

    def start(self) -> None:
        """Start the stopped engine as it was configured last."""

    def renew_certificates(self) -> None:
        """Issue this unit's own certificates again when the files are next prepared."""

    def replace_lapsed(self, wanted: Wanted) -> None:
        """Have the charm's own authority sign in place of a related certificate that is at its end."""

    @property
    def maintenance(self) -> Maintenance:
        """What an operator asks of the members now and then."""

    def pack_debug(self, path: Path, texts: Mapping[str, str]) -> None:
        """Write a support bundle with these texts, without secrets."""

    def adopt_data(self, token: str, storage: Path | None) -> None:
        """Make the data of another cluster this one's; its next start is alone.

        Raises:
            NeedsOperator: it is of the other engine.
        """

    def load_issued(self) -> str:
        """Return what `save_issued` was given last; empty for nothing."""

    def save_issued(self, issued: str) -> None:
        """Remember client certificates that Juju forgets if their action is cut short."""

    def load_missing_resources(self) -> Mapping[str, int]:
        """Return the resources that were not attached, and when Juju last said so."""

    def save_missing_resources(self, missing: Mapping[str, int]) -> None:
        """Remember resources that are not attached."""

    def load_flaws(self) -> tuple[Condition, ...]:
        """Return what `save_flaws` was given last."""

    def save_flaws(self, flaws: Sequence[Condition]) -> None:
        """Remember what blocks this unit, and shows only when it reconciles."""

    def pause(self, *, paused: bool) -> None:
        """Remember whether an operator wants the engine stopped."""

    def remember_leaving(self) -> None:
        """Remember that this unit is off the member list."""

    def remove(self, unit: str) -> None:
        """Take a unit's service and keys off the machine; its data stays, out of the next one's way."""

    def note_outlived(self, rebuild_id: str) -> None:
        """Note beside the data that its member belongs to the cluster after this rebuild."""

    def load_absences(self) -> tuple[tuple[MemberId, int], ...]:
        """Return since when units of members have been missing, as remembered here."""

    def save_absences(self, absences: tuple[tuple[MemberId, int], ...]) -> None:
        """Remember since when units of members have been missing."""

    def schedule_wake(self, unit: str, after_s: int, reason: str) -> None:
        """Have this unit run a hook of its own after a while, unless one is due earlier."""

    def sleep(self, seconds: float) -> None:
        """Let time pass inside a hook, between two tries."""

    def save_snapshot(self, own_url: str, target: Path, second: int) -> SnapshotFile:
        """Write a snapshot of the cluster's data, named by a Unix time, and return its checksum."""

    def prepare_restore(
        self, wanted: Wanted, storage: Path | None, options: RestoreOptions
    ) -> RestoreReport:
        """Make the new data next to the present data, and verify it; nothing stops."""

    def verify_snapshot(self, wanted: Wanted, storage: Path | None, source: Path) -> Proof:
        """Start a throw-away member on a snapshot; return what it says of its data."""

    def serve_snapshot(
        self, wanted: Wanted, storage: Path | None, source: Path
    ) -> AbstractContextManager[Client]:
        """Run a throw-away member on a snapshot within a block; give a client of it."""

    def keep_snapshot(self, source: Path, target: Path, kept: int) -> Path:
        """Make a new snapshot the last of so many in a folder; return its path there."""

    def list_snapshots(self, target: Path) -> tuple[SnapshotEntry, ...]:
        """Return the snapshots in a folder, scheduled ones too, the newest first."""

    def open_scratch_folder(self) -> AbstractContextManager[Path]:
        """Return a private temporary folder next to the data."""

    def read_restore(self) -> RestoreReport:
        """Return how far the last restore on this machine came."""

    def read_revision(self, urls: Sequence[str]) -> int:
        """Return the revision of the key space, 0 if no member answers."""

    def show_metrics(
        self, unit: str, port: int, backups: BackupSummary, user_ends_s: Mapping[str, int]
    ) -> None:
        """Show what the charm knows at a port of the loopback address, 0 for nowhere."""

    def write_private(self, path: Path, write: Callable[[Path], None]) -> None:
        """Write a file that only its owner, the login user, can read."""
