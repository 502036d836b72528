"""``ls``: one level of the v3 key space, as if its keys were paths."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator
from typing import Final

from etcdwire import messages as m
from kvclient import Client, prefix_end
from raftkvctl import printing
from raftkvctl.grammar import Commands
from raftkvctl.keys.requests import to_bytes
from raftkvctl.options import Options, UsageError, connect

PAGE_KEYS: Final = 500


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare ``ls``."""
    text = "list the keys and folders directly under a prefix"
    command = commands.add_parser("ls", help=text, parents=[common], allow_abbrev=False)
    command.add_argument(
        "prefix",
        nargs="?",
        default="",
        help="prefix to list, such as /registry/ (default: the top level)",
    )
    command.add_argument(
        "--separator",
        default="/",
        metavar="TEXT",
        help="text that separates folder names within a key",
    )
    command.set_defaults(run=_run)


def _run(options: Options, arguments: argparse.Namespace) -> int:
    if options.output != "simple":
        printing.require_simple("ls")
    if not arguments.separator:
        raise UsageError("--separator is empty: give the text that divides the levels, such as /")
    with connect(options) as client:
        for name in list_level(client, to_bytes(arguments.prefix), to_bytes(arguments.separator)):
            sys.stdout.buffer.write((name.hex().encode() if options.use_hex else name) + b"\n")
    return 0


def list_level(client: Client, prefix: bytes, separator: bytes) -> Iterator[bytes]:
    """Yield the keys and subtrees directly below a prefix, all at one revision.

    It skips over a subtree, so a large one costs a single page.
    """
    end = prefix_end(prefix) if prefix else b"\0"
    request = m.RangeRequest(prefix or b"\0", end, PAGE_KEYS, keys_only=True)
    last = None
    while True:
        page = client.call(b"/etcdserverpb.KV/Range", request, m.RangeResponse)
        is_subtree = False
        for found in page.kvs:
            name, divider, _ = found.key[len(prefix) :].partition(separator)
            is_subtree = bool(divider)
            if (entry := prefix + name + divider) != last:
                yield (last := entry)
        if not page.more or last is None:
            return
        request.key = prefix_end(last) if is_subtree else last + b"\0"
        if request.key == b"\0":  # no key sorts behind this subtree
            return
        if page.header is not None:
            request.revision = request.revision or page.header.revision
