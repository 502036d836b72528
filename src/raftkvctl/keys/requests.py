"""``put``, ``get`` and ``del``: their flags, and the requests that they mean, alone or in ``txn``."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable
from typing import Final

from etcdwire import messages as m
from kvclient import prefix_end
from raftkvctl.options import UsageError
from raftkvctl.printing import UnsupportedFormatError

Request = m.PutRequest | m.RangeRequest | m.DeleteRangeRequest
_ORDERS: Final = {"": 0, "ASCEND": 1, "DESCEND": 2}
_TARGETS: Final = {"": 0, "KEY": 0, "VERSION": 1, "CREATE": 2, "MODIFY": 3, "VALUE": 4}


def add_arguments(name: str, command: argparse.ArgumentParser) -> None:
    """Declare the arguments and flags of one of the three."""
    add = command.add_argument
    add("key")
    if name == "put":
        add("value", nargs="?", help="value to write; read from standard input if omitted")
        add("--prev-kv", action="store_true", help="print the previous value")
        add(
            "--ignore-value",
            action="store_true",
            help="keep the key's current value, and change only its lease",
        )
        add(
            "--ignore-lease",
            action="store_true",
            help="keep the key's current lease, and change only its value",
        )
        add("--lease", default="0", help="ID of the lease to attach to the key, in hexadecimal")
        return
    add("range_end", nargs="?", default="", help="end of the range (exclusive)")
    add("--prefix", action="store_true", help="select all keys that begin with KEY")
    add("--from-key", action="store_true", help="select KEY and all keys that sort after it")
    if name == "del":
        add("--prev-kv", action="store_true", help="print the deleted keys and values")
        add("--range", action="store_true", help="ignored; accepted for compatibility")
        return
    add("--limit", type=int, default=0, metavar="N", help="maximum number of keys to return")
    add(
        "--rev", type=int, default=0, metavar="N",
        help="read the keys as they were at this revision",
    )  # fmt: skip
    add("--order", default="", metavar="ASCEND|DESCEND", help="sort order")
    add(
        "--sort-by", default="", metavar="CREATE|KEY|MODIFY|VALUE|VERSION", help="field to sort by"
    )
    add(
        "--consistency", default="l", metavar="l|s",
        help="read consistency: l (linearizable) or s (serializable); serializable reads are "
        "faster but may return stale data",
    )  # fmt: skip
    add("--keys-only", action="store_true", help="print keys without their values")
    add(
        "--count-only",
        action="store_true",
        help="print only the number of keys; requires -w fields or -w json",
    )
    add("--print-value-only", action="store_true", help="print values without their keys")
    for what, text in (("create", "created"), ("mod", "last modified")):
        for bound, words in (("min", "or later"), ("max", "or earlier")):
            flag = f"--{bound}-{what}-rev"
            add(
                flag, type=int, default=0, metavar="N",
                help=f"return only keys {text} at revision N {words}",
            )  # fmt: skip
    add(
        "--stream",
        action="store_true",
        help="receive a large range in chunks, using the RangeStream RPC",
    )


def to_bytes(text: str) -> bytes:
    """An argument as it was typed, bytes that are no UTF-8 included."""
    return text.encode("utf-8", "surrogateescape")


def range_of(arguments: argparse.Namespace) -> tuple[bytes, bytes]:
    """The range that a key, perhaps an end, ``--prefix`` and ``--from-key`` name.

    Raises:
        UsageError: they exclude each other.
    """
    key, end = to_bytes(arguments.key), to_bytes(arguments.range_end)
    if arguments.prefix and arguments.from_key:
        raise UsageError("`--prefix` and `--from-key` cannot be set at the same time, choose one")
    if end and (arguments.prefix or arguments.from_key):
        raise UsageError("a range end cannot be given with --prefix or --from-key")
    if arguments.prefix:
        return (key, prefix_end(key)) if key else (b"\0", b"\0")
    if arguments.from_key:
        return (key or b"\0"), b"\0"
    return key, end


def is_serializable(consistency: str) -> bool:
    """Whether a member may answer from its own, perhaps stale, state.

    Raises:
        UnsupportedFormatError: neither ``l`` nor ``s``.
    """
    if consistency not in ("l", "s"):
        raise UnsupportedFormatError(f'unknown consistency flag "{consistency}"')
    return consistency == "s"


def _check_bounds(arguments: argparse.Namespace) -> None:
    for what in ("create", "mod"):
        least, most = (getattr(arguments, f"{bound}_{what}_rev") for bound in ("min", "max"))
        if 0 < most < least:
            raise UnsupportedFormatError(
                f"--min-{what}-rev {least} is above --max-{what}-rev {most}"
            )


def build_put(arguments: argparse.Namespace) -> m.PutRequest:
    """Raises:
    UsageError: a value too many, or no lease.
    """
    if arguments.ignore_value and arguments.value is not None:
        raise UsageError("put command needs only 1 argument when 'ignore-value' is set")
    try:
        lease = int(arguments.lease, 16)
    except ValueError:
        raise UsageError(
            f'bad lease ID (parsing "{arguments.lease}": invalid syntax), expecting ID in Hex'
        ) from None
    value = b""
    if arguments.value is not None:
        value = to_bytes(arguments.value)
    elif not arguments.ignore_value:
        value = sys.stdin.buffer.read()
        if not value:
            raise UsageError("put command needs 1 argument and input from stdin or 2 arguments")
    return m.PutRequest(
        to_bytes(arguments.key),
        value,
        lease,
        arguments.prev_kv,
        arguments.ignore_value,
        arguments.ignore_lease,
    )


def build_range(arguments: argparse.Namespace) -> m.RangeRequest:
    """Raises:
    UsageError: flags that exclude each other.
    UnsupportedFormatError: an order, a target or a consistency that is none (exit code 4).
    """
    key, end = range_of(arguments)
    if arguments.keys_only and arguments.count_only:
        raise UsageError(
            "`--keys-only` and `--count-only` cannot be set at the same time, choose one"
        )
    serializable = is_serializable(arguments.consistency)
    _check_bounds(arguments)
    if arguments.order.upper() not in _ORDERS:
        raise UnsupportedFormatError(f"bad sort order {arguments.order}")
    if arguments.sort_by.upper() not in _TARGETS:
        raise UnsupportedFormatError(f"bad sort target {arguments.sort_by}")
    order, target = _ORDERS[arguments.order.upper()], _TARGETS[arguments.sort_by.upper()]
    if target == m.SortTarget.KEY and order == m.SortOrder.ASCEND:
        order = m.SortOrder.NONE  # keys come in this order anyway, and a stream takes no other
    return m.RangeRequest(
        key,
        end,
        arguments.limit,
        arguments.rev,
        order,
        target,
        serializable=serializable,
        keys_only=arguments.keys_only,
        count_only=arguments.count_only,
        min_mod_revision=max(arguments.min_mod_rev, 0),
        max_mod_revision=max(arguments.max_mod_rev, 0),
        min_create_revision=max(arguments.min_create_rev, 0),
        max_create_revision=max(arguments.max_create_rev, 0),
    )


def build_delete(arguments: argparse.Namespace) -> m.DeleteRangeRequest:
    """Raises:
    UsageError: flags that exclude each other.
    """
    key, end = range_of(arguments)
    return m.DeleteRangeRequest(key, end, arguments.prev_kv)


BUILDERS: Final[dict[str, Callable[[argparse.Namespace], Request]]] = {
    "put": build_put,
    "get": build_range,
    "del": build_delete,
}
