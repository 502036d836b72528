"""Typed calls, described once for both clients.

A description is a function from a caller's arguments to a ``Question``, or to ``Steps`` where one call
depends on the answer to another; ``blocking`` and ``awaited`` make a method of it.
"""

from __future__ import annotations

import inspect
import re
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextvars import ContextVar
from functools import partial
from typing import Any, Concatenate, Final, Generic, ParamSpec, TypeVar

from etcdwire.data_classes import frozen
from etcdwire.protobuf import Message
from kvclient.errors import RequestError
from kvclient.methods.misuse import explain

MISUSES: Final = (AttributeError, KeyError, TypeError, ValueError)
"""What arguments of a wrong type lead to, here or when they are encoded."""

call_limit_s: Final[ContextVar[float | None]] = ContextVar("kvclient_call_limit_s", default=None)
"""Replaces the client's time limit. It is no argument: an override of ``call`` would drop it."""

R = TypeVar("R", bound=Message)
S = TypeVar("S")
T = TypeVar("T")
P = ParamSpec("P")


@frozen
class Question(Generic[T]):
    """One unary call: what is sent, and what the caller gets."""

    path: bytes
    request: Message
    response: type[Message]
    read: Callable[[Any], T]
    """What the caller gets of the answer."""
    is_write: bool = False
    endpoint: str | None = None
    """The only one to ask; None for any."""
    max_age_s: float | None = None
    """How old the answer may be; None for as new as can be."""

    @property
    def options(self) -> dict[str, Any]:
        """Keyword arguments for ``call``; an override in a subclass may not know ``max_age_s``."""
        age = {} if self.max_age_s is None else {"max_age_s": self.max_age_s}
        return {"is_write": self.is_write, "endpoint": self.endpoint, **age}


Steps = Generator[Question[Any], Any, T]
"""Yields one question after the other. Each comes back answered, or as its ``RequestError``."""


class Calls(ABC):
    """A client that can make unary calls."""

    @abstractmethod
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
        """Any unary call; see ``client.Client.call``."""


class AsyncCalls(ABC):
    """The same for asyncio."""

    @abstractmethod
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
        """Any unary call; see ``async_client.AsyncClient.call``."""


def choose_limit_s(given_s: float | None, usual_s: float) -> float:
    """The time limit of one call: its argument, else ``call_limit_s``, else the client's."""
    limit_s = call_limit_s.get() if given_s is None else given_s
    return usual_s if limit_s is None else limit_s


def ask(client: Calls, question: Question[T]) -> T:
    """Make one call."""
    answer = client.call(question.path, question.request, question.response, **question.options)
    return question.read(answer)


async def ask_awaited(client: AsyncCalls, question: Question[T]) -> T:
    """Make one call, for asyncio."""
    answer = await client.call(
        question.path, question.request, question.response, **question.options
    )
    return question.read(answer)


def take_steps(client: Calls, steps: Steps[T]) -> T:
    """Make the calls that depend on each other; return what comes of them."""
    return drive(steps, partial(ask, client), RequestError)


def drive(steps: Generator[S, Any, T], take: Callable[[S], object], caught: type[Exception]) -> T:
    """Take each step, and pass its result or its ``caught`` error back."""
    try:
        step = next(steps)
        while True:
            try:
                answer = take(step)
            except caught as error:
                step = steps.throw(error)
            else:
                step = steps.send(answer)
    except StopIteration as end:
        result: T = end.value
        return result


async def take_steps_awaited(client: AsyncCalls, steps: Steps[T]) -> T:
    """``take_steps`` for asyncio."""
    return await drive_awaited(steps, partial(ask_awaited, client), RequestError)


async def drive_awaited(
    steps: Generator[S, Any, T], take: Callable[[S], Awaitable[object]], caught: type[Exception]
) -> T:
    """``drive`` for asyncio."""
    try:
        step = next(steps)
        while True:
            try:
                answer = await take(step)
            except caught as error:
                step = steps.throw(error)
            else:
                step = steps.send(answer)
    except StopIteration as end:
        result: T = end.value
        return result


def _present_as(
    method: Callable[..., object], describe: Callable[..., object], doc: str | None
) -> None:
    """Name, words, arguments and result for ``help`` and editors."""
    described = inspect.signature(describe)
    result = re.sub(r"^(?:Question|Steps)\[(.*)]$", r"\1", str(described.return_annotation))
    self = inspect.Parameter("self", inspect.Parameter.POSITIONAL_ONLY)
    method.__signature__ = described.replace(  # type: ignore[attr-defined]
        parameters=[self, *described.parameters.values()],
        return_annotation=result,
    )
    method.__name__ = method.__qualname__ = describe.__name__.lstrip("_")
    method.__doc__ = doc


def blocking(describe: Callable[P, Question[T] | Steps[T]]) -> Callable[Concatenate[Calls, P], T]:
    """A method of the blocking client."""

    def method(self: Calls, /, *given: P.args, **named: P.kwargs) -> T:
        try:
            described = describe(*given, **named)
            if isinstance(described, Question):
                return ask(self, described)
            return take_steps(self, described)
        except MISUSES:
            explain(describe, given, named)
            raise

    _present_as(method, describe, describe.__doc__)
    return method


def awaited(
    describe: Callable[P, Question[T] | Steps[T]],
) -> Callable[Concatenate[AsyncCalls, P], Coroutine[Any, Any, T]]:
    """A method of the asyncio client."""

    async def method(self: AsyncCalls, /, *given: P.args, **named: P.kwargs) -> T:
        try:
            described = describe(*given, **named)
            if isinstance(described, Question):
                return await ask_awaited(self, described)
            return await take_steps_awaited(self, described)
        except MISUSES:
            explain(describe, given, named)
            raise

    _present_as(method, describe, (describe.__doc__ or "").replace("``client.", "``await client."))
    return method
