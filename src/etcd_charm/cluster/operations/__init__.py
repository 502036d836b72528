"""Operations that take several hooks, as state machines (ADR 27).

Each has a package. Its `state` has the phases, the table of transitions, and the work that it forbids.
Its `decisions` find the events in a hook's facts. Other decisions ask `Facts.operation` or `dispatch`.
"""
