"""Limits that cut the copying of a backend into steps; read at each use, so a test may choose others."""

SLICE_ROWS = 500
SLICE_BYTES = 512 << 10
COMMIT_EVERY_BYTES = 4 << 20
"""Of the copy: keeps its transaction, and with it memory, small."""
IMPORT_ROWS = 1000
"""Rows of a snapshot that are written at once."""
CHUNK_BYTES = 64 << 10
"""Of a snapshot for another member, read and sent at once."""
PAGES_BYTES = 1 << 20
"""Of a snapshot that is made of pages: read and written at once."""
UNWRITTEN_BYTES = 8 << 20
"""Of any snapshot: so much may wait in the kernel's cache, and a sync of the log behind it."""
ROWS_IN_MEMORY = 5_000_000
"""Of more rows the index is kept in the backend: in memory it takes 1.7 GB,
and a quarter of a minute at a start. Writes are faster with an index in memory.
"""
ROWS_LOADED_MAX = 7_500_000
"""By a start that finds the index in the backend unfinished; of more rows it is made anew."""
INDEX_RUN_ROWS = 500_000
"""Of an index that is made at a start: sorted at once, in some 60 MB of memory."""
INDEX_BLOCK_ENTRIES = 10_000
"""Read and written together."""
INDEX_BLOCKS_PER_COMMIT = 50
INDEX_STEP_BYTES = 1 << 20
"""Of an index that is made while clients are served: of rows, read at once."""
