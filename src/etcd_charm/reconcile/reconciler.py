"""The reconcile loop as event handlers use it: it sets the timer, and keeps the outcome for the status."""

from contextlib import suppress
from dataclasses import replace

import ops

from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import Facts
from etcd_charm.cluster.schedule import SOON_S
from etcd_charm.reconcile.gather import JujuFacts
from etcd_charm.reconcile.goal_state import GoalState
from etcd_charm.reconcile.loop import Hook
from etcd_charm.reconcile.observer import Observer
from etcd_charm.reconcile.outcome import Outcome
from etcd_charm.reconcile.relations.publish import Publisher
from etcd_charm.workload.interfaces import Workload


class Reconciler:
    """Lives for one event. ops asks it for the status after the handler has returned."""

    def __init__(self, charm: ops.CharmBase, workload: Workload, goal_state: GoalState) -> None:
        self.unit = charm.unit.name
        self.observer = Observer(charm, workload, goal_state)
        self.publisher = Publisher(charm, workload)
        self.hook = Hook(charm, workload, self.observer, self.publisher)
        self._host = workload.host
        self._outcome: Outcome | None = None

    def run(self, *, is_wake: bool = False, is_pausing: bool = False) -> str:
        """Reconcile, and return the obstacle if there was one."""
        self._outcome = None
        hook = replace(self.hook, is_wake=is_wake, is_pausing=is_pausing)
        return str(self._keep(hook.run()).obstacle or "")

    def describe(self, observed: tuple[JujuFacts, Facts] | None = None) -> Outcome:
        """Return this event's outcome. Without one, report on the given facts or on fresh ones."""
        return self._outcome or self._keep(self.hook.describe(observed))

    def _keep(self, outcome: Outcome) -> Outcome:
        self._outcome = outcome
        if outcome.timer:
            self.wake(outcome.timer.reason, outcome.timer.after_s)
        return outcome

    def conclude(self) -> None:
        """Reconcile a dying unit for the last time, and set no timer."""
        with suppress(Retry):
            if (juju := self.observer.read_juju()).is_dying:
                self._outcome = self.hook.reconcile_leaver(juju)

    def adopt_options(self, juju: JujuFacts) -> None:
        """Record the options that an action uses: it may run ahead of `config-changed`."""
        self.hook.watch_options(juju)
        self.publisher.record_options(juju)

    def find_neighbour(self) -> str:
        """Return the other unit that owns this machine, if any. This one then touches nothing."""
        return self._host.find_neighbour(self.unit)

    def wake(self, reason: str, after_s: int = SOON_S) -> None:
        """Run another hook of this unit within so many seconds."""
        self._host.schedule_wake(self.unit, after_s, reason)
