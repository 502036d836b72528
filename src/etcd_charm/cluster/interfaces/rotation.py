"""Rotation of certificate authorities, in phases.

| phase | leaves are signed by | trusted are |
|---|---|---|
| `trust` | the old one | both |
| `leaves` | the new one | both |
| over | the new one | the new one; of the client plane both, until an action drops the old |

Each unit shows the phase that its running engine follows, and the Juju leader goes on when all
units do. The new server authority is signed by the old one too, and servers show that with their
certificates: clients that know the old one only need nothing until it ends.

A unit that leaves writes no more files, and has to talk to the others until it is gone: its machine may
be down for days, or have the only copy of the data. So a phase that it has not shown waits for its end.
"""

from etcd_charm.cluster.ages import format_age, has_passed
from etcd_charm.cluster.facts import Facts, Rotation, UnitName, number_of
from etcd_charm.cluster.steps import AppWrites, Waiting, WokenBy

PHASES = ("trust", "leaves")
PLANES = ("peer", "client", "server")
NEWS_S = 86_400
"""For how long the status says that a rotation has ended."""

COMMIT_S = 1
"""The next phase is committed at the end of the hook."""
JOINER_S = 20


def describe_step(facts: Facts) -> str:
    """Return what this unit shows: the phase that its engine follows."""
    rotation = facts.record.rotation
    engine = facts.engine
    if rotation is None:
        return facts.shown.rotation_step  # clearing it would run a hook on every other unit
    if not engine.is_running or engine.started_with != facts.wanted:
        return ""
    return f"{rotation.rotation_id} {rotation.phase}"


def estimate_duration(facts: Facts) -> str:
    """Return how long a rotation takes if no other change rolls out at the same time.

    Each phase ends when the engines of all units follow it: etcd restarts for that, one at a time.
    """
    if facts.settings.engine == "etcd":
        return f"about {len(PHASES) * len(facts.units_alive)} minutes"
    return "one to three minutes"


def describe_progress(facts: Facts) -> str:
    """Return how far a rotation is, or for a day that it has ended; empty if there is no news."""
    rotation, rotated = facts.record.rotation, facts.record.rotated
    if rotation is not None:
        awaited = sorted(_list_awaited(facts, rotation), key=number_of)
        total = len(facts.units_alive.union(awaited))
        text = (
            f"rotating the {rotation.plane} authority: phase {PHASES.index(rotation.phase) + 1} of "
            f"{len(PHASES)}, {total - len(awaited)} of {total} units"
        )
        return f"{text}, waiting for {', '.join(awaited)}" if awaited else text
    if rotated is None or has_passed(NEWS_S, rotated.ended_s, facts.now_s):
        return ""
    return f"{rotated.plane} authority replaced {format_age(facts.now_s - rotated.ended_s)} ago"


def _list_awaited(facts: Facts, rotation: Rotation) -> frozenset[UnitName]:
    """Return the units that do not show the present phase: all that stay, and members that leave."""
    peers = (*facts.peers, *facts.leavers)
    members = {peer.unit for peer in peers if peer.member_id} & facts.units_known
    shown = {peer.unit for peer in peers if peer.rotation_step == _name(rotation)}
    # A hook that prepares no files cannot tell what they amount to.
    own = describe_step(facts) if facts.wanted else facts.shown.rotation_step
    if own == _name(rotation):
        shown.add(facts.unit)
    return (facts.units_alive | members) - shown


def await_phase(facts: Facts) -> Waiting:
    """Return what the leader waits for while the present phase lasts.

    Members tell when they follow it. One that leaves, or a unit that never was one, may go without any event.
    """
    awaited = (
        _list_awaited(facts, facts.record.rotation) - {facts.unit}
        if facts.record.rotation
        else set()
    )
    members = {peer.unit for peer in facts.peers if peer.member_id} & facts.units_alive
    who = WokenBy.PEER if awaited and awaited <= members else WokenBy.TIMER
    return Waiting("rotating an authority", who, JOINER_S if awaited else COMMIT_S)


def decide_rotation(facts: Facts) -> AppWrites:
    """Return how the Juju leader goes on with a rotation."""
    rotation = facts.record.rotation
    if rotation is None or not facts.is_leader:
        return AppWrites()
    if _list_awaited(facts, rotation):
        return AppWrites()
    index = PHASES.index(rotation.phase) + 1
    if index == len(PHASES):
        return AppWrites(rotation="")
    return AppWrites(rotation=Rotation(rotation.rotation_id, rotation.plane, PHASES[index]))


def _name(rotation: Rotation) -> str:
    return f"{rotation.rotation_id} {rotation.phase}"
