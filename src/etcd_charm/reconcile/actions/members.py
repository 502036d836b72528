"""Actions for members: list, remove, pause, transfer leadership, rebuild."""

import json
import secrets
from dataclasses import dataclass

import ops

from etcd_charm.cluster.facts import Claim, DataState, Facts, MemberView, name_member, number_of
from etcd_charm.cluster.interfaces.access import UNKNOWN
from etcd_charm.cluster.isolation import find_isolation
from etcd_charm.cluster.members.membership import keeps_quorum_without
from etcd_charm.cluster.members.refresh import list_upgrades
from etcd_charm.cluster.members.rollout import are_others_healthy, describe_next_stop
from etcd_charm.cluster.operations.rebuild.decisions import find_obstacle, is_final
from etcd_charm.cluster.operations.rebuild.state import Rebuild
from etcd_charm.cluster.operations.tables import Work
from etcd_charm.cluster.plan import UNUSABLE
from etcd_charm.cluster.status import CUT_OFF, FENCED, describe_bad_disk
from etcd_charm.reconcile.actions.context import (
    ActionContext,
    ActionRefused,
    demand_allowed,
    demand_view,
    find_member,
    list_urls,
    name_of,
    say_parameter,
)
from etcd_charm.reconcile.actions.params import (
    ForceParams,
    Params,
    text_field,
)
from etcd_charm.reconcile.goal_state import MAINTENANCE
from etcd_charm.reconcile.observer import make_token
from etcd_charm.reconcile.outcome import describe_full_disk
from etcd_charm.reconcile.relations import bags, operations

QUORUM_TRIES = 3
"""A member that is slow to answer once does not undo a pause."""
RIVAL_TRIES = 15
"""At least a second each: enough for the action of another unit to give way and end."""
NOT_STOPPED = (
    "this action did not stop {other}: if that runs or comes back, both clusters may take writes. "
    "Keep clients away from it"
)


@dataclass
class RemoveParams(Params):
    member: str = text_field()


@dataclass
class TransferParams(Params):
    to: str = text_field()


@dataclass
class ConfirmParams(Params):
    confirm: str = text_field()
    cancel: bool = False


@dataclass
class AdoptParams(Params):
    confirm: bool = False


def list_members(context: ActionContext, event: ops.ActionEvent) -> None:
    _, facts = context.observe()
    view = facts.view
    if view is None:
        raise ActionRefused("no member answers")
    rows = [_describe(member, view.leader_id, facts) for member in view.members]
    lines = [
        f"{row['id']} {row['name'] or '(not started)'} {row['role']} {row['state']} "
        f"{row['peer-urls']} {row['client-urls']} {row['version']}".rstrip()
        for row in rows
    ]
    event.set_results(
        {
            "output": "\n".join(lines),
            "cluster-id": f"{view.cluster_id:x}",
            "members": json.dumps(rows),
        }
    )


def _describe(member: MemberView, leader_id: int, facts: Facts) -> dict[str, str]:
    versions = {name_member(u): one.current_version for u, one in list_upgrades(facts).items()}
    role = "learner" if member.is_learner else "voter"
    state = "disk-full" if member.is_full else "healthy"
    state = "failing" if member.name in map(name_member, facts.internal_errors) else state
    state = state if member.takes_part else "cut-off"
    state = "disk-stalled" if member.is_unsound else state
    return {
        "id": f"{member.member_id:x}",
        "name": member.name,
        "role": "leader" if member.member_id == leader_id else role,
        "state": state if member.is_reachable else "unreachable",
        "peer-urls": ",".join(member.peer_urls),
        "client-urls": ",".join(member.client_urls),
        "version": versions.get(member.name, ""),
    }


def remove_member(context: ActionContext, event: ops.ActionEvent) -> None:
    _, facts = context.observe()
    view = demand_view(facts)
    member = find_member(view, event.load_params(RemoveParams).member)
    staying = {name_member(unit): unit for unit in facts.units_alive}
    if member.name in staying:
        raise ActionRefused(
            f"{member.name} belongs to a unit that stays and would join again: "
            f"juju remove-unit {staying[member.name]}"
        )
    if not member.is_learner and not keeps_quorum_without(view, member):
        raise ActionRefused(
            f"without {name_of(member)} the members that answer are no majority: see the action health"
        )
    if member.is_reachable and (full := facts.list_full_after_leaving(member)):
        raise ActionRefused(
            f"without {name_of(member)} writes would fail: the disk of {', '.join(full)} is full"
        )
    others = [url for url in list_urls(view) if url not in member.client_urls]
    if not others:
        raise ActionRefused("no other member answers")
    context.workload.api.remove_member(others[:1], member.member_id)
    event.set_results({"output": f"{name_of(member)} is off the member list"})


