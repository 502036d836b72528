"""The call that lets a standby take over, with the same outcome from members of every release.

One of an earlier release may refuse a promotion that it has carried out. Its lookout may see the primary
retire, and take over first. And if the promotion has brought other users, it handles the call again.
"""

from __future__ import annotations

from contextlib import closing, suppress
from typing import TYPE_CHECKING, Final

from etcdwire.errors import Code
from etcdwire.own_services import standby as m
from etcdwire.protobuf import decode
from kvclient.errors import KvClientError, LoginError, RequestError

if TYPE_CHECKING:
    from kvclient.client import Client

_CAME_SECOND: Final = "raftkv: not promoted, the primary keeps its role: raftkv: void: the standby is at another point"
_LOST_ACCESS: Final = (Code.UNAUTHENTICATED, Code.PERMISSION_DENIED)


def promote_standby(
    client: Client, before: m.StandbyStatusResponse | None, *, force: bool
) -> m.PromoteResponse:
    """Ask the client's only endpoint; ``before`` is what that has just said of its part.

    Raises:
        RequestError, Unavailable: see ``Client.call``.
    """
    request = m.PromoteRequest(force)
    try:
        return client.call(m.SERVICE + b"Promote", request, m.PromoteResponse, is_write=True)
    except RequestError as error:
        has_lost_access = isinstance(error, LoginError) or error.code in _LOST_ACCESS
        if before is None or not (
            has_lost_access or error.message in (_CAME_SECOND, m.LEADER_ONLY)
        ):
            raise
        now = _read_part(client)
        if now.phase != "primary" or not now.promoted_at:
            raise
        is_whole = now.promoted_at >= before.source_revision  # if not, somebody has used force
        if before.is_reader and before.phase == "following" and is_whole:
            return m.PromoteResponse(now.header, now.promoted_at)
        if has_lost_access:
            raise
        text = f"raftkv: {m.PROMOTED_ALREADY.format(now.promoted_at)}"
        raise RequestError(error.code, text, error.endpoint) from None


def _read_part(client: Client) -> m.StandbyStatusResponse:
    """Without a login, which may work no longer; no phase if there is no answer."""
    with suppress(KvClientError), closing(client.dial()) as connection:
        body = connection.unary(m.SERVICE + b"StandbyStatus", b"", client.share_s)
        return decode(m.StandbyStatusResponse, body)
    return m.StandbyStatusResponse()
