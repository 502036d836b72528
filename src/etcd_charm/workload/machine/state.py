"""The unit's local state, in one JSON file.

It holds only what this machine did and cannot observe later. It is never a second source of truth about
the cluster. Released charms read the same file after a rollback, so keys keep their names and shapes.
"""

import json
import logging
import time
from collections.abc import Callable
from dataclasses import asdict, field, fields, replace
from pathlib import Path
from typing import Any, Concatenate, Final, ParamSpec

from etcd_charm.cluster.conditions import RECHECK_S, Code, Condition
from etcd_charm.cluster.errors import FULL_DISK
from etcd_charm.cluster.facts import MemberId
from etcd_charm.cluster.notices import Notice
from etcd_charm.cluster.settings import Option
from etcd_charm.workload.machine import host
from etcdwire.data_classes import frozen

logger = logging.getLogger(__name__)

VERSION: Final = 5
"""Each version adds fields, which earlier files get by default. Version 1 names no version."""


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
class UnitState:
    """The contents of the file."""

    home: str = ""
    """Directory that holds the data: attached storage, or a directory on the root disk."""
    options: dict[str, Option] = field(default_factory=dict)
    """The last options that this machine could follow."""
    options_record: dict[str, Option] = field(default_factory=dict)
    """What the Juju leader had recorded for all units when this one followed them."""
    engine: str = "raftkv"
    """Which engine this machine runs: the data is of its kind."""
    first_start: FirstStart | None = None
    started_with: str = ""
    failed_build: str = ""
    """The staged build of the engine that has failed here, in which attempt, and why."""
    failed_attempt: int = 0
    failure: str = ""
    internal_errors: int = 0
    """How many the engine had counted at the last look."""
    internal_error: str = ""
    """What it then answered to requests of the charm's own."""
    founded_token: str = ""
    has_left: bool = False
    absences: tuple[tuple[MemberId, int], ...] = ()
    """See `Facts.absent_since_s`."""
    restore: RestoreProgress | None = None
    serving_url: str = ""
    """Where the engine has listened for clients since its last start."""
    serving_ports: tuple[int, int] = (0, 0)
    """The ports for clients and members that go with it."""
    serving_binds: tuple[str, str] = ("", "")
    """The addresses of those two listeners."""
    serving_addresses: tuple[str, ...] = ()
    """Where it has been reached since its last start."""
    announced_url: str = ""
    """Where the cluster's member list says that other members reach this one."""
    former_addresses: tuple[str, ...] = ()
    """Where it was reached between the two starts before: others may still go there."""
    doors: tuple[str, ...] = ()
    """Client URLs of the members when they last answered with a quorum: Juju may have dropped the
    relation to the only unit that still knows."""
    doors_cluster_id: int = 0
    no_quorum_since_s: int = 0
    """See `EngineFacts`."""
    crashing_since_s: int = 0
    restarts_then: int = 0
    """Since when every look has found a newly restarted member, and systemd's count at the first."""
    silent_since_s: dict[str, int] = field(default_factory=dict)
    silence_seen_s: int = 0
    """See `Facts.silent_since_s`, and when this unit last looked."""
    renews: bool = False
    """An operator wants this unit's certificates issued again."""
    issued: str = ""
    """Client certificates that were last issued here, as a databag holds them."""
    errors: tuple[Condition, ...] = ()
    """What blocked the last reconciliation. Hooks that do not reconcile repeat it in their status."""
    missing_resources: dict[str, int] = field(default_factory=dict)
    """Resources that are not attached, and when Juju last said so."""
    paused: bool = False
    force_alone: bool = False
    """The next start makes this member the only one of its cluster."""
    rebuild_id: str = ""
    rebuild_state: str = "none"
    log_term: int = 0
    log_index: int = 0
    """Where the log ended when the engine was stopped for that rebuild."""
    stopped_for: tuple[str, ...] = ()
    """The rebuilds that this unit has taken part in since it last started its engine."""
    repairs: dict[str, int] = field(default_factory=dict)
    """When recent repairs started, by the hexadecimal ID of the member that each replaced."""
    is_repairing: bool = False
    home_was_mount: bool = False
    """Whether storage was mounted at the home: an empty mount point is not an empty member."""
    former_home: str = ""
    """Where the data was before it was moved to other storage."""
    moving_to: str = ""
    """Where a copy is, or is about to be, that does not count yet."""
    sync_counts: tuple[int, ...] = ()
    """What the engine's histogram of log syncs showed at the look that gave `sync_p99_ms`."""
    sync_p99_ms: int = 0
    sync_measured_s: int = 0
    live_sizes: dict[str, int] = field(default_factory=dict)
    """The last hour's sizes of the live data, by Unix time."""
    revisions: dict[str, int] = field(default_factory=dict)
    """etcd's revisions at the same times."""
    compacted_s: int = 0
    compacted_from_bytes: int = 0
    upkeep_failed_s: int = 0
    """See `Usage`."""
    bucket_asked: str = ""
    """Hash of the bucket, keys and all, that was last asked whether it can be used."""
    bucket_asked_s: int = 0
    bucket_problem: str = ""
    notices: dict[str, int] = field(default_factory=dict)
    """See `cluster.notices`."""
    file_digests: dict[str, str] = field(default_factory=dict)
    """The SHA-256 of the configuration and of each certificate as the charm wrote it, by file name."""
    data_created: str = ""
    """The birth time of the directory `member`. It changes when somebody replaces that directory."""