def transfer_leadership(context: ActionContext, event: ops.ActionEvent) -> None:
    _, facts = context.observe()
    view = demand_view(facts)
    present = next((m for m in view.members if m.member_id == view.leader_id), None)
    wanted = event.load_params(TransferParams).to
    transferee = view.find_transferee()
    if present is None or transferee is None:
        raise ActionRefused("there is no other member to lead")
    if wanted:
        transferee = find_member(view, wanted)
    if transferee.member_id == present.member_id:
        event.set_results({"output": f"{name_of(transferee)} leads already"})
        return
    if transferee.is_learner or not transferee.is_reachable:
        raise ActionRefused(
            f"{name_of(transferee)} cannot lead: it does not vote, or does not answer"
        )
    if not transferee.takes_part:
        raise ActionRefused(f"{name_of(transferee)} cannot lead: it is {CUT_OFF}")
    if transferee.is_unsound:
        raise ActionRefused(f"{name_of(transferee)} cannot lead: its disk stalls")
    if transferee.is_full:
        raise ActionRefused(f"{name_of(transferee)} cannot lead: it has no room to write")
    context.workload.api.transfer_leadership(present.client_urls[0], transferee.member_id)
    event.set_results({"output": f"{name_of(transferee)} leads instead of {name_of(present)}"})


def promote_standby(context: ActionContext, event: ops.ActionEvent) -> None:
    """Take over from the cluster that this one follows."""
    _, facts = context.observe()
    view = demand_view(facts)
    if view.is_fenced:
        raise ActionRefused(f"this cluster follows no other one, and {FENCED}")
    if view.standby is None:
        raise ActionRefused("this cluster takes writes already: it follows no other one")
    is_forced = event.load_params(ForceParams).force
    revision = context.workload.api.promote_standby(list_urls(view), force=is_forced)
    context.reconciler.publisher.wake_peers("promoted")  # the Juju leader has users to make
    context.reconcile()
    text = f"this cluster took over, with all changes up to revision {revision}"
    event.set_results({"output": text, "revision": str(revision)})
    if is_forced:
        other = view.standby.other or "the other cluster"
        event.set_results({"warning": NOT_STOPPED.format(other=other)})


def pause(context: ActionContext, event: ops.ActionEvent) -> None:
    """Stop this unit's member for work on its machine, if the cluster can spare it."""
    _, facts = context.observe()
    if facts.is_dying:
        raise ActionRefused("this unit is leaving: its member stops when the cluster lets it go")
    if facts.engine.is_paused:
        if facts.engine.is_running:
            context.carry_out()
        event.set_results({"output": "paused already"})
        return
    if event.load_params(ForceParams).force or facts.engine.manual.stop:
        _stop_for_pause(context, event, facts)
        return
    _demand_spare(facts)
    others = [url for url in list_urls(demand_view(facts)) if url != facts.serving_url]
    with context.workload.maintenance.reserve_pause(others):
        _announce_pause(context, facts)
        _, facts = context.observe()  # another pause may have ended since the first look
        _demand_spare(facts)
        _stop_for_pause(context, event, facts)


def _announce_pause(context: ActionContext, facts: Facts) -> None:
    """Exclude other pauses through Juju: a cluster that takes no writes reserves nothing.

    Unlike a databag, a status reaches other units while the hook runs, in goal-state. Each unit sets
    its own before it reads the others', so at least one of two sees its rival. The higher number
    gives way. The reservation is still needed, because a failed hook may hide a unit's status.
    """
    reconciler = context.reconciler
    reconciler.wake("a pause that is cut short leaves its status behind")
    context.charm.unit.status = ops.MaintenanceStatus("pausing")
    voters = {voter.name for voter in demand_view(facts).voters} - {name_member(facts.unit)}
    for _ in range(RIVAL_TRIES):
        units = reconciler.observer.read_juju().units
        rivals = [u for u in units if units[u] == MAINTENANCE and name_member(u) in voters]
        if not rivals:
            return
        if min(map(number_of, rivals)) < number_of(facts.unit):
            break
        context.workload.host.sleep(1.0)
    raise ActionRefused(
        f"{rivals[0]} is in maintenance, and may be pausing too: force=true pauses anyway"
    )


