"""What other decisions ask of the restore or the rebuild that is under way, whichever it is."""

from collections.abc import Iterator
from dataclasses import replace

from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.facts import Facts
from etcd_charm.cluster.operations.rebuild import decisions as rebuild
from etcd_charm.cluster.operations.restore import decisions as restore
from etcd_charm.cluster.steps import AppWrites, Plan, Step, StopMember


def decide(facts: Facts) -> Plan | None:
    """Return the plan that replaces all other decisions; `None` if no operation is under way."""
    if facts.record.restore is not None:
        plan = replace(restore.decide(facts, facts.record.restore), app=decide_outcome(facts))
    elif lost := restore.decide_lost(facts):
        plan = lost
    elif facts.record.rebuild is not None:
        plan = replace(rebuild.decide(facts, facts.record.rebuild), app=decide_outcome(facts))
    else:
        return None
    return replace(plan, turn_done=facts.shown.turn_done)


def decide_outcome(facts: Facts) -> AppWrites:
    """Return what the Juju leader records, whatever ails its own unit: other members may be stopped."""
    if facts.is_leader and facts.record.restore is not None:
        return restore.decide_outcome(facts, facts.record.restore)
    if facts.is_leader and facts.record.rebuild is not None:
        return rebuild.decide_outcome(facts, facts.record.rebuild)
    return AppWrites()


def list_idle_steps(facts: Facts, why: str, *, stops: bool) -> tuple[Step, ...]:
    """Return the steps of a unit that waits for the operator. With `stops`, its member stops anyway."""
    order, stop = facts.record.restore, (StopMember(),) if stops else ()
    if order is None:
        return stop
    return (
        *restore.list_idle_steps(facts, order, why),
        *(stop or restore.list_stop(facts, order)),
    )


def needs_leaver(facts: Facts) -> bool:
    """Whether the operation needs this unit, although it leaves."""
    if facts.record.restore is not None:
        return restore.needs_leaver(facts, facts.record.restore)
    return facts.record.rebuild is not None and rebuild.needs_leaver(facts, facts.record.rebuild)


def replaces_members(facts: Facts) -> bool:
    """Whether the operation makes a new member list without asking this unit."""
    order = facts.record.rebuild
    return facts.record.restore is not None or (order is not None and rebuild.is_final(order))


def list_failures(facts: Facts) -> Iterator[Condition]:
    """Yield why the last restore or rebuild did not happen."""
    if facts.record.restore_failure:
        text = f"the last restore did not happen: {facts.record.restore_failure}"
        yield Code.RESTORE_FAILED.report(text)
    yield from rebuild.list_notes(facts)
