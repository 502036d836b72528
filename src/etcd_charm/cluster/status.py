"""The conditions of a unit and of the application, from the facts and the plan of a hook.

A wrong option, a missing step of the operator and a lost quorum are `blocked`. What ends by
itself is `waiting`. `active` needs this unit's member to vote, a Raft leader, and every member of
the list to take part: a cluster that lives on its reserve is not healthy.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace

from etcd_charm.cluster import crashes, notices, usage
from etcd_charm.cluster.backups.status import list_backup_conditions
from etcd_charm.cluster.causes import list_causes
from etcd_charm.cluster.conditions import RECHECK_S, Code, Condition, Level, Report, render
from etcd_charm.cluster.disk import Disk
from etcd_charm.cluster.facts import (
    ClusterView,
    DataState,
    EngineFacts,
    Facts,
    MemberView,
    StandbyView,
    UnitName,
    name_member,
    number_of,
)
from etcd_charm.cluster.interfaces import access_drift, expiry
from etcd_charm.cluster.interfaces.client_grants import INCOMPLETE, find_reserved
from etcd_charm.cluster.interfaces.rotation import describe_progress
from etcd_charm.cluster.isolation import find_isolation
from etcd_charm.cluster.members import dead, refresh, repair, standing_back
from etcd_charm.cluster.members.moving import is_unreached
from etcd_charm.cluster.members.preference import is_zone_unknown
from etcd_charm.cluster.operations import dispatch
from etcd_charm.cluster.operations.rebuild.decisions import has_failed
from etcd_charm.cluster.settings import Problem
from etcd_charm.cluster.steps import Plan

DISK_SLOW_MS = 500
"""As in etcd's own alert rules."""

