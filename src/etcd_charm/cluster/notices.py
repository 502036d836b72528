"""Notices: past events on a unit, which the application's status reports for a day."""

import enum
from collections.abc import Iterator, Mapping
from typing import Final

from etcd_charm.cluster.ages import format_age, has_passed
from etcd_charm.cluster.conditions import Code, Condition
from etcdwire.data_classes import frozen

REPORTED_S: Final = 86_400

Notices = Mapping[str, int]
"""When each `Notice` last happened, by its name. The unit's state and its databag store these names."""


class Notice(enum.Enum):
    """Each kind of event, with its code, its text, and what to use instead."""

    CRASHES = Code.CRASHED, "{unit} crashed repeatedly", "see its journal"
    DATA = Code.DATA_REPLACED, "the data of {unit} was replaced by hand", ""
    STOP = Code.CHANGE_UNDONE, "started {unit} after a manual stop", "next time use pause"
    CONFIG = Code.CHANGE_UNDONE, "reset the configuration of {unit}", "next time use juju config"
    FORCE = (
        Code.CHANGE_UNDONE,
        "removed force-new-cluster on {unit}",
        "next time use rebuild-cluster",
    )
    DATA_PATH = (
        Code.CHANGE_UNDONE,
        "reset the data path of {unit}",
        "next time use juju add-storage",
    )
    CERTIFICATES = (
        Code.CHANGE_UNDONE,
        "reset the certificates of {unit}",
        "next time use rotate-certificates or a TLS provider",
    )
    PEER_URL = (
        Code.CHANGE_UNDONE,
        "reset the peer URL of {unit}",
        "next time use management_port or juju bind",
    )
    REMOVAL = (
        Code.CHANGE_UNDONE,
        "added {unit} again after its removal",
        "only juju remove-unit lasts",
    )
    ADDITION = Code.CHANGE_UNDONE, "removed an unstarted member", "next time use juju add-unit"

    def report(self, unit: str, age_s: int) -> Condition:
        """Return the note for this event on a unit."""
        code, event, advice = self.value
        text = f"{event.format(unit=unit)} {format_age(age_s)} ago"
        return code.report(f"{text} ({advice})" if advice else text)


@frozen
class ClusterIdChange:
    """The cluster ID before the present one, and when it ended."""

    former: str
    at_s: int


def list_notes(by_unit: Mapping[str, Notices], now_s: int) -> Iterator[Condition]:
    """Report the last day's events, the newest first. Those of one kind share a note."""
    found = []
    for notice in Notice:
        times = {unit: one[notice.name] for unit, one in by_unit.items() if notice.name in one}
        units = sorted(unit for unit in times if not has_passed(REPORTED_S, times[unit], now_s))
        if units:
            age_s = now_s - max(times[unit] for unit in units)
            found.append((age_s, notice.report(" ".join(units), age_s)))
    return (note for _, note in sorted(found, key=lambda pair: pair[0]))


def list_id_change(
    change: ClusterIdChange | None, present: str, now_s: int, roles: Mapping[str, tuple[str, ...]]
) -> Iterator[Condition]:
    """Report a new cluster ID for a day: clients may hold revisions and leases of the former cluster."""
    if change and present != change.former and not has_passed(REPORTED_S, change.at_s, now_s):
        age = format_age(now_s - change.at_s)
        advice = " (check users with list-certificates)" if roles else ""
        if locked_out := sum(not held for held in roles.values()):
            advice = f" ({locked_out} locked out: check users with list-certificates)"
        yield Code.CLUSTER_ID_CHANGED.report(f"cluster ID changed {age} ago{advice}")