def _demand_spare(facts: Facts) -> None:
    if not are_others_healthy(facts):
        raise ActionRefused("the other members are not all healthy: force=true pauses anyway")
    if full := ", ".join(unit for unit in facts.bad_disks if unit != facts.unit):
        raise ActionRefused(f"there is no room to write on {full}: force=true pauses anyway")
    if stalled := ", ".join(voter.name for voter in facts.other_voters if voter.is_unsound):
        raise ActionRefused(f"the disk of {stalled} stalls: force=true pauses anyway")
    voters = len(facts.view.voters) if facts.view else 0
    if voters - 1 <= voters // 2:
        raise ActionRefused(
            f"{voters - 1} of {voters} members are no quorum: force=true pauses anyway"
        )
    if facts.engine.is_running and facts.engine.data in UNUSABLE:
        raise ActionRefused(
            "this member could not start again without its storage: force=true pauses anyway"
        )
    if reason := describe_next_stop(facts):
        raise ActionRefused(f"{reason}: force=true pauses anyway")


def _stop_for_pause(context: ActionContext, event: ops.ActionEvent, facts: Facts) -> None:
    own = facts.member
    if facts.view is not None and own is not None and facts.view.leader_id == own.member_id:
        transferee = facts.view.find_transferee()
        if transferee is not None and transferee.is_sound and not transferee.is_full:
            context.workload.api.transfer_leadership(facts.serving_url, transferee.member_id)
    problem = context.reconcile(is_pausing=True)
    if not problem and not facts.engine.manual.stop:
        problem = _find_lost_quorum(context, event)
    problem = problem or _remember_pause(context, was_running=facts.engine.is_running)
    if problem:
        context.reconcile()
        raise ActionRefused(f"not paused: {problem}")
    event.set_results({"output": "stopped until the action resume"})


def _remember_pause(context: ActionContext, *, was_running: bool) -> str:
    """Keep the stopped member so; return what is in the way.

    This comes last. After an action that was cut short, a later hook would stop the member without
    asking whether the cluster can spare it then.
    """
    try:
        if not was_running:  # no plan has stopped it, so its machine would start it at boot
            context.workload.service.stop()
        context.workload.store.member.change(paused=True)
    except OSError as error:
        if was_running:  # no hook starts it while the disk is full
            context.workload.service.start()
        return str(describe_full_disk(error))
    return ""


def _find_lost_quorum(context: ActionContext, event: ops.ActionEvent) -> str:
    """Return why the cluster cannot spare the member that has just stopped.

    Another one may have crashed meanwhile, or been paused by force. Whoever looks after the
    second member has stopped sees both gone, so at most one of them stays paused.
    """
    if event.load_params(ForceParams).force:
        return ""
    for _ in range(QUORUM_TRIES):
        _, facts = context.observe()
        view = facts.view
        if view is not None and sum(v.takes_part for v in view.voters) > len(view.voters) // 2:
            return ""
        context.workload.host.sleep(1.0)
    return "another member stopped at the same moment, and without both there is no quorum"


def resume(context: ActionContext, event: ops.ActionEvent) -> None:
    context.workload.store.member.change(paused=False)
    context.workload.service.take_charge()
    context.carry_out()
    event.set_results({"output": context.reconciler.describe().unit.message})


