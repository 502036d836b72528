"""Telling a unit that is cut off from a cluster that has lost its quorum.

Both look the same from that unit, but Juju may still reach the others. So it asks in its databag, and each
unit that has a quorum repeats the question in its own. The question is the time on the asker's clock. A dead
machine repeats no new one, so its last answer expires, whatever its own clock said.
"""

from typing import Final

from etcd_charm.cluster.ages import has_passed
from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.facts import Facts

ASK_S: Final = 60
"""Each question gives all other units a hook."""
FRESH_S: Final = 3 * ASK_S
"""Hooks wait in Juju's queue on a busy machine."""


def _misses_majority(facts: Facts) -> bool:
    view = facts.view
    if view is None or view.has_quorum or facts.operation is not None:
        return False
    return sum(voter.is_reachable for voter in view.voters) <= len(view.voters) // 2


def choose_question(facts: Facts) -> int:
    """Return the question that this unit publishes; 0 for none."""
    asked_s = facts.shown.quorum_asked_s
    if not _misses_majority(facts):
        return 0
    return asked_s if asked_s and not has_passed(ASK_S, asked_s, facts.now_s) else facts.now_s


def list_answers(facts: Facts) -> dict[str, int]:
    """Return the questions that this unit repeats, because its member is part of a quorum."""
    view, own = facts.view, facts.member
    if view is None or not view.has_quorum or own is None or not own.takes_part:
        return {}
    return {peer.unit: peer.quorum_asked_s for peer in facts.peers if peer.quorum_asked_s}


def find_isolation(facts: Facts) -> Condition | None:
    """Return that this unit is cut off, if others have lately answered that they have a quorum."""
    answers = {peer.unit: peer.quorum_answers.get(facts.unit, 0) for peer in facts.peers}
    serving = [
        unit
        for unit, asked_s in answers.items()
        if asked_s and not has_passed(FRESH_S, asked_s, facts.now_s)
    ]
    if not serving or not _misses_majority(facts):
        return None
    names = ", ".join(serving)
    return Code.ISOLATED.report(
        f"{facts.unit} cannot reach the others, and a quorum serves on {names}"
    )
