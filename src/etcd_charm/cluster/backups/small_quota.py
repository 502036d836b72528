"""Whether a snapshot's data fits the quota."""

from etcd_charm.cluster.settings import QUOTA_BYTES_MAX
from etcd_charm.cluster.usage import COMPACT_PERCENT, NEAR_QUOTA_PERCENT


def describe_small_quota(size_bytes: int, quota_bytes: int, application: str) -> str:
    """Return a warning if a snapshot's data leaves too little of the quota for writes."""
    if size_bytes * 100 < quota_bytes * NEAR_QUOTA_PERCENT:
        return ""
    enough_bytes = min(size_bytes * 100 // COMPACT_PERCENT, QUOTA_BYTES_MAX - 1)
    enough = f"{(enough_bytes >> 30) + 1}G"
    result = "writes can fail" if size_bytes >= quota_bytes else "writes may soon fail"
    return (
        f"the snapshot's data takes {size_bytes >> 20:,} MiB, and quota allows {quota_bytes >> 20:,} MiB, "
        f"so {result} with 'database space exceeded': run juju config {application} quota={enough}"
    )
