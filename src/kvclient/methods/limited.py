"""Calls that together have one time limit."""

from __future__ import annotations

import asyncio
import contextlib
import time
from typing import TYPE_CHECKING

from etcdwire.protobuf import Message
from kvclient.base_client import BaseClient
from kvclient.methods.calls import AsyncCalls, Calls, Question, R, ask, ask_awaited, call_limit_s

if TYPE_CHECKING:
    from kvclient.async_base_client import AsyncBaseClient


class LimitedCalls(Calls):
    """A client's calls; each ends by ``until_s`` (of the monotonic clock) if that comes first.

    The client's own time limit stays as it is: other threads may use it.
    """

    def __init__(self, client: BaseClient, until_s: float | None) -> None:
        self._client = client
        self._until_s = until_s

    def call(
        self,
        path: bytes,
        request: Message,
        response: type[R],
        *,
        is_write: bool = False,
        endpoint: str | None = None,
        max_age_s: float | None = None,
    ) -> R:
        """See ``Session.call``."""
        limit_s = self._client.timeout_s
        if self._until_s is not None:
            limit_s = max(min(limit_s, self._until_s - time.monotonic()), 0)
        question: Question[R] = Question(
            path, request, response, _same, is_write, endpoint, max_age_s
        )
        token = call_limit_s.set(limit_s)
        try:
            return ask(self._client, question)
        finally:
            call_limit_s.reset(token)


class AsyncLimitedCalls(AsyncCalls):
    """The same for asyncio, by the event loop's clock."""

    def __init__(self, client: AsyncBaseClient, until_s: float) -> None:
        self._client = client
        self._until_s = until_s

    async def call(
        self,
        path: bytes,
        request: Message,
        response: type[R],
        *,
        is_write: bool = False,
        endpoint: str | None = None,
        max_age_s: float | None = None,
    ) -> R:
        """See ``AsyncClient.call``."""
        left_s = max(self._until_s - asyncio.get_running_loop().time(), 0)
        question: Question[R] = Question(
            path, request, response, _same, is_write, endpoint, max_age_s
        )
        token = call_limit_s.set(min(self._client.timeout_s, left_s))
        try:
            return await ask_awaited(self._client, question)
        finally:
            # The garbage collector closes an abandoned coroutine in another context.
            with contextlib.suppress(ValueError):
                call_limit_s.reset(token)


def _same(answer: R) -> R:
    return answer
