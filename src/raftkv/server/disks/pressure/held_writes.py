"""Writes that are not proposed yet, because too many rows wait for the store's disk.

They wait for a limited time and take limited memory: a client that gives up sends the next one. A
write that is refused here was never in the log, so its client may safely repeat it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final

from raftkv.replica.codecs.batch import decode_commands, decode_header
from raftkv.replica.codecs.commands import CommandKind
from raftkv.values import Entry, EntryKind

WAIT_MAX_S: Final = 7.0
"""As long as etcd lets a request wait."""
HELD_BYTES_MAX: Final = 64 << 20
"""A leader would refuse more at once, too."""
WRITE_OVERHEAD_BYTES: Final = 500
"""What a call takes beside its command."""
_NEVER_HELD: Final = frozenset(
    {
        CommandKind.AUTHENTICATE,
        CommandKind.LEASE_CHECKPOINT,
        CommandKind.LEASE_EXPIRE,
        CommandKind.MEMBER_ALARM,
        CommandKind.MEMBER_COMPACT,
        CommandKind.SCRUB,
        CommandKind.V2_EXPIRE,
    }
)
"""These add no values. Readers have to log in, and the clients of all members rely on expiry."""
Writes = tuple[list[bytes], list[object]]
"""Commands, and who waits for each."""


def is_never_held(entry: Entry) -> bool:
    """Whether an entry has only what a member proposes however much waits for its disk."""
    if entry.kind is not EntryKind.COMMANDS or not entry.data:
        return True
    commands = decode_commands(entry.data, decode_header(entry.data)[3])
    return all(command[0] in _NEVER_HELD for command in commands)


class HeldWrites:
    """In the order in which they came."""

    def __init__(self) -> None:
        self._held: deque[tuple[float, bytes, object]] = deque()
        self._bytes = 0
        self._refused: list[object] = []
        self._of_standby: list[tuple[float, bytes, object]] = []
        """They wait until the term ends: no later one may overtake them, and their sender has few."""

    def __bool__(self) -> bool:
        return bool(self._held or self._of_standby)

    def hold(self, commands: Sequence[bytes], waiters: Sequence[object], now_s: float) -> Writes:
        """Keep or refuse those that have to wait; returns the others."""
        passed: Writes = [], []
        for command, waiter in zip(commands, waiters, strict=True):
            if command[0] in _NEVER_HELD:
                passed[0].append(command)
                passed[1].append(waiter)
            elif command[0] == CommandKind.STANDBY:
                self._of_standby.append((now_s, command, waiter))
            elif self._bytes >= HELD_BYTES_MAX:
                self._refused.append(waiter)
            else:
                self._held.append((now_s + WAIT_MAX_S, command, waiter))
                self._bytes += len(command) + WRITE_OVERHEAD_BYTES
        return passed

    def release(self, commands: Sequence[bytes], waiters: Sequence[object]) -> Writes:
        """Return all that waited, and these behind them."""
        held = [*self._held, *self._of_standby]
        self._held, self._of_standby, self._bytes = deque(), [], 0
        return [*(one[1] for one in held), *commands], [*(one[2] for one in held), *waiters]

    def end_term(self) -> list[object]:
        """Return the waiters of a standby's commands: none may come behind those of the next leader."""
        ended, self._of_standby = self._of_standby, []
        return [waiter for _, _, waiter in ended]

    def take_refused(self, now_s: float) -> list[object]:
        """Return the waiters of those that found no room, or have waited too long."""
        refused, self._refused = self._refused, []
        while self._held and self._held[0][0] <= now_s:
            _, command, waiter = self._held.popleft()
            self._bytes -= len(command) + WRITE_OVERHEAD_BYTES
            refused.append(waiter)
        return refused
