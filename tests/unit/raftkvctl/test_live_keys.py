"""Keys are counted alike in memory and in temporary files."""

from __future__ import annotations

import random

import pytest

from raftkvctl.offline import live_keys


@pytest.mark.parametrize("in_memory_bytes", [1, 500, 1 << 20])
def test_the_last_change_of_each_key_counts(
    monkeypatch: pytest.MonkeyPatch, in_memory_bytes: int
) -> None:
    monkeypatch.setattr(live_keys, "IN_MEMORY_BYTES", in_memory_bytes)
    chance = random.Random(1)
    changes = [(b"k" * chance.randrange(2000), chance.random() < 0.7) for _ in range(5000)]
    assert live_keys.count_live_keys(changes) == sum(dict(changes).values())
