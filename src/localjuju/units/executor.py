"""Interfaces that running a charm's program needs: the model, and the unit's agent."""

import random
from pathlib import Path
from typing import Protocol

from localjuju.machines.keeper import MachineKeeper
from localjuju.records.book import Book
from localjuju.records.entities import Unit
from localjuju.units.agent_faults import AgentFaults
from localjuju.units.hook_context import HookContext, MemberCache
from localjuju.units.runner import Run


class Host(Protocol):
    """What an agent asks of the model that it lives in."""

    @property
    def gateway(self) -> str:
        """Return the address that charms see as the controller's."""

    def hook_times(self, unit: str, hook: str, seconds: float, code: int) -> None:
        """Note how long a run took."""

    def unmount(self, identifier: str) -> None:
        """Begin to unmount a storage that its unit has let go."""

    def bury(self, unit_name: str) -> None:
        """Take a dead unit and what only it used out of the model."""


class Executor(Protocol):
    """The agent of one unit, as hooks, actions and commands know it."""

    unit_name: str
    book: Book
    keeper: MachineKeeper
    host: Host
    chooser: random.Random
    cache: MemberCache
    faults: AgentFaults
    current: Run | None
    """What is running now."""
    context: HookContext | None
    """What its hook tools answer from."""

    @property
    def unit(self) -> Unit:
        """The unit's record; call with the lock held. Raises UnitGone."""

    def note(self, level: str, module: str, text: str) -> None:
        """Write to the model's log and to the unit's own."""

    def in_machine(self, path: str) -> Path:
        """A path of the machine as the host sees it."""

    def run_name(self) -> str:
        """A fresh name for a transient unit of the machine."""

    def schedule_update_status(self, unit: Unit) -> None:
        """Draw the time of the next update-status."""

    def mark_failed(self, unit: Unit) -> None:
        """Put the unit into hook error."""
