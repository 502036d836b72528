"""Run a program that does not learn of changed addresses: ``steady_network.py PROGRAM ARGUMENTS``.

Chromium aborts requests with ERR_NETWORK_CHANGED, on loopback too, whenever another test adds or
removes a machine. If it gets no routing socket, it takes the network to be up for good.
"""

from __future__ import annotations

import ctypes
import errno
import os
import socket
import sys

ALLOW, FAIL, EQUAL = 0x7FFF0000, 0x00050000, 4
"""``SCMP_ACT_ALLOW``, ``SCMP_ACT_ERRNO`` and ``SCMP_CMP_EQ`` of ``seccomp.h``."""


class Comparison(ctypes.Structure):
    """``struct scmp_arg_cmp``."""

    _fields_ = (
        ("argument", ctypes.c_uint),
        ("operator", ctypes.c_int),
        ("value", ctypes.c_uint64),
        ("unused", ctypes.c_uint64),
    )


def refuse_routing_sockets() -> None:
    """For this process and its children. systemd and apt depend on the library, so it is there."""
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(ALLOW))
    call = seccomp.seccomp_syscall_resolve_name(b"socket")
    routing = (Comparison * 2)((0, EQUAL, socket.AF_NETLINK), (2, EQUAL, socket.NETLINK_ROUTE))
    assert seccomp.seccomp_rule_add_array(rules, FAIL | errno.EAFNOSUPPORT, call, 2, routing) == 0
    assert seccomp.seccomp_load(rules) == 0


if __name__ == "__main__":
    refuse_routing_sockets()
    os.execv(sys.argv[1], sys.argv[1:])
