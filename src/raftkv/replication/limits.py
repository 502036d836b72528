"""Sizes of a standby's commands. They are read at each use, so a test may choose others."""

COMMAND_BYTES = 256 << 10
"""Of rows, unless one revision has more. The loop applies several commands in a turn of about 20 ms."""
COMMAND_ROWS = 250
LEASES_PER_COMMAND = 5000
