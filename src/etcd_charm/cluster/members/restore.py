"""Restoring a snapshot on all units: the decisions of each one.

One unit, the restorer, has prepared and proved the new data before anything stops. Then:

| who | sees | does |
|---|---|---|
| all others | a restore is recorded | show `gathered` |
| restorer | all that stay show `gathered` | shows `stop` |
| all others | restorer shows `stop` | stop their engine, show `stopped` |
| restorer | all others show `stopped`, or are gone | swaps its data and starts a cluster of one |
| restorer | the new data is still being read | shows `swapped`: nobody can cancel the restore any more |
| restorer | the new data does not serve | puts the former data back, shows `failed` |
| restorer | it leaves, is paused, has no storage or is asked to give up, and has not swapped yet | keeps the present data, shows `failed` |
| Juju leader | restorer shows `restored` | records the new token; the restore is over |
| Juju leader | restorer shows `failed`, or is gone | the restore is over, the token stays |

On a busy machine a hook waits for minutes in Juju's queue. Members therefore go on serving until
all units have heard of the restore: then only short hooks lie between the first that stops and the
swap. A unit that is added after that is not waited for. Units of an earlier charm stop at once, and
a restore that such a charm began has no step `gathered`.

Only the restorer says how its restore ended, also while it leaves: it may have swapped, and served
writes, after whatever its peers last read of it. A leaver stays until the outcome is recorded.

Once the new token is recorded, all other units hold data of another cluster: the rule for foreign
data sets it aside, and they join one after the other. If it is not recorded, they start again on
the data that they have, and nothing is lost. Writes stop before the swap, so a cluster that is
about to be replaced acknowledges none.
"""

from dataclasses import replace

from etcd_charm.cluster.ages import has_passed
from etcd_charm.cluster.facts import (
    Claim,
    DataState,
    Facts,
    Restore,
    RestoreState,
    UnitName,
    number_of,
)
from etcd_charm.cluster.interfaces.access import UNKNOWN
from etcd_charm.cluster.steps import (
    AppWrites,
    EndLostRestore,
    GiveUpRestore,
    Plan,
    StopMember,
    SwapRestored,
    Waiting,
    WokenBy,
)

GATHERED = "gathered"
STOP = "stop"
STOPPED = "stopped"
SWAPPED = "swapped"
SWAP_S = 1
"""The leader's record is the next hook's."""
GATHER_S = 900
"""Members serve until all have heard of a restore, and nobody knows when the last one stopped. One that
began hours later would take all that was written since the operator asked for it. In this time a busy
machine has run its hooks."""
LEAVER_S = 5
"""Juju sends no hook when a unit that leaves is gone, and few hooks to the unit itself."""
STOPPED_S = 20
"""Juju 4.0 does not tell a stopped member that the restorer was removed by force."""
REVISION_STEP = 1_000_000
"""Each record gives all units a hook. A restore adds ten times as much to what is known."""


def find_seen_revision(facts: Facts) -> int:
    """Return the highest revision that is known, although members may be lost."""
    return max(facts.record.revision, facts.view.revision if facts.view else 0)


def decide_revision(facts: Facts) -> int | None:
    """Return the revision that the Juju leader records for a later restore, `None` to leave it."""
    seen = find_seen_revision(facts)
    return seen if facts.is_leader and seen >= facts.record.revision + REVISION_STEP else None


def decide_restore(facts: Facts) -> Plan | None:
    """Return what this unit does for a restore under way, `None` if there is none."""
    order = facts.record.restore
    if order is None:
        return None
    if order.unit == facts.unit:
        return _decide_restorer(facts, order)
    if facts.engine.is_running and not _must_stop(facts, order):
        reason = "restoring: serving until all units have heard of it"
        return Plan(waiting=Waiting(reason, WokenBy.PEER))
    reason = f"restoring: stopped, {order.unit} restores"
    steps = (StopMember(),) if is_stop_due(facts) else ()
    is_urgent = facts.is_dying or order.unit not in facts.units_alive
    return Plan(
        steps=steps,
        waiting=Waiting(reason, WokenBy.TIMER, LEAVER_S if is_urgent else STOPPED_S),
    )


