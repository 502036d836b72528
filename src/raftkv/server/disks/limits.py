"""Limits on what reaches the store's files at once; read at each use, so a test may choose others."""

FLUSH_ROWS = 128
"""So many new revisions, or a commit, are worth waking the flush thread. Nodes of v2 wait for the
commit: one that is set again meanwhile is written once.
"""
FLUSH_SLICE_ROWS = 256
"""Rows put per slice; between slices the loop's thread gets its turn."""
INDEX_SLICE_ROWS = 200
"""Indexed at once while clients are served: their requests wait for one slice at most."""
INDEXED_PER_WRITTEN = 3
"""Older rows, for each new one: however busy the flush thread is, the index is complete before the
store has grown by a third.
"""
KEYS_FREED = 5000
"""Of an index in memory that is not needed any more, in each turn."""
DELETED_PER_STEP = 4
"""Deleting a row in the order of the rows is cheaper than finding that the index may forget it."""
GARBAGE_ROWS_MAX = 1 << 20
"""Eight bytes for each are held; and one compaction after the other must not put off deletion."""
HASH_SLICE_ROWS = 1000
HASH_SLICE_BYTES = 1 << 20
