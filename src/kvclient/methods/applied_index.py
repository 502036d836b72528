"""Making the members of an etcd save how much of the log they have applied.

Version 3.4 does so with changes of keys, users and roles, but not of alarms. A member that starts
applies the later entries again. Once an alarm has ended, that member alone would carry out the writes
that all had refused.
"""

import time
from contextlib import suppress
from typing import Final

from kvclient.client import Client
from kvclient.errors import RequestError
from kvclient.methods.versions import read_versions
from kvclient.releases import is_before

TEMPORARY_ROLE: Final = "raftkv:alarm-disarm"
RETRY_GAP_S: Final = 0.5
"""etcd refuses the writes in flight at each change of roles. A client's retry must not meet the second."""


def replays_refused_writes(client: Client) -> bool:
    """Whether any endpoint is an etcd that needs ``save_applied_index``."""
    return any(is_before(version, 3, 5) for version, _ in read_versions(client))


def save_applied_index(client: Client) -> None:
    """Add and delete a role. Unlike a key, it makes no revision or event, and no alarm refuses it."""
    with suppress(RequestError):  # it may be left over; any other refusal comes again below
        client.role_add(TEMPORARY_ROLE)
    time.sleep(RETRY_GAP_S)
    client.role_delete(TEMPORARY_ROLE)
