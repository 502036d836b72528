"""The codes that earlier releases gave to a condition. Scripts match them, so `status-detail` lists them."""

from collections.abc import Mapping
from typing import Final

from etcd_charm.cluster.conditions import Code

ALIASES: Final[Mapping[Code, str]] = {
    Code.ADOPTED_DATA_FAILS: "needs-operator",
    Code.BOOTSTRAP_LOST: "data-lost",
    Code.BUCKET_PENDING: "backup",
    Code.BUCKET_UNUSABLE: "backup-failing",
    Code.ENGINE_MISMATCH: "engine-unusable",
    Code.ENGINE_REJECTS_CERTIFICATE: "engine-unusable",
    Code.LOG_UNREADABLE: "needs-operator",
    Code.PORT_TAKEN: "needs-operator",
    Code.PRIMARY_UNREACHABLE: "standby-behind",
    Code.PROMOTED: "cannot-follow",
    Code.SNAPSHOT_KEY_UNUSABLE: "backup-failing",
    Code.STORAGE_NEEDED: "storage-missing",
    Code.STORAGE_NOT_EMPTY: "storage-unusable",
    Code.STORAGE_TOO_SMALL: "storage-unusable",
    Code.STORAGE_UNUSABLE: "needs-operator",
    Code.UPGRADE_IRREVERSIBLE: "upgrade-failed",
    Code.WRITE_FAILED: "disk-full",
}
