"""The version of etcd that members report to clients. Nothing else decides it.

Clients choose by it. Kubernetes serves consistent lists from its cache, streams large ones and asks
watches for progress only where the version has it; kubeadm refuses what is older than it supports. So it
is the version whose API is served whole. What clients of 3.4 and before need (v2, the gateway's older
paths) is served besides, and none of them looks at the version.
"""

from __future__ import annotations

from typing import Final

from etcdwire.release import FULL_VERSION

PROGRAM_VERSION: Final = FULL_VERSION
"""Of raftkvd itself."""
API_VERSION: Final = "3.7.4"
CLUSTER_VERSION: Final = "3.7.0"
"""Of the API, as etcd writes it. What members have agreed on among themselves is their level."""
STORAGE_VERSION: Final = "3.7.0"
"""Of the state as clients see it; a snapshot's file says for itself what wrote it."""
