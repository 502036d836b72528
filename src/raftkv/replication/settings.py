"""Where a standby's primary is, and the credentials for it."""

from __future__ import annotations

from etcdwire.data_classes import frozen


@frozen
class FollowSettings:
    """Without endpoints this cluster follows none."""

    endpoints: tuple[str, ...] = ()
    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""
    user: str = ""
    password_file: str = ""
