"""The names of units."""

from typing import NewType

UnitName = NewType("UnitName", str)
"""A unit as Juju names it: `etcd/0`."""
