"""Commands of the v3 mode: ``usage`` tells what fills the store."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator, Sequence
from typing import Final

from etcdwire.errors import Code
from etcdwire.own_services.usage import USAGE_PATH, UsageGroup, UsageRequest, UsageResponse
from kvclient import Client, KvClientError, RequestError
from raftkvctl import printing
from raftkvctl.grammar import Commands
from raftkvctl.options import Options, UsageError, connect
from raftkvctl.progress import with_progress

LISTED: Final = 30
UNITS: Final = ("B", "kB", "MB", "GB", "TB")


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare ``usage``."""
    command = commands.add_parser(
        "usage",
        help="show space usage by key prefix, largest first",
        parents=[common],
        allow_abbrev=False,
    )
    add = command.add_argument
    add("prefix", nargs="?", default="", help="count only the keys with this prefix")
    add(
        "--depth", type=int, default=0, metavar="N",
        help="group keys by the first N path segments after the prefix (default: 1; Kubernetes "
        "keys are grouped by resource type)",
    )  # fmt: skip
    add(
        "--limit",
        type=int,
        default=LISTED,
        metavar="N",
        help="maximum number of prefixes to list; 0 lists all",
    )
    command.set_defaults(run=_usage)


def _usage(options: Options, arguments: argparse.Namespace) -> int:
    for flag in ("depth", "limit"):
        if getattr(arguments, flag) < 0:
            raise UsageError(f"--{flag}={getattr(arguments, flag)} is negative")
    prefix = arguments.prefix.encode("utf-8", "surrogateescape")
    whole = UsageResponse()
    groups: dict[bytes, UsageGroup] = {}
    with connect(options) as client:
        for page in with_progress(_read(client, prefix, arguments.depth), "pages of keys counted"):
            whole.header = page.header
            for group in page.groups:
                known = groups.get(group.name)
                groups[group.name] = group if known is None else add(known, group)
    whole.groups = sorted(groups.values(), key=lambda g: (-g.live_bytes - g.old_bytes, g.name))
    printing.show(
        options,
        whole,
        lambda: _print(whole.groups, arguments.limit),
        table=lambda: _print(whole.groups, arguments.limit),
    )
    return 0


def _read(client: Client, prefix: bytes, depth: int) -> Iterator[UsageResponse]:
    """All pages, from one member.

    Raises:
        KvClientError: an etcd, which does not count.
    """
    start = b""
    while True:
        try:
            page = client.call(USAGE_PATH, UsageRequest(prefix, start, depth), UsageResponse)
        except RequestError as error:
            if error.code != Code.UNIMPLEMENTED:
                raise
            text = "this server cannot tell what fills it: raftkvd can"
            raise KvClientError(text, error.endpoint) from None
        yield page
        start = page.next_key
        if not start:
            return


def add(one: UsageGroup, other: UsageGroup) -> UsageGroup:
    """Two parts of a group as one."""
    larger = max(one, other, key=lambda group: group.largest)
    return UsageGroup(
        one.name,
        one.keys + other.keys,
        one.live_bytes + other.live_bytes,
        one.old_rows + other.old_rows,
        one.old_bytes + other.old_bytes,
        one.leased + other.leased,
        larger.largest,
        larger.largest_key,
    )


def _print(groups: Sequence[UsageGroup], limit: int) -> None:
    if not groups:
        print("No keys.", file=sys.stderr)
        return
    total = UsageGroup(b"")
    for group in groups:
        total = add(total, group)
    listed = groups[: limit or None]
    heads = ("KEYS", "SIZE", "OLD REVISIONS", "THEIR SIZE", "WITH LEASE", "GROUP", "LARGEST KEY")
    rows = [heads, *(_cells(group, printing.quoted(group.name)) for group in listed)]
    rows.append(_cells(total, "all keys"))
    widths = [max(len(row[at]) for row in rows) for at in range(len(heads))]
    for row in rows:
        cells = [
            cell.rjust(width) if at < 5 else cell.ljust(width)
            for at, (cell, width) in enumerate(zip(row, widths, strict=True))
        ]
        print("  ".join(cells).rstrip())
    if len(listed) < len(groups):
        print(f"{len(groups) - len(listed)} smaller groups are not listed (--limit=0 lists all).")


def _cells(group: UsageGroup, name: str) -> tuple[str, ...]:
    return (
        str(group.keys),
        size_text(group.live_bytes),
        str(group.old_rows),
        size_text(group.old_bytes),
        str(group.leased),
        name,
        f"{size_text(group.largest)} {printing.quoted(group.largest_key)}"
        if group.largest
        else "",
    )


def size_text(size: float) -> str:
    """Bytes in the largest unit that leaves a whole number."""
    unit = 0
    while size >= 1000 and unit < len(UNITS) - 1:
        size /= 1000
        unit += 1
    return f"{size:.0f} B" if not unit else f"{size:.1f} {UNITS[unit]}"
