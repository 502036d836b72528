"""Messages of ``raftkv.Usage/Samples``: a member's recorded performance."""

from __future__ import annotations

from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.messages import ResponseHeader
from etcdwire.protobuf import Message, of

SAMPLES_PATH: Final = b"/raftkv.Usage/Samples"
SAMPLE_VERSION: Final = 4
"""Versions 1 to 3 end with fields 25, 35 and 36. They are read as they are, and vouch for no later one."""
UNACKNOWLEDGED_MS: Final = 10_000
"""The kernel gives a peer's connection up that takes no bytes for so long. TCP alone waits
twice as long before each attempt, up to two minutes: a partition would last for as much longer."""
TIMED_OUT: Final = "the connection timed out"
"""The trouble with a peer whose connection took no bytes for ``UNACKNOWLEDGED_MS``."""


@changeable
class PeerSample(Message):
    """The way to another member."""

    member_id: int = of(1, "uint64")
    mean_us: int = of(2, "int64")
    """Of a round trip; 0 where none was measured."""
    longest_us: int = of(3, "int64")
    trouble: str = of(4, "string")
    """Why it cannot be reached."""


@changeable
class MethodSample(Message):
    """Calls of a method."""

    method: str = of(1, "string")
    calls: int = of(2, "int64")


@changeable
class MemberSample(Message):
    """One interval of one member. Shares are in thousandths."""

    ended_ms: int = of(1, "int64")
    """Wall clock."""
    interval_ms: int = of(2, "int64")
    uptime_ms: int = of(3, "int64")
    term: int = of(4, "uint64")
    leader_id: int = of(5, "uint64")
    leader_changes: int = of(6, "int64")
    failed: int = of(7, "int64")
    """Writes without a result."""
    syncs: int = of(8, "int64")
    """Of the log."""
    sync_mean_us: int = of(9, "int64")
    sync_longest_us: int = of(10, "int64")
    lag_us: int = of(11, "int64")
    """By how much the event loop was late at most."""
    collection_us: int = of(12, "int64")
    """The longest pause for garbage collection."""
    cpu_own: int = of(13, "int64")
    """Of a core, used by this process."""
    cpu_stolen: int = of(14, "int64")
    """Of all cores, taken by the hypervisor."""
    cpu_waiting: int = of(15, "int64")
    """Of the time in which some process waited for a core; so for disks and for memory."""
    disk_waiting: int = of(16, "int64")
    memory_waiting: int = of(17, "int64")
    received_bytes: int = of(18, "int64")
    sent_bytes: int = of(19, "int64")
    watchers: int = of(20, "int64")
    calls: list[MethodSample] = of(21, "repeated MethodSample")
    """The most frequent methods."""
    peers: list[PeerSample] = of(22, "repeated PeerSample")
    is_disk_full: bool = of(23, "bool")
    clock_jump_ms: int = of(24, "int64")
    """By how much the wall clock was set."""
    compacted: int = of(25, "int64")
    """The revision of a compaction in this interval."""
    is_database_full: bool = of(26, "bool")
    """Whether the alarm NOSPACE was on; then CORRUPT."""
    is_corrupt: bool = of(27, "bool")
    connections: int = of(28, "int64")
    """With TLS, that were accepted."""
    connections_delayed: int = of(29, "int64")
    """Times that the limit of open files was met."""
    core_wait: int = of(30, "int64")
    """1 more than the share in which a thread could run and had no core; 0 if unknown."""
    writes: int = of(31, "int64")
    """Revisions that were made, of both versions."""
    commit_wait_us: int = of(32, "int64")
    """How long rows had waited for a commit of the store at the end, while none ended."""
    worker_lag_us: int = of(33, "int64")
    """By how much the event loop of a worker process was late at most."""
    workers_lost: int = of(34, "int64")
    """Worker processes that ended, or could not be started."""
    version: int = of(35, "int64")
    """0 stands for version 1."""
    is_stopped: bool = of(36, "bool")
    """Whether a standby's alarm CORRUPT was on. Fields 26 and 27 leave out a standby's alarms."""
    throttled: int = of(37, "int64")
    """Of the time in which its control group had used up its processor time, summed over cores."""


@changeable
class SamplesRequest(Message):
    """Samples that ended in ``(after_ms, until_ms]``, the oldest first."""

    after_ms: int = of(1, "int64")
    until_ms: int = of(2, "int64")


@changeable
class SamplesResponse(Message):
    """As many as fit into an answer: ask again after the last one until there is none."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    name: str = of(2, "string")
    """Of the member."""
    samples: list[MemberSample] = of(3, "repeated MemberSample")
    now_ms: int = of(4, "int64")
    """By its wall clock; 0 from members of former versions."""
    is_just_started: bool = of(5, "bool")
    """Whether all samples are from before its start."""
