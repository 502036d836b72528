"""Limits that cut answers into pieces, or choose how they are made; read at each use, so a test may
choose others.
"""

SHORT_KEYS = 100
"""Ranges of so many keys are answered at once, in some 50 microseconds; longer ones take turns."""
LARGE_KEYS = 2000
LARGE_BYTES = 2 << 20
"""Ranges that have more are answered in steps."""
KEYS_PER_STEP = 1000
BYTES_PER_STEP = 128 << 10
"""Read in a third of a millisecond. A write of another client waits for a step at each of its stages.
Smaller steps favour such writes, but make a list much slower."""
KEYS_PER_PIECE = 250
"""Few enough to be written as JSON in some milliseconds."""
PENDING_BYTES = 2 << 20
"""Of a large answer; more is read once the client has taken some."""
WATCH_PENDING_BYTES = 8 << 20
"""Unread answers of one stream; beyond it its watches wait and catch up from the store."""
TOLD_TOGETHER = 1000
TOLD_TOGETHER_BYTES = 1 << 20
"""Watches that get the same events in one step, while their client reads."""
FRAGMENT_BYTES = 1 << 20
LET_GO_AT_ONCE = 10_000
"""Watches of a closed stream that are forgotten in one step."""
CHANGES_BYTES = 512 << 10
"""Of changes in one answer to a standby or an archiver."""
SNAPSHOT_SILENCE_MS = 5000
"""While a snapshot is written for a client; ``kvclient`` gives up after 30 s."""
PASSWORDS_MAX = 4096
"""Passwords that are known to be right."""
