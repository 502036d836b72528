"""Limits. Those of fast paths and caches are read at each use, so a test may choose others."""

from typing import Final

GRPC_OVERHEAD_BYTES: Final = 512 << 10
"""etcd's allowance above the request limit, beyond which gRPC itself refuses a message."""
TXN_BYTES_MAX = 2048
"""Longer transactions are decoded in the plain way. Never larger: sizes have two bytes there."""
TEXTS_MAX = 4096
"""Values of version 2 that are kept as answers show them."""
CACHED_BLOCKS_MAX = 64
CACHED_STRINGS_MAX = 1024
"""Headers that come again and again, of one connection."""
BLOCK_BYTES = 1 << 20
"""A block of archived changes ends with the row that reaches this."""