def _encode(state: UnitState) -> str:
    content = {"version": VERSION, **asdict(replace(state, errors=()))}
    del content["errors"]
    content["flaws"] = {error.code.name: str(error) for error in state.errors}
    content["absences"] = {f"{member_id:x}": since_s for member_id, since_s in state.absences}
    return json.dumps(content, indent=1) + "\n"


def _decode(text: str) -> UnitState:
    """Skip the keys and codes of newer charms, so that a rollback works."""
    content: dict[str, Any] = json.loads(text)
    known = {entry.name for entry in fields(UnitState)}
    values: dict[str, Any] = {
        name: tuple(value) if isinstance(value, list) else value
        for name, value in content.items()
        if name in known
    }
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
    return UnitState(**values)


_Fields = ParamSpec("_Fields")


def _taking_fields_of(
    _: Callable[_Fields, UnitState],
) -> Callable[[Callable[..., None]], Callable[Concatenate["StateStore", _Fields], None]]:
    """Let the type checker verify a method's keyword arguments against a class's fields."""
    return lambda method: method


class StateStore:
    """Reads and replaces the file. Every change is on disk when its call returns."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._last = ("{}", UnitState())
        """The text that was last decoded, and the result. A hook loads some fifty times."""

    def load(self) -> UnitState:
        """Return the state. Without a readable file, every field has its default: see `recovery`."""
        text = self._path.read_text(errors="replace") if self._path.is_file() else "{}"
        if text != self._last[0]:
            try:
                self._last = (text, _decode(text))
            except (ValueError, TypeError, AttributeError) as error:
                logger.warning("ignoring %s, which is damaged: %s", self._path, error)
                self._last = (text, UnitState())
        return self._last[1]

    def save(self, state: UnitState) -> None:
        """Replace the whole state."""
        host.write_file(self._path, _encode(state), mode=0o600)

    @_taking_fields_of(UnitState)
    def change(self, **changes: Any) -> None:
        """Replace some fields."""
        state = self.load()
        if (changed := replace(state, **changes)) != state:
            self.save(changed)

    @_taking_fields_of(UnitState)
    def note(self, **changes: Any) -> None:
        """Replace fields that a later hook can observe again, unless the disk is full.

        A full disk must not keep a unit from probing the cluster, or from leaving it.
        """
        try:
            self.change(**changes)
        except OSError as error:
            if error.errno not in FULL_DISK:
                raise

    def add_notice(self, notice: Notice, at_s: int = 0) -> None:
        """Have the status report an event, which by default happens now."""
        self.note(notices={**self.load().notices, notice.name: at_s or int(time.time())})

    def demand_room(self) -> None:
        """Raise `OSError` if a change could not be written now."""
        trial = self._path.with_suffix(".trial")
        trial.unlink(missing_ok=True)
        host.write_file(trial, _encode(self.load()), mode=0o600)
        trial.unlink()