def decide_lost(facts: Facts) -> Plan:
    """End a restore whose action was cut short after the swap, so that Juju dropped its record.

    Only an application's sole unit swaps within the action. No other unit has data from before, so the
    token may stay. The snapshot may have brought users: that is recorded first.
    """
    waiting = Waiting("restoring: ending a restore that was cut short", WokenBy.TIMER, SWAP_S)
    if facts.is_leader and facts.record.access != UNKNOWN:
        return Plan(
            app=AppWrites(access=UNKNOWN), waiting=waiting, turn_done=facts.shown.turn_done
        )
    return Plan(steps=(EndLostRestore(),), waiting=waiting, turn_done=facts.shown.turn_done)


def is_stop_due(facts: Facts) -> bool:
    """Whether this member is to be stopped now for another unit's restore.

    So is one that does not run, before its unit says so. Its machine would start it at the next boot,
    and several such members may be a majority of the cluster that was replaced.
    """
    order = facts.record.restore
    if order is None or order.unit == facts.unit:
        return False
    if facts.engine.is_running:
        return _must_stop(facts, order)
    return facts.shown.restore_step != f"{order.restore_id} {STOPPED}"


def _must_stop(facts: Facts, order: Restore) -> bool:
    """Whether this member stops now. A leaver does, because Juju sends it few more hooks."""
    is_alone = facts.is_dying or order.unit not in facts.units_alive
    return not order.gathers or is_alone or read_state(facts, order) in (STOP, SWAPPED)


def _list_silent(facts: Facts, order: Restore) -> frozenset[UnitName]:
    """Return the other units that stay and have not heard of the restore."""
    shown = {f"{order.restore_id} {step}" for step in (GATHERED, STOPPED)}
    heard = {peer.unit for peer in facts.peers if peer.restore_step in shown}
    return facts.units_alive - {facts.unit} - heard


def _has_called(facts: Facts, order: Restore) -> bool:
    """Whether the restorer has told the others to stop, which it does when all have heard of it.

    A unit that is silent afterwards was added since. It reads of the restore before it can join, so
    nobody waits, stopped, for its machine.
    """
    return facts.shown.restore_step == f"{order.restore_id} {STOP}"


def _list_missing(facts: Facts, order: Restore) -> list[UnitName]:
    """Return the units for which the members go on serving."""
    silent = frozenset() if _has_called(facts, order) else _list_silent(facts, order)
    return sorted(silent, key=number_of)


def _decide_restorer(facts: Facts, order: Restore) -> Plan:
    if read_own_state(facts) is not RestoreState.READY:
        return Plan(waiting=Waiting("restoring: recording the outcome", WokenBy.TIMER, SWAP_S))
    waiting = Waiting("restoring: starting on the restored data", WokenBy.TIMER, SWAP_S)
    swap = Plan(steps=(SwapRestored(order.restore_id),), waiting=waiting)
    if facts.engine.has_swapped:
        return swap
    if facts.is_dying:
        return _give_up(order, f"{facts.unit} was removed before it restored")
    if order.is_cancelled:
        return _give_up(order, "it was cancelled")
    # A leaver may serve until it is gone: what it acknowledged after the swap would be lost.
    others = facts.units_known - {facts.unit}
    others -= _list_silent(facts, order) if _has_called(facts, order) else frozenset()
    stopped = others & list_stopped(facts, order)
    missing = _list_missing(facts, order) if order.gathers else []
    if order.ordered_s and has_passed(GATHER_S, order.ordered_s, facts.now_s):
        if facts.now_s < order.ordered_s:
            return _give_up(order, f"the clock of {facts.unit} was set back meanwhile")
        late: list[UnitName] = missing or sorted(others - stopped, key=number_of) or [facts.unit]
        minutes = GATHER_S // 60
        return _give_up(order, f"{', '.join(late)} did not take part within {minutes} minutes")
    if stopped != others:
        reason = f"restoring: {len(stopped)} of {len(others)} members stopped"
        if missing:
            reason = f"restoring: waiting for {', '.join(missing)} to hear of it"
        return Plan(waiting=Waiting(reason, WokenBy.TIMER, LEAVER_S))
    return swap


