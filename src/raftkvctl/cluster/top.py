"""Commands of the v3 mode: ``top`` shows who asks what, as long as one looks."""

from __future__ import annotations

import argparse
import shutil
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from etcdwire.data_classes import frozen
from etcdwire.errors import Code
from etcdwire.own_services.usage import (
    REQUESTS_PATH,
    RequestSample,
    RequestsRequest,
    RequestsResponse,
    RequestsRow,
)
from kvclient import Client, KvClientError, RequestError
from raftkvctl import printing
from raftkvctl.cluster.maintenance import endpoints_of
from raftkvctl.cluster.usage import size_text
from raftkvctl.grammar import Commands
from raftkvctl.options import Options, UsageError, connect

CLEAR: Final = "\x1b[H\x1b[J"
HEIGHT_FOR_ALL: Final = 32
"""Lower screens show no single requests."""
HEADS: Final = {"client": "CLIENT", "user": "USER", "method": "METHOD", "prefix": "KEYS BELOW"}


@frozen
class Rate:
    """Requests that have something in common, per second."""

    name: bytes
    requests: float
    bytes: float
    mean_ms: float
    error: float
    """By how much ``requests`` may be too high."""


@frozen
class Rates:
    """One look at all members that were asked."""

    members_count: int
    seconds: float
    tables: dict[str, list[Rate]]
    slowest: list[RequestSample]
    largest: list[RequestSample]


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare ``top``."""
    command = commands.add_parser(
        "top",
        help="show live request statistics by client, user, method and key prefix",
        parents=[common],
        allow_abbrev=False,
    )
    add = command.add_argument
    add(
        "--cluster",
        action="store_true",
        help="include all members of the cluster, not only those in --endpoints",
    )
    add("--interval", type=float, default=2.0, metavar="S", help="seconds between updates")
    add(
        "--once",
        action="store_true",
        help="print one report and exit; this is the default with -w json or when output is "
        "redirected",
    )
    command.set_defaults(run=_top)


def _top(options: Options, arguments: argparse.Namespace) -> int:
    if not 0.1 <= arguments.interval <= 60:
        raise UsageError(f"--interval={arguments.interval}: give 0.1 to 60 seconds")
    if options.output not in ("simple", "json"):
        printing.refuse(options.output)
    clients = [connect(options, endpoint) for endpoint in endpoints_of(options, arguments)]
    is_live = sys.stdout.isatty() and not arguments.once and options.output == "simple"
    try:
        former = [_ask(client) for client in clients]
        while True:
            time.sleep(arguments.interval)
            latest = [_ask(client) for client in clients]
            rates = compare(former, latest)
            former = latest
            if options.output == "json":
                printing.print_plain(_as_json(rates))
                return 0
            width, height = shutil.get_terminal_size()
            if is_live:
                sys.stdout.write(CLEAR)
            print("\n".join(render(rates, width, height if is_live else 10**6)), flush=True)
            if not is_live:
                return 0
    except KeyboardInterrupt:  # the usual way to end it
        return 0
    finally:
        for client in clients:
            client.close()


def _ask(client: Client) -> RequestsResponse:
    try:
        return client.call(REQUESTS_PATH, RequestsRequest(), RequestsResponse)
    except RequestError as error:
        if error.code != Code.UNIMPLEMENTED:
            raise
        text = "this server does not count requests by client: raftkvd does"
        raise KvClientError(text, error.endpoint) from None


def compare(former: Sequence[RequestsResponse], latest: Sequence[RequestsResponse]) -> Rates:
    """What came between two looks at the same members."""
    seconds = 0.001
    tables: dict[str, dict[bytes, list[float]]] = {}
    for old, new in zip(former, latest, strict=True):
        is_same = new.since_ms >= old.since_ms  # else the member has begun again
        seconds = max(seconds, (new.since_ms - (old.since_ms if is_same else 0)) / 1000)
        known = {(t.by, row.name): row for t in old.tables for row in t.rows} if is_same else {}
        for table in new.tables:
            sums = tables.setdefault(table.by, {})
            for row in table.rows:
                before = known.get((table.by, row.name), RequestsRow(row.name))
                found = sums.setdefault(row.name, [0.0] * 4)
                for at, value in enumerate(_differences(before, row)):
                    found[at] += value
    rates = {
        by: sorted(
            (
                Rate(name, n / seconds, size / seconds, us / n / 1000, error / seconds)
                for name, (n, size, us, error) in sums.items()
                if n > 0
            ),
            key=lambda rate: (-rate.requests, rate.name),
        )
        for by, sums in tables.items()
    }
    return Rates(
        len(latest),
        seconds,
        rates,
        _top_of((s for one in latest for s in one.slowest), lambda s: s.took_us),
        _top_of((s for one in latest for s in one.largest), lambda s: s.size_bytes),
    )


def _differences(before: RequestsRow, row: RequestsRow) -> tuple[int, int, int, int]:
    """(requests, bytes, microseconds, error) since then; a row that was dropped meanwhile began again."""
    if row.received_bytes < before.received_bytes or row.took_us < before.took_us:
        before = RequestsRow(row.name, row.error)
    size = row.received_bytes + row.sent_bytes - before.received_bytes - before.sent_bytes
    error = max(row.error - before.error, 0)
    return row.requests - before.requests, size, row.took_us - before.took_us, error


def _top_of(
    samples: Iterable[RequestSample], rank: Callable[[RequestSample], int]
) -> list[RequestSample]:
    return sorted(samples, key=rank, reverse=True)[:10]


def render(rates: Rates, width: int, height: int) -> list[str]:
    """The lines for a screen of this size."""
    methods = rates.tables.get("method", [])
    total = sum(rate.requests for rate in methods)
    size = sum(rate.bytes for rate in methods)
    members = "1 member" if rates.members_count == 1 else f"{rates.members_count} members"
    lines = [f"{members}: {total:.0f} requests/s, {size_text(size)}/s"]
    samples = {"SLOWEST": rates.slowest, "LARGEST": rates.largest}
    if height < HEIGHT_FOR_ALL:
        samples = {}
    blocks = len(samples) + len(HEADS)
    rows_max = max((height - 2 - 2 * blocks) // blocks, 1)
    for by, head in HEADS.items():
        lines += ["", f"{'REQUESTS/S':>10} {'BYTES/S':>10} {'MEAN MS':>9}  {head}"]
        for rate in rates.tables.get(by, [])[:rows_max]:
            name = printing.quoted(rate.name) if by == "prefix" else _text(rate.name)
            bound = f" (at most: {rate.error:.0f} may be others')" if rate.error >= 1 else ""
            lines.append(
                f"{rate.requests:10.1f} {size_text(rate.bytes):>10} {rate.mean_ms:9.2f}  {name}{bound}"
            )
    for head, listed in samples.items():
        lines += ["", f"{'MS':>10} {'SIZE':>10} {'TIME':>9}  {head} OF THE LAST MINUTE"]
        for one in listed[:rows_max]:
            clock = time.strftime("%H:%M:%SZ", time.gmtime(one.ended_ms / 1000))
            user = f" {one.user}" if one.user else ""
            key = f" {printing.quoted(one.key)}" if one.key else ""
            lines.append(
                f"{one.took_us / 1000:10.1f} {size_text(one.size_bytes):>10} {clock:>9}"
                f"  {one.method}{key} {one.client}{user}"
            )
    return [line[:width] for line in lines[: max(height - 1, 1)]]


def _text(name: bytes) -> str:
    return name.decode("utf-8", "backslashreplace") or "-"


def _as_json(rates: Rates) -> dict[str, Any]:
    return {
        "members": rates.members_count,
        "seconds": round(rates.seconds, 3),
        **{
            by: [
                {
                    "name": _text(rate.name) if rate.name else "",
                    "requests_per_s": round(rate.requests, 1),
                    "bytes_per_s": round(rate.bytes),
                    "mean_ms": round(rate.mean_ms, 3),
                    "error_per_s": round(rate.error, 1),
                }
                for rate in table
            ]
            for by, table in rates.tables.items()
        },
        "slowest": [_sample_as_json(one) for one in rates.slowest],
        "largest": [_sample_as_json(one) for one in rates.largest],
    }


def _sample_as_json(one: RequestSample) -> dict[str, Any]:
    return {
        "time": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(one.ended_ms / 1000)),
        "client": one.client,
        "user": one.user,
        "method": one.method,
        "key": _text(one.key) if one.key else "",
        "ms": round(one.took_us / 1000, 3),
        "bytes": one.size_bytes,
    }
