"""Where the releases of etcd behave differently, by the version that a server reports."""

import re


def parse_version(version: str) -> tuple[int, ...]:
    """Major, minor and patch; nothing for an empty version."""
    return tuple(int(number) for number in re.findall(r"\d+", version)[:3])


def is_before(version: str, major: int, minor: int) -> bool:
    """Whether a version is of an earlier release. An empty one is not."""
    return () < parse_version(version) < (major, minor)


def keeps_deletions(version: str) -> bool:
    """Whether a server has the deletions of the revision at which it was compacted."""
    numbers = parse_version(version)
    return numbers >= (3, 5, 16) or (3, 4, 34) <= numbers < (3, 5)


def orders_progress(version: str) -> bool:
    """Whether a server answers a request for progress only after all events up to there.

    Up to etcd 3.4.24 and 3.5.7 the answer may overtake them.
    """
    numbers = parse_version(version)
    return numbers >= (3, 5, 8) or (3, 4, 25) <= numbers < (3, 5)


def defers_progress(version: str) -> bool:
    """Whether a server that ``orders_progress`` may never answer.

    Up to etcd 3.4.30 and 3.5.12 a request that finds the watch behind waits for its next event, and
    later ones are ignored.
    """
    numbers = parse_version(version)
    return (3, 4, 25) <= numbers < (3, 4, 31) or (3, 5, 8) <= numbers < (3, 5, 13)
