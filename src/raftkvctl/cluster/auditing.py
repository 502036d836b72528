"""Commands of the v3 mode: ``audit`` tells who changed a key, from the audit logs of all members."""

from __future__ import annotations

import argparse
import json
import sys
import time
from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from heapq import nlargest
from itertools import accumulate
from operator import itemgetter
from statistics import median_low
from typing import Any, Final

from etcdwire.errors import Code
from etcdwire.key_ranges import prefix_end
from etcdwire.own_services.audit import (
    AUDIT_PATH,
    AuditRequest,
    AuditResponse,
    has_overlap,
    read_range,
)
from kvclient import Client, KvClientError, RequestError
from kvclient.archive.times import parse_time, read_time
from raftkvctl import printing
from raftkvctl.cluster.diagnosing import END_MS, ask_samples, find_span
from raftkvctl.cluster.reaching import NO_URLS, Roster, connect_member
from raftkvctl.grammar import EXIT_ERROR, Commands
from raftkvctl.options import Options, UsageError
from raftkvctl.progress import with_progress

LISTED: Final = 20
AGAIN_MAX: Final = 3
"""So often a log may be rotated while it is read."""
COARSE_MS: Final = 2000
"""The time of a file may be so much before that of its last line."""
SKEW_MS: Final = 1000
"""A smaller difference of clocks may be that of the ways to the members."""
HEADS: Final = ("TIME (UTC)", "USER", "FROM", "REQUEST", "KEYS", "RESULT")
NAMED_MAX: Final = 3
"""Changes of one transaction that a line names; of more, first those that were asked for."""
NOT_FOUND: Final = "No change of it was found in the logs that the members still have. Rotation deletes old lines."
NO_SEARCH: Final = "this server searches no audit log: it is an etcd, or an earlier raftkvd"
THROUGH_PROXY: Final = (
    "A gRPC proxy leads to the log of one member only, so changes may be missing: name a member "
    "in --endpoints"
)


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare ``audit``."""
    command = commands.add_parser(
        "audit",
        help="search all members' audit logs for changes to a key",
        parents=[common],
        allow_abbrev=False,
    )
    add = command.add_argument
    add("key")
    add("--prefix", action="store_true", help="select all keys that begin with KEY")
    add(
        "--since",
        default="",
        metavar="TIME",
        help="how far to look back, such as 30m or 7d (default: no limit)",
    )
    add(
        "--limit",
        type=int,
        default=LISTED,
        metavar="N",
        help="show only the last N entries; 0 shows all",
    )
    command.set_defaults(run=_audit)


def _audit(options: Options, arguments: argparse.Namespace) -> int:
    if arguments.limit < 0:
        raise UsageError(f"--limit={arguments.limit} is negative")
    if options.output not in ("simple", "json"):
        printing.refuse(options.output)
    now_ms = int(time.time() * 1000)
    since_ms = find_span(arguments.since, "", now_ms)[0] if arguments.since else 0
    key = arguments.key.encode("utf-8", "surrogateescape")
    end = prefix_end(key) if arguments.prefix else b""
    wanted = AuditRequest(key or b"\0", end, since_ms, arguments.limit)
    records, missing, clocks = _ask_all(options, wanted)
    records = _order(records, clocks)[-arguments.limit :]
    if options.output == "json":
        printing.print_plain(records)
    elif records:
        _print(records, (wanted.key, end))
    for line in (*_describe_clocks(clocks), *missing):
        print(line, file=sys.stderr)
    if not records and not missing:
        print(NOT_FOUND, file=sys.stderr)
    return EXIT_ERROR if missing else 0


def _order(records: list[dict[str, Any]], clocks: Mapping[str, int]) -> list[dict[str, Any]]:
    """As they were carried out; where no revision tells, by the clock that is in the middle of all."""
    usual_ms = median_low(clocks.values()) if clocks else 0

    def find_end_ms(record: dict[str, Any]) -> int:
        ahead_ms = clocks[record["member"]] - usual_ms
        with suppress(ValueError, OverflowError):  # a damaged line
            own_ms = round(read_time(str(record["time"])).timestamp() * 1000)
            return own_ms - ahead_ms if abs(ahead_ms) >= SKEW_MS else own_ms
        return END_MS

    timed = sorted(((find_end_ms(record), record) for record in records), key=itemgetter(0))
    left_ms = [0, *(one - usual_ms for one in clocks.values() if abs(one - usual_ms) < SKEW_MS)]
    doubt_ms = SKEW_MS + max(left_ms) - min(left_ms)  # one clock may be ahead, and another behind
    return _order_by_revisions([one for _, one in timed], [end for end, _ in timed], doubt_ms)


def _order_by_revisions(
    records: Sequence[dict[str, Any]], ends_ms: Sequence[int], doubt_ms: int
) -> list[dict[str, Any]]:
    """Move each line before those of later revisions whose answers overtook its own.

    It passes none that ended more than ``doubt_ms`` before it began: a restore takes revisions back.
    """
    revisions = [record.get("revision", 0) for record in records]
    places = list(range(len(records)))
    firsts = [
        bisect_left(ends_ms, ends_ms[at] - record.get("ms", 0) - doubt_ms, hi=at)
        for at, record in enumerate(records)
    ]
    # Runs of lines that overlap go one by one: across a restore the insertions would be quadratic.
    reaches = list(accumulate(reversed(firsts), min))[::-1]
    runs = accumulate(int(reach == at) for at, reach in enumerate(reaches))
    later: list[int] = []  # their places, negated: most are added at the end
    for _, revision, at in sorted(zip(runs, revisions, places, strict=True), reverse=True):
        if revision:
            insort(later, -at)
            places[at] = -later[bisect_right(later, -firsts[at]) - 1]
    order = sorted(range(len(records)), key=lambda at: (places[at], revisions[at]))
    return [records[at] for at in order]


def _describe_clocks(clocks: Mapping[str, int]) -> Iterator[str]:
    for name, ahead_ms in clocks.items():
        if abs(ahead_ms) >= SKEW_MS:
            yield (
                f"The clock of {name} is {abs(ahead_ms) / 1000:.0f} s "
                f"{'ahead of' if ahead_ms > 0 else 'behind'} this machine's: its lines show its own "
                "times, and are ordered as if it had always been"
            )


def _ask_all(
    options: Options, wanted: AuditRequest
) -> tuple[list[dict[str, Any]], list[str], dict[str, int]]:
    """The last changes that each member logged, whose log is missing, and how far clocks are ahead."""
    records: list[dict[str, Any]] = []
    clocks: dict[str, int] = {}
    missing = []
    unable = able = 0
    roster = Roster(options)
    for member in roster:
        if not member.member_id:
            missing.append(THROUGH_PROXY)
        name = member.name or f"{member.member_id:x}"
        if not member.client_urls:
            missing.append(f"{name} {NO_URLS}")
            continue
        try:
            with connect_member(options, member) as one:
                roster.update(one)
                answer, told_ms = ask_samples(one, END_MS)
                name = answer.name or name  # a proxy lists itself in place of the member
                clocks[name] = ahead_ms = told_ms or 0
                # One that is ahead may have been right until a moment ago.
                since_ms = max(wanted.since_ms + min(ahead_ms, 0), 0)
                found, gaps = _ask(one, replace(wanted, since_ms=since_ms), name)
                able += 1
                records += found
                missing += [f"{gap}: changes may be missing" for gap in gaps]
        except KvClientError as error:
            reason = error.message
            if isinstance(error, RequestError) and error.code == Code.UNIMPLEMENTED:
                unable += 1
                reason = "it runs an earlier version"
            missing.append(f"The changes that {name} carried out are missing: {reason}")
    if unable and not able:
        raise KvClientError(NO_SEARCH)
    return records, missing, clocks


def _ask(
    client: Client, wanted: AuditRequest, name: str
) -> tuple[list[dict[str, Any]], list[str]]:
    """The same of one member, and the gaps in its log; from the start when that was rotated meanwhile."""
    for attempt in range(AGAIN_MAX):
        try:
            read = _read(client, wanted, skips=not attempt)
            pieces = list(with_progress(read, f"pieces of the log of {name} read"))
            lines = [line for piece in pieces for line in piece.lines]
        except RequestError as error:
            if error.code != Code.ABORTED or attempt == AGAIN_MAX - 1:
                raise
            continue
        earliest = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(wanted.since_ms / 1000))
        records = [{**json.loads(line), "member": name} for line in lines]
        unread = [piece.damaged for piece in pieces if piece.damaged]
        gaps = [
            f"{file} of {name} is {'damaged' if file.endswith('.gz') else 'not compressed by gzip'}"
            for file in unread
        ]
        if dropped := sum(piece.dropped for piece in pieces):
            gaps.append(f"{name} could not log {dropped} requests")
        if shortened := sum(piece.shortened for piece in pieces):
            gaps.append(
                f"An earlier version of {name} logged only some keys of {shortened} requests"
            )
        return [record for record in records if record["time"] >= earliest], gaps
    return [], []


def _read(client: Client, wanted: AuditRequest, *, skips: bool) -> Iterator[AuditResponse]:
    """Pieces. The order of files proves nothing: one may be a copy of a part, or begin by a wrong clock.

    ``skips``: once there are enough lines, files are left out that were last written before all of them.
    If that is the one being read, as after a clock was set back, the member takes it for rotated.
    """
    request = replace(wanted)
    times: list[str] = []
    while True:
        piece = client.call(AUDIT_PATH, request, AuditResponse)
        yield piece
        if not piece.next_file_id:
            return
        request.file_id, request.offset = piece.next_file_id, piece.next_offset
        found = (str(json.loads(line)["time"]) for line in piece.lines)
        times = nlargest(wanted.limit, (*times, *found)) if wanted.limit else []
        if skips and 0 < wanted.limit == len(times):
            with suppress(ValueError):  # a damaged line
                request.since_ms = max(wanted.since_ms, parse_time(times[-1]) * 1000 - COARSE_MS)


def _print(records: list[dict[str, Any]], wanted: tuple[bytes, bytes]) -> None:
    rows = [HEADS, *(_row(record, wanted) for record in records)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print("  ".join(map(str.ljust, row, widths)).rstrip())


def _row(record: dict[str, Any], wanted: tuple[bytes, bytes]) -> tuple[str, ...]:
    """One line of the table. Keys are quoted: they may hold anything."""
    changes = record.get("changes", [record] if "key" in record or "key_base64" in record else [])
    if len(changes) > NAMED_MAX:
        changes = sorted(changes, key=lambda change: not has_overlap(read_range(change), wanted))
    named = [_keys_text(change) for change in changes[:NAMED_MAX]]
    if len(changes) > NAMED_MAX:
        named.append(f"and {len(changes) - NAMED_MAX} more")
    result = _plain(record.get("result", ""))
    if result == "ok" and record.get("keys") == 0:
        result = "ok, changed nothing"
    return (
        str(record["time"]).replace("T", " ").removesuffix("Z"),
        _plain(record.get("user", "")) or "-",
        _plain(record.get("remote", "")) or "-",
        _plain(record.get("method", "")),
        ", ".join(named),
        result,
    )


def _plain(text: str) -> str:
    """Nothing that a terminal would obey."""
    return text if text.isprintable() else json.dumps(text)


def _keys_text(fields: dict[str, Any]) -> str:
    key, end = read_range(fields)
    text = f"{printing.quoted(key)} to {printing.quoted(end)}" if end else printing.quoted(key)
    return (
        f"{fields['method']} {text}" if "changes" not in fields and "time" not in fields else text
    )
