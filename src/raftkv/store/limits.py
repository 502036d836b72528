"""Limits of the store that decide between two ways of doing the same.

Modules read them here at each use, so a test may choose others while it runs.
"""

RECENT_CHANGES = 1024
"""Changes that are remembered, to tell whether a kept answer is still true."""
CHANGES_PER_REVISION = 1 << 20
"""What the place within a revision can count in a row id; see ``mvcc``. Never larger."""
PROGRESS_KEYS = 2000
"""A large change reports progress after this many keys, which take a few milliseconds."""
BLOCK_KEYS = 512
"""Of the order of keys: an insert into a block takes less than a microsecond."""
RELEASED_ROWS = 5000
"""Leave memory in one step once they are committed: up to 10 ms in a large store."""
BLOCKS_COUNTED = 8
"""The sizes of more blocks are summed by a tree."""
LOGGED_KEYS = 50_000
"""Counts at an earlier revision are quick for at least so many creations, and as many deletions."""
COUNT_BLOCK_ROWS = 256
"""Of a large store: entries of its index that share a count. They are scanned in 0.1 ms."""
COUNT_BLOCKS_MAX = 500_000
"""Some 50 MB. Blocks never merge, so the store forgets them all when it has more."""
PAGE_KEYS = 4000
"""Looked at for an answer with a limit that is given at once, deleted keys included."""
KEPT_PIECE_KEYS = 250
KEPT_BYTES = 8 << 20
"""Of a long answer without values: kept in pieces when it is measured. The rest is made twice."""
MERGED_RUNS = 64
"""Sorted runs in a group. A million keys make 5,000 runs, and so about as many groups as this."""
KEYS_COUNTED = 2048
"""Of a large store: a range with more keys counts as one with very many."""
FORGET_SLICE_ROWS = 500
"""Of a large store, beside what writes have made due: each is looked for in the files."""
FORGET_STEP_BYTES = 2048
"""Of a large store: to read so much of a row takes as long as to look for another row."""
GARBAGE_BLOCK_ROWS = 1024
"""A block of this size is sorted in a tenth of a millisecond; larger ones would be felt."""
CACHED_BYTES_MIN = 16 << 10
"""Smaller answers are put together as fast as they are found."""
CACHE_BYTES_MAX = 16 << 20
HASH_SLICE_BYTES = 1 << 20
"""Hashed per step: a millisecond, or ten where the disk has to be asked."""
HASH_SLICE_ROWS = 2000
HISTORY_SLICE_ROWS = 32
HISTORY_SLICE_BYTES = 256 << 10
"""Measured between two looks at the clock: each row may have to come from the disk."""
USAGE_STEP_ROWS = 300
USAGE_STEP_BYTES = 256 << 10
"""A step takes some milliseconds at most."""
USAGE_PAGE_KEYS = 20_000
USAGE_PAGE_ROWS = 100_000
EXPIRY_TIMES_MIN = 1000
"""When keys of version 2 expire: of fewer times it does not matter how many count no more."""
EXPIRED_PER_ENTRY = 1000
"""Keys of version 2 that end at once, about: some tens of milliseconds of applying."""
