"""Whether a test has left a write transaction of LMDB open.

LMDB's writer holds a robust mutex in the mapped lock file, which glibc links into a list of the thread.
If the collector of cycles frees the transaction in another thread, the file is unmapped and the link
stays. The next ``lmdb.open`` of the first thread, in any later test, follows it into a segmentation fault.
"""

from __future__ import annotations

import ctypes
import platform

_GET_ROBUST_LIST = {"x86_64": 274, "aarch64": 100}.get(platform.machine())
_LIBC = ctypes.CDLL(None)


def holds_robust_mutex() -> bool:
    """Of this thread; False where that cannot be asked."""
    head, size = ctypes.c_void_p(), ctypes.c_size_t()
    if _GET_ROBUST_LIST is None:
        return False
    _LIBC.syscall(_GET_ROBUST_LIST, ctypes.c_long(0), ctypes.byref(head), ctypes.byref(size))
    return head.value is not None and ctypes.c_void_p.from_address(head.value).value != head.value
