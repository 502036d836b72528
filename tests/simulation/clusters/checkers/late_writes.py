"""No member sends a write after its time limit: its client may have made newer ones."""

from __future__ import annotations

from collections.abc import Sequence

from raftkv.raft.messages import Forward
from raftkv.replica.codecs.batch import decode_commands, decode_header
from raftkv.replica.effects import Effects
from raftkv.replica.inputs import Input, Propose
from tests.simulation.clusters.world import Violation


class LateWriteChecker:
    """Remembers when one member took each command of a client."""

    def __init__(self, limit_ms: int) -> None:
        self._limit_ms = limit_ms
        self._taken_ms: dict[bytes, int] = {}

    def on_step(self, now_ms: int, inputs: Sequence[Input], effects: Effects) -> None:
        for one in inputs:
            if isinstance(one, Propose):
                pairs = zip(one.commands, one.waiters, strict=True)
                self._taken_ms |= {command: now_ms for command, client in pairs if client}
        for _, message in effects.send:
            if isinstance(message, Forward):
                for command in decode_commands(message.data, decode_header(message.data)[3]):
                    age_ms = now_ms - self._taken_ms.get(command, now_ms)
                    if age_ms > self._limit_ms:
                        raise Violation(f"a write is sent {age_ms} ms after it was taken")
