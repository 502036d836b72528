"""The call that lets a standby take over, with the same outcome from members of every release.

One of an earlier release may refuse a promotion that it has carried out. Its poller may see the primary
retire, and take over first. And if the promotion has brought other users, it handles the call again.
Of any failed attempt it says that the primary keeps its role, although another one may succeed.
"""

from __future__ import annotations

from contextlib import closing, suppress
from typing import TYPE_CHECKING, Final

from etcdwire.errors import Code
from etcdwire.own_services import standby as m
from etcdwire.protobuf import decode
from kvclient.errors import KvClientError, LoginError, RequestError, Unavailable

if TYPE_CHECKING:
    from kvclient.client import Client

_FAILED: Final = "raftkv: not promoted, the primary keeps its role: "
_CAME_SECOND: Final = f"{_FAILED}raftkv: void: the standby is at another point"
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
        may_be_done = has_lost_access or error.message in (_CAME_SECOND, m.LEADER_ONLY)
        has_failed = error.message.startswith(_FAILED)
        if not (has_failed or (may_be_done and before is not None)):
            raise
        now = _read_part(client)
        is_promoted = now.phase == "primary" and now.promoted_at > 0
        is_planned = is_promoted and may_be_done and before and _is_planned(before, now)
        if is_planned and _is_of_earlier_release(client):
            return m.PromoteResponse(now.header, now.promoted_at)
        if has_lost_access or not (is_promoted or has_failed):
            raise
        text = f"raftkv: not promoted by this attempt: {error.message.removeprefix(_FAILED)}"
        if is_promoted:
            text = f"raftkv: {m.PROMOTED_ALREADY.format(now.promoted_at)}"
        raise RequestError(error.code, text, error.endpoint) from None


def is_unbegun(error: KvClientError) -> bool:
    """Whether the member has done nothing, so that another one may be asked."""
    is_unsent = isinstance(error, Unavailable) and not error.is_ambiguous
    return is_unsent or error.message == m.LEADER_ONLY


def is_unanswered(error: KvClientError) -> bool:
    """Whether the request may take effect, and no standby has said what became of it."""
    is_ambiguous = isinstance(error, Unavailable) and error.is_ambiguous
    return is_ambiguous and "this standby" not in error.message.lower()


def _is_planned(before: m.StandbyStatusResponse, now: m.StandbyStatusResponse) -> bool:
    """Whether it took over between both, with all that its primary was known to have: force may not."""
    was_following = before.is_reader and before.phase == "following"
    return was_following and now.promoted_at >= before.source_revision


def _is_of_earlier_release(client: Client) -> bool:
    """Whether it knows no dry run. A later one refuses that after a promotion, and means each refusal."""
    try:
        with closing(client.dial()) as connection:
            connection.unary(m.SERVICE + b"Rehearse", b"", client.share_s)
    except KvClientError as error:
        return isinstance(error, RequestError) and error.code == Code.UNIMPLEMENTED
    return False


def _read_part(client: Client) -> m.StandbyStatusResponse:
    """Without a login, which may work no longer; no phase if there is no answer."""
    with suppress(KvClientError), closing(client.dial()) as connection:
        body = connection.unary(m.SERVICE + b"StandbyStatus", b"", client.share_s)
        return decode(m.StandbyStatusResponse, body)
    return m.StandbyStatusResponse()
