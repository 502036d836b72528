"""An operator who types commands without waiting for their effect.

Juju queues an action until its unit is idle. What an action then refuses is refused here as well:
the conditions are those of `etcd_charm.reconcile.actions.members` and `.snapshots`.
"""

from etcd_charm.cluster.facts import Claim, DataState
from etcd_charm.cluster.members.rollout import are_others_healthy
from tests.simulation.charm.actors import Unit
from tests.simulation.charm.world import World

UNITS_MAX = 6
COMMANDS = (
    "add-unit",
    "remove-unit leader",
    "remove-unit other",
    "config",
    "config port",
    "config tls",
    "config auth-enabled",
    "restore",
    "restore cancel",
    "pause",
    "resume",
    "bootstrap-again",
    "rotate-ca",
)


class Operator:
    """Types commands into one model."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.queued: list[tuple[str, Unit]] = []
        self.has_removed_all = False
        """For some time no unit was to stay: whatever the application had may be gone."""

    def type(self, command: str) -> None:
        self.world.trace.append(f"--- {command}")
        match command:
            case "add-unit":
                if len(self.world.staying) < UNITS_MAX:
                    self.world.add_unit()
            case "remove-unit leader":
                self._remove(self.world.units[self.world.leader] if self.world.leader else None)
            case "remove-unit other":
                others = [unit for unit in self.world.staying if unit.name != self.world.leader]
                self._remove(self.world.rng.choice(others) if others else None)
            case "config":
                self.world.configure()
            case "config port":
                self.world.configure(port=2380 + self.world.hooks_run % 100)
            case "config tls":
                self.world.configure(tls=not self.world.settings.tls)
            case "config auth-enabled":
                self.world.configure(auth_enabled=not self.world.settings.auth_enabled)
            case "restore cancel":
                if self.world.rng.random() < 0.5:
                    self.world.move_leadership()
                self._queue(command)
            case action:
                self._queue(action)

    def _remove(self, unit: Unit | None) -> None:
        if unit is None or unit.is_dying:
            return
        self.world.remove_unit(unit)
        self.has_removed_all |= not self.world.staying

    def _queue(self, action: str) -> None:
        if self.world.leader is not None:
            self.queued.append((action, self.world.units[self.world.leader]))

    def run_actions(self) -> None:
        """Run the first action whose unit is idle."""
        for entry in self.queued:
            action, unit = entry
            if unit.is_dead:
                self.queued.remove(entry)
                return
            if unit.name in self.world.open_hooks or unit.boot_left[:1] == ["install"]:
                continue
            self.queued.remove(entry)
            self.world.trace.append(f"{unit.name} runs the action {action}")
            self._run(action, unit)
            return

    def _run(self, action: str, unit: Unit) -> None:
        facts = self.world.read_facts(unit)
        match action:
            case "restore" if facts.is_leader and not unit.is_paused:
                self.world.restore()
            case "rotate-ca" if facts.is_leader:
                self.world.rotate()
            case "restore cancel" if facts.is_leader:
                self.world.cancel_restore(facts)
            case "pause" if facts.record.restore is None and are_others_healthy(facts):
                unit.is_paused = facts.view is not None and len(facts.view.members) > 1
            case "resume":
                unit.is_paused = False
            case "bootstrap-again":
                is_unused = facts.view is None and not any(p.member_id for p in facts.peers)
                claim = facts.record.claim
                is_unused = is_unused and not facts.silent_units
                if not is_unused or claim is None or not facts.is_leader or facts.is_dying:
                    return
                is_free = claim.unit == unit.name or claim.unit not in facts.units_known
                if is_free and facts.engine.data is DataState.NEW:
                    token = f"again-{self.world.hooks_run}"
                    self.world.claim_again(Claim(unit.name, token))
        unit.wake_at_s = self.world.now_s
