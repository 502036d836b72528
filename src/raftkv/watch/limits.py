"""Limits on what watchers are sent at once; read at each use, so a test may choose others."""

ANSWER_BYTES = 1 << 20
"""After which no other revision joins an answer: many clients take no more than 4 MiB."""
ANSWER_REVISIONS = 1000
"""Of history in one answer, as in etcd."""
SLICE_ROWS = 500
SLICE_BYTES = 1 << 20
"""Rows of history read at once: a few milliseconds."""
INDEXED_ROWS = 5000
"""A range with fewer rows is looked up in the index instead, which takes about as long."""
PIECE_BYTES = 12 << 10
"""Of a feed; with the revision that reaches it, usually less than a frame of HTTP/2."""
FEED_BYTES = 4 << 20
"""A feed that has so much ends, read or not. Who comes next reads the store, and begins another."""
WHOLE_ROW_BYTES = 1 << 20
"""A row of v2 events up to this size is stored as one; larger ones in parts."""
