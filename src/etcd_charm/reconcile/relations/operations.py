"""Restores, rebuilds and trials in the peer relation: their keys, and the words for their phases.

Earlier charms read these values during an upgrade and after a rollback. So no value changes its form, and
each new signal has a key of its own: 0.5.0 would take an unknown phase of a rebuild for a unit without a log.
"""

import json
from collections.abc import Mapping
from dataclasses import asdict, fields
from typing import Final

from etcd_charm.cluster.facts import UnitName
from etcd_charm.cluster.operations.rebuild import state as rebuild
from etcd_charm.cluster.operations.rebuild.state import (
    LogPosition,
    Rebuild,
    RebuildFailure,
    RebuildStep,
)
from etcd_charm.cluster.operations.restore import state as restore
from etcd_charm.cluster.operations.restore.state import Restore, RestoreStep
from etcd_charm.cluster.operations.trial.state import Cause, Upgrade

RESTORE: Final = "restore"
RESTORE_FAILURE: Final = "restore-failure"
"""Why the last restore did not happen, until an operator asks for another."""
REBUILD: Final = "rebuild"
REBUILD_ORDERED: Final = "rebuild-ordered"
"""A rebuild, and when the operator asked for it."""
REBUILD_FAILURE: Final = "rebuild-failure"
REBUILT: Final = "rebuilt"
"""The last rebuild whose survivor was started alone."""

RESTORE_STEP: Final = "restore-step"
RESTORE_PROBLEM: Final = "restore-problem"
"""Why the restorer has given up, for a Juju leader on another unit."""
REBUILD_STEP: Final = "rebuild-step"
REBUILD_REFUSED: Final = "rebuild-refused"
"""The rebuild for which this unit does not stop, because it sees a quorum."""
ENGINE: Final = "engine"
"""This unit's builds of the engine, as JSON."""
ENGINE_POSTPONED: Final = "engine-postponed"
"""The `Cause` that has interrupted the trial of the staged build."""

RESTORE_WORDS: Final = {
    restore.Phase.READY: "ready",
    restore.Phase.STOPPING: "stop",
    restore.Phase.SWAPPED: "swapped",
    restore.Phase.RESTORED: "restored",
    restore.Phase.FAILED: "failed",
    restore.Phase.GATHERED: "gathered",
    restore.Phase.STOPPED: "stopped",
}
REBUILD_WORDS: Final = {
    rebuild.Phase.STOPPED: "stopped",
    rebuild.Phase.REBUILT: "rebuilt",
    rebuild.Phase.FAILED: "failed",
}
LEFT_BEHIND: Final = "left-behind"
"""In the place of `stopped`, for a log that the previous rebuild has given up."""
_ENGINE_FIELDS: Final = frozenset(field.name for field in fields(Upgrade)) - {"postponed_by"}


def decode_restore(bag: Mapping[str, str]) -> Restore | None:
    """Return the restore under way in an application databag."""
    found = json.loads(bag.get(RESTORE) or "{}")
    if not found:
        return None
    return Restore(
        restore_id=found["id"],
        unit=UnitName(found["unit"]),
        token=found["token"],
        gathers=bool(found.get("gathers")),
        ordered_s=int(found.get("ordered") or "0"),
        is_cancelled=bool(found.get("cancelled")),
    )


def encode_restore(order: Restore | None, failure: str = "") -> dict[str, str]:
    """Return the application's keys for a restore, or for its end."""
    if order is None:
        return {RESTORE: "", RESTORE_FAILURE: failure}
    found = {"id": order.restore_id, "unit": order.unit, "token": order.token}
    if order.gathers:
        found["gathers"] = "true"
    if order.ordered_s:
        found["ordered"] = str(order.ordered_s)
    if order.is_cancelled:
        found["cancelled"] = "true"
    return {RESTORE: json.dumps(found), RESTORE_FAILURE: ""}


def decode_restore_step(bag: Mapping[str, str]) -> RestoreStep | None:
    """Return the phase in a unit's databag, such as `a1b2 stopped`."""
    restore_id, _, word = bag.get(RESTORE_STEP, "").partition(" ")
    phase = next((phase for phase, known in RESTORE_WORDS.items() if known == word), None)
    return RestoreStep(restore_id, phase) if phase else None