def rebuild_cluster(context: ActionContext, event: ops.ActionEvent) -> None:
    juju, facts = context.observe()
    bag = context.lead(juju)
    params = event.load_params(ConfirmParams)
    if params.cancel:
        if facts.record.rebuild is None and facts.record.rebuild_failure is not None:
            bags.write(bag, operations.encode_rebuild(None))
            event.set_results({"output": "the status no longer names the last rebuild"})
            return
        if facts.record.rebuild is None:
            raise ActionRefused("there is no rebuild under way")
        if is_final(facts.record.rebuild):
            raise ActionRefused(f"{facts.record.rebuild.unit} continues alone already")
        bags.write(bag, operations.encode_rebuild(None))
        context.reconciler.wake("the rebuild was cancelled")
        event.set_results({"output": "the members start again"})
        return
    demand_allowed(facts, Work.OPERATION)
    if facts.view is not None and facts.view.has_quorum:
        raise ActionRefused("the cluster has its quorum: nothing is to be rebuilt")
    if facts.engine.is_paused or facts.engine.data in UNUSABLE:
        raise ActionRefused(
            "this unit cannot take part, and all others would wait: see juju status"
        )
    obstacle = find_obstacle(facts)
    if obstacle:
        raise ActionRefused(obstacle)
    if not facts.record.cluster_id or params.confirm != facts.record.cluster_id:
        known = facts.record.cluster_id or "<the id of a cluster that exists>"
        parameter = say_parameter("confirm", known)
        isolation = find_isolation(facts)  # no refusal: the others may have died since
        raise ActionRefused(
            (f"{isolation}. Otherwise " if isolation else "")
            + f"members that do not answer are given up for good: confirm that with {parameter}"
        )
    order = Rebuild(secrets.token_hex(4), units=facts.units_known, ordered_s=facts.now_s)
    bags.write(bag, operations.encode_rebuild(order))
    context.carry_out()
    event.set_results(
        {
            "rebuild": {"id": order.rebuild_id, "state": "started"},
            "message": "all units stop and compare their logs; a unit that does not answer "
            "is waited for until it does, or is removed by force; a unit that has a quorum calls "
            "the rebuild off: see juju status",
        }
    )


def bootstrap_again(context: ActionContext, event: ops.ActionEvent) -> None:
    """Give the right to bootstrap to this unit when the unit that had it is lost."""
    juju, facts = context.observe()
    bag = context.lead(juju)
    if facts.has_lost_voters:
        raise ActionRefused(
            "this unit was joining a cluster whose data is gone: restore a snapshot"
        )
    if facts.view is not None or facts.has_shown_members:
        raise ActionRefused("the cluster exists: there is nothing to bootstrap")
    if facts.silent_units:
        who = ", ".join(sorted(facts.silent_units))
        raise ActionRefused(
            f"{who} may have the cluster's data and has not said so yet: wait for it, or remove it "
            "by force"
        )
    if facts.record.claim is None:
        raise ActionRefused("no unit has claimed the bootstrap: there is nothing to repeat")
    if facts.record.claim.unit != juju.unit and facts.record.claim.unit in facts.units_known:
        raise ActionRefused(f"{facts.record.claim.unit} is still there to found the cluster")
    # After a restore whose unit is gone, the data from before is another cluster's.
    has_data = facts.engine.data is DataState.FOREIGN
    if facts.engine.data is not DataState.NEW and not has_data:
        raise ActionRefused("this unit has data: it is not replaced by an empty cluster")
    if event.load_params(ConfirmParams).confirm != facts.record.claim.token:
        parameter = say_parameter("confirm", facts.record.claim.token)
        what = (
            "a cluster would be founded here" if has_data else "an empty cluster would be founded"
        )
        raise ActionRefused(f"{what}: confirm that with {parameter}")
    bag[bags.CLAIM] = bags.encode_claim(Claim(juju.unit, make_token(), juju.settings.engine))
    bags.write_cluster_id(bag, "", facts.now_s)
    bag[bags.ACCESS] = UNKNOWN if has_data else ""
    context.reconciler.wake("founding again")
    text = f"{juju.unit} founds the cluster in its next hook"
    if has_data:
        text = (
            f"{juju.unit} is to found the cluster: run the action adopt-data there to use its data"
        )
    event.set_results({"output": text})


def adopt_data(context: ActionContext, event: ops.ActionEvent) -> None:
    """Found the cluster from the data of another one that came with the storage."""
    juju, facts = context.observe()
    if facts.engine.data not in (DataState.FOREIGN, DataState.UNKNOWN):
        raise ActionRefused("the storage holds no data of another cluster")
    if (
        facts.is_cluster_known
        or facts.record.claim is None
        or facts.record.claim.unit != juju.unit
    ):
        raise ActionRefused("only the unit that is to found the cluster adopts data")
    if not event.load_params(AdoptParams).confirm:
        raise ActionRefused("the data becomes this application's: repeat this with confirm=true")
    if disk := describe_bad_disk(facts.engine.disk):
        raise ActionRefused(f"nothing was adopted: {disk}")
    context.workload.service.adopt_data(facts.record.claim.token, juju.storage)
    if juju.is_leader:  # an earlier charm claimed without recording that auth may be on
        context.lead(juju)[bags.ACCESS] = UNKNOWN
    context.carry_out()
    event.set_results({"output": context.reconciler.describe().unit.message})
