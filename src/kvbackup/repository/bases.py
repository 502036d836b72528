"""A snapshot with its place in a history. Pure."""

from collections.abc import Collection

from etcdwire.data_classes import frozen
from kvbackup.repository.histories import list_shared, parse_history
from kvbackup.repository.layout import read_second
from kvclient.archive.times import format_time


@frozen
class Base:
    """A snapshot that changes may continue."""

    snapshot_id: str
    made_at: str
    """When the storage got it. In a copied bucket, that is long after it was taken."""
    revision: int
    last_revision: int
    """It was taken at one of these or between them."""
    history: str
    """In which it was taken."""
    recorded_sequence: int = 0

    @property
    def sequence(self) -> int:
        """A logical clock: the second of its name, raised above all snapshots that its writer saw."""
        return self.recorded_sequence or read_second(self.snapshot_id)

    @property
    def named_at(self) -> str:
        """When it was begun by its machine's clock, if its name still says so; else `made_at`."""
        second = read_second(self.snapshot_id)
        return format_time(second) if second else self.made_at

    @property
    def earliest_at(self) -> str:
        """The earlier of both times: either clock may be ahead."""
        return min(self.made_at, self.named_at)

    @property
    def taken_by(self) -> str:
        """The later of both times, for where no change bears one out: either clock may be behind."""
        return max(self.made_at, self.named_at)

    @property
    def cluster(self) -> str:
        """The ID of its cluster; each restore makes a new one."""
        own = parse_history(self.history)
        return own.cluster if own else self.history

    def is_part_of(self, history: str, known: Collection[str]) -> bool:
        """Whether a history has all its changes."""
        shared = list_shared(history, known).get(self.history, 0)
        return history == self.history or 0 < self.last_revision <= shared
