"""Commands of the v3 mode: ``diagnose`` tells what was slow or unavailable, and why."""

from __future__ import annotations

import argparse
import re
import sys
import time
from bisect import bisect_left
from collections.abc import Sequence
from datetime import datetime, timezone
from operator import attrgetter
from typing import Any, Final

from etcdwire.errors import Code
from etcdwire.own_services.samples import (
    SAMPLES_PATH,
    MemberSample,
    SamplesRequest,
    SamplesResponse,
)
from kvclient import Client, KvClientError, RequestError
from kvclient.archive.phases import read_part
from kvclient.archive.times import format_time, read_time
from raftkvctl import printing
from raftkvctl.cluster.clocks import WRONG_CLOCK_MS, compare_clocks, find_usual_clock
from raftkvctl.cluster.diagnosis import (
    DAY_MS,
    GAP_MS,
    MemberHistory,
    Problem,
    correct_alarms,
    correct_leader_changes,
    describe,
    find_alarms,
    find_new_starts,
    find_problems,
    list_affected,
    look_at_part,
)
from raftkvctl.cluster.reaching import NO_URLS, Roster, connect_member
from raftkvctl.grammar import EXIT_ERROR, Commands
from raftkvctl.options import Options, UsageError

AROUND_MS: Final = 300_000
"""``--at`` looks so far before and after."""
NOT_KNOWN: Final = (
    "Nobody knows: members note every 5 seconds how they are, and keep that for a day."
)
QUIET: Final = "Nothing unusual"
OLD_SAMPLES: Final = (
    "Some samples are of an earlier version, which misses alarms (see raftkvctl alarm list), hung "
    "disks, slow links, connections and worker processes, and counts failed reads as writes."
)
END_MS: Final = 1 << 62
"""Later than any sample, whatever a member's clock says."""
_UNABLE: Final = "keeps no samples: it runs an earlier version"
_UNITS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400}


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare ``diagnose``."""
    command = commands.add_parser(
        "diagnose",
        help="explain recent slowness and outages, and suggest remedies",
        parents=[common],
        allow_abbrev=False,
    )
    add = command.add_argument
    add(
        "--since",
        default="24h",
        metavar="TIME",
        help="how far to look back, such as 10m or 2h (default: 24h)",
    )
    add(
        "--at",
        default="",
        metavar="TIME",
        help='report only on the period around this time (UTC), such as "2026-12-18 02:10"',
    )
    command.set_defaults(run=_diagnose)


def _diagnose(options: Options, arguments: argparse.Namespace) -> int:
    if options.output not in ("simple", "json"):
        printing.refuse(options.output)
    find_span(arguments.since, arguments.at, 0)  # a mistake is told before anybody is asked
    asked_ms = _now_ms()
    members, missing = _read(options)
    for line in missing:
        print(line, file=sys.stderr)
    if len(missing) == len(members):
        return EXIT_ERROR
    usual_ms = find_usual_clock(members)
    span = find_span(arguments.since, arguments.at, asked_ms + usual_ms)
    now_ms = _now_ms() + usual_ms
    first_ms, last_ms = span if arguments.at else (span[0], now_ms)
    problems = select_problems(list_problems(members, now_ms), first_ms, last_ms)
    # Reading takes a while: of that time, who was asked first has told nothing.
    known = list_known(members, first_ms, min(last_ms, asked_ms + usual_ms), now_ms)
    for note in list_notes(members, known, problems) if problems else ():
        print(note, file=sys.stderr)
    if options.output == "json":
        printing.print_plain({"problems": [_as_json(problem) for problem in problems]})
    else:
        for problem in problems:
            print("\n".join(describe(problem, _clock)))
    if not problems:
        text = conclude(members, known, missing)
        if options.output != "json":
            print(text)
        elif not text.startswith(QUIET):  # an empty list alone would pass for a quiet time
            print(text, file=sys.stderr)
    return 0


def list_problems(members: Sequence[MemberHistory], now_ms: int) -> list[Problem]:
    """Correct the times of the samples, and find all that they and the present tell."""
    wrong_clocks = compare_clocks(members, now_ms)
    correct_leader_changes(members)
    correct_alarms(members)
    present = (*look_at_part(members, now_ms), *wrong_clocks, *find_new_starts(members, now_ms))
    found = (*present, *find_problems(members, find_alarms(members, now_ms)))
    # An alarm that is still on comes first: it stops all writes.
    return sorted(found, key=lambda one: not (one.cause.is_shared and one.ended_ms >= now_ms))


def select_problems(problems: Sequence[Problem], first_ms: int, last_ms: int) -> list[Problem]:
    """Those that touch a span."""
    last_ms += WRONG_CLOCK_MS
    return [one for one in problems if one.ended_ms > first_ms and one.began_ms <= last_ms]


def conclude(
    members: Sequence[MemberHistory], known: Sequence[int], missing: Sequence[str]
) -> str:
    """What to say of the samples of ``list_known``, in which no problem was found."""
    if not known:
        return NOT_KNOWN
    notes = list_notes(members, known, ())
    verdict = "Nothing else unusual" if missing or notes else QUIET
    return " ".join([*notes, f"{verdict} between {_clock(min(known))} and {_clock(max(known))}."])


def list_notes(
    members: Sequence[MemberHistory], known: Sequence[int], problems: Sequence[Problem]
) -> list[str]:
    """What no problem accounts for in the samples of ``list_known``, and what these cannot tell."""
    times = set(known)
    samples = [one for member in members for one in member.samples if one.ended_ms in times]
    told = {one.ended_ms for problem in problems for one in list_affected(problem, members)}
    untold = [one for one in samples if one.ended_ms not in told]
    notes = []
    if failing := [one for one in untold if one.failed]:
        failed = f"{sum(one.failed for one in failing)} writes or changes of members failed"
        notes.append(f"No cause is known, but {failed} {_describe_time(failing)}.")
    elif changing := [one for one in untold if one.leader_changes]:
        notes.append(f"No cause is known, but a leader was elected {_describe_time(changing)}.")
    if unseen := _list_unseen(members, samples):
        notes.append(f"Samples of {', '.join(unseen)} are missing.")
    if not all(one.version for one in samples):
        notes.append(OLD_SAMPLES)
    return notes


def _describe_time(samples: Sequence[MemberSample]) -> str:
    first_ms = min(one.ended_ms - one.interval_ms for one in samples)
    return f"between {_clock(first_ms)} and {_clock(max(map(attrgetter('ended_ms'), samples)))}"


def _list_unseen(members: Sequence[MemberHistory], samples: Sequence[MemberSample]) -> list[str]:
    """Who was a member according to some samples, and has none of about their time."""
    by_id = {member.member_id: member for member in members}
    found = set()
    for sample in samples:
        for peer in sample.peers:
            if peer.trouble and peer.member_id in by_id:  # that it was away is told as a problem
                continue
            other = by_id.get(peer.member_id) or MemberHistory(f"{peer.member_id:x}", 0)
            at = bisect_left(other.samples, sample.ended_ms - GAP_MS, key=attrgetter("ended_ms"))
            near = other.samples[at : at + 1]
            if not any(one.ended_ms - one.interval_ms <= sample.ended_ms + GAP_MS for one in near):
                found.add(other.name)
    return sorted(found)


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
    found = re.fullmatch(r"(\d+)([smhd])", since)
    if found is None:
        raise UsageError(f"--since={since!r} is no time: write 30s, 10m or 2h")
    return max(now_ms - int(found[1]) * _UNITS[found[2]] * 1000, 0), now_ms


def _read(options: Options) -> tuple[list[MemberHistory], list[str]]:
    """All members with their samples, and why some gave none.

    However little is asked for: the others show what is usual, who was away, and whose clock is wrong.
    """
    histories: dict[int, MemberHistory] = {}
    reasons: dict[int, str] = {}
    refusal: RequestError | None = None
    roster = Roster(options)
    for member in roster:
        history = MemberHistory(member.name or f"{member.member_id:x}", member.member_id)
        histories[member.member_id] = history
        if not member.client_urls:
            reasons[member.member_id] = NO_URLS
            continue
        try:
            with connect_member(options, member) as client:
                roster.update(client)
                _read_history(client, history)
                status = client.status()
                history.errors = status.errors if status.leader_id == status.member_id else ()
        except RequestError as error:
            reasons[member.member_id] = _UNABLE
            if error.code != Code.UNIMPLEMENTED:  # who is cut off may not know the user
                reasons[member.member_id], refusal = f"refuses: {error.message}", error
        except KvClientError as error:
            reasons[member.member_id] = f"does not answer: {error.message}"
    listed = [histories[one.member_id] for one in roster.members]
    missing = [
        f"{one.name} {reasons[one.member_id]}" for one in listed if one.member_id in reasons
    ]
    if refusal is not None and len(missing) == len(listed):
        raise refusal
    if _UNABLE in reasons.values() and len(missing) == len(listed):
        raise KvClientError("this server keeps no samples: raftkvd does")
    return listed, missing


def _read_history(client: Client, history: MemberHistory) -> None:
    after_ms = 0
    while True:
        answer, history.ahead_ms = ask_samples(client, after_ms)
        history.name = answer.name or history.name  # a proxy lists itself in place of the member
        history.is_just_started = answer.is_just_started
        if not answer.samples:
            break
        history.samples += answer.samples
        after_ms = answer.samples[-1].ended_ms
    history.part = read_part(client)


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
        "evidence": problem.seen,
        "leader_changed": bool(problem.leader_changes),
        "failed_writes": problem.failed,
        "remedy": problem.remedy,
    }
