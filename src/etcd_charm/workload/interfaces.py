"""What hooks and actions may ask of the machine and the cluster.

Each interface has one implementation, which `workload.local` assembles, and one fake in the tests.
"""

import datetime as dt
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import IO, Protocol

from etcd_charm.cluster.backups.jobs import Job
from etcd_charm.cluster.backups.records import BackupSummary
from etcd_charm.cluster.facts import Access, ClusterView, EngineFacts, MemberId
from etcd_charm.cluster.identity import KnownMember
from etcd_charm.cluster.interfaces.access_changes import AuthState
from etcd_charm.cluster.recovery import Records
from etcd_charm.cluster.settings import Problem, Settings
from etcd_charm.cluster.steps import Step
from etcd_charm.workload.engines.interface import (
    Addresses,
    Archiving,
    Fingerprint,
    Followed,
    Prepared,
    Proof,
    Replayed,
    RestoreOptions,
    RestoreReport,
    Salvaged,
    SnapshotEntry,
    SnapshotFile,
    Supplies,
    Wanted,
)
from etcd_charm.workload.machine.state import StateStore
from etcdwire.data_classes import frozen
from kvbackup.archiver.report import ArchiveReport
from kvbackup.storage.bucket import Bucket
from kvbackup.storage.interface import Storage
from kvclient import Client
from kvclient.archive.stream import Part


class MemberService(Protocol):
    """This unit's member: its engine, its files and its systemd service."""

    def install(self, engine: str, supplies: Supplies) -> None:
        """Stage an engine. Only the first one becomes current at once."""

    def read_version(self, engine: str) -> str:
        """Return the version that starts next, or "" if none is installed."""

    def read_records(self, known: KnownMember | None, storage: Path | None) -> Records:
        """Compare the machine's records with its data."""

    def prepare(self, wanted: Wanted, storage: Path | None) -> Prepared:
        """Write certificates and scripts. A changed configuration waits for the next start."""

    def inspect(self, token: str, storage: Path | None) -> EngineFacts:
        """Return the state of the process and of its data directory."""

    def record_samples(self, engine: EngineFacts, view: ClusterView | None) -> None:
        """Record what the probes have seen and a later hook could not see again."""

    def finish_start(self, engine: EngineFacts) -> EngineFacts:
        """Clean up after the start of a member that was seen running; return the updated facts."""

    def check_requests(self) -> None:
        """Test whether the member answers with internal errors, for `inspect` to report."""

    def probe_cluster(self, own_url: str, peers: Mapping[str, MemberId]) -> ClusterView | None:
        """Ask the members at these URLs, and at their last known ones. `None` if none answers."""

    def execute(self, step: Step, view: ClusterView | None) -> None:
        """Run one step of a plan.

        Raises:
            Retry: it cannot be done now.
        """

    def start(self) -> None:
        """Start the member with the configuration that it last had."""

    def stop(self) -> None:
        """Stop the member, and keep it stopped across reboots."""

    def take_charge(self) -> None:
        """Stop waiting for a person who has stopped the member."""

    def adopt_data(self, token: str, storage: Path | None) -> None:
        """Take over another cluster's data. The member next starts as a cluster of one.

        Raises:
            NeedsOperator: the other engine wrote the data.
        """

    def note_outlived(self, rebuild_id: str) -> None:
        """Record beside the data that its member belongs to the cluster after this rebuild."""


