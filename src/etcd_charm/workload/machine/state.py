"""The unit's local state, in one JSON file with a typed part for each mechanism.

It holds only what this machine did and cannot observe later. It is never a second source of truth about
the cluster. Released charms read the same file after a rollback, so keys keep their names and shapes.
"""

import json
import logging
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import asdict, field
from pathlib import Path
from typing import Any, Final, Generic, TypeVar, cast

from etcd_charm.cluster.conditions import RECHECK_S, Code, Condition
from etcd_charm.cluster.errors import FULL_DISK
from etcd_charm.cluster.facts import MemberId
from etcd_charm.cluster.notices import Notice
from etcd_charm.cluster.settings import Option
from etcd_charm.workload.machine import host
from etcdwire.data_classes import frozen

logger = logging.getLogger(__name__)

VERSION: Final = 6
"""Each version adds fields, which earlier files get by default. Version 1 names no version."""
KEYS: Final = {"last_known_endpoints": "doors", "last_known_cluster_id": "doors_cluster_id"}
"""The fields whose keys in the file have other names."""


@frozen
class FirstStart:
    """The parameters of a member's first start; void as soon as it was ready once."""

    initial_cluster: str
    state: str

    @property
    def urls(self) -> frozenset[str]:
        """The peer URLs that it names."""
        return frozenset(pair.partition("=")[2] for pair in self.initial_cluster.split(","))


@frozen
class RestoreProgress:
    """How far a restore on this machine is, and what it needs to go on."""

    restore_id: str
    token: str
    former_token: str
    """The cluster that it replaces: once another has taken that one's place, it counts no more."""
    state: str
    target: str
    keeps_backup: bool
    former: str = ""
    """Where the data from before is."""
    backup: str = ""
    problem: str = ""
    tries: int = 0


@frozen
class MemberState:
    """Whether and how the member starts."""

    engine: str = "raftkv"
    first_start: FirstStart | None = None
    force_alone: bool = False
    """The next start removes all other members."""
    started_with: str = ""
    founded_token: str = ""
    has_left: bool = False
    paused: bool = False


@frozen
class StorageState:
    """Where the data is, and any move or restore that replaces it."""

    home: str = ""
    """The directory that holds the data, on attached storage or on the root disk."""
    home_was_mount: bool = False
    """If so, an empty home means missing storage, not an empty member."""
    former_home: str = ""
    moving_to: str = ""
    """The target of an unfinished move."""
    data_created: str = ""
    """The birth time of the directory `member`, which shows when somebody replaces it."""
    restore: RestoreProgress | None = None


@frozen
class AddressState:
    """Where the member has listened since its last start. Pairs are for clients, then peers."""

    serving_url: str = ""
    serving_ports: tuple[int, int] = (0, 0)
    serving_binds: tuple[str, str] = ("", "")
    serving_addresses: tuple[str, ...] = ()
    former_addresses: tuple[str, ...] = ()
    """Those of the start before, which others may still use."""
    announced_url: str = ""
    """Its peer URL in the member list."""
    last_known_endpoints: tuple[str, ...] = ()
    """All client URLs at the last quorum, in case Juju stops showing the other units."""
    last_known_cluster_id: int = 0


@frozen
class ModelState:
    """Copies of what Juju may not show again."""

    options: dict[str, Option] = field(default_factory=dict)
    """The last options that were valid on this machine."""
    options_record: dict[str, Option] = field(default_factory=dict)
    """The Juju leader's record of the options at that time."""
    missing_resources: dict[str, int] = field(default_factory=dict)
    """When Juju last said that each is not attached."""


@frozen
class CertificateState:
    """What actions leave for the next hook: a renewal, and client certificates to record."""

    renews: bool = False
    issued: str = ""


@frozen
class TrialState:
    """The staged build that failed here, in which attempt, and why; or whose trial is postponed."""

    failed_build: str = ""
    failed_attempt: int = 0
    failure: str = ""
    postponed_build: str = ""
    postponed_by: str = ""
    interruptions: int = 0
    """How often an outside cause has interrupted the trial of that build, and the last such cause."""


