"""Unit and application status.

A wrong option, a missing step of the operator and a lost quorum are `blocked`. What ends by
itself is `waiting`. `active` needs this unit's member to vote, a Raft leader, and every member of
the list to take part: a cluster that lives on its reserve is not healthy.
"""

import enum
from collections.abc import Sequence

from etcd_charm.cluster.ages import format_age
from etcd_charm.cluster.facts import (
    ClusterView,
    DataState,
    Disk,
    Facts,
    MemberView,
    StandbyView,
    UnitName,
    name_member,
    number_of,
)
from etcd_charm.cluster.interfaces.client_grants import INCOMPLETE
from etcd_charm.cluster.interfaces.rotation import describe_progress
from etcd_charm.cluster.members.moving import is_unreached
from etcd_charm.cluster.members.preference import is_zone_unknown
from etcd_charm.cluster.members.rebuild import has_failed
from etcd_charm.cluster.settings import Problem
from etcd_charm.cluster.steps import Plan
from etcdwire.data_classes import frozen

DISK_LOW_PERCENT = 10
DISK_SLOW_MS = 500
"""As in etcd's own alert rules."""


PROMOTED = (
    "option follow: this cluster took over and takes writes, so it follows none: reset the option; to "
    "follow another cluster, deploy a new application"
)
FENCED = (
    "takes no writes: a standby took over, or tried to. If it takes writes, remove this; run "
    "alarm-disarm only if it is lost for good"
)
"""etcd has the same alarm during a promotion and after it."""
KEEPS_RUNNING = "the cluster keeps running with its former settings"
KEEPS_SETTINGS = "the former settings stay"
UNATTENDED = "the charm changes nothing meanwhile; the action health says how the cluster is"
CUT_OFF = "cut off or far behind"
NEXT_UNIT = {2: "a third", 4: "a fifth", 6: "a seventh"}
VOTERS_LOST = "the units of all voting members are gone, and their data with them: run restore"


REBUILD_FAILED = "and rebuild-cluster could not start a member alone: run restore"


class Level(enum.Enum):
    """The statuses that a charm may set."""

    ACTIVE = "active"
    WAITING = "waiting"
    BLOCKED = "blocked"
    MAINTENANCE = "maintenance"


@frozen
class Report:
    """One status line."""

    level: Level
    message: str


NO_UNITS = Report(Level.WAITING, "no units: juju add-unit")
"""Juju keeps the last status of an application, so the last leader leaves a true one."""


def describe_problems(problems: tuple[Problem, ...], effect: str) -> Report:
    """Name every option that cannot be used, and its effect on the cluster if there is one."""
    named = "wrong option " + "; ".join(map(str, problems))
    return Report(Level.BLOCKED, f"{named} ({effect})" if effect else named)


def add_problems(report: Report, problems: tuple[Problem, ...], *, is_serving: bool) -> Report:
    """Name wrong options beside whatever else there is to say."""
    if not problems:
        return report
    effect = KEEPS_RUNNING if report.level is Level.ACTIVE else KEEPS_SETTINGS
    named = describe_problems(problems, effect if is_serving else "")
    if report.level is Level.ACTIVE:
        return named
    level = Level.BLOCKED if report.level is Level.WAITING else report.level
    return Report(level, f"{report.message}; {named.message}")


def describe_neighbour(unit: str, neighbour: str) -> Report:
    """Say why a unit does nothing on a machine that has another unit's etcd."""
    application = unit.partition("/")[0]
    return Report(
        Level.BLOCKED,
        f"{neighbour} has its etcd on this machine, and there is room for one: juju remove-unit "
        f"{unit}, then juju add-unit {application} on another machine or in a container",
    )


