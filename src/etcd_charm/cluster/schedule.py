"""When a unit runs its next hook if nothing else happens: the earliest deadline wins."""

from collections.abc import Iterable

from etcd_charm.cluster.conditions import RECHECK_S, Condition
from etcd_charm.cluster.steps import Waiting, WokenBy

SOON_S = 1
RETRY_S = 10


def choose_wake(waits: Iterable[Waiting], conditions: Iterable[Condition]) -> Waiting | None:
    """Return the timer to set; `None` if the unit has converged, or only an action can change it.

    A unit that waits for a peer gets one too, so that a lost event costs a minute and no more.
    """
    timers = [
        wait if wait.woken_by is WokenBy.TIMER else Waiting(wait.reason, WokenBy.TIMER, RECHECK_S)
        for wait in waits
        if wait.woken_by is not WokenBy.OPERATOR
    ]
    timers += [
        Waiting(one.message, WokenBy.TIMER, one.retry_after_s)
        for one in conditions
        if one.retry_after_s
    ]
    return min(timers, key=lambda timer: timer.after_s, default=None)
