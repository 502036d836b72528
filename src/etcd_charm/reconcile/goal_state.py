"""Juju's goal state: present and leaving units.

ops counts planned units but does not name them, and it reads the databags of present members
only, so the hook tools are called directly. Nor does it offer the public address.
"""

import contextlib
import subprocess
import time
from collections.abc import Mapping
from functools import cached_property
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

    def read_public_address(self) -> str:
        """Return this unit's address in `juju status`; empty if Juju does not say."""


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

    def read_public_address(self) -> str:
        """Return this unit's public address. A cloud's NAT hides it from `network-get`."""
        return self._public_address

    @cached_property
    def _public_address(self) -> str:
        words = ["unit-get", "public-address"]
        done = subprocess.run(words, check=False, capture_output=True, text=True)
        return done.stdout.strip() if done.returncode == 0 else ""


def _ask() -> dict[UnitName, str]:
    units = hookcmds.goal_state().units
    return {UnitName(name): goal.status for name, goal in units.items()}
