"""Names in a data directory that offline commands know too; ``data_dir`` is slow to import."""

from typing import Final

INCARNATION: Final = "incarnation"
DIVERGED: Final = "diverged"
NEEDS_REPAIR: Final = "needs-repair"
UNFINISHED: Final = "member.part"
"""The member's directory while a restore or a backup writes it; beside ``member``."""
