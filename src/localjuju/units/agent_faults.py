"""Known faults of Juju itself that `juju fault` can give a unit's agent."""

from dataclasses import dataclass, field
from typing import Final

DANGLING_SAAS: Final = 'saas application "remote-00000000000000000000000000000000" not found'


@dataclass
class AgentFaults:
    """The faults that one agent has now."""

    dropped_relations: set[int] = field(default_factory=set)
    """The agent lists them, but the controller refuses their databags (canonical/operator#2709)."""
    breaks_goal_state: bool = False
    """As after an unclean end of a cross-model relation (juju/juju#23212)."""
    hangs_exec: bool = False
    """`juju-exec` gets no answer, as when it arrives during a refresh (LP 2055184)."""