def encode_restore_step(step: RestoreStep | None, problem: str = "") -> dict[str, str]:
    """Return a unit's keys for its phase. The problem is published with a failure only."""
    if step is None:
        return {RESTORE_STEP: "", RESTORE_PROBLEM: ""}
    return {
        RESTORE_STEP: f"{step.restore_id} {RESTORE_WORDS[step.phase]}",
        RESTORE_PROBLEM: problem if step.phase is restore.Phase.FAILED else "",
    }


def decode_rebuild(bag: Mapping[str, str], key: str = REBUILD) -> Rebuild | None:
    """Return the rebuild under way in an application databag, or the one under another key."""
    found = json.loads(bag.get(key) or "{}")
    if not found:
        return None
    rebuild_id, _, ordered = bag.get(REBUILD_ORDERED, "").partition(" ")
    return Rebuild(
        rebuild_id=found["id"],
        unit=UnitName(found["unit"]),
        units=frozenset(map(UnitName, found.get("units", "").split())),
        term=int(found.get("term", "0")),
        ordered_s=int(ordered) if rebuild_id == found["id"] else 0,
    )


def encode_rebuild(order: Rebuild | None, failure: RebuildFailure | None = None) -> dict[str, str]:
    """Return the application's keys for a rebuild, or for its end."""
    return {
        REBUILD: _format_rebuild(order) if order else "",
        REBUILD_ORDERED: f"{order.rebuild_id} {order.ordered_s}" if order else "",
        REBUILD_FAILURE: f"{failure.at_s} {failure.reason}" if failure else "",
    }


def encode_rebuilt(order: Rebuild) -> dict[str, str]:
    """Return the application's key for a rebuild whose survivor was started."""
    return {REBUILT: _format_rebuild(order)}


def _format_rebuild(order: Rebuild) -> str:
    found = {"id": order.rebuild_id, "unit": order.unit, "units": " ".join(sorted(order.units))}
    return json.dumps({**found, "term": str(order.term)})


def decode_rebuild_failure(bag: Mapping[str, str]) -> RebuildFailure | None:
    """Return why the last rebuild was called off."""
    at_s, _, reason = bag.get(REBUILD_FAILURE, "").partition(" ")
    return RebuildFailure(reason, int(at_s)) if reason else None


def decode_rebuild_step(bag: Mapping[str, str]) -> RebuildStep | None:
    """Return the phase in a unit's databag, such as `a1b2 stopped 3 712`.

    A step goes before a refusal, which an earlier charm does not take back.
    """
    phases = {word: phase for phase, word in REBUILD_WORDS.items()}
    phases[LEFT_BEHIND] = rebuild.Phase.STOPPED
    match bag.get(REBUILD_STEP, "").split():
        case [rebuild_id, word, term, index] if word in phases:
            position = LogPosition(int(term), int(index))
            return RebuildStep(rebuild_id, phases[word], position, word == LEFT_BEHIND)
    refused = bag.get(REBUILD_REFUSED)
    return RebuildStep(refused, rebuild.Phase.REFUSED) if refused else None


def encode_rebuild_step(step: RebuildStep | None) -> dict[str, str]:
    """Return a unit's keys for its phase."""
    if step is None or step.phase is rebuild.Phase.REFUSED:
        return {REBUILD_STEP: "", REBUILD_REFUSED: step.rebuild_id if step else ""}
    word = LEFT_BEHIND if step.is_left_behind else REBUILD_WORDS[step.phase]
    text = f"{step.rebuild_id} {word} {step.position.term} {step.position.index}"
    return {REBUILD_STEP: text, REBUILD_REFUSED: ""}


def decode_upgrade(bag: Mapping[str, str]) -> Upgrade:
    """Return a unit's builds. A later charm may publish more fields and causes."""
    found = json.loads(bag.get(ENGINE) or "{}")
    known = {name: value for name, value in found.items() if name in _ENGINE_FIELDS}
    return Upgrade(**known, postponed_by=Cause.__members__.get(bag.get(ENGINE_POSTPONED, "")))


def encode_upgrade(upgrade: Upgrade) -> dict[str, str]:
    """Return a unit's keys for its builds."""
    known = {name: value for name, value in asdict(upgrade).items() if name in _ENGINE_FIELDS}
    cause = upgrade.postponed_by
    return {ENGINE: json.dumps(known), ENGINE_POSTPONED: cause.name if cause else ""}
