"""Commands of the v3 mode: ``standby``, for clusters that follow another one."""

from __future__ import annotations

import argparse
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Final, TypeVar

from etcdwire.data_classes import frozen
from etcdwire.errors import Code
from etcdwire.own_services import standby as m
from etcdwire.protobuf import Message
from kvclient import Client, KvClientError, RequestError, Unavailable
from kvclient.methods.promotion import is_unanswered, is_unbegun, promote_standby
from raftkv.replication.raftkvd_stop import call_when_prepared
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
MAY_TAKE_OVER: Final = (
    "the request was sent, so this cluster may have taken over or may still take over, also after a "
    "restart: `standby status` tells once it has a quorum"
)
NOT_OURS: Final = (
    "this server is an etcd, etcd's proxy or an early raftkvd: name the standby in --endpoints"
)
NO_DRY_RUN: Final = "this member runs an earlier release, which has no --dry-run: upgrade it first"
_STANDBY_PHASES: Final = ("copying", "following")
_Answer = TypeVar("_Answer", bound=Message)


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare the family."""
    standby = commands.add_parser(
        "standby", help="manage a standby cluster, which replicates a primary cluster"
    )
    inner = standby.add_subparsers(dest="standby_command", metavar="COMMAND", required=True)
    for name, run, text in (
        (
            "status",
            _status,
            "print whether this cluster is a primary or a standby, and its replication lag",
        ),
        (
            "promote",
            _promote,
            "stop writes on the primary, then make this standby the new primary",
        ),
        ("retire", _retire, "stop accepting writes, so that this cluster can become a standby"),
    ):
        command = inner.add_parser(name, help=text, parents=[common], allow_abbrev=False)
        command.set_defaults(run=run)
        if name == "promote":
            command.add_argument(
                "--force",
                action="store_true",
                help="promote even if the primary is unreachable; writes that were not yet "
                "replicated are lost",
            )
            command.add_argument(
                "--dry-run",
                action="store_true",
                help="only check whether the promotion would succeed, and estimate how long "
                "writes would be unavailable",
            )


@frozen
class _Member:
    """One that has answered, and what it said of its cluster's part."""

    url: str
    part: m.StandbyStatusResponse
    knows_leader: bool

    @property
    def cluster_id(self) -> int:
        return self.part.header.cluster_id if self.part.header is not None else 0


def _give_up(error: Unavailable) -> None:
    raise error


def _connect_once(options: Options, url: str) -> Client:
    """A client of one member that makes no second attempt."""
    client = connect(options, url)
    client.on_retry = _give_up
    return client


def _without_login(options: Options) -> Options:
    """A login needs a quorum, and would go on to a cluster that has one."""
    return replace(options, username="", password="")


def _ask_member(client: Client) -> _Member:
    part = client.call(
        m.SERVICE + b"StandbyStatus", m.StandbyStatusRequest(), m.StandbyStatusResponse
    )
    url, knows_leader = client.preferred_endpoint, False
    with suppress(KvClientError):
        knows_leader = part.is_reader or bool(client.status(url).leader_id)
    return _Member(url, part, knows_leader)


def _ask_first(options: Options) -> _Member:
    """A command is for the cluster of this member: endpoints may name both a primary and its standby."""
    with connect(_without_login(options)) as client:
        try:
            return _ask_member(client)
        except RequestError as error:
            if error.code != Code.UNIMPLEMENTED:
                raise
            raise KvClientError(NOT_OURS, error.endpoint) from None


def _ask_each(options: Options, urls: Iterable[str], cluster_id: int) -> Iterator[_Member]:
    """The members of a cluster that answer at the first attempt."""
    for url in urls:
        try:
            with _connect_once(_without_login(options), url) as client:
                member = _ask_member(client)
        except KvClientError:
            continue
        if member.cluster_id == cluster_id:
            yield member


def _ask_endpoints(options: Options, first: _Member) -> Iterator[_Member]:
    """This member, and the others of its cluster among the endpoints."""
    yield first
    others = (url for url in map(options.url_of, options.endpoints) if url != first.url)
    yield from _ask_each(options, others, first.cluster_id)


def _find_named(options: Options, first: _Member) -> _Member:
    """One of the endpoints that knows a leader, as others may be out of date."""
    return next((one for one in _ask_endpoints(options, first) if one.knows_leader), first)


def _has_same_part(one: m.StandbyStatusResponse, other: m.StandbyStatusResponse) -> bool:
    """An advertised URL, such as localhost, may lead to another cluster with the same ID."""
    if one.phase in _STANDBY_PHASES:
        return other.phase in _STANDBY_PHASES
    return (one.phase, one.other, one.promoted_at) == (other.phase, other.other, other.promoted_at)


def _find_reader(options: Options, first: _Member) -> _Member:
    """The member that reads the primary; else see ``_find_named``."""
    member = _find_named(options, first)
    # The leader of a cluster that has retired may say why it makes no copy.
    may_follow = member.part.phase == "retired" and member.knows_leader
    if member.part.is_reader or not (may_follow or member.part.phase in _STANDBY_PHASES):
        return member
    try:
        with _connect_once(options, member.url) as client:
            listed = client.member_list(linearizable=False)
    except Unavailable:
        return member
    except RequestError:  # unlike the status, the list needs a user
        if not may_follow:
            raise
        return member
    urls = [url for one in listed for url in one.client_urls]
    if member.url not in urls and not may_follow:  # as through a tunnel: those may be out of reach
        urls += options.endpoints
    readers = (one for one in _ask_each(options, urls, first.cluster_id) if one.part.is_reader)
    return next((one for one in readers if _has_same_part(member.part, one.part)), member)


