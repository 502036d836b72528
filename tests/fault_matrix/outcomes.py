"""How a client fared, coarsely enough for a noisy host, and the comparison of two columns. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from enum import IntEnum

LATE_S = 3.5
"""An election after a silence takes up to 2 s, and so does a write behind a slow sync."""


class Outcome(IntEnum):
    """From the best to the worst. A watch, a lease and a value are either served or lost."""

    SERVED = 0
    LATE = 1
    SOME_FAILED = 2
    MOST_FAILED = 3
    LOST = 4


Outcomes = Mapping[str, Outcome]
"""By client, such as ``gRPC put at the others``."""


def judge_requests(times_s: Sequence[float | None]) -> Outcome:
    """``None`` stands for a request that failed."""
    served_s = [one for one in times_s if one is not None]
    if len(served_s) < len(times_s):
        return Outcome.SOME_FAILED if 3 * len(served_s) > len(times_s) else Outcome.MOST_FAILED
    return Outcome.LATE if max(served_s) > LATE_S else Outcome.SERVED


def keep_worst(pairs: Iterable[tuple[str, Outcome]]) -> dict[str, Outcome]:
    """Return each client's worst outcome. Those that were served are left out."""
    ranked = sorted(pairs)
    return {client: outcome for client, outcome in ranked if outcome is not Outcome.SERVED}


def list_worse(ours: Outcomes, others: Mapping[str, Outcomes]) -> dict[str, str]:
    """Return the clients that fared better on another engine, each with the difference."""
    worse = {}
    for client, outcome in ours.items():
        best, engine = min((one.get(client, Outcome.SERVED), name) for name, one in others.items())
        if outcome > best:
            worse[client] = f"{describe(outcome)}, but {describe(best)} on {engine}"
    return worse


def describe(outcome: Outcome) -> str:
    return outcome.name.lower().replace("_", " ")


def parse(text: str) -> Outcome:
    return Outcome[text.upper().replace(" ", "_")]
