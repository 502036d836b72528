"""A repository in a storage, for callers that both write and prune."""

from kvbackup.repository.ownership import find_repository, list_repositories, list_snapshots
from kvbackup.repository.pruning import Pruner
from kvbackup.repository.reading import LOOKED_AT, NEWEST, shorten
from kvbackup.repository.writing import Writer

__all__ = [
    "LOOKED_AT",
    "NEWEST",
    "Repository",
    "find_repository",
    "list_repositories",
    "list_snapshots",
    "shorten",
]


class Repository(Writer, Pruner):
    """See ``Reader``, ``Writer`` and ``Pruner``. Code that only reads takes a ``Reader``."""
