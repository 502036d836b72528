"""The changes on a machine that need a hook, because Juju has no event for them."""

from dataclasses import replace
from typing import Final

from etcd_charm.cluster.manual_work import Withdrawal
from etcd_charm.cluster.usage import COMPACT_PERCENT
from etcdwire.data_classes import frozen

FILL_STEP_PERCENT: Final = 5


@frozen
class Sample:
    """What the watcher sees. Each probe fills some fields; the defaults need no hook."""

    peers: frozenset[str] = frozenset()
    missing_peers: frozenset[str] = frozenset()
    """Set by `compare`. A peer counts as lost once it is missing twice in a row."""
    status_text: str = ""
    """What the engine tells systemd. It changes when a standby takes over."""
    withdrawal: Withdrawal | None = None
    certificate_due_s: int = 0
    """The deadline of a TLS provider's certificate, once it has passed."""
    fill_percent: int = 0
    """Of etcd's quota. The charm has to compact before that is full."""
    internal_errors: int = 0
    auth_revision: int = 0
    """The charm has to record a lock-out before a restore hides it."""
    problems: tuple[bool, ...] = ()
    """Conditions whose start and end both need a hook, such as an alarm or a full disk."""


def compare(last: Sample, new: Sample) -> tuple[bool, Sample]:
    """Return whether a sample needs a hook, and what to compare the next one with."""
    missing = last.peers - new.peers
    has_lost_peer = bool(missing) and missing == last.missing_peers
    if missing and not has_lost_peer:
        new = replace(new, peers=last.peers, missing_peers=missing)
    if new.withdrawal is None and not new.status_text.startswith("serving"):
        new = replace(new, status_text=last.status_text)  # it is starting
    is_first_start = not last.status_text and new.status_text.startswith("serving")
    has_grown = new.fill_percent // FILL_STEP_PERCENT > last.fill_percent // FILL_STEP_PERCENT
    needs_hook = (
        has_lost_peer
        or (new.status_text != last.status_text and not is_first_start)
        or new.certificate_due_s not in (0, last.certificate_due_s)
        or (has_grown and new.fill_percent >= COMPACT_PERCENT)
        or new.internal_errors > last.internal_errors
        or new.auth_revision != last.auth_revision
        or (new.problems != last.problems and any(last.problems + new.problems))
    )
    return needs_hook, new
