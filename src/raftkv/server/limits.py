"""Limits on what one connection, worker or command has of a turn; read at each use, so a test may
choose others.
"""

REQUESTS_PER_TURN = 128
"""Of one connection: some five milliseconds. The rest waits, while others have their turn."""
TURN_BYTES_MIN = 4 << 10
TURN_BYTES_MAX = 64 << 10
MESSAGES_PER_TURN = 500
"""Of streams on one connection. A client that comes back creates its thousands of watches again, and
each takes 10 us."""
LINES_MAX = 4096
"""First lines of requests that are remembered."""
FRAMES_PER_TURN = 128
"""Of a worker: the loop has other things to do."""
WHOLE_BYTES = 16 << 10
"""From here on whole answers to a worker wait for each other, and nothing else waits for them."""
REPORTED_BYTES = 64 << 10
"""The member hears of what a worker's client has taken once it is this much."""
