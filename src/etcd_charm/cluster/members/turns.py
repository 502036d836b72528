"""The turn: the right of one unit at a time to restart or repair its member.

Each unit shows in its databag that it wants the turn. The Juju leader grants one, which has a number.
The holder acts when it reads the turn as committed, and gives it back by showing its number. A leader
must not conclude from a databag without a wish that the holder is done: a new leader has not heard of
every databag yet, and what it has heard may be older than the wish. A turn also ends when its holder
is gone, or has been removed as dead.
"""

from etcd_charm.cluster.facts import Facts, Turn, number_of


def holds_turn(facts: Facts) -> bool:
    """Whether this unit has a turn that it has not given back."""
    turn = facts.record.turn
    return turn is not None and turn.unit == facts.unit and turn.number > facts.shown.turn_done


def decide_turn(facts: Facts, own_wish: str) -> Turn | None:
    """Return the turn that the Juju leader grants now, if any."""
    if not facts.is_leader or _is_turn_in_use(facts):
        return None
    wishing = {peer.unit for peer in facts.peers if peer.restart_wanted} & facts.units_known
    wishing -= set(facts.removed_as_dead)
    if own_wish:
        wishing |= {facts.unit}
    if not wishing:
        return None
    number = facts.record.turn.number + 1 if facts.record.turn else 1
    return Turn(min(wishing, key=number_of), number)


def waits_for_leaver(facts: Facts) -> bool:
    """Whether the holder of the turn is on its way out: no event announces that it is gone."""
    turn = facts.record.turn
    is_held = facts.is_leader and turn is not None and _is_turn_in_use(facts)
    return is_held and turn is not None and turn.unit not in facts.units_alive


def _is_turn_in_use(facts: Facts) -> bool:
    turn = facts.record.turn
    if turn is None or turn.unit not in facts.units_known or turn.unit in facts.removed_as_dead:
        return False
    if turn.unit == facts.unit:
        return turn.number > facts.shown.turn_done
    done = {peer.unit: peer.turn_done for peer in facts.peers}
    return turn.number > done.get(turn.unit, 0)