class ClusterApi(Protocol):
    """Membership and status calls, made as `root`. Changes raise `Retry` when they fail."""

    def connect(self, urls: Sequence[str], timeout_s: float = ...) -> Client:
        """Return a client with the charm's certificate."""

    def transfer_leadership(self, leader_url: str, transferee: MemberId) -> None: ...

    def remove_member(self, urls: Sequence[str], member_id: MemberId) -> None: ...

    def promote_standby(self, urls: Sequence[str], *, force: bool) -> int:
        """Take over from the primary, and return its final revision."""

    def read_member_lists(self, urls: Sequence[str]) -> Mapping[str, frozenset[MemberId] | None]:
        """Return the list that each member has applied, or `None` where it does not answer."""

    def read_revision(self, urls: Sequence[str]) -> int:
        """Return the revision of the first member that answers, or 0."""

    def list_reachable(self, urls: Sequence[str]) -> frozenset[str]:
        """Return the URLs that accept a connection from this machine."""

    def list_full(self, view: ClusterView) -> frozenset[str]:
        """Return the names of the voters whose disks have refused a write."""

    def list_disconnected(self, view: ClusterView, listen_s: float) -> frozenset[MemberId]:
        """Return the members that the Raft leader neither reaches nor hears from for a while.

        There are none if it does not say.
        """

    def list_untimely(self, urls: Sequence[str]) -> frozenset[str]:
        """Return the URLs whose handshakes fail because a certificate has expired or is not valid yet."""

    def read_auth(self, view: ClusterView, expected: Access) -> AuthState | None:
        """Return the users and roles that this access concerns; `None` if no member says."""

    def find_internal_errors(self, view: ClusterView) -> Mapping[str, str]:
        """Send each voter harmless requests, and return the errors by member name."""


class Maintenance(Protocol):
    """Calls that maintain the data and the users. Each raises `Retry` when it fails."""

    def reserve_pause(self, urls: Sequence[str]) -> AbstractContextManager[None]:
        """Keep other units from pausing during the block.

        It raises only if another unit is pausing. A read-only cluster reserves nothing.
        """

    def compact(self, urls: Sequence[str], revision: int, *, physical: bool) -> int:
        """Discard the history before a revision, 0 for the current one, and return that revision."""

    def defragment(self, url: str) -> tuple[int, int]:
        """Defragment one member, and return its size before and after."""

    def disarm_alarms(self, urls: Sequence[str], *, only_nospace: bool = False) -> int:
        """Disarm alarms, and return how many there were."""

    def save_applied_index(self, urls: Sequence[str]) -> None:
        """Make every member of an etcd persist its applied index."""

    def read_revision(self, url: str) -> int: ...

    def hash_data(self, url: str, revision: int) -> Fingerprint:
        """Return one member's hash at a revision, 0 for the current one."""

    def set_role(self, urls: Sequence[str], name: str, role: str) -> None:
        """Create a user if needed, and make this its only role."""

    def list_users(self, urls: Sequence[str]) -> Sequence[str]: ...

    def read_roles(
        self, urls: Sequence[str], names: Collection[str]
    ) -> Mapping[str, Sequence[str]]:
        """Return the roles of these users. Unknown names are left out."""

    def diagnose(self, urls: Sequence[str], *, since: str, at: str) -> str:
        """Return the report of `raftkvctl diagnose`, reworded for the charm's options."""


class Certificates(Protocol):
    """This unit's key files. `MemberService.prepare` renews them in every hook."""

    def replace_lapsed(self, wanted: Wanted, now: dt.datetime) -> None:
        """Replace a TLS provider's expiring certificate with one from the charm's own CA."""


class Snapshots(Protocol):
    """Snapshot files on this unit, and temporary members that start from them."""

    def save_snapshot(self, url: str, target: Path, second: int) -> SnapshotFile:
        """Save a member's data in a folder, named after a Unix time."""

    def salvage(self, target: Path) -> Salvaged:
        """Stop this unit's damaged member, and save what can be read of its data as a snapshot."""

    def keep_snapshot(self, source: Path, target: Path, kept: int) -> Path:
        """Move a snapshot into a folder, prune that to `kept`, and return the new path."""

    def list_snapshots(self, target: Path) -> tuple[SnapshotEntry, ...]:
        """Return the snapshots in a folder, including scheduled ones, the newest first."""

    def open_snapshot(self, path: Path) -> IO[bytes]: ...

    def open_scratch_folder(self) -> AbstractContextManager[Path]:
        """Create a private temporary folder on the data disk."""

    def verify_snapshot(self, wanted: Wanted, storage: Path | None, source: Path) -> Proof:
        """Start a temporary member on a snapshot, and return what it reports."""

    def serve_snapshot(
        self, wanted: Wanted, storage: Path | None, source: Path
    ) -> AbstractContextManager[Client]:
        """Run a temporary member on a snapshot during the block."""

    def prepare_restore(
        self, wanted: Wanted, storage: Path | None, options: RestoreOptions
    ) -> RestoreReport:
        """Build and verify the restored data beside the current data. Nothing stops."""

    def read_restore(self) -> RestoreReport:
        """Return the progress of this machine's last restore."""


