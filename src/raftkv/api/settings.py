"""The operator's settings that affect the API."""

from __future__ import annotations

from etcdwire.data_classes import frozen
from etcdwire.protobuf import REQUEST_FIELDS_MAX


@frozen
class Limits:
    """The limits on a request and on the store."""

    max_txn_ops: int
    max_request_bytes: int
    quota_bytes: int

    @property
    def fields_max(self) -> int:
        """The most fields in a request. A comparison and two operations have about twenty."""
        return max(REQUEST_FIELDS_MAX, 24 * self.max_txn_ops)


@frozen
class ApiSettings:
    """See ``server.settings.flag_table`` for their meanings."""

    name: str
    advertised_urls: tuple[str, ...]
    limits: Limits
    bcrypt_cost: int
    lease_ttl_min_s: int
    enable_v2: bool = True
    enable_gateway: bool = True
    strict_reconfig: bool = True
    new_voters_wait: bool = True
