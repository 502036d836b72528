"""Every change of a cluster, kept in segments: collected, stored in a folder, and read again.

It works with etcd and with raftkvd. Standbys share the change feed (``feed``) and the comparison of
histories (``histories``).
"""

from kvclient.archive.errors import ArchiveError

__all__ = ["ArchiveError"]
