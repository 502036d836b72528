"""Detection of damaged or wrong files."""

from collections.abc import Iterator
from contextlib import contextmanager

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.errors import NeedsOperator
from kvbackup.tar_files import UNREADABLE, describe_damage


@contextmanager
def demand_whole(name: object, remedy: str) -> Iterator[None]:
    """Name the file and the remedy if what the block reads of it is damaged.

    Raises:
        NeedsOperator: it is.
    """
    try:
        yield
    except UNREADABLE as error:
        raise NeedsOperator(
            Code.BACKUP_FAILING, f"{name} {describe_damage(error)}: {remedy}"
        ) from error