def describe(facts: Facts, plan: Plan) -> Report:
    """Return the status of a unit from what it saw last and what it still waits for."""
    if facts.is_dying:
        return Report(Level.MAINTENANCE, "leaving")
    if plan.blocked:
        return Report(Level.BLOCKED, plan.blocked)
    if facts.restore is not None or facts.rebuild is not None:
        reason = plan.waiting.reason if plan.waiting else "restoring"
        return Report(Level.MAINTENANCE, reason)
    if facts.engine.is_paused:
        return Report(Level.MAINTENANCE, "paused: run the action resume")
    if facts.clock_problem:
        return Report(Level.BLOCKED, facts.clock_problem)
    disk = describe_bad_disk(facts.engine.disk)
    if disk:
        return Report(Level.BLOCKED, disk)
    view = facts.view
    if facts.has_lost_voters:
        return Report(Level.BLOCKED, VOTERS_LOST)
    if view is not None and facts.engine.is_running and not view.has_quorum:
        report = _describe_health(facts, view)  # also on the data of a unit that is gone
        if has_failed(facts) and report.level is Level.BLOCKED:
            return Report(Level.BLOCKED, f"{report.message}, {REBUILD_FAILED}")
        own = facts.start_problem if facts.member else ""
        return Report(report.level, f"{report.message}; {own}") if own else report
    if view is None or facts.member is None or not facts.engine.is_running:
        reason = plan.waiting.reason if plan.waiting else "not a member yet"
        return Report(Level.WAITING, reason)
    if view.standby is not None and view.standby.phase == "retired":
        return describe_standby(view.standby, "")
    health = _describe_health(facts, view)
    own = facts.start_problem or _describe_move(facts)
    if health.level is not Level.ACTIVE:
        return Report(health.level, f"{own}; {health.message}") if own else health
    if facts.member.is_learner:
        return Report(Level.WAITING, own or _describe_learner(facts.member, view))
    if view.standby is not None and view.standby.phase == "copying":
        return describe_standby(view.standby, "")  # it serves no reads either
    prefix = "(leader) " if facts.is_leader else ""
    notes = "".join(f", {note}" for note in list_notes(facts))
    joining = f", {len(view.learners)} joining" if view.learners else ""
    joining += _describe_absent_learners(view)
    return Report(Level.ACTIVE, f"{prefix}{health.message}{joining}{notes}")


def _describe_absent_learners(view: ClusterView) -> str:
    """Name those that have run and take no part now: restarts and other joiners wait for them."""
    absent = [learner for learner in view.learners if learner.name and not learner.takes_part]
    return f", {describe_absent(absent)}" if absent else ""


def describe_service(facts: Facts, plan: Plan) -> Report:
    """Return what the action `health` says: a standby is only healthy while it follows."""
    own = describe(facts, plan)
    if own.level is not Level.ACTIVE or facts.view is None:
        return own
    if facts.view.follow_problem:
        return _describe_refused_follow(facts.view)
    if facts.view.standby is None:
        wrong = tuple(problem for problem in facts.problems if problem.option == "follow")
        if wrong and not facts.view.is_promoted:
            return describe_problems(wrong, "this cluster copies nothing")
        return own
    part = describe_standby(facts.view.standby, f"juju run {facts.unit} promote force=true")
    return own if part.level is Level.ACTIVE else part


def _describe_refused_follow(view: ClusterView) -> Report:
    return Report(Level.BLOCKED, f"option follow: {view.follow_problem}")


def _describe_cluster(view: ClusterView) -> Report:
    """Return how the cluster is as a whole: the same from every unit."""
    if not view.has_quorum:
        return _describe_no_quorum(view)
    if view.is_fenced:
        return Report(Level.BLOCKED, FENCED)
    if view.alarms:
        return Report(Level.BLOCKED, f"alarm {', '.join(view.alarms)}: see the action alarm-list")
    absent = [member for member in view.voters if not member.takes_part]
    voters = len(view.voters)
    if absent:
        return Report(
            Level.WAITING,
            f"cluster is degraded: {voters - len(absent)} of {voters} members healthy, "
            f"{describe_absent(absent)}",
        )
    noun = "member" if voters == 1 else "members"
    return Report(Level.ACTIVE, f"cluster is healthy with {voters} {noun}")


def describe_absent(members: Sequence[MemberView]) -> str:
    """Name members that take no part, and say how each is missed."""
    answers = {one.name or f"{one.member_id:x}": one.is_reachable for one in members}
    silent = sorted(name for name in answers if not answers[name])
    parts = [f"no answer from {', '.join(silent)}"] if silent else []
    parts += [f"{name} is {CUT_OFF}" for name in sorted(answers) if answers[name]]
    return ", ".join(parts)


def _describe_health(facts: Facts, view: ClusterView) -> Report:
    """Return how the cluster is, also where its members answer and have no room to write."""
    health = _describe_cluster(view)
    if not facts.bad_disks or view.alarms:
        return health
    names, members = ", ".join(facts.bad_disks), set(map(name_member, facts.bad_disks))
    is_one = len(facts.bad_disks) == 1
    disks = f"the disk of {names} is" if is_one else f"the disks of {names} are"
    disks += " full or read-only"
    if health.level is Level.BLOCKED:
        return Report(Level.BLOCKED, f"{health.message}; {disks}")
    is_degraded = health.level is not Level.ACTIVE
    able = sum(voter.takes_part and voter.name not in members for voter in view.voters)
    if able > len(view.voters) // 2:
        text = f"{health.message}; {disks}" if is_degraded else f"cluster is degraded: {disks}"
        return Report(Level.WAITING, text)
    rest = f"; {health.message}" if is_degraded else ""
    return Report(Level.BLOCKED, f"writes fail, or will soon: {disks}{rest}")


