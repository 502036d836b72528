"""Juju's goal state: present and leaving units.

ops counts planned units but does not name them, and it reads the databags of present members
only, so the hook tools are called directly.
"""

import contextlib
import time
from collections.abc import Mapping
from typing import Protocol

from ops import hookcmds

from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import UnitName

DYING = "dying"
MAINTENANCE = "maintenance"
TRIES = 3
PAUSE_S = 0.5
"""Juju names the units and then asks for each: one that ends in between fails the whole."""


class GoalState(Protocol):
    """The border that tests replace."""

    def read_units(self) -> dict[UnitName, str]:
        """Return the status of each unit of this application; a dead unit is left out.

        Raises:
            Retry: Juju cannot say now.
        """

    def read_leaver(self, relation_id: int, unit: UnitName) -> Mapping[str, str]:
        """Return the databag of a unit that left a relation; empty if it never had one."""


class JujuGoalState:
    """goal-state of the running hook."""

    def read_units(self) -> dict[UnitName, str]:
        """Return the status of each unit of this application."""
        for _ in range(TRIES - 1):
            with contextlib.suppress(hookcmds.Error):
                return _ask()
            time.sleep(PAUSE_S)
        try:
            return _ask()
        except hookcmds.Error as error:
            reason = error.stderr.strip().removeprefix("ERROR ")
            raise Retry(f"Juju does not say which units there are: {reason}") from error

    def read_leaver(self, relation_id: int, unit: UnitName) -> Mapping[str, str]:
        """Return the databag of a unit that left a relation: Juju keeps it readable."""
        try:
            return hookcmds.relation_get(relation_id, unit=unit)
        except hookcmds.Error:
            return {}


def _ask() -> dict[UnitName, str]:
    units = hookcmds.goal_state().units
    return {UnitName(name): goal.status for name, goal in units.items()}
