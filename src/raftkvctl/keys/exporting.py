"""``export``: print the keys under a prefix as JSON Lines, all at one revision."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator
from itertools import islice
from typing import Final

from etcdwire import messages as m
from kvbackup.revert.live_history import list_keys
from kvclient import Client, KvClientError, prefix_end
from kvclient.errors import is_compacted
from raftkvctl import printing
from raftkvctl.grammar import Commands
from raftkvctl.keys.export_format import format_row
from raftkvctl.keys.requests import to_bytes
from raftkvctl.options import Options, UsageError, connect
from raftkvctl.progress import with_progress

PAGE_KEYS_MAX: Final = 256
PAGE_BYTES: Final = 4 << 20
"""Pages shrink when values are large, which keeps memory flat."""


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare ``export``."""
    text = "print the keys under a prefix in the JSON Lines format that `import` reads"
    command = commands.add_parser("export", help=text, parents=[common], allow_abbrev=False)
    command.add_argument(
        "prefix", help='prefix to export, such as app/; use "" to export all keys'
    )
    command.add_argument(
        "--rev",
        type=int,
        default=0,
        metavar="N",
        help="export the keys as they were at this revision (default: the latest)",
    )
    # People type it as they do with `get`.
    command.add_argument("--prefix", dest="_", action="store_true", help=argparse.SUPPRESS)
    command.set_defaults(run=_export)


def _export(options: Options, arguments: argparse.Namespace) -> int:
    if options.output not in ("simple", "json"):
        printing.refuse(options.output)
    if arguments.rev < 0:
        raise UsageError(f"--rev={arguments.rev} is negative: give a revision from 1 on")
    prefix = to_bytes(arguments.prefix)
    key, end = (prefix, prefix_end(prefix)) if prefix else (b"\0", b"\0")
    count = leased_count = 0
    with connect(options) as client:
        try:
            found = client.range(m.RangeRequest(key, end, revision=arguments.rev, count_only=True))
            revision = arguments.rev or (found.header or m.ResponseHeader()).revision
            rows = read_range(client, key, end, revision)
            for row in with_progress(rows, f"of {found.count} keys exported"):
                sys.stdout.buffer.write(format_row(row))
                count += 1
                leased_count += bool(row.lease)
        except (KvClientError, KeyboardInterrupt) as error:
            if count:
                print(f"The export is incomplete: it has only {count} keys.", file=sys.stderr)
            if isinstance(error, KvClientError) and is_compacted(error):
                remedy = "give a later --rev" if arguments.rev else "run the command again"
                raise KvClientError(f"the revision has been compacted: {remedy}") from None
            raise
    sys.stdout.flush()
    print(f"Exported {count} key{'s' * (count != 1)} at revision {revision}.", file=sys.stderr)
    if leased_count:
        note = "Leases are not copied: `import` skips these keys unless you add --ignore-lease."
        print(f"Keys with a lease: {leased_count}. {note}", file=sys.stderr)
    return 0


def read_range(client: Client, key: bytes, end: bytes, revision: int) -> Iterator[m.KeyValue]:
    """Yield the rows of a range in order.

    Values are read in short, closed ranges. With a limit instead, the server would count all the
    remaining keys for each page.
    """
    keys, page_keys = list_keys(client, key, end, revision), 1
    while page := list(islice(keys, page_keys)):
        request = m.RangeRequest(page[0].key, page[-1].key + b"\0", revision=revision)
        rows = client.range(request).kvs
        fitting = PAGE_BYTES // (1 + max((len(row.value) for row in rows), default=0))
        page_keys = max(min(2 * page_keys, fitting, PAGE_KEYS_MAX), 1)
        yield from rows