def describe_standby(standby: StandbyView, promote: str) -> Report:
    """Return how a cluster is that takes no writes. `promote` is the command for an emergency."""
    other = standby.other or "another cluster"
    match standby.phase:
        case "copying":
            reason = f": {standby.problem}" if standby.problem else ""
            return Report(Level.WAITING, f"standby, being filled from {other}{reason}")
        case "following" if standby.problem:
            text = f"standby cannot follow {other}: {standby.problem}; if that is lost: {promote}"
            return Report(Level.WAITING, text)
        case "following":
            lag = f"{standby.behind} revisions and {standby.lag_ms / 1000:.1f} s behind"
            return Report(Level.ACTIVE, f"standby of {other}, {lag}")
        case "retired" if standby.problem:
            text = f"takes no writes: {other} took over; cannot follow yet: {standby.problem}"
            return Report(Level.BLOCKED, text)
        case "retired":
            text = f"takes no writes: {other} took over; follow it (option follow), or remove this"
            return Report(Level.BLOCKED, text)
        case _:
            return Report(Level.WAITING, f"handing over to {other}")


def _describe_no_quorum(view: ClusterView) -> Report:
    reachable = sum(voter.is_reachable for voter in view.voters)
    total = len(view.voters)
    if reachable > total // 2:
        return Report(Level.WAITING, "cluster is electing a leader")
    if reachable + sum(voter.is_slow for voter in view.voters) > total // 2:
        text = f"{reachable} of {total} members answer in time, others only take connections"
        return Report(Level.WAITING, f"{text}: their machines are busy, or they hang")
    return Report(
        Level.BLOCKED,
        f"cluster-health check failed: {reachable} of {total} members answer, no quorum",
    )


def _describe_learner(member: MemberView, view: ClusterView) -> str:
    furthest = max(other.applied_index for other in view.members)
    if not furthest or member.applied_index >= furthest:
        return "catching up as a learner"
    return f"catching up as a learner: {member.applied_index * 100 // furthest} %"


def _describe_move(facts: Facts) -> str:
    if not is_unreached(facts):
        return ""
    return f"moves to {facts.peer_url} once another unit reaches it there"


def describe_bad_disk(disk: Disk) -> str:
    """Return why the disk of the data takes no more; empty if it does."""
    if disk.is_read_only:
        return "the disk of the data is read-only: see dmesg on the machine"
    if disk.lacks_inodes:
        return "the disk of the data is full: it has no free inodes, see df -i on the machine"
    if disk.is_bad:
        return f"the disk of the data is full: {disk.free_bytes >> 20} MiB free"
    return ""


def list_notes(facts: Facts) -> tuple[str, ...]:
    """Return what an operator should know of a unit that serves well."""
    notes = []
    disk = facts.engine.disk
    if disk.total_bytes and disk.free_bytes * 100 < disk.total_bytes * DISK_LOW_PERCENT:
        used = 100 - disk.free_bytes * 100 // disk.total_bytes
        notes.append(f"disk {used} % full")
    if disk.sync_p99_ms >= DISK_SLOW_MS:
        notes.append(f"slow disk: syncs take {disk.sync_p99_ms / 1000:.1f} s (p99)")
    days = facts.engine.expires_in_days
    if days is not None and days < facts.settings.warning_days:
        notes.append("a certificate has expired" if days < 0 else f"certificate ends in {days} d")
    if facts.authority_problem:
        what = "new certificate" if facts.engine.has_related_certificate else "certificate"
        notes.append(f"no {what} of the related authority: {facts.authority_problem}")
    if facts.trust_awaited:
        notes.append(f"new authority not trusted yet by {', '.join(facts.trust_awaited)}")
    if facts.view is not None and facts.view.standby is not None:
        notes.append("takes no writes")
    if move := _describe_move(facts):
        notes.append(move)
    if is_zone_unknown(facts):
        notes.append(f"no unit in leader-zone {facts.settings.leader_zone}")
    if facts.serving_url.startswith("http://"):
        notes.append("plain http")
    if facts.engine.restore_problem and facts.restore_failure:  # until an operator has seen it
        notes.append("the last restore failed")
    return tuple(notes)


