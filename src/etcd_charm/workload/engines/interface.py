"""`Engine`, which hides the differences between raftkv and etcd, and the values that the workload takes."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Protocol

from etcd_charm.cluster.conditions import Condition
from etcd_charm.cluster.facts import Access
from etcd_charm.cluster.identity import Identity
from etcd_charm.cluster.interfaces.tls import ServerMaterial
from etcd_charm.cluster.operations.rebuild.state import LogPosition
from etcd_charm.cluster.operations.restore.state import RestoreFacts
from etcd_charm.cluster.settings import Settings
from etcd_charm.workload.certificates import KeyPair
from etcd_charm.workload.engines.builds import Builds
from etcdwire.data_classes import frozen
from kvbackup.storage.bucket import Bucket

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
    wants_request: bool = False
    """An authority is related, so there has to be a request."""
    server_bundle: str = ""
    """What verifies the servers of all units, whichever authority signed them."""
    client_certificates: tuple[str, ...] = ()
    """Certificates of others that are let in, each for itself: PEM."""
    trusts_related: bool = True
    """All members' units trust the related authority: its certificate may be shown."""
    followed: Followed | None = None
    peer_urls: tuple[tuple[str, str], ...] = ()
    """The member name and the present peer URL of each other unit."""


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
    storage_error: Condition | None = None
    """Why attached storage cannot take the data. The member serves all the same."""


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
    allows_compiled: bool = True
    """Whether a compiled wheel in the charm may replace the interpreted one."""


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
class Replayed:
    """A snapshot with archived changes applied."""

    snapshot: Path
    revision: int
    is_unchecked: bool = False
    """Whether nothing showed that both are of one history."""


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

    progress: RestoreFacts = RestoreFacts()
    backup: Path | None = None
    revision: int = 0
    v2_left: Path | None = None
    """The file with the snapshot's keys of v2, if the engine does not serve these."""
    roles: Mapping[str, Sequence[str]] | None = None
    """The roles of each user in the prepared data; `None` if they are not known."""
    is_copy: bool = False
    """Whether the snapshot is a copy of etcd's database file, without a hash."""
    size_bytes: int = 0
    """Of the prepared database."""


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

    def read_identity(self, data: Path) -> Identity | None:
        """Return whose log a data directory holds; `None` if it does not say. The member may run."""

    def read_position(self, data: Path) -> LogPosition:
        """Return where the log of a stopped member ends.

        Raises:
            host.ProgramFailed: it cannot be read, or there is none.
        """

    def keep_whole_log(self, data: Path) -> None:
        """See to it that the forced start of a stopped member drops no entry."""


@frozen
class Salvaged:
    """What a salvage has kept and dropped."""

    keys_count: int
    dropped: tuple[str, ...]
    warnings: tuple[str, ...]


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
    is_copy: bool = False
    """Whether the snapshot is a copy of etcd's database file, without a hash."""
    size_bytes: int = 0
    """Of its database."""


@frozen
class SnapshotEntry:
    """A snapshot that lies on this unit."""

    path: Path
    size_bytes: int
    made_at: str


@frozen
class Archiving:
    """The settings of a unit's archiver; see `workload.archiver`."""

    bucket: Bucket
    folder: str
    """The application's folder in the bucket."""
    key: str
    """The encryption key, or "" for none."""
    age_s: int
    """The longest that a change may wait for its upload."""
    kept: int
    """The number of snapshots whose changes are kept."""
    urls: tuple[str, ...]
    collects: bool = True
    """False if it only uploads the changes that it has already collected."""
    branch: str = ""
    """See `kvbackup.repository.histories`."""
    cluster_id: int = 0
    """Another cluster may take over a lost member's address. 0 accepts any."""
    window_s: int = 0
    """The recovery window, or 0 for none."""
