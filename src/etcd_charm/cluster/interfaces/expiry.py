"""Client certificates that the charm cannot renew, because their holders have the keys."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from etcd_charm.cluster.ages import format_age
from etcd_charm.cluster.conditions import Code, Condition

DAY_S: Final = 86_400
NAMES_MAX: Final = 3
"""A status has one line."""


def find_last_ends(certificates: Iterable[tuple[str, int]]) -> dict[str, int]:
    """Return when each user's last certificate expires: it supersedes the others."""
    return dict(sorted(certificates))


def list_warnings(ends_s: Mapping[str, int], now_s: int, warning_days: int) -> Iterator[Condition]:
    """Yield one note for all users who are about to lose access."""
    due = sorted(
        (end_s, user) for user, end_s in ends_s.items() if 0 < end_s - now_s < warning_days * DAY_S
    )
    if not due:
        return
    names = ", ".join(user for _, user in due[:NAMES_MAX])
    names += f" and {len(due) - NAMES_MAX} more" if len(due) > NAMES_MAX else ""
    left = format_age(due[0][0] - now_s)
    text = f"client certificate of {names} expires in {left}"
    if len(due) > 1:
        text = f"client certificates of {names} expire soon, the first in {left}"
    yield Code.CLIENT_CERTIFICATE_EXPIRING.report(text)