@frozen
class SandboxState:
    """The last check of the sandbox: a hash of what it covered, and why the unit runs without one."""

    sandbox_checked: str = ""
    sandbox_problem: str = ""
    sandbox_stopped_build: str = ""
    """The build whose member started only without it. The next build tries again."""


@frozen
class RebuildProgress:
    """This member's part in the last rebuild. `RebuildFacts` describes the fields."""

    rebuild_id: str = ""
    rebuild_state: str = "none"
    log_term: int = 0
    log_index: int = 0
    stopped_for: tuple[str, ...] = ()


@frozen
class RepairState:
    """When recent repairs started, by the hexadecimal ID of the replaced member."""

    repairs: dict[str, int] = field(default_factory=dict)
    is_repairing: bool = False


@frozen
class AbsenceState:
    """Since when units, members and the quorum have been missing. See `Facts`."""

    absences: tuple[tuple[MemberId, int], ...] = ()
    silent_since_s: dict[str, int] = field(default_factory=dict)
    silence_seen_s: int = 0
    stop_marks: dict[str, int] = field(default_factory=dict)
    no_quorum_since_s: int = 0


@frozen
class MetricState:
    """The engine's counters at the last reading, and what the charm concluded from them."""

    internal_errors: int = 0
    internal_error: str = ""
    sync_counts: tuple[int, ...] = ()
    sync_p99_ms: int = 0
    sync_measured_s: int = 0
    crashing_since_s: int = 0
    restarts_then: int = 0
    """Since when every hook has found a newly restarted member, and systemd's count at that time."""


@frozen
class SpaceState:
    """The last hour's sizes and revisions by Unix time, and the last upkeep. See `Usage`."""

    live_sizes: dict[str, int] = field(default_factory=dict)
    revisions: dict[str, int] = field(default_factory=dict)
    compacted_s: int = 0
    compacted_from_bytes: int = 0
    upkeep_failed_s: int = 0


@frozen
class BucketState:
    """The last check of a bucket: a hash of its settings and keys, the time, and the result."""

    bucket_asked: str = ""
    bucket_asked_s: int = 0
    bucket_problem: str = ""


@frozen
class ReportState:
    """What the status needs from earlier hooks."""

    errors: tuple[Condition, ...] = ()
    """Those of the last reconciliation. Hooks that do not reconcile repeat them."""
    notices: dict[str, int] = field(default_factory=dict)
    file_digests: dict[str, str] = field(default_factory=dict)
    """The SHA-256 of each file as the charm wrote it, by name, to report edits."""


Values = dict[str, Any]
"""The fields of all parts, by name."""
_State = TypeVar("_State")


def encode(values: Values) -> str:
    """Return the text of the file."""
    content = {KEYS.get(name, name): value for name, value in values.items()}
    content["flaws"] = {error.code.name: str(error) for error in content.pop("errors")}
    content["absences"] = {f"{member_id:x}": since_s for member_id, since_s in values["absences"]}
    return json.dumps({"version": VERSION, **content}, indent=1, default=asdict) + "\n"


def _decode(text: str, defaults: Values) -> Values:
    """Skip the keys and codes of newer charms, so that a rollback works."""
    content = json.loads(text)
    values = {name: content.get(KEYS.get(name, name), defaults[name]) for name in defaults}
    values |= {name: tuple(value) for name, value in values.items() if isinstance(value, list)}
    first, restore = content.get("first_start"), content.get("restore")
    absences, errors = content.get("absences", {}).items(), content.get("flaws", {})
    values["first_start"] = FirstStart(**first) if first else None
    values["restore"] = RestoreProgress(**restore) if restore else None
    values["absences"] = tuple(sorted((int(key, 16), since_s) for key, since_s in absences))
    values["errors"] = tuple(
        Condition(code, code.level, errors[code.name], retry_after_s=RECHECK_S)
        for code in Code
        if code.name in errors
    )
    return values


