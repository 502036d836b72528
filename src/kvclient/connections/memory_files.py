"""Files that never reach a disk, for certificates and keys that OpenSSL reads only from a path."""

import os
import tempfile
from typing import IO


def open_memory_file() -> IO[bytes]:
    """Return a private file without a name. Its path is ``/proc/self/fd/N``."""
    if hasattr(os, "memfd_create"):  # a Python built for an old glibc, such as conda's, lacks it
        return os.fdopen(os.memfd_create("tls"), "wb")
    return tempfile.TemporaryFile(dir="/dev/shm")