class Archive(Protocol):
    """The bucket, the archiver that streams changes to it, and the backup jobs."""

    def open_store(self, bucket: Bucket) -> Storage: ...

    def check_bucket(self, bucket: Bucket) -> str:
        """Return why the bucket cannot take snapshots, or "". A recorded answer holds for minutes."""

    def record_bucket_check(self) -> None:
        """Record the last answer of `check_bucket` for the next hooks."""

    def keep_archiver(self, unit: str, wanted: Archiving) -> None:
        """Run the archiver on this unit with these settings."""

    def read_archiver(self) -> ArchiveReport: ...

    def end_archiver(self, unit: str, *, brings_rest: bool) -> None:
        """Stop collecting changes. With `brings_rest`, those already collected are still uploaded."""

    def read_uploaded(self, history: str) -> int:
        """Return the revision up to which this unit knows a history to be uploaded, or 0."""

    def replay_changes(self, archive: Path, parts: Iterable[Part], *, compacts: bool) -> Replayed:
        """Apply changes to a snapshot in a scratch folder. `compacts` keeps only the last revision."""

    def find_scheduled(self, unit: str, calendar: str, after_s: int) -> int | None:
        """Return the schedule's first time after `after_s`, and after this unit got the schedule."""

    def start_job(self, unit: str, job: Job) -> None:
        """Run a backup job after this hook."""


class Host(Protocol):
    """The machine around the member: timers, ports, and files for the operator."""

    etcd_program: Path
    """The etcd that starts next. It does not exist unless that engine is installed."""

    def find_neighbour(self, unit: str) -> str:
        """Return the other unit that already runs a member on this machine, or ""."""

    def occupy(self, unit: str) -> None:
        """Claim the machine for a unit, and remove what a departed unit has left."""

    def remove_unit(self, unit: str) -> None:
        """Remove a unit's services and keys. Its data is moved aside."""

    def drop_leftovers(self) -> None:
        """Delete the temporary files of an action or a job that was killed."""

    def check_options(
        self, unit: str, settings: Settings, addresses: Addresses
    ) -> tuple[Problem, ...]:
        """Return the options that this machine cannot use, such as a port that is taken."""

    def watch_options(self, *, is_wanted: bool, has_changed: bool = False) -> None:
        """Start or stop polling for the changes of options that Juju 4.0 does not announce.

        `has_changed` resets the poll, because options may change back before it runs again.
        """

    def read_followed(self) -> Followed | None:
        """Return the primary that the member's current configuration names."""

    def schedule_wake(self, unit: str, after_s: int, reason: str) -> None:
        """Run a hook of this unit after a delay, unless one is due earlier."""

    def sleep(self, seconds: float) -> None: ...

    def show_metrics(
        self,
        unit: str,
        port: int,
        backups: BackupSummary,
        user_ends_s: Mapping[str, int],
        dead_units: Sequence[str],
    ) -> None:
        """Serve the charm's metrics on a loopback port. Port 0 stops that."""

    def pack_debug(self, path: Path, texts: Mapping[str, str]) -> None:
        """Write a support bundle that includes these texts."""

    def write_private(self, path: Path, write: Callable[[Path], None]) -> None:
        """Write a file that only the login user can read."""


@frozen
class Workload:
    """All parts, for the code that hands them out."""

    service: MemberService
    api: ClusterApi
    maintenance: Maintenance
    certificates: Certificates
    snapshots: Snapshots
    archive: Archive
    host: Host
    store: StateStore
