"""Facts about what a person is doing to this unit's member, outside the charm."""

from typing import Final

from etcdwire.data_classes import frozen

WAIT_S: Final = 900
"""How long a stopped member stays stopped, from the stop or from the last change of its data."""
FILES_MOVED: Final = "files moved"
"""Begins the status text of a raftkvd that has stopped serving for that reason."""
EDITED: Final = "edited"
"""Takes the place of the configuration's fingerprint if the member was started on an edited one."""


@frozen
class ManualStop:
    """The member is stopped, and the charm did not stop it."""

    idle_s: int = 0
    """The time since the stop, or since the data last changed."""
    has_changed_data: bool = False
    is_emptied: bool = False
    """The data directory is in its place, and has nothing in it."""


@frozen
class StrayData:
    """The configuration or a link sends the member to a directory that the charm does not manage."""

    found: str
    expected: str


@frozen
class ManualWork:
    """Everything of that kind on one machine."""

    stop: ManualStop | None = None
    stray: StrayData | None = None
    has_lost_files: bool = False
    """The files of the running process were moved, replaced or deleted."""
    has_files_back: bool = False
    """The engine stopped serving because of that, and the files are in place again."""
