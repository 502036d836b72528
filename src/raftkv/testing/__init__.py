"""A real etcd-compatible cluster for tests. It needs nothing but this package.

>>> with Cluster(size=3) as cluster, cluster.client() as client:  # doctest: +SKIP
...     client.put("key", "value")

pytest finds the fixtures ``etcd`` and ``etcd_cluster`` by itself (``raftkv.testing.fixtures``).
"""

from raftkv.testing.cluster import Cluster, Member, StartError

__all__ = ["Cluster", "Member", "StartError"]
