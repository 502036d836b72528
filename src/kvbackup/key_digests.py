"""Digests of the live keys of a cluster at one revision.

Unlike ``HashKV``, such a digest does not depend on what a member has compacted. So it can compare a
restored backup with the cluster.
"""

import hashlib
from typing import Final, NamedTuple

from etcdwire.hot import encode_key_value
from etcdwire.messages import RangeRequest
from kvclient import Client

PAGE_BYTES: Final = 8 << 20
PAGE_KEYS_MIN: Final = 8
PAGE_KEYS_MAX: Final = 2048
"""Pages grow while their values are small: for each page, etcd counts all keys that follow."""


class KeyDigest(NamedTuple):
    """The number of keys, and a hash of their values, revisions, versions and leases."""

    keys_count: int
    sha256: str


def digest_keys(client: Client, revision: int) -> KeyDigest:
    """Read all keys at a revision, a page at a time.

    Raises:
        KvClientError: the revision is compacted, or the cluster does not answer.
    """
    digest, count = hashlib.sha256(), 0
    key, limit = b"\0", PAGE_KEYS_MIN
    while True:
        page = client.range(RangeRequest(key, b"\0", limit, revision))
        largest = 1
        for kv in page.kvs:
            row = encode_key_value(
                kv.key, kv.create_revision, kv.mod_revision, kv.version, kv.value, kv.lease
            )
            digest.update(len(row).to_bytes(8, "big") + row)
            largest = max(largest, len(row))
        count += len(page.kvs)
        if not page.more:
            return KeyDigest(count, digest.hexdigest())
        key = page.kvs[-1].key + b"\0"
        limit = max(PAGE_KEYS_MIN, min(2 * limit, PAGE_BYTES // largest, PAGE_KEYS_MAX))