def describe_tolerance(voters: int) -> str:
    """Return how many members there are and how many may fail.

    An even number tolerates no more than the odd number below it, so the next unit is worth most.
    """
    failures = (voters - 1) // 2
    text = f"{voters} member{'' if voters == 1 else 's'}, tolerates {failures} failure"
    text += "" if failures == 1 else "s"
    if voters % 2 == 0:
        text += f"; {NEXT_UNIT.get(voters, 'one more')} unit would tolerate {failures + 1}"
    return text


def _knows_no_member(facts: Facts) -> bool:
    """Whether the cluster exists, and this unit knows no member that it could ask."""
    is_member = facts.engine.data is not DataState.NEW
    return bool(facts.cluster_id) and not is_member and not facts.has_shown_members


def _list_former(facts: Facts, plan: Plan) -> list[UnitName]:
    """Return the units whose members still run with former settings, or the former engine."""
    waiting = {peer.unit for peer in facts.peers if peer.restart_wanted} & facts.units_alive
    own = {facts.unit} if plan.restart_wanted else set()
    found: list[UnitName] = sorted(waiting | own, key=number_of)
    return found


def describe_app(facts: Facts, plan: Plan) -> Report | None:
    """Return the status of the application as its leader sees it; `None` where it cannot know."""
    if facts.is_dying and not facts.units_alive:
        return NO_UNITS
    if facts.restore is not None:
        return Report(Level.MAINTENANCE, f"{facts.restore.unit} restores a snapshot")
    if facts.rebuild is not None:
        return Report(Level.MAINTENANCE, "rebuilding from the freshest survivor")
    report = _describe_running_app(facts, plan)
    if report is None or not facts.restore_failure:
        return report
    failure = f"the last restore did not happen: {facts.restore_failure}"
    return Report(report.level, f"{report.message}, {failure}")


def _describe_running_app(facts: Facts, plan: Plan) -> Report | None:
    if facts.has_lost_voters:
        return Report(Level.BLOCKED, VOTERS_LOST)
    view = facts.view
    if facts.is_dying and (view is None or not view.has_quorum):
        return None  # a leaving unit may not be able to ask: the next leader sets the status
    if facts.clock_problem:
        return Report(Level.BLOCKED, f"{facts.unit}: {facts.clock_problem}")
    if view is None and not plan.blocked and _knows_no_member(facts):
        return None  # a leader that has just been added has not met the others yet
    if view is None:
        reason = plan.blocked or (plan.waiting.reason if plan.waiting else "no member answers")
        return Report(Level.BLOCKED if plan.blocked else Level.WAITING, reason)
    health = _describe_health(facts, view)
    if health.level is not Level.ACTIVE:
        return health
    refused = [entry for entry in facts.client_refusals if entry.refusal.code != INCOMPLETE]
    if refused:
        first = refused[0]
        more = f" (and {len(refused) - 1} more)" if len(refused) > 1 else ""
        return Report(Level.BLOCKED, f"{first.application} is refused{more}: {first.refusal}")
    if facts.snapshot_key_problem:
        return Report(Level.BLOCKED, facts.snapshot_key_problem)
    if facts.bucket_problem:
        return Report(Level.BLOCKED, f"snapshots stay on the units: {facts.bucket_problem}")
    if view.follow_problem:
        return _describe_refused_follow(view)
    if view.is_promoted and facts.is_to_follow:
        return Report(Level.BLOCKED, PROMOTED)
    text = describe_tolerance(len(view.voters))
    if former := _list_former(facts, plan):
        text += f", {len(former)} still to restart: {', '.join(former)}"
        text += _describe_absent_learners(view)
    if view.standby is not None:
        part = describe_standby(view.standby, f"juju run {facts.unit} promote force=true")
        if part.level is not Level.ACTIVE:
            return part
        text = f"{part.message}, {text}"
    for entry in facts.client_refusals:
        text += f", {entry.application} is not let in yet: {entry.refusal.problem}"
    progress = describe_progress(facts)
    text += f", {progress}" if progress else ""
    for note in (facts.bucket_awaited, facts.archive_problem, facts.archive_note):
        text += f", {note}" if note else ""
    if facts.settings.snapshot_schedule and facts.snapshot is not None:
        if facts.snapshot.problem:
            return Report(Level.BLOCKED, f"scheduled snapshot failed: {facts.snapshot.problem}")
        text += f", verified snapshot {format_age(facts.now_s - facts.snapshot.taken_s)} ago"
        if facts.snapshot.unit not in facts.units_alive:
            text += f" on {facts.snapshot.unit}, which was removed: another one follows"
    return Report(Level.ACTIVE, text)
