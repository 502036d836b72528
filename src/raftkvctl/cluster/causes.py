"""The kinds of problem that ``diagnose`` knows, each with its remedy."""

from __future__ import annotations

from typing import Final

from etcdwire.data_classes import frozen


@frozen
class Cause:
    """One kind of problem; the first ones explain the later ones."""

    rank: int
    title: str
    remedy: str
    is_shared: bool = False
    """Whether all members note the same."""


STOPPED: Final = Cause(
    -2,
    "a standby stopped this cluster to take over (alarm CORRUPT)",
    "if it took over, send clients there, and leave the alarm on until this cluster follows it: "
    "otherwise both take writes",
    is_shared=True,
)
DATABASE_FULL: Final = Cause(
    -1,
    "the quota of the database was reached (alarm NOSPACE)",
    "see raftkvctl usage for what fills it (it leaves out keys of version 2); delete that, compact "
    "and defragment, or raise the quota; if a member is down, also run raftkvctl alarm disarm, "
    "but not while alarm list shows CORRUPT: it ends all alarms",
    is_shared=True,
)
CORRUPT: Final = Cause(
    0,
    "the data of a member was found damaged (alarm CORRUPT)",
    "see the members' logs for which one it is, and replace it; then end the alarm",
    is_shared=True,
)
RETIRED: Final = Cause(
    0,
    "this cluster has retired, and takes no writes",
    "send clients to the cluster that took over; with its URLs in --follow this one becomes its standby",
)
HANDING_OVER: Final = Cause(
    0,
    "this cluster is handing over to its standby, and takes no writes",
    "wait: if the standby does not take over, this cluster goes on after 30 seconds",
)
NOT_FOLLOWING: Final = Cause(
    0,
    "this cluster does not follow the primary",
    "remove that cause, or wait if it copies; raftkvctl standby status shows when it follows again",
)
FILLING: Final = Cause(
    0,
    "this standby is being filled, and serves no reads",
    "wait for the copy; raftkvctl standby status shows what keeps it from ending",
)
BEHIND: Final = Cause(
    13,
    "this standby is behind its primary",
    "wait if it was away; else check the network to the primary, and this cluster's disks",
)
CERTIFICATE: Final = Cause(
    1,
    "{member} and {other} do not accept each other's certificate",
    "renew the certificate (with the charm: rotate-certificates), or set the machine's clock",
)
DISK_FULL: Final = Cause(
    2, "the disk of {member} was full", "free space, or move the data to a larger disk"
)
NO_FILES: Final = Cause(
    2,
    "{member} could not open more files, so new connections waited or were refused",
    "raise its limit (LimitNOFILE= of the service), or run ss -tn on its machine to see who connects",
)
MEMORY: Final = Cause(
    3,
    "the machine of {member} was held up by paging",
    "if little memory is free, add some or move programs away; else check the limits of services",
)
CLOCK: Final = Cause(
    4, "the clock of {member} was set", "check its time synchronisation: certificates depend on it"
)
CLOCK_WRONG: Final = Cause(
    4,
    "the clock of {member} differs from the others'",
    CLOCK.remedy,
)
RESTART: Final = Cause(
    5, "{member} was restarted", "see its log (journalctl) for the reason, if it was not you"
)
WORKER_LOST: Final = Cause(5, "a worker process of {member} ended", RESTART.remedy)
UNREACHABLE: Final = Cause(
    6,
    "{member} could not reach {other}",
    "start {other}; if it runs, check its log, its peer URLs (http or https) and the network to it",
)
REMOVED: Final = Cause(
    6,
    "{member} could not reach {other}, which was removed since",
    "nothing: the cluster does without it",
)
DISK_SLOW: Final = Cause(
    7,
    "the disk of {member} was slow",
    "give the data a disk of its own, with fast syncs; look for backups and other heavy writers",
)
STOOD_STILL: Final = Cause(
    8,
    "{member} stood still",
    "find what stopped the process or its machine: a signal, a debugger, a paused virtual machine",
)
STOLEN_CPU: Final = Cause(
    8,
    "the host of {member} gave it too little processor time",
    "move the virtual machine, or reserve its processors",
)
THROTTLED: Final = Cause(
    8,
    "a limit of processor time held {member} back",
    "raise the limit of its service (CPUQuota=) or container, or move programs away that share it",
)
WATCHES: Final = Cause(
    9,
    "clients opened very many watches at {member}",
    "see raftkvctl top for the client; spread clients over all members",
)
CONNECTIONS: Final = Cause(
    9,
    "clients opened very many connections to {member}",
    "let them keep their connections; run ss -tan on the machine of {member} to see who it is",
)
CLIENTS: Final = Cause(
    10,
    "clients read much data from {member}",
    "if raftkvctl top shows large ranges, read them in pages, less often; else it may have been a "
    "snapshot, an archiver, a standby or watches",
)
OWN_WORK: Final = Cause(
    10,
    "{member} was busy",
    "see raftkvctl top --cluster for many or costly requests; nothing if it caught up or compacted",
)
OTHER_PROGRAMS: Final = Cause(
    11,
    "other programs kept the processors of {member} busy",
    "move them away, or give the member's service a higher weight",
)
UPLINK: Final = Cause(
    11,
    "the leader {member} reached all other members seconds late: its uplink may be too thin",
    "repair that link, or write less; the leader does not give way by itself, so if the other "
    "members have better links, restart {member}",
)
LINK: Final = Cause(
    12,
    "the network between {member} and {other} was slow or lost packets",
    "check the link, its interfaces and the load on it",
)
LATE_ANSWERS: Final = Cause(
    13,
    "{member} got late answers from {other}, and it is unclear why",
    "look at the load of both machines at that time, then at the network between them",
)
UNCLEAR: Final = Cause(
    13,
    "{member} was late, and it is unclear why",
    "look into its log and its machine's at that time",
)
NO_LEADER: Final = Cause(
    14,
    "{member} knew no leader, and could serve no writes",
    "start the members that are missing: more than half of them have to reach each other",
)
UNRECORDED: Final = Cause(
    15,
    "nothing is known of {member}",
    "look into its log: a disk that is full or fails, or a clock that is set, can cost samples",
)

Found = tuple[Cause, str, str, float]
"""Cause, the other member if any, evidence, and how bad it was."""
