"""Which seeds and cases the randomised tests try."""

import os
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any

import pytest

SWEEP = int(os.environ.get("SWEEP", "1"))
"""Multiplies the number of seeds."""
FIRST_SEED = int(os.environ.get("FIRST_SEED") or os.environ.get("CHARM_SEED", "0"))
"""``./run test-release`` and ``./run test-long`` derive it from the commit."""


def list_seeds(count: int, step: int = 1) -> range:
    return range(FIRST_SEED, FIRST_SEED + count, step)


def _mark_after_first(
    mark: pytest.MarkDecorator, names: str | Sequence[str], cases: Iterable[Any], **options: Any
) -> pytest.MarkDecorator:
    """Like ``pytest.mark.parametrize``, with a mark on every case after the first."""
    first, *others = cases
    rows = [[case] if isinstance(names, str) else case for case in others]
    marked = [pytest.param(*row, marks=mark) for row in rows]
    return pytest.mark.parametrize(names, [first, *marked], **options)


long_after_first = partial(_mark_after_first, pytest.mark.long)
weekly_after_first = partial(_mark_after_first, pytest.mark.weekly)
