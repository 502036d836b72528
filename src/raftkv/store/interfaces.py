"""What the v3 store needs: flushed rows to read, and leases to attach keys to."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Protocol

from etcdwire.errors import LEASE_NOT_FOUND


class ReadView(Protocol):
    """Rows that are flushed."""

    def get_row(self, row_id: int) -> bytes | None:
        """The KeyValue bytes of one row."""

    def get_rows(self, row_ids: Iterable[int]) -> Iterator[bytes | None]:
        """``get_row`` for several rows; each is read when it is asked for."""

    def scan_rows(self, first: int, end: int) -> Iterator[tuple[int, bytes]]:
        """Rows with first <= row id < end."""


class NoRows:
    """The view of a store that has flushed nothing."""

    def get_row(self, row_id: int) -> bytes | None:  # noqa: ARG002 - see ``ReadView``
        """There is none."""
        return None

    def get_rows(self, row_ids: Iterable[int]) -> Iterator[bytes | None]:
        """There are none."""
        return map(self.get_row, row_ids)

    def scan_rows(
        self,
        first: int,  # noqa: ARG002 - see ``ReadView``
        end: int,  # noqa: ARG002
    ) -> Iterator[tuple[int, bytes]]:
        """There are none."""
        return iter(())


class Attachments(Protocol):
    """Which key hangs on which lease (``lease.lessor``)."""

    key_lease: dict[bytes, int]

    def attach(self, key: bytes, lease_id: int) -> None:
        """The key was written with this lease, 0 for none, or deleted."""

    def require(self, lease_id: int) -> object:
        """Raise a ``RequestError`` unless keys may be hung on this lease."""


class NoLeases:
    """A key space without leases."""

    def __init__(self) -> None:
        self.key_lease: dict[bytes, int] = {}

    def attach(self, key: bytes, lease_id: int) -> None:
        """Nothing hangs on anything."""

    def require(self, lease_id: int) -> object:  # noqa: ARG002 - see ``Attachments``
        """There is no such lease."""
        raise LEASE_NOT_FOUND.copy()