def list_idle_steps(facts: Facts, why: str) -> tuple[GiveUpRestore, ...]:
    """Return how a restorer gives up that waits for the operator: the others would wait, stopped."""
    order = facts.record.restore
    if order is None or order.unit != facts.unit:
        return ()
    if read_own_state(facts) is not RestoreState.READY:
        return ()
    if facts.engine.has_swapped and facts.engine.data is not DataState.OURS:
        return ()  # the restored data went with the storage
    return (GiveUpRestore(order.restore_id, f"{facts.unit} {why}"),)


def _give_up(order: Restore, reason: str) -> Plan:
    waiting = Waiting(f"restoring: given up, {reason}", WokenBy.TIMER, SWAP_S)
    return Plan(steps=(GiveUpRestore(order.restore_id, reason),), waiting=waiting)


def read_own_state(facts: Facts) -> RestoreState:
    """Return how far this machine is with the restore under way; knowing nothing is failure."""
    order = facts.record.restore
    if order is None or facts.engine.restore_id != order.restore_id:
        return RestoreState.FAILED
    state = facts.engine.restore_state
    has_given_up = facts.shown.restore_step == f"{order.restore_id} {RestoreState.FAILED.value}"
    if state is RestoreState.READY and has_given_up and not facts.engine.has_swapped:
        return RestoreState.FAILED  # its disk was full: only the databag remembers
    return state


def list_stopped(facts: Facts, order: Restore) -> frozenset[UnitName]:
    """Return the other units that show that their engine is stopped for this restore."""
    shown = f"{order.restore_id} {STOPPED}"
    peers = (*facts.peers, *facts.leavers)
    return frozenset(peer.unit for peer in peers if peer.restore_step == shown)


def describe_step(facts: Facts) -> str:
    """Return what this unit shows its peers about the restore under way."""
    order = facts.record.restore
    if order is None:
        return ""
    if order.unit == facts.unit:
        state = read_own_state(facts)
        if state is RestoreState.READY and facts.engine.has_swapped:
            return f"{order.restore_id} {SWAPPED}"
        is_ready = (
            state is RestoreState.READY and order.gathers and not _list_missing(facts, order)
        )
        return f"{order.restore_id} {STOP if is_ready else state.value}"
    if not facts.engine.is_running:
        return f"{order.restore_id} {STOPPED}"
    return f"{order.restore_id} {GATHERED}" if order.gathers else ""


def read_state(facts: Facts, order: Restore) -> str:
    """Return how far the restorer says it is; nothing while that is unknown."""
    steps = {peer.unit: peer.restore_step for peer in (*facts.peers, *facts.leavers)}
    steps[facts.unit] = describe_step(facts)
    restore_id, _, state = steps.get(order.unit, "").partition(" ")
    return state if restore_id == order.restore_id else ""


def cancel(facts: Facts, order: Restore) -> Restore | None:
    """Return what an operator leaves of a restore on the Juju leader: a request, or nothing.

    The restorer may swap its data at this very moment, and then only it can tell. It cannot while the
    member of this unit runs, because it waits for all others to stop.
    """
    is_unswapped = order.unit == facts.unit or facts.engine.is_running
    return None if is_unswapped else replace(order, is_cancelled=True)


def decide_outcome(facts: Facts) -> AppWrites:
    """Return how the Juju leader ends a restore, if it is over."""
    order = facts.record.restore
    if order is None or not facts.is_leader:
        return AppWrites()
    if order.unit not in facts.units_known:
        reason = f"{order.unit}, which had the restored data, is gone"
        return AppWrites(ends_restore=True, restore_failure=reason)
    state = read_state(facts, order)
    if state == RestoreState.RESTORED.value:
        claim = Claim(order.unit, order.token, facts.settings.engine)
        return AppWrites(
            claim=claim, replaces_claim=True, cluster_id="", ends_restore=True, access=UNKNOWN
        )
    if state != RestoreState.FAILED.value:
        return AppWrites()
    if order.is_cancelled:
        return AppWrites(ends_restore=True)
    own = facts.engine.restore_problem if order.unit == facts.unit else ""
    reason = own or f"{order.unit} went on with the former data"
    return AppWrites(ends_restore=True, restore_failure=reason)
