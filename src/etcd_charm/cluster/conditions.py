"""Conditions: what the charm has to say, and how several of them become one status line.

`Code` lists every condition. `tools/reference.py` writes the reference page of statuses from it.
"""

import enum
from collections.abc import Iterable
from dataclasses import dataclass, field

from etcdwire.data_classes import frozen

RECHECK_S = 60
"""Juju sends no hook when most problems end: a disk has room again, a secret is granted."""


class Level(enum.Enum):
    """The statuses that a charm may set, the most severe first."""

    BLOCKED = "blocked"
    MAINTENANCE = "maintenance"
    WAITING = "waiting"
    ACTIVE = "active"


class Shown(str):
    """A remedy that the status line includes. `Code.report` fills in its `{names}`."""

    __slots__ = ()


class Code(enum.Enum):
    """Each kind of condition, with its level, its meaning and its one remedy."""

    NO_QUORUM = (
        Level.BLOCKED,
        "Fewer than a majority of the members answer. The cluster takes no writes.",
        "Start the missing machines. If they are lost, run `rebuild-cluster`.",
    )
    ISOLATED = (
        Level.BLOCKED,
        "This unit reaches no majority, and other units have just confirmed that they have a quorum.",
        Shown("repair its network; do not rebuild"),
    )
    DATA_LOST = (Level.BLOCKED, "No unit has usable data of the cluster.", Shown("run restore"))
    BOOTSTRAP_LOST = (
        Level.BLOCKED,
        "The unit that bootstrapped the cluster, or its data, is gone before any other joined.",
        Shown("restore a snapshot, or run the action bootstrap-again on the leader"),
    )
    ADOPTED_DATA_FAILS = (
        Level.BLOCKED,
        "The member does not start on the data that `adopt-data` took over.",
        "Attach an engine that can read the data, or run `restore`.",
    )
    LOG_UNREADABLE = (
        Level.BLOCKED,
        "A rebuild waits for this unit's log, which may be the most recent.",
        Shown("repair it, or move the files of {data} away to go on without it"),
    )
    REPAIR_NEEDS_MAJORITY = (
        Level.BLOCKED,
        "This member cannot use its data, and too few others are healthy to replace it.",
        Shown("start the others; if they are lost or damaged, run rebuild-cluster or restore"),
    )
    REPAIR_NEEDS_SPACE = (
        Level.BLOCKED,
        "This member cannot use its data, and the disk has no room for a second copy.",
        Shown("free space, or empty the data directory"),
    )
    REPAIRED_TOO_OFTEN = (
        Level.BLOCKED,
        "This member cannot use its data, after three repairs in a week.",
        Shown("replace the machine with juju remove-unit {unit} and juju add-unit"),
    )
    CLUSTER_SPLIT = (
        Level.BLOCKED,
        "The units hold two clusters, after a manual restore or a forced start on some of them.",
        Shown("run restore, or stop each unwanted member, move its data away and run resume"),
    )
    DATA_MISPLACED = (
        Level.BLOCKED,
        "`data-dir` or a link leads to a directory that the charm does not manage.",
        Shown(
            "stop the member, put it in place of {data} and run resume; next time use restore or juju add-storage"
        ),
    )
    ADDRESSES_CHANGED = (
        Level.BLOCKED,
        "The machine has a new address. etcd needs a quorum to record it, and has none.",
        Shown("restore the old addresses, or start all machines and run rebuild-cluster"),
    )
    OUT_OF_MEMORY = (
        Level.BLOCKED,
        "The member keeps being killed, as the kernel's OOM killer does when memory runs out.",
        Shown("{remedy}"),
    )
    CRASH_LOOP = (
        Level.BLOCKED,
        "The member has kept crashing for a minute, for a reason that the charm cannot cure.",
        "Correct what the message names; the member's journal has more. systemd keeps restarting it.",
    )
    WRITES_FAIL = (
        Level.BLOCKED,
        "Too few members have room on their disks to commit a write.",
        "Free space, or attach larger storage.",
    )
    DISK_FULL = (
        Level.BLOCKED,
        "The data disk is full, read-only or out of inodes.",
        "Free space, or attach larger storage. For a read-only disk, see `dmesg`.",
    )
    WRITE_FAILED = (
        Level.BLOCKED,
        "The charm cannot write its own files, because a disk is full or read-only.",
        Shown("make room"),
    )
    ALARM = (
        Level.BLOCKED,
        "A member has raised `NOSPACE` or `CORRUPT`. The cluster refuses writes.",
        Shown("see the action alarm-list"),
    )
    INTERNAL_ERRORS = (
        Level.BLOCKED,
        "A member answers requests with internal errors. If this began with an upgrade, roll back.",
        Shown("see the journal of {unit}"),
    )
    UPGRADE_FAILED = (
        Level.BLOCKED,
        "The new engine failed its checks on one unit, so the upgrade has stopped. `resume-refresh` tries again.",
        Shown("{undo} with {command}"),
    )
    UPGRADE_IRREVERSIBLE = (
        Level.BLOCKED,
        "The new engine failed its checks after it had changed the data's format.",
        Shown("upgrade to a corrected version, or restore a snapshot into a new application"),
    )
    UPGRADE_PAUSED = (
        Level.BLOCKED,
        "The upgrade waits after a unit because of `pause-after-unit-refresh`.",
        Shown(
            "check {unit}, then juju run {application}/leader resume-refresh, or {undo} with {command}"
        ),
    )
    ENGINE_UNUSABLE = (
        Level.BLOCKED,
        "The engine cannot be installed. A running member keeps its own.",
        "Attach the resource that the message names.",
    )
    ENGINE_MISMATCH = (
        Level.BLOCKED,
        "The attached etcd does not fit the cluster's version or data.",
        "Attach the version that the message names.",
    )
    ENGINE_REJECTS_CERTIFICATE = (
        Level.BLOCKED,
        "The new etcd cannot parse the certificate of a related application.",
        "Have that application renew its certificate.",
    )
    WRONG_OPTION = (
        Level.BLOCKED,
        "An option has a value that cannot be used. Members keep their former settings.",
        "Correct or reset the option.",
    )
    PORT_TAKEN = (
        Level.BLOCKED,
        "Another unit on this machine has opened one of the member's ports.",
        "Change the option that the message names.",
    )
    STORAGE_MISSING = (
        Level.BLOCKED,
        "The storage with this member's data is detached or not mounted.",
        Shown("{reattach}, or remove the unit"),
    )
    STORAGE_NEEDED = (
        Level.BLOCKED,
        "The same, and the cluster has no quorum without this member.",
        Shown("{reattach}; the cluster may need this data"),
    )
    STORAGE_UNUSABLE = (
        Level.BLOCKED,
        "The data cannot be copied to new storage. The member keeps its present disk.",
        "Check the storage, or attach other storage.",
    )
    STORAGE_TOO_SMALL = (
        Level.BLOCKED,
        "New storage has too little room for the data.",
        Shown("attach larger storage"),
    )
    STORAGE_NOT_EMPTY = (
        Level.BLOCKED,
        "New storage already holds a member's data.",
        Shown("detach it, or empty its folder `data`"),
    )
    FOREIGN_DATA = (
        Level.BLOCKED,
        "The first unit's storage holds the data of another cluster.",
        Shown("run the action adopt-data, or attach empty storage"),
    )
    LOCKED_OUT = (
        Level.BLOCKED,
        "The data has authentication enabled, and the charm cannot log in without TLS.",
        Shown("set the option tls to true"),
    )
    CLOCK_WRONG = (
        Level.BLOCKED,
        "By this machine's clock, the cluster's certificates are not valid.",
        "Set the clock.",
    )
    MACHINE_TAKEN = (
        Level.BLOCKED,
        "Another unit of this charm runs on the same machine.",
        Shown(
            "juju remove-unit {unit}, then juju add-unit {application} on another machine or in a container"
        ),
    )
    METRICS_UNAVAILABLE = (
        Level.BLOCKED,
        "The charm cannot listen on the port for its metrics.",
        Shown("choose another metrics-port"),
    )
    CLIENT_REFUSED = (
        Level.BLOCKED,
        "A related application asked for access that cannot be granted.",
        "Correct that application's request or certificate.",
    )
    BACKUP_FAILING = (
        Level.BLOCKED,
        "A snapshot could not be taken, verified or restored.",
        "Correct what the message names. The charm retries scheduled snapshots by itself.",
    )
    BUCKET_UNUSABLE = (
        Level.BLOCKED,
        "The related bucket cannot be reached, refuses the login, or is misconfigured.",
        "Correct the S3 provider's options.",
    )
    SNAPSHOT_KEY_UNUSABLE = (
        Level.BLOCKED,
        "The secret in `snapshot-key` cannot be read, or has no usable key.",
        "Grant or update the secret, as the message says.",
    )
    DRILL_FAILED = (
        Level.BLOCKED,
        "The newest backup could not be restored, or its keys differ from the cluster's.",
        "Correct what the message names. Then run the actions `snapshot` and `restore-drill`.",
    )
    CANNOT_FOLLOW = (
        Level.BLOCKED,
        "The option `follow` is set, but this cluster takes writes of its own.",
        "Reset the option.",
    )
    PROMOTED = (
        Level.BLOCKED,
        "The option `follow` is still set after a promotion.",
        Shown("reset the option; to follow another cluster, deploy a new application"),
    )
    REPLACED = (
        Level.BLOCKED,
        "A standby has taken over. This cluster takes no writes.",
        "Remove the application, or let it follow the new primary.",
    )
    UPGRADING = (
        Level.MAINTENANCE,
        "Members upgrade or roll back their engine, one at a time.",
        "",
    )
    RESTORING = (Level.MAINTENANCE, "A snapshot is being restored.", "")
    REBUILDING = (Level.MAINTENANCE, "The cluster is being rebuilt from one member.", "")
    PAUSED = (
        Level.MAINTENANCE,
        "The action `pause` has stopped this member.",
        Shown("run the action resume"),
    )
    STOPPED_BY_HAND = (
        Level.MAINTENANCE,
        "The member was stopped outside the charm, which leaves it alone for 15 minutes.",
        Shown("run resume to start it now, or pause to keep it stopped"),
    )
    LEAVING = (Level.MAINTENANCE, "The unit is being removed.", "")
    DEGRADED = (
        Level.WAITING,
        "The cluster serves, but a member is down, cut off or out of disk space.",
        "Repair or replace that unit before another one fails.",
    )
    DISK_STALLED = (
        Level.WAITING,
        "An entry has waited 10 s for its log sync on a member. No other member is stopped if the quorum would need that one.",
        "Check that machine's disk, or replace the unit.",
    )
    UPGRADE_POSTPONED = (
        Level.WAITING,
        "A full disk or a network fault has interrupted the checks of a new engine. The previous one runs.",
        "Remove the cause. The unit tries again up to three times, and after that on `resume-refresh`.",
    )
    NO_LEADER = (
        Level.WAITING,
        "A majority of the members run, but they have no leader or answer too slowly.",
        "If it lasts, check disks and network, or raise `election_timeout`.",
    )
    REPAIRING = (Level.WAITING, "A member with unusable data is being replaced.", "")
    ACCESS_CHANGED = (
        Level.WAITING,
        "Authentication is off, or a user or role that the charm needs has changed. The Juju leader restores it.",
        "",
    )
    JOINING = (Level.WAITING, "The unit is creating or joining the cluster.", "")
    STARTING = (
        Level.WAITING,
        "The member is starting, or fails to start. The message has the engine's reason.",
        "If it lasts, read the member's journal.",
    )
    STANDBY_BEHIND = (Level.WAITING, "A standby is copying its primary, or is handing over.", "")
    PRIMARY_UNREACHABLE = (
        Level.WAITING,
        "A standby cannot follow its primary. Promote it only if the primary is lost.",
        Shown("juju run {unit} promote force=true"),
    )
    RETRYING = (Level.WAITING, "Juju, systemd or the cluster did not answer.", "")
    NO_UNITS = (Level.WAITING, "The application has no units.", Shown("juju add-unit"))
    HEALTHY = (Level.ACTIVE, "Every voting member takes part, and there is a leader.", "")
    STANDBY = (Level.ACTIVE, "The cluster follows a primary and takes no writes.", "")
    CHANGE_PENDING = (
        Level.ACTIVE,
        "A member waits for its turn to join, restart, move or upgrade.",
        "",
    )
    REPAIRED = (
        Level.ACTIVE,
        "A unit replaced its data with a fresh copy in the last day.",
        "Read the reason in `juju debug-log`, and check the machine's disk and memory.",
    )
    ACCESS_RESTORED = (
        Level.ACTIVE,
        "In the last day, the charm turned authentication back on, or restored one of its users or roles.",
        "Find out who changed it. For a lasting change, set `auth-enabled` or remove the relation.",
    )
    CRASHED = (
        Level.ACTIVE,
        "In the last day, a member crashed or was killed three times within an hour.",
        "Read the member's journal, and look for the OOM killer in `dmesg`.",
    )
    CHANGE_UNDONE = (
        Level.ACTIVE,
        "In the last day, the charm undid a manual change to a member.",
        "Nothing is needed now. The message names how to make such a change last.",
    )
    DATA_REPLACED = (
        Level.ACTIVE,
        "In the last day, a member started on a data directory that somebody had put in place.",
        "If that was a restore, restart the clients that cache or watch keys.",
    )
    CLUSTER_ID_CHANGED = (
        Level.ACTIVE,
        "In the last day, a restore or a new bootstrap replaced the cluster. `juju debug-log` has both IDs.",
        (
            "Restart the clients that cache or watch keys. Lock out any user that the snapshot has brought back. "
            "To readmit a user that it lacks, run `generate-client-certificates`."
        ),
    )
    ROLE_EDITED = (
        Level.ACTIVE,
        "Somebody has changed the permissions of `all-keys` or `read-all-keys`. The change stays.",
        "It applies to every user with that role. To clear the note, use a role of your own.",
    )
    UNIT_DEAD = (
        Level.ACTIVE,
        "The charm removed this unit's member because of `remove-dead-members-after`.",
        "Start the machine, or replace it with `juju remove-unit --force` and `juju add-unit`.",
    )
    DISK_LOW = (
        Level.ACTIVE,
        "A data disk is more than 90 % full, or the root disk is full.",
        "Free space.",
    )
    NEAR_QUOTA = (
        Level.ACTIVE,
        "Live data uses 80 % of the quota, or grows fast enough to reach it within four hours.",
        "Delete keys, or raise `quota`.",
    )
    HISTORY_SHORT = (
        Level.ACTIVE,
        "History was compacted before the end of its retention, to keep accepting writes.",
        "Raise `quota`, or lower `auto-compaction-retention`.",
    )
    DISK_SLOW = (Level.ACTIVE, "Log syncs take 0.5 s or more.", "Use a faster disk.")
    CERTIFICATE_EXPIRING = (
        Level.ACTIVE,
        "A certificate ends within `certificate-expiry-warning-days`.",
        "Run `rotate-certificates` or `rotate-ca`.",
    )
    CLIENT_CERTIFICATE_EXPIRING = (
        Level.ACTIVE,
        "A user's last client certificate expires within `certificate-expiry-warning-days`.",
        "Run `generate-client-certificates` with that `cn`, or `revoke-client-certificate`.",
    )
    ZONE_AT_RISK = (
        Level.ACTIVE,
        "One availability zone has so many voters that its loss would cost the quorum.",
        "Add units in other zones, then remove some in that one.",
    )
    TLS_PENDING = (
        Level.ACTIVE,
        "The TLS provider has given no usable certificate yet, or not all units trust it yet.",
        "If it lasts, see the provider's status.",
    )
    CA_ROTATION = (Level.ACTIVE, "A certificate authority is being replaced, or was today.", "")
    PLAIN_HTTP = (Level.ACTIVE, "Clients connect without TLS.", "Set `tls=true`.")
    ZONE_UNKNOWN = (Level.ACTIVE, "No unit is in `leader-zone`.", "Correct the option.")
    CLIENT_PENDING = (Level.ACTIVE, "A related application's request is still incomplete.", "")
    RESERVED_PREFIX_HELD = (
        Level.ACTIVE,
        "A related application got its prefix before `reserved-prefixes` covered it, and keeps its access.",
        "To end that access, remove the relation.",
    )
    BACKUP = (
        Level.ACTIVE,
        "The last snapshot and restore drill, or what the bucket still lacks.",
        "",
    )
    BUCKET_PENDING = (
        Level.ACTIVE,
        "The S3 provider has not named a bucket yet.",
        "If it lasts, see the provider's status.",
    )
    ARCHIVE_BEHIND = (
        Level.ACTIVE,
        "Changes have not reached the bucket for two minutes.",
        "Check the bucket.",
    )
    RESTORE_FAILED = (
        Level.ACTIVE,
        "The last restore did not happen. The cluster has its former data.",
        "Restore again, or clear the note with `restore cancel=true`.",
    )
    REBUILD_CALLED_OFF = (
        Level.ACTIVE,
        "In the last day, a rebuild ended before a survivor served alone.",
        "If a quorum exists, repair the network. Otherwise rebuild again. `rebuild-cluster cancel=true` clears the note.",
    )
    SANDBOX_DROPPED = (
        Level.ACTIVE,
        "The unit's services run without their sandbox, because the engine did not start in it on this machine.",
        "The journal of the member or of `etcd-sandbox-check` has the reason. The unit tries again with the next engine.",
    )
    COMPILED_DROPPED = (
        Level.ACTIVE,
        "The compiled engine failed its checks on this unit, which runs the interpreted one.",
        "Nothing is needed. The next version of the charm tries its own compiled engine.",
    )

    def __init__(self, level: Level, meaning: str, remedy: str) -> None:
        self.level = level
        self.meaning = meaning
        self._remedy = remedy

    def __str__(self) -> str:
        return self.name.lower().replace("_", "-")

    def report(
        self, message: str, *, retry_after_s: int | None = None, **names: object
    ) -> "Condition":
        """Return a condition of this kind. A timer rechecks problems and pending changes."""
        if retry_after_s is None:
            is_settled = self.level is Level.ACTIVE and self is not Code.CHANGE_PENDING
            retry_after_s = 0 if is_settled else RECHECK_S
        remedy = self._remedy.format(**names) if self.shows_remedy else ""
        return Condition(self, self.level, message, remedy, retry_after_s)

    @property
    def shows_remedy(self) -> bool:
        """Whether the status line includes the remedy."""
        return isinstance(self._remedy, Shown)

    @property
    def general_remedy(self) -> str:
        """The remedy with `<placeholders>` for its names."""
        return self._remedy.replace("{", "<").replace("}", ">")


@frozen
class Condition:
    """One thing that is true of a unit or of the application."""

    code: Code
    level: Level
    message: str
    remedy: str = ""
    """The code's remedy, if the status line includes it."""
    retry_after_s: int = 0
    """When to look again; 0 for not before something else happens."""

    def __str__(self) -> str:
        return f"{self.message}: {self.remedy}" if self.remedy else self.message


@dataclass(frozen=True)
class Report:
    """One status line, and all conditions behind it."""

    level: Level
    message: str
    conditions: tuple[Condition, ...] = field(default=(), compare=False)

    @property
    def codes(self) -> frozenset[Code]:
        """The kinds of its conditions."""
        return frozenset(condition.code for condition in self.conditions)


def render(conditions: Iterable[Condition]) -> Report:
    """Return the status line: every problem, the most severe first; without one, every note."""
    ordered = tuple(sorted(conditions, key=lambda one: list(Level).index(one.level)))
    problems = [one for one in ordered if one.level is not Level.ACTIVE]
    texts = dict.fromkeys(map(str, problems or ordered))
    return Report(ordered[0].level, ("; " if problems else ", ").join(texts), ordered)