class StatePart(Generic[_State]):
    """One mechanism's fields. `change` and `note` replace some of them, and return nothing."""

    def __init__(self, store: "SharedState", kind: type[_State]) -> None:
        empty: Any = kind()
        self._store, self._kind, self._defaults = store, kind, asdict(empty)
        store.defaults |= self._defaults
        # The casts make the type checker match keywords against the fields.
        self.change = cast("type[_State]", lambda **changes: store.update(changes))
        self.note = cast("type[_State]", lambda **changes: store.note(changes))

    def load(self) -> _State:
        """Return the fields as the file has them."""
        values = self._store.load()
        return self._kind(**{name: values[name] for name in self._defaults})


class SharedState:
    """The file, and the parts that mechanisms share. A change is on disk when its call returns."""

    def __init__(self, path: Path) -> None:
        self.defaults: Values = {}
        self.member = StatePart(self, MemberState)
        self.storage = StatePart(self, StorageState)
        self.report = StatePart(self, ReportState)
        self._path = path
        self._pending: Values | None = None
        self._last = ("{}", self.defaults)
        """The text that was last decoded, and the result. A hook loads some fifty times."""

    def load(self) -> Values:
        """Return all fields. Without a readable file, each has its default: see `recovery`."""
        text = self._path.read_text(errors="replace") if self._path.is_file() else "{}"
        if text != self._last[0]:
            try:
                self._last = (text, _decode(text, self.defaults))
            except (ValueError, TypeError, AttributeError) as error:
                logger.warning("ignoring %s, which is damaged: %s", self._path, error)
                self._last = (text, self.defaults)
        return self._last[1]

    def save(self, values: Values) -> None:
        """Replace the whole file."""
        host.write_file(self._path, encode(values), mode=0o600)

    def update(self, changes: Values) -> None:
        """Write the changes of a part, unless the file has them already."""
        if self._pending is not None:
            self._pending |= changes
        elif (values := self.load()) | changes != values:
            self.save(values | changes)

    def note(self, changes: Values) -> None:
        """Write what a later hook can observe again. A full disk must not stop a unit for that."""
        try:
            self.update(changes)
        except OSError as error:
            if error.errno not in FULL_DISK:
                raise

    @contextmanager
    def _batch(self, write: Callable[[Values], None]) -> Iterator[None]:
        changes: Values = {}
        self._pending = changes
        try:
            yield
        finally:
            self._pending = None
        write(changes)

    def transaction(self) -> AbstractContextManager[None]:
        """Change several parts in one write at the end of the block. Reads see the old values."""
        return self._batch(self.update)

    def noting(self) -> AbstractContextManager[None]:
        """The same for what a full disk may lose: see `note`."""
        return self._batch(self.note)

    def add_notice(self, notice: Notice, at_s: int = 0) -> None:
        """Have the status report an event, which by default happens now."""
        notices = self.report.load().notices | {notice.name: at_s or int(time.time())}
        self.report.note(notices=notices)

    def demand_room(self) -> None:
        """Raise `OSError` if a change could not be written now."""
        trial = self._path.with_suffix(".trial")
        trial.unlink(missing_ok=True)
        host.write_file(trial, encode(self.load()), mode=0o600)
        trial.unlink()


class StateStore(SharedState):
    """All parts. Its holder hands each mechanism its own."""

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self.addresses = StatePart(self, AddressState)
        self.model = StatePart(self, ModelState)
        self.certificates = StatePart(self, CertificateState)
        self.trial = StatePart(self, TrialState)
        self.sandbox = StatePart(self, SandboxState)
        self.rebuild = StatePart(self, RebuildProgress)
        self.repair = StatePart(self, RepairState)
        self.absence = StatePart(self, AbsenceState)
        self.metrics = StatePart(self, MetricState)
        self.space = StatePart(self, SpaceState)
        self.bucket = StatePart(self, BucketState)
