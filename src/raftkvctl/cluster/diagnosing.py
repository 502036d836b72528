"""Commands of the v3 mode: ``diagnose`` tells what was slow or unavailable, and why."""

from __future__ import annotations

import argparse
import re
import sys
import time
from collections.abc import Sequence
from datetime import datetime, timezone
from typing import Any, Final

from etcdwire.errors import Code
from etcdwire.own_services.samples import SAMPLES_PATH, SamplesRequest, SamplesResponse
from kvclient import Client, KvClientError, RequestError
from kvclient.archive.phases import read_part
from kvclient.archive.times import format_time, read_time
from raftkvctl import printing
from raftkvctl.cluster.clocks import WRONG_CLOCK_MS, compare_clocks, find_usual_clock
from raftkvctl.cluster.diagnosis import (
    DAY_MS,
    MemberHistory,
    Problem,
    describe,
    find_new_starts,
    find_problems,
    look_at_part,
)
from raftkvctl.cluster.reaching import connect_member
from raftkvctl.grammar import EXIT_ERROR, Commands
from raftkvctl.options import Options, UsageError, connect

AROUND_MS: Final = 300_000
"""``--at`` looks so far before and after."""
NOT_KNOWN: Final = (
    "Nobody knows: members note every 5 seconds how they are, and keep that for a day."
)
END_MS: Final = 1 << 62
"""Later than any sample, whatever a member's clock says."""
_UNITS: Final = {"s": 1, "m": 60, "h": 3600}


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare ``diagnose``."""
    command = commands.add_parser(
        "diagnose",
        help="tell what was slow or unavailable in the last day, why, and what to do",
        parents=[common],
        allow_abbrev=False,
    )
    add = command.add_argument
    add(
        "--since",
        default="24h",
        metavar="TIME",
        help="how far to look back: 10m, 2h (default: 24h)",
    )
    add("--at", default="", metavar="TIME", help='only around this time: "2026-12-18 02:10", UTC')
    command.set_defaults(run=_diagnose)


def _diagnose(options: Options, arguments: argparse.Namespace) -> int:
    if options.output not in ("simple", "json"):
        printing.refuse(options.output)
    now_ms = _now_ms()
    find_span(arguments.since, arguments.at, now_ms)  # a mistake is told before anybody is asked
    members, missing = _read(options)
    for line in missing:
        print(line, file=sys.stderr)
    if len(missing) == len(members):
        return EXIT_ERROR
    now_ms += find_usual_clock(members)
    first_ms, last_ms = find_span(arguments.since, arguments.at, now_ms)
    wrong_clocks = compare_clocks(members, now_ms)
    present = (*look_at_part(members, now_ms), *wrong_clocks, *find_new_starts(members, now_ms))
    problems = [
        one
        for one in (*present, *find_problems(members))
        if one.ended_ms > first_ms and one.began_ms <= last_ms + WRONG_CLOCK_MS
    ]
    if options.output == "json":
        printing.print_plain({"problems": [_as_json(problem) for problem in problems]})
    else:
        for problem in problems:
            print("\n".join(describe(problem, _clock)))
    if not problems:
        known = list_known(members, first_ms, last_ms, now_ms)
        began = f"between {_clock(min(known))} and {_clock(max(known))}" if known else ""
        what = "Nothing else unusual" if missing else "Nothing unusual"
        if failed := count_failed(members, known):
            what = f"No cause is known, but {failed} writes or changes of members failed"
        text = f"{what} {began}." if known else NOT_KNOWN
        if options.output != "json":
            print(text)
        elif failed or not known:  # an empty list alone would pass for a quiet time
            print(text, file=sys.stderr)
    return 0


def count_failed(members: Sequence[MemberHistory], known: Sequence[int]) -> int:
    """Proposals without a result, in the samples of ``list_known``."""
    times = set(known)
    samples = (sample for member in members for sample in member.samples)
    return sum(sample.failed for sample in samples if sample.ended_ms in times)


def list_known(
    members: Sequence[MemberHistory], first_ms: int, last_ms: int, now_ms: int
) -> list[int]:
    """When samples of a span ended. Of earlier days only a few are left, which vouch for nothing."""
    times = (sample.ended_ms for member in members for sample in member.samples)
    return [at_ms for at_ms in times if max(first_ms, now_ms - DAY_MS) < at_ms <= last_ms]


def find_span(since: str, at: str, now_ms: int) -> tuple[int, int]:
    """The time to look at, in milliseconds.

    Raises:
        UsageError: it cannot be read.
    """
    if at:
        try:
            moment = read_time(at)
        except ValueError:
            text = f'--at={at!r} is no time: write "2026-12-18 02:10", which is UTC, or an offset behind'
            raise UsageError(text) from None
        moment = moment if moment.tzinfo else moment.replace(tzinfo=timezone.utc)
        at_ms = int(moment.timestamp() * 1000)
        return at_ms - AROUND_MS, at_ms + AROUND_MS
    found = re.fullmatch(r"(\d+)([smh])", since)
    if found is None:
        raise UsageError(f"--since={since!r} is no time: write 30s, 10m or 2h")
    return max(now_ms - int(found[1]) * _UNITS[found[2]] * 1000, 0), now_ms


def _read(options: Options) -> tuple[list[MemberHistory], list[str]]:
    """All members with their samples, and why some gave none.

    However little is asked for: the others show what is usual, who was away, and whose clock is wrong.
    """
    histories, missing, unable = [], [], 0
    with connect(options) as client:
        members = client.member_list(linearizable=False)
    for member in members:
        name = member.name or f"{member.member_id:x}"
        history = MemberHistory(name, member.member_id)
        histories.append(history)
        if not member.client_urls:
            missing.append(f"{name} has not started yet")
            continue
        after_ms = 0
        try:
            with connect_member(options, member) as one:
                while True:
                    answer, history.ahead_ms = ask_samples(one, after_ms)
                    history.is_just_started = answer.is_just_started
                    if not answer.samples:
                        break
                    history.samples += answer.samples
                    after_ms = answer.samples[-1].ended_ms
                history.part = read_part(one)
        except RequestError as error:
            if error.code != Code.UNIMPLEMENTED:
                raise
            unable += 1
            missing.append(f"{name} keeps no samples: it runs an earlier version")
        except KvClientError as error:
            missing.append(f"{name} does not answer: {error.message}")
    if unable and len(missing) == len(members):
        raise KvClientError("this server keeps no samples: raftkvd does")
    return histories, missing


def ask_samples(client: Client, after_ms: int) -> tuple[SamplesResponse, int | None]:
    """Some samples of a member, and by how much its clock is ahead of this machine's."""
    asked_ms = _now_ms()
    answer = client.call(SAMPLES_PATH, SamplesRequest(after_ms, END_MS), SamplesResponse)
    return answer, _find_ahead_ms(asked_ms, answer.now_ms, _now_ms())


def _now_ms() -> int:
    return int(time.time() * 1000)


def _find_ahead_ms(asked_ms: int, now_ms: int, answered_ms: int) -> int | None:
    """By how much a clock is certainly ahead that showed ``now_ms`` between two times."""
    return now_ms - min(max(now_ms, asked_ms), answered_ms) if now_ms else None


def _clock(at_ms: int) -> str:
    return format_time(at_ms // 1000)


def _as_json(problem: Problem) -> dict[str, Any]:
    def text(at_ms: int) -> str:
        return datetime.fromtimestamp(at_ms // 1000, timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")

    return {
        "began": text(problem.began_ms),
        "ended": text(problem.ended_ms),
        "member": problem.member,
        "other": problem.other,
        "what": problem.title,
        "evidence": problem.evidence,
        "leader_changed": bool(problem.leader_changes),
        "failed_writes": problem.failed,
        "remedy": problem.remedy,
    }
