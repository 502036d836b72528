"""The read barrier: waiting until this member has applied everything that is committed."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from etcdwire.errors import AUTH_OLD_REVISION, ApiError
from etcdwire.protobuf import DecodeError
from raftkv.api.calls import Call, mark_applied, to_api_error
from raftkv.api.freshness import Freshness
from raftkv.api.interfaces import Consensus
from raftkv.api.waiters import OnReady, as_error
from raftkv.replica.members.levels import STANDBYS
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import find_read_refusal

HISTORY_AGE_S: Final = 2.0
"""How long a read round confirms a member's history. The next round starts after half of it."""


def _begin_change(proceed: Callable[[], None], call: Call) -> None:
    mark_applied(call)
    proceed()


class ReadBarrier:
    """Makes reads linearizable. All waiters of one turn share a read round."""

    def __init__(self, consensus: Consensus, state: ReplicatedState) -> None:
        self._consensus, self._state = consensus, state
        self.freshness = Freshness(consensus.read)

    def wait(self, proceed: Callable[[], None], fail: Callable[[ApiError], None]) -> None:
        self._consensus.read(OnReady(proceed, as_error(fail)))

    def catch_up(self, proceed: Callable[[], None]) -> None:
        """Wait, but proceed with the local state if there is no quorum."""
        self._consensus.read(OnReady(proceed, lambda _: proceed()))

    def read(self, call: Call, respond: Callable[[Call], None]) -> None:
        """Wait, then call ``respond``, which may raise.

        The call is retried instead if its caller's permissions have changed, or if auth was enabled.
        """
        self.wait(partial(self._respond, call, respond), call.fail)

    def _respond(self, call: Call, respond: Callable[[Call], None]) -> None:
        identity = call.identity
        is_outdated = identity is not None and identity.is_outdated(self._state.auth)
        if is_outdated or self.is_unidentified(call):
            call.fail(AUTH_OLD_REVISION)
            return
        try:
            respond(call)
        except (ApiError, DecodeError) as error:
            call.fail(to_api_error(error))

    def confirm_rights(self, call: Call, proceed: Callable[[], None]) -> None:
        """Proceed only with current permissions, for a change that the state machine does not authorize."""
        self.read(call, partial(_begin_change, proceed))

    def is_unidentified(self, call: Call) -> bool:
        """Whether auth was enabled after the call arrived, so that nobody has checked its caller."""
        return call.identity is None and self._state.auth.enabled

    def find_stale_refusal(self) -> ApiError | None:
        """Return an error if no barrier makes the keys current: the cluster awaits a copy or has retired."""
        return self._state.kv.refusal or self.find_retired_refusal()

    def find_retired_refusal(self) -> ApiError | None:
        return find_read_refusal(self._state.standby)

    def has_confirmed_history(self) -> bool:
        """Whether this member's revisions are known to be its cluster's. Starts a round if one is due.

        A standby's new copy gives revisions another meaning. A member that missed the copy holds
        changes that its cluster has discarded, and cannot tell by itself.
        """
        level = self._consensus.membership.level
        return level < STANDBYS or self.freshness.is_within(HISTORY_AGE_S)
