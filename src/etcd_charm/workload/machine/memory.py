"""Persistent state of the charm on one machine: a small JSON file.

It holds no second truth about the cluster. It says what was done here and cannot be seen later:
with which files the engine was started, which cluster was founded, how to start a member that has
not been ready yet, and since when units have been missing.
"""

import dataclasses
import json
from dataclasses import asdict, field, replace
from pathlib import Path
from typing import Any, Final

from etcd_charm.cluster.errors import FULL_DISK
from etcd_charm.cluster.settings import Option
from etcd_charm.workload.machine import host
from etcdwire.data_classes import frozen

VERSION: Final = 3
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
class RestoreMemory:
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
class Memory:
    """The content of the file."""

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
    absences: dict[str, int] = field(default_factory=dict)
    """Hexadecimal member id to seconds."""
    restore: RestoreMemory | None = None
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
    renews: bool = False
    """An operator wants this unit's certificates issued again."""
    issued: str = ""
    """Client certificates that were last issued here, as a databag holds them."""
    flaws: dict[str, str] = field(default_factory=dict)
    """What the last reconciliation could not do without the operator, by the name of its code."""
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
    compacted_s: int = 0
    compacted_from_bytes: int = 0
    upkeep_failed_s: int = 0
    """See `Usage`."""
    bucket_asked: str = ""
    """Hash of the bucket, keys and all, that was last asked whether it can be used."""
    bucket_asked_s: int = 0
    bucket_problem: str = ""


def _encode(memory: Memory) -> str:
    return json.dumps({"version": VERSION, **asdict(memory)}, indent=1) + "\n"


class MemoryFile:
    """Reads and replaces the file. Every change is on disk before the next effect."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def load(self) -> Memory:
        """Return what is remembered; an absent file is an empty memory.

        What a newer charm remembered is left out, so that there is a way back to this one.
        """
        if not self._path.is_file():
            return Memory()
        fields: dict[str, Any] = json.loads(self._path.read_text())
        first = fields.pop("first_start", None)
        restore = fields.pop("restore", None)
        doors = fields.pop("doors", ())
        counts = fields.pop("sync_counts", ())
        ports = fields.pop("serving_ports", (0, 0))
        binds = fields.pop("serving_binds", ("", ""))
        addresses = fields.pop("serving_addresses", ())
        former = fields.pop("former_addresses", ())
        stopped_for = fields.pop("stopped_for", ())
        known = {entry.name for entry in dataclasses.fields(Memory)}
        fields = {name: value for name, value in fields.items() if name in known}
        return Memory(
            first_start=FirstStart(**first) if first else None,
            restore=RestoreMemory(**restore) if restore else None,
            doors=tuple(doors),
            sync_counts=tuple(counts),
            serving_ports=(int(ports[0]), int(ports[1])),
            serving_binds=(str(binds[0]), str(binds[1])),
            serving_addresses=tuple(addresses),
            former_addresses=tuple(former),
            stopped_for=tuple(stopped_for),
            **fields,
        )

    def change(self, **changes: Any) -> Memory:
        """Replace some fields and return the whole."""
        memory = replace(self.load(), **changes)
        host.write_file(self._path, _encode(memory), mode=0o600)
        return memory

    def demand_room(self) -> None:
        """Raise `OSError` if a change could not be written now."""
        trial = self._path.with_suffix(".trial")
        trial.unlink(missing_ok=True)
        host.write_file(trial, _encode(self.load()), mode=0o600)
        trial.unlink()

    def note(self, **changes: Any) -> None:
        """Replace fields that a later look finds again, unless the disk takes no files.

        A full disk must keep nobody from looking at the cluster, or from leaving it.
        """
        try:
            self.change(**changes)
        except OSError as error:
            if error.errno not in FULL_DISK:
                raise
