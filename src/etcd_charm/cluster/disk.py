"""The file system under a member's data."""

from etcdwire.data_classes import frozen

DISK_FULL_BYTES = 64 << 20
"""With less than one segment of a log left, the next write may fail."""
DISK_FULL_INODES = 16
"""A log goes on in new files, and an engine that finds none gives up some of its own."""
DISK_LOW_PERCENT = 10
SCRATCH_BYTES = 192 << 20
"""A member that starts allocates up to two segments of its log, and needs free space beside them."""


@frozen
class Disk:
    """The file system under the data."""

    total_bytes: int = 0
    free_bytes: int = 0
    is_read_only: bool = False
    sync_p99_ms: int = 0
    """How long the engine's log syncs took lately, but for the longest in a hundred."""
    lacks_inodes: bool = False
    """It takes no further files, however many bytes are free."""
    is_local: bool = False
    """It is the machine's own, whatever storage is attached."""
    is_root_full: bool = False
    """The data is on storage, and the machine's own disk is full."""
    lacks_scratch_space: bool = False
    """The machine's own disk is too full for the pre-flight test of an engine."""

    @property
    def is_bad(self) -> bool:
        """Whether it takes no more: it is full, or read-only."""
        lacks_bytes = bool(self.total_bytes) and self.free_bytes < DISK_FULL_BYTES
        return self.is_read_only or self.lacks_inodes or lacks_bytes

    @property
    def is_low(self) -> bool:
        """Whether it is nearly full."""
        return self.free_bytes * 100 < self.total_bytes * DISK_LOW_PERCENT
