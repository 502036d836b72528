"""The errors that a call can raise."""

from __future__ import annotations

from typing import Any, TypeVar

from etcdwire.errors import Code

E = TypeVar("E", bound="KvClientError")


class KvClientError(Exception):
    """Base of all errors of this library; ``endpoint`` names who was asked."""

    def __init__(self, message: str, endpoint: str = "") -> None:
        super().__init__(f"{endpoint}: {message}" if endpoint else message)
        self.message = message
        self.endpoint = endpoint

    def __reduce__(self) -> tuple[Any, ...]:
        """For other processes: pickle would call ``__init__`` with the text alone, and a pool that
        cannot read a worker's error waits for ever.
        """
        return _restored, (type(self), self.args, self.__dict__)


def _restored(kind: type[E], args: tuple[Any, ...], state: dict[str, Any]) -> E:
    error = kind.__new__(kind, *args)
    error.__dict__.update(state)
    return error


class RequestError(KvClientError):
    """The cluster answered with an error; trying again will not help."""

    def __init__(self, code: int, message: str, endpoint: str = "") -> None:
        super().__init__(message, endpoint)
        self.code = code


class LoginError(RequestError):
    """Name and password were not accepted."""


class Unavailable(KvClientError):  # noqa: N818 - it names the state
    """No endpoint could answer in time.

    ``is_ambiguous``: the request was sent, so a write may have happened all the same.
    ``is_permanent``: a mistake in the set-up (an authority, a port), which a retry does not fix.
    ``is_untouched``: the server says that it did not look at the request, which may be sent again at
    once.
    """

    def __init__(
        self,
        message: str,
        endpoint: str = "",
        *,
        is_ambiguous: bool = False,
        is_permanent: bool = False,
        is_untouched: bool = False,
        is_lasting: bool = False,
    ) -> None:
        super().__init__(message, endpoint)
        self.is_ambiguous = is_ambiguous
        self.is_permanent = is_permanent or is_lasting
        self.is_untouched = is_untouched

    @property
    def is_lasting(self) -> bool:
        """The former name of ``is_permanent``."""
        return self.is_permanent


class EndpointError(Unavailable, ValueError):
    """An endpoint that is none: says what is wrong with it, and how to write it."""

    def __init__(self, endpoint: str, problem: str) -> None:
        super().__init__(f"not an endpoint: {problem}", endpoint, is_permanent=True)


RETRYABLE_CODES = frozenset({Code.UNAVAILABLE})
"""Answers after which another endpoint may do better."""


def is_compacted(error: KvClientError) -> bool:
    """Whether a request failed because its revision is compacted."""
    return (
        isinstance(error, RequestError)
        and error.code == Code.OUT_OF_RANGE
        and "compacted" in error.message
    )