PROMOTED = Code.PROMOTED.report(
    "option follow: this cluster took over and takes writes, so it follows none"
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
ENGINE_ERRORS = (Code.ENGINE_UNUSABLE, Code.ENGINE_MISMATCH, Code.ENGINE_REJECTS_CERTIFICATE)
"""All units have the same resources, so these apply to the application."""
NEXT_UNIT = {2: "a third", 4: "a fifth", 6: "a seventh"}
VOTERS_LOST = Code.DATA_LOST.report(
    "the units of all voting members are gone, and their data with them"
)
REBUILD_FAILED = Code.DATA_LOST.report("rebuild-cluster could not start a member alone")
PAUSED = Code.PAUSED.report("paused", retry_after_s=0)
LEAVING = Code.LEAVING.report("leaving", retry_after_s=0)
NO_UNITS = Code.NO_UNITS.report("no units", retry_after_s=0)
"""Juju keeps the last status of an application, so the last leader leaves a true one."""


def describe_problems(problems: tuple[Problem, ...], effect: str) -> Condition:
    """Name every option that cannot be used, and its effect on the cluster if there is one."""
    named = "wrong option " + "; ".join(map(str, problems))
    return Code.WRONG_OPTION.report(f"{named} ({effect})" if effect else named)


def _add_problems(facts: Facts, found: list[Condition]) -> list[Condition]:
    if not facts.problems:
        return found
    effect = KEEPS_RUNNING if _is_well(found) else KEEPS_SETTINGS
    return [*found, describe_problems(facts.problems, effect if facts.record.cluster_id else "")]


def _is_well(conditions: Sequence[Condition]) -> bool:
    return all(condition.level is Level.ACTIVE for condition in conditions)


def describe_neighbour(unit: str, neighbour: str) -> Condition:
    """Say why a unit does nothing on a machine that has another unit's etcd."""
    application = unit.partition("/")[0]
    return Code.MACHINE_TAKEN.report(
        f"{neighbour} has its etcd on this machine, and there is room for one",
        unit=unit,
        application=application,
    )


def describe(facts: Facts, plan: Plan, errors: Sequence[Condition] = ()) -> Report:
    """Return the status of a unit. ``errors``: what the hook could not do on this machine."""
    if facts.is_dying:
        return render([LEAVING])
    found = _add_problems(facts, _list_service(facts, plan))
    return render([*found, *refresh.list_unit_conditions(facts), *errors])


def describe_service(facts: Facts, plan: Plan) -> Report:
    """Return what the action `health` says: a standby is only healthy while it follows."""
    own, view = _list_service(facts, plan), facts.view
    if not _is_well(own) or view is None:
        return render(own)
    if view.follow_problem:
        return render([_describe_refused_follow(view)])
    if view.standby is not None:
        part = describe_standby(view.standby, facts.unit)
        return render(own if part.level is Level.ACTIVE else [part])
    wrong = tuple(problem for problem in facts.problems if problem.option == "follow")
    if wrong and not view.is_promoted:
        return render([describe_problems(wrong, "this cluster copies nothing")])
    return render(own)


def _list_service(facts: Facts, plan: Plan) -> list[Condition]:
    """Return how this unit's member and its cluster serve."""
    if facts.is_dying:
        return [LEAVING]
    found = [plan.blocked] if plan.blocked else []
    if facts.clock_error:
        found.append(facts.clock_error)
    if disk := describe_bad_disk(facts.engine.disk):
        found.append(Code.DISK_FULL.report(disk))
    if facts.operation is not None:
        code = facts.operation.code
        found.append(code.report(plan.waiting.reason if plan.waiting else str(code)))
    elif facts.engine.is_paused:
        found.append(PAUSED)
    elif plan.blocked and plan.blocked.code in standing_back.CODES:
        pass  # what the cluster says of this member would mislead
    elif damage := repair.find_damage(facts):
        reason = plan.waiting.reason if plan.waiting else str(damage)
        found += [] if plan.blocked else [Code.REPAIRING.report(reason)]
    else:
        found += [*list_causes(facts), *_list_crash_loop(facts), *_list_member(facts, plan)]
    return [*found, *list_notes(facts)]


def _list_crash_loop(facts: Facts) -> Iterator[Condition]:
    since_s = facts.engine.process.crashing_since_s
    times = [
        at_s for at_s in facts.engine.process.crashes_s if at_s >= since_s
    ]  # clean exits have none
    if facts.engine.process.is_ready and crashes.have_ended(times, facts.now_s):
        return
    if crashes.has_lasted(since_s, facts.now_s):
        yield Code.CRASH_LOOP.report(
            facts.engine.process.start_progress or "its member keeps crashing: see its journal"
        )


def _list_member(facts: Facts, plan: Plan) -> Iterator[Condition]:
    view, own = facts.view, facts.member
    if facts.has_lost_voters:
        yield VOTERS_LOST
    elif view is not None and facts.engine.is_running and not view.has_quorum:
        health = _list_health(facts, view)  # also on the data of a unit that is gone
        yield from health
        if has_failed(facts) and health[0].code is Code.NO_QUORUM:
            yield REBUILD_FAILED
        elif own is not None and facts.start_problem:
            yield Code.STARTING.report(facts.start_problem)
    elif view is None or own is None or not facts.engine.is_running:
        if not plan.blocked:
            yield _describe_wait(facts, plan, "not a member yet")
    else:
        yield from _list_running(facts, view, own)


def _describe_wait(facts: Facts, plan: Plan, default: str) -> Condition:
    code = Code.STARTING if facts.engine.data is DataState.OURS else Code.JOINING
    return code.report(plan.waiting.reason if plan.waiting else default)


def _list_running(facts: Facts, view: ClusterView, own: MemberView) -> Iterator[Condition]:
    """Yield the conditions of a running member whose cluster has a quorum."""
    health = _list_health(facts, view)
    if view.standby is not None and view.standby.phase in ("retired", "copying"):
        yield describe_standby(view.standby, facts.unit)  # it serves no reads either
    reason = facts.start_problem or _describe_move(facts)
    if reason and (health or own.is_learner):
        yield (Code.STARTING if facts.start_problem else Code.JOINING).report(reason)
    elif own.is_learner and not health:
        yield Code.JOINING.report(
            _describe_learner(own, view, facts.engine.process.start_progress)
        )
    yield from health
    if not health:
        voters, prefix = len(view.voters), "(leader) " if facts.is_leader else ""
        noun = "member" if voters == 1 else "members"
        yield Code.HEALTHY.report(f"{prefix}cluster is healthy with {voters} {noun}")
        if view.learners:
            yield Code.CHANGE_PENDING.report(
                f"{len(view.learners)} joining{_describe_absent_learners(view)}"
            )


def _describe_absent_learners(view: ClusterView) -> str:
    """Name those that have run and take no part now: restarts and other joiners wait for them."""
    absent = [learner for learner in view.learners if learner.name and not learner.takes_part]
    return f", {describe_absent(absent)}" if absent else ""


def _describe_refused_follow(view: ClusterView) -> Condition:
    return Code.CANNOT_FOLLOW.report(f"option follow: {view.follow_problem}")


def describe_absent(members: Sequence[MemberView]) -> str:
    """Name members that take no part, and say how each is missed."""
    answers = {one.name or f"{one.member_id:x}": one.is_reachable for one in members}
    silent = sorted(name for name in answers if not answers[name])
    parts = [f"no answer from {', '.join(silent)}"] if silent else []
    parts += [f"{name} is {CUT_OFF}" for name in sorted(answers) if answers[name]]
    return ", ".join(parts)


def _list_health(facts: Facts, view: ClusterView) -> list[Condition]:
    """Return what is wrong with the cluster as a whole: the same from every unit."""
    found = (
        list(_list_troubles(view))
        if view.has_quorum
        else [find_isolation(facts) or _describe_no_quorum(view)]
    )
    for unit, error in facts.internal_errors.items():
        text = f"{name_member(unit)} answers with internal errors ({error})"
        found.append(Code.INTERNAL_ERRORS.report(text, unit=unit))
    found += access_drift.list_problems(facts)
    if not facts.bad_disks:
        return found
    names, members = ", ".join(facts.bad_disks), set(map(name_member, facts.bad_disks))
    disks = f"the disk of {names} is" if len(members) == 1 else f"the disks of {names} are"
    disks += " full or read-only"
    able = sum(voter.takes_part and voter.name not in members for voter in view.voters)
    if able <= len(view.voters) // 2 and all(one.level is not Level.BLOCKED for one in found):
        return [*found, Code.WRITES_FAIL.report(f"writes fail, or will soon: {disks}")]
    return [*found, Code.DEGRADED.report(disks if found else f"cluster is degraded: {disks}")]


def _list_troubles(view: ClusterView) -> Iterator[Condition]:
    if view.is_fenced:
        yield Code.REPLACED.report(FENCED)
    elif view.alarms:
        yield Code.ALARM.report(f"alarm {', '.join(view.alarms)}")
    if absent := [member for member in view.voters if not member.takes_part]:
        voters = len(view.voters)
        yield Code.DEGRADED.report(
            f"cluster is degraded: {voters - len(absent)} of {voters} members healthy, "
            f"{describe_absent(absent)}"
        )
    if stalled := sorted(voter.name for voter in view.voters if voter.is_unsound):
        has_majority = sum(voter.is_sound for voter in view.voters) > len(view.voters) // 2
        effect = "cluster is degraded" if has_majority else "writes wait"
        yield Code.DISK_STALLED.report(f"{effect}: the disk of {', '.join(stalled)} stalls")


def describe_standby(standby: StandbyView, unit: UnitName) -> Condition:
    """Return the state of a cluster that takes no writes. The remedy names `unit`."""
    other = standby.other or "another cluster"
    match standby.phase:
        case "copying":
            reason = f": {standby.problem}" if standby.problem else ""
            return Code.STANDBY_BEHIND.report(f"standby, being filled from {other}{reason}")
        case "following" if standby.problem:
            text = f"standby cannot follow {other}: {standby.problem}; if that is lost"
            return Code.PRIMARY_UNREACHABLE.report(text, unit=unit)
        case "following":
            lag = f"{standby.behind} revisions and {standby.lag_ms / 1000:.1f} s behind"
            return Code.STANDBY.report(f"standby of {other}, {lag}")
        case "retired" if standby.problem:
            text = f"takes no writes: {other} took over; cannot follow yet: {standby.problem}"
            return Code.REPLACED.report(text)
        case "retired":
            text = f"takes no writes: {other} took over; follow it (option follow), or remove this"
            return Code.REPLACED.report(text)
        case _:
            return Code.STANDBY_BEHIND.report(f"handing over to {other}")


def _describe_no_quorum(view: ClusterView) -> Condition:
    reachable = sum(voter.is_reachable for voter in view.voters)
    total = len(view.voters)
    if reachable > total // 2:
        return Code.NO_LEADER.report("cluster is electing a leader")
    if reachable + sum(voter.is_slow for voter in view.voters) > total // 2:
        text = f"{reachable} of {total} members answer in time, others only take connections"
        return Code.NO_LEADER.report(f"{text}: their machines are busy, or they hang")
    text = f"cluster-health check failed: {reachable} of {total} members answer, no quorum"
    if reachable > sum(bool(voter.name) for voter in view.voters) // 2:
        text += "; an added member never started: run rebuild-cluster, then juju add-unit"
    return Code.NO_QUORUM.report(text)


def _describe_learner(member: MemberView, view: ClusterView, progress: str) -> str:
    if progress.endswith("%"):
        return f"catching up as a learner, {progress}"
    furthest = max(other.applied_index for other in view.members)
    if not furthest or member.applied_index >= furthest:
        return "catching up as a learner"
    if member.applied_index * 100 < furthest:  # it applies nothing until a snapshot is complete
        size_bytes = max(other.db_size_bytes for other in view.members)
        return f"catching up as a learner: copying {max(1, size_bytes >> 20)} MiB"
    return f"catching up as a learner: {member.applied_index * 100 // furthest} %"


def _describe_move(facts: Facts) -> str:
    if not is_unreached(facts):
        return ""
    return f"moves to {facts.peer_url} once another unit reaches it there"


def describe_bad_disk(disk: Disk) -> str:
    """Return why the data disk takes no more; empty if it does."""
    if disk.is_read_only:
        return "data disk read-only: see dmesg on the machine"
    if disk.lacks_inodes:
        return "data disk full: it has no free inodes, see df -i on the machine"
    if disk.is_bad:
        return f"data disk full: {disk.free_bytes >> 20} MiB free"
    return ""


def describe_provider(problem: str, engine: EngineFacts) -> Condition | None:
    """Return the note for a TLS provider that has given no usable certificate."""
    renewal = " to renew" if engine.certificates.has_related_certificate else ""
    text = f"waiting for the TLS provider{renewal}: {problem}"
    return Code.TLS_PENDING.report(text) if problem else None


def list_notes(facts: Facts) -> Iterator[Condition]:
    """Yield what an operator should know of a unit, although it keeps no member from serving."""
    disk = facts.engine.disk
    if disk.is_low:
        yield Code.DISK_LOW.report(
            f"disk {100 - disk.free_bytes * 100 // disk.total_bytes} % full"
        )
    if disk.is_root_full:
        yield Code.DISK_LOW.report("root disk full")
    if disk.sync_p99_ms >= DISK_SLOW_MS:
        yield Code.DISK_SLOW.report(f"slow disk: syncs take {disk.sync_p99_ms / 1000:.1f} s (p99)")
    yield from usage.list_warnings(facts.engine.usage, facts.settings.quota_bytes)
    days = facts.engine.certificates.expires_in_days
    if days is not None and days < facts.settings.warning_days:
        text = "a certificate has expired" if days < 0 else f"certificate ends in {days} d"
        yield Code.CERTIFICATE_EXPIRING.report(text)
    if facts.provider_note:
        yield facts.provider_note
    if facts.trust_awaited:
        who = ", ".join(facts.trust_awaited)
        yield Code.TLS_PENDING.report(f"new authority not trusted yet by {who}")
    if facts.view is not None and facts.view.standby is not None:
        # No event announces that a copy is complete, or that the primary is lost.
        yield Code.STANDBY.report("takes no writes", retry_after_s=RECHECK_S)
    if move := _describe_move(facts):
        yield Code.CHANGE_PENDING.report(move)
    if is_zone_unknown(facts):
        yield Code.ZONE_UNKNOWN.report(f"no unit in leader-zone {facts.settings.leader_zone}")
    if facts.serving_url.startswith("http://"):
        yield Code.PLAIN_HTTP.report("plain http")
    if problem := facts.engine.process.sandbox_problem:
        yield Code.SANDBOX_DROPPED.report(f"no sandbox: {problem}")
    if facts.engine.restore.problem and facts.record.restore_failure:
        yield Code.RESTORE_FAILED.report("the last restore failed")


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
    return bool(facts.record.cluster_id) and not is_member and not facts.has_shown_members


def _list_former(facts: Facts, plan: Plan) -> list[UnitName]:
    """Return the units whose members wait for their turn to restart."""
    waiting = {peer.unit for peer in facts.peers if peer.restart_wanted} & facts.units_alive
    own = {facts.unit} if plan.restart_wanted else set()
    found: list[UnitName] = sorted(waiting | own, key=number_of)
    return [unit for unit in found if unit not in repair.list_repairing(facts, plan)]


def describe_app(facts: Facts, plan: Plan, errors: Sequence[Condition] = ()) -> Report | None:
    """Return the status of the application as its leader sees it; `None` where it cannot know."""
    if facts.is_dying and not facts.units_alive:
        found = [NO_UNITS]
    elif facts.operation is not None:
        found = [facts.operation.code.report(facts.operation.summary)]
    elif found := _list_cluster(facts, plan):
        found += [
            *(replace(note, level=render(found).level) for note in dead.list_notes(facts)),
            *refresh.list_app_conditions(facts),
            *_list_warnings(facts),
            *_list_clients(facts),
            *list_backup_conditions(facts),
        ]
        found += [one for one in errors if one.code in ENGINE_ERRORS]
        level = render(found).level  # a failed operation may be why the cluster is unwell
        found += [replace(failure, level=level) for failure in dispatch.list_failures(facts)]
        found += _list_zone_risk(facts, found)
    else:
        return None
    return render(_add_problems(facts, found))


def _list_cluster(facts: Facts, plan: Plan) -> list[Condition]:
    """Return how the cluster is; nothing where this unit cannot know."""
    view = facts.view
    if facts.has_lost_voters:
        return [VOTERS_LOST]
    if facts.is_dying and (view is None or not view.has_quorum):
        return []  # a leaving unit may not be able to ask: the next leader sets the status
    if split := standing_back.find_split(facts):
        return [split]
    found, manual = list_causes(facts), facts.engine.manual
    if plan.blocked and view and (manual.stray or manual.has_lost_files or not facts.other_voters):
        found.append(plan.blocked)
    if facts.clock_error:
        found.append(Code.CLOCK_WRONG.report(f"{facts.unit}: {facts.clock_error}"))
    if view is None:
        if not plan.blocked and _knows_no_member(facts):
            return found  # a leader that has just been added has not met the others yet
        found += [] if plan.blocked else _list_crash_loop(facts)
        return [*found, plan.blocked or _describe_wait(facts, plan, "no member answers")]
    health = _list_health(facts, view)
    found += health if facts.other_voters else [*_list_crash_loop(facts), *health]
    if view.follow_problem:
        found.append(_describe_refused_follow(view))
    elif view.is_promoted and facts.is_to_follow:
        found.append(PROMOTED)
    if view.standby is not None:
        found.append(describe_standby(view.standby, facts.unit))
    if not health:
        found.append(Code.HEALTHY.report(describe_tolerance(len(view.voters))))
    if repairing := repair.list_repairing(facts, plan):
        found.append(Code.REPAIRING.report(f"repairing {', '.join(repairing)}"))
    if former := _list_former(facts, plan):
        text = f"{len(former)} still to restart: {', '.join(former)}"
        found.append(Code.CHANGE_PENDING.report(text + _describe_absent_learners(view)))
    if progress := describe_progress(facts):
        found.append(Code.CA_ROTATION.report(progress))
    return found


def _list_zone_risk(facts: Facts, before: Sequence[Condition]) -> Iterator[Condition]:
    """Name the zone whose loss would cost the quorum, if the cluster claims to tolerate failures.

    This note comes last: a cloud with one zone always has it, and Juju shows only 120 characters.
    """
    view = facts.view
    if view is None or all(one.code is not Code.HEALTHY for one in before):
        return
    lead = "but not" if before[-1].code is Code.HEALTHY else "does not tolerate"
    zones = {name_member(peer.unit): peer.zone for peer in facts.peers}
    zones[name_member(facts.unit)] = facts.zone
    counts = Counter(filter(None, (zones.get(voter.name) for voter in view.voters)))
    tolerated = (len(view.voters) - 1) // 2
    for zone, count in counts.most_common(1):
        if 0 < tolerated < count:
            text = f"{lead} the loss of zone {zone} ({count} members)"
            yield Code.ZONE_AT_RISK.report(text)


def _list_warnings(facts: Facts) -> Iterator[Condition]:
    """Yield early signs of what would stop writes or clients."""
    yield from usage.list_warnings(facts.engine.usage, facts.settings.quota_bytes)
    is_low = {peer.unit: peer.has_low_disk for peer in facts.peers}
    is_low[facts.unit] = facts.engine.disk.is_low
    if low := [u for u in sorted(facts.units_alive) if is_low.get(u) and u not in facts.bad_disks]:
        yield Code.DISK_LOW.report(f"disk nearly full on {', '.join(low)}")
    record, by_unit = facts.record, {str(peer.unit): peer.notices for peer in facts.peers}
    yield from notices.list_id_change(
        record.cluster_id_change, record.cluster_id, facts.now_s, record.last_roles
    )
    yield from notices.list_notes({**by_unit, facts.unit: facts.engine.notices}, facts.now_s)
    yield from access_drift.list_notes(facts)
    yield from repair.list_notes(facts)
    yield from expiry.list_warnings(
        facts.clients.user_ends_s, facts.now_s, facts.settings.warning_days
    )


def _list_clients(facts: Facts) -> Iterator[Condition]:
    refused = [entry for entry in facts.clients.refusals if entry.refusal.code != INCOMPLETE]
    if refused:
        first = refused[0]
        more = f" (and {len(refused) - 1} more)" if len(refused) > 1 else ""
        text = f"{first.application} (relation {first.relation_id}) is refused{more}"
        yield Code.CLIENT_REFUSED.report(f"{text}: {first.refusal}")
    for entry in facts.clients.refusals:
        if entry not in refused:
            text = f"{entry.application} (relation {entry.relation_id}) is not let in yet"
            yield Code.CLIENT_PENDING.report(f"{text}: {entry.refusal.problem}")
    for grant in facts.clients.grants:
        if reserved := find_reserved(grant.prefix, facts.settings):
            text = f"{grant.user} (relation {grant.relation_id}) keeps prefix {grant.prefix!r}"
            yield Code.RESERVED_PREFIX_HELD.report(f"{text} despite the reserved {reserved!r}")