def _ask_found(
    options: Options,
    first: _Member,
    find: Callable[[Options, _Member], _Member],
    ask: Callable[[Client, m.StandbyStatusResponse], _Answer],
) -> _Answer:
    """Ask the member that ``find`` chooses, and another one while a leader is elected.

    It is the client's only endpoint: each of several would have only its share of the time.
    """
    patient = replace(options, timeout_s=max(options.timeout_s, PROMOTE_TIMEOUT_S))
    deadline = time.monotonic() + max(options.timeout_s, ELECTION_S)
    while True:
        try:
            member = find(options, first)
            with _connect_once(patient, member.url) as client:
                return ask(client, member.part)
        except KvClientError as error:
            if not is_unbegun(error) or time.monotonic() > deadline:
                raise
        time.sleep(RETRY_S)
        first = next(_ask_each(options, (first.url, *options.endpoints), first.cluster_id), first)


def _show(options: Options, answer: Message, *lines: str) -> None:
    """``printing`` knows the fields of etcd's answers only: of these it prints the header."""
    printing.show(options, answer, lambda: print("\n".join(lines)))
    if options.output != "fields":
        return
    for name in (field.name for field in answer.FIELDS if field.name != "header"):
        value = getattr(answer, name)
        text = printing.quoted(value.encode()) if isinstance(value, str) else str(value).lower()
        title = "promoted_at" if name == "revision" else name  # the header has one, too
        print(f'"{title.title().replace("_", "")}" : {text}')


def _status(options: Options, _: argparse.Namespace) -> int:
    member = _find_reader(options, _ask_first(options))
    answer = member.part
    if answer.phase in _STANDBY_PHASES and not answer.is_reader:
        answer.error = NO_READER
    elif not member.knows_leader:
        answer.error = NO_LEADER
    _show(options, answer, *_describe(answer))
    return 0


def _describe(answer: m.StandbyStatusResponse) -> list[str]:
    revision = answer.header.revision if answer.header is not None else 0
    texts = {
        "primary": "no standby"
        if answer.write_obstacle
        else "no standby: this cluster takes writes",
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
    if answer.write_obstacle:
        effect = (
            "writes are refused"
            if answer.phase == "primary"
            else "after a promotion writes would be refused"
        )
        lines.append(f"problem: {effect}, as {answer.write_obstacle}")
    if answer.is_promoting and answer.phase == "following":
        lines.append("a promotion is under way: this cluster may take over at any moment")
    return lines


@contextmanager
def _explain_unanswered(advice: str) -> Iterator[None]:
    """Add advice to the error of a request that may take effect, unless a standby gave its own."""
    try:
        yield
    except Unavailable as error:
        if not is_unanswered(error):
            raise
        text = f"{error.message}: {advice}"
        raise Unavailable(text, error.endpoint, is_ambiguous=True) from None


def _promote(options: Options, arguments: argparse.Namespace) -> int:
    if arguments.dry_run and arguments.force:
        raise UsageError("say either --dry-run or --force, which asks nobody")
    if arguments.dry_run:
        return _rehearse(options)
    first = _ask_first(options)
    # Force needs no reader, and an advertised URL may lead to another standby with the same ID.
    find = _find_named if arguments.force else _find_reader
    with _explain_unanswered(MAY_TAKE_OVER):
        answer = _ask_found(options, first, find, partial(promote_standby, force=arguments.force))
    text = f"Promoted: this cluster has the primary's changes up to revision {answer.revision}"
    _show(options, answer, text)
    return 0


def _ask_rehearsal(client: Client, _: m.StandbyStatusResponse) -> m.RehearseResponse:
    path = m.SERVICE + b"Rehearse"
    try:
        return client.call(path, m.RehearseRequest(), m.RehearseResponse, is_write=True)
    except RequestError as error:
        if error.code != Code.UNIMPLEMENTED:
            raise
        raise KvClientError(NO_DRY_RUN, error.endpoint) from None


def _rehearse(options: Options) -> int:
    answer = _ask_found(options, _ask_first(options), _find_reader, _ask_rehearsal)
    users = f"{answer.users} copied; authentication is on" if answer.users else "none"
    if answer.users and not answer.is_auth_enabled:
        users = f"{answer.users} copied; authentication is off"
    lines = (
        "A promotion would work now. Nothing was changed.",
        f"behind the primary: {answer.behind} revisions",
        f"pause of all writes: {max(answer.pause_us / 1e6, 0.01):.2f} s",
        f"users: {users}",
    )
    _show(options, answer, *lines)
    return 0


def _retire(options: Options, _: argparse.Namespace) -> int:
    urls = tuple(member.url for member in _ask_endpoints(options, _ask_first(options)))
    with connect(replace(options, endpoints=urls)) as client, _explain_unanswered(MAY_RETIRE):
        answer = call_when_prepared(client, b"Retire", m.RetireRequest(), m.RetireResponse)
    text = "Retired: this cluster takes no writes; with --follow it is filled from another one"
    _show(options, answer, text)
    return 0
