"""Commands of the v3 mode: ``standby``, for clusters that follow another one."""

from __future__ import annotations

import argparse
import time
from contextlib import suppress
from dataclasses import replace
from typing import Final, TypeVar

from etcdwire.own_services import standby as m
from etcdwire.protobuf import Message
from kvclient import Client, KvClientError, RequestError, Unavailable
from raftkv.server.following.calls import call_when_prepared
from raftkvctl import printing
from raftkvctl.grammar import Commands
from raftkvctl.options import Options, UsageError, connect

PROMOTE_TIMEOUT_S: Final = 60.0
"""The primary stops, and what is missing arrives."""
ELECTION_S: Final = 10.0
RETRY_S: Final = 0.2
NO_READER: Final = "no member that answers reads the primary: this standby may have no quorum, see `endpoint status --cluster`"
NO_LEADER: Final = "the member that answers knows no leader, so this may be out of date"
MAY_RETIRE: Final = (
    "the request was sent, so this cluster may have retired or may still retire: `standby status` tells. "
    "At a member whose disk is full the request waits until there is room"
)
_Answer = TypeVar("_Answer", bound=Message)


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare the family."""
    standby = commands.add_parser("standby", help="a cluster that follows another one")
    inner = standby.add_subparsers(dest="standby_command", metavar="COMMAND", required=True)
    for name, run, text in (
        ("status", _status, "whether this cluster is a standby, and how far it is"),
        ("promote", _promote, "take over from the primary, which stops taking writes first"),
        ("retire", _retire, "take no more writes, so that this cluster can follow another one"),
    ):
        command = inner.add_parser(name, help=text, parents=[common], allow_abbrev=False)
        command.set_defaults(run=run)
        if name == "promote":
            command.add_argument(
                "--force",
                action="store_true",
                help="with what is here, without asking the primary",
            )
            command.add_argument(
                "--dry-run",
                action="store_true",
                help="only tell whether it would work, and how long nobody could write",
            )


def _prefer_led_member(client: Client) -> bool:
    """Go on with a member that knows a leader, as others may have missed a promotion; False if none does."""
    with suppress(RequestError):  # the user may lack the right to ask
        for _ in client.endpoints:
            if client.status().leader_id:
                break
            client.next_endpoint()
        else:
            return False
    return True


def _find_reader(options: Options) -> tuple[Options, m.StandbyStatusResponse]:
    """The member that reads the primary, if there is one, and what it says."""
    with connect(options) as client:
        is_led = _prefer_led_member(client)
        answer = client.call(
            m.SERVICE + b"StandbyStatus", m.StandbyStatusRequest(), m.StandbyStatusResponse
        )
        options = _begin_with(options, client.preferred_endpoint)
        if answer.is_reader:
            return options, answer
        if answer.phase in ("copying", "following"):
            answer.error = NO_READER
        elif not is_led:
            answer.error = NO_LEADER
            return options, answer
        elif answer.phase != "retired":  # the leader of such a one may say why it makes no copy
            return options, answer
        urls = [
            url for member in client.member_list(linearizable=False) for url in member.client_urls
        ]
    for url in urls:
        try:
            with connect(options, url) as client:
                found = client.call(
                    m.SERVICE + b"StandbyStatus", m.StandbyStatusRequest(), m.StandbyStatusResponse
                )
        except KvClientError:
            continue
        if found.is_reader and _cluster_of(found) == _cluster_of(answer):
            return _begin_with(options, url), found
    return options, answer


def _begin_with(options: Options, url: str) -> Options:
    """The other endpoints stay: this member may be cut off by now."""
    return replace(options, endpoints=(url, *options.endpoints))


def _cluster_of(answer: m.StandbyStatusResponse) -> int:
    return answer.header.cluster_id if answer.header is not None else 0


def _ask_reader(
    options: Options, method: bytes, request: Message, response: type[_Answer]
) -> _Answer:
    """Ask the member that reads the primary; while a leader is elected there is none."""
    deadline = time.monotonic() + ELECTION_S
    while True:
        found, _ = _find_reader(options)
        patient = replace(found, timeout_s=max(options.timeout_s, PROMOTE_TIMEOUT_S))
        try:
            with connect(patient) as client:
                return client.call(m.SERVICE + method, request, response, is_write=True)
        except RequestError as error:
            if error.message != m.LEADER_ONLY or time.monotonic() > deadline:
                raise
        time.sleep(RETRY_S)


def _status(options: Options, _: argparse.Namespace) -> int:
    answer = _find_reader(options)[1]
    printing.show(options, answer, lambda: print("\n".join(_describe(answer))))
    return 0


def _describe(answer: m.StandbyStatusResponse) -> list[str]:
    revision = answer.header.revision if answer.header is not None else 0
    texts = {
        "primary": "no standby: this cluster takes writes",
        "copying": f"standby of {answer.other}: being filled",
        "following": f"standby of {answer.other}",
        "handing-over": f"handing over to {answer.other}",
        "retired": f"retired: {answer.other or 'another cluster'} took over",
    }
    lines = [texts.get(answer.phase, answer.phase), f"revision: {revision}"]
    if answer.is_reader and answer.phase == "following":
        behind = max(answer.source_revision - revision, 0)
        least = "at least " if answer.error else ""
        lag = f"{least}{behind} revisions, {answer.lag_ms / 1000:.1f} s"
        lines.append(f"behind the primary: {lag if answer.source_revision else 'not known yet'}")
    if answer.promoted_at:
        lines.append(f"took over at revision: {answer.promoted_at}")
    if answer.error:
        lines.append(f"problem: {answer.error}")
    return lines


def _promote(options: Options, arguments: argparse.Namespace) -> int:
    if arguments.dry_run and arguments.force:
        raise UsageError("say either --dry-run or --force, which asks nobody")
    if arguments.dry_run:
        return _rehearse(options)
    request = m.PromoteRequest(arguments.force)
    answer = _ask_reader(options, b"Promote", request, m.PromoteResponse)
    text = f"Promoted: this cluster has the primary's changes up to revision {answer.revision}"
    printing.show(options, answer, lambda: print(text))
    return 0


def _rehearse(options: Options) -> int:
    answer = _ask_reader(options, b"Rehearse", m.RehearseRequest(), m.RehearseResponse)
    users = f"{answer.users} came along, and are asked for" if answer.users else "none"
    if answer.users and not answer.is_auth_enabled:
        users = f"{answer.users} came along, and are not asked for: auth is off"
    lines = (
        "A promotion would work now. Nothing was changed.",
        f"behind the primary: {answer.behind} revisions",
        f"pause of all writes: {max(answer.pause_us / 1e6, 0.01):.2f} s",
        f"users: {users}",
    )
    printing.show(options, answer, lambda: print("\n".join(lines)))
    return 0


def _retire(options: Options, _: argparse.Namespace) -> int:
    with connect(options) as client:
        try:
            answer = call_when_prepared(client, b"Retire", m.RetireRequest(), m.RetireResponse)
        except Unavailable as error:
            if not error.is_ambiguous:
                raise
            text = f"{error.message}: {MAY_RETIRE}"
            raise Unavailable(text, error.endpoint, is_ambiguous=True) from None
    text = "Retired: this cluster takes no writes; with --follow it is filled from another one"
    printing.show(options, answer, lambda: print(text))
    return 0
