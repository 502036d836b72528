"""Commands of the v3 mode: ``lease``."""

from __future__ import annotations

import argparse
import math
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial

from etcdwire import messages as m
from etcdwire.protobuf import Message, encode
from kvclient import Client, RequestError, Unavailable
from kvclient.coordination.clocks import lease_time_s
from kvclient.coordination.renewal import Renewal
from kvclient.methods.calls import take_steps
from kvclient.methods.leases import renew_kept
from kvclient.methods.limited import LimitedCalls
from raftkvctl import printing
from raftkvctl.grammar import Commands
from raftkvctl.options import Options, UsageError, connect
from raftkvctl.streams import would_block

_LEASE = "/etcdserverpb.Lease/"
EXIT_LOST = 2
ANSWER_MARGIN = 1.5
"""An endpoint may take so many times as long for a renewal as the quickest one took."""


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare the family."""
    lease = commands.add_parser("lease", help="manage leases")
    inner = lease.add_subparsers(dest="lease_command", metavar="COMMAND", required=True)
    command = inner.add_parser("grant", help="grant a lease", parents=[common], allow_abbrev=False)
    command.add_argument("ttl", metavar="SECONDS")
    command.set_defaults(run=_grant)
    command = inner.add_parser(
        "revoke", help="revoke a lease and delete its keys", parents=[common], allow_abbrev=False
    )
    command.add_argument("lease", metavar="ID")
    command.set_defaults(run=_revoke)
    command = inner.add_parser(
        "timetolive",
        help="print the remaining time of a lease",
        parents=[common],
        allow_abbrev=False,
    )
    command.add_argument("lease", metavar="ID")
    command.add_argument("--keys", action="store_true", help="print the attached keys as well")
    command.set_defaults(run=_time_to_live)
    inner.add_parser(
        "list", help="list all leases", parents=[common], allow_abbrev=False
    ).set_defaults(run=_list)
    command = inner.add_parser(
        "keep-alive", help="keep a lease alive", parents=[common], allow_abbrev=False
    )
    command.add_argument("lease", metavar="ID")
    command.add_argument("--once", action="store_true", help="renew the lease once and exit")
    command.set_defaults(run=_keep_alive)


def _id(text: str) -> int:
    try:
        return int(text, 16)
    except ValueError:
        raise UsageError(
            f'bad lease ID arg (strconv.ParseInt: parsing "{text}": invalid syntax), '
            "expecting ID in Hex"
        ) from None


def _path(method: str) -> bytes:
    return (_LEASE + method).encode()


def _id_field(options: Options, lease_id: int) -> str:
    return f'"ID" : {printing.lease_text(lease_id, use_hex=options.use_hex)}'


def _show(options: Options, answer: Message, *fields: str) -> bool:
    if options.output == "json":
        plain = printing.to_plain(answer)
        # etcdctl prints the header's fields among the others, and always an error.
        flat = plain
        if not isinstance(answer, _WITH_HEADER):
            flat = {**plain.pop("header", {}), **plain}
        if isinstance(answer, m.LeaseGrantResponse):
            flat["Error"] = answer.error
        printing.print_plain(flat)
    elif options.output == "fields":
        printing.print_header_fields(getattr(answer, "header", None), use_hex=options.use_hex)
        for line in fields:
            print(line)
    elif options.output == "protobuf":
        # The message that etcdctl's library embeds is the header, and that is all it prints.
        header: Message | None = getattr(answer, "header", None)
        printing.write_raw(
            encode(answer if isinstance(answer, _WITH_HEADER) else header or answer)
        )
    elif options.output == "table":
        printing.refuse(options.output)
    else:
        return False
    return True


_WITH_HEADER = (m.LeaseRevokeResponse,)
"""Answers that etcdctl prints as they are."""


def _grant(options: Options, arguments: argparse.Namespace) -> int:
    try:
        ttl_s = int(arguments.ttl)
    except ValueError:
        text = f'strconv.ParseInt: parsing "{arguments.ttl}": invalid syntax'
        raise UsageError(f"bad TTL ({text})") from None
    with connect(options) as client:
        request = m.LeaseGrantRequest(ttl_s)
        answer = client.call(_path("LeaseGrant"), request, m.LeaseGrantResponse, is_write=True)
    if not _show(options, answer, _id_field(options, answer.ID), f'"TTL" : {answer.TTL}'):
        print(f"lease {answer.ID:016x} granted with TTL({answer.TTL}s)")
    return 0


def _revoke(options: Options, arguments: argparse.Namespace) -> int:
    lease_id = _id(arguments.lease)
    with connect(options) as client:
        request = m.LeaseRevokeRequest(lease_id)
        try:
            answer = client.call(
                _path("LeaseRevoke"), request, m.LeaseRevokeResponse, is_write=True
            )
        except RequestError as error:
            print(f"Error: failed to revoke lease ({error.message})", file=sys.stderr)
            return 1
    if not _show(options, answer):
        print(f"lease {lease_id:016x} revoked")
    return 0


def _time_to_live(options: Options, arguments: argparse.Namespace) -> int:
    lease_id = _id(arguments.lease)
    with connect(options) as client:
        request = m.LeaseTimeToLiveRequest(lease_id, arguments.keys)
        answer = client.call(_path("LeaseTimeToLive"), request, m.LeaseTimeToLiveResponse)
    if options.output == "json":
        plain = printing.to_plain(answer)
        header = plain.pop("header", {})
        row = {"ttl": answer.TTL, "granted-ttl": answer.grantedTTL}
        document = {**header, "id": answer.ID, **row, "keys": plain.get("keys")}
        printing.print_plain(document)
        return 0
    fields = [
        _id_field(options, answer.ID),
        f'"TTL" : {answer.TTL}',
        f'"GrantedTTL" : {answer.grantedTTL}',
    ]
    fields += [f'"Key" : {printing.quoted(key)}' for key in answer.keys]
    if _show(options, answer, *fields):
        return 0
    if not answer.grantedTTL:
        print(f"lease {lease_id:016x} already expired")
        return 0
    text = (
        f"lease {lease_id:016x} granted with TTL({answer.grantedTTL}s), remaining({answer.TTL}s)"
    )
    if arguments.keys:
        names = " ".join(key.decode("utf-8", "backslashreplace") for key in answer.keys)
        text += f", attached keys([{names}])"
    print(text)
    return 0


def _list(options: Options, arguments: argparse.Namespace) -> int:
    del arguments
    with connect(options) as client:
        answer = client.call(_path("LeaseLeases"), m.LeaseLeasesRequest(), m.LeaseLeasesResponse)
    if options.output == "json":
        header = printing.to_plain(answer).get("header", {})
        rows = [{"id": row.ID} for row in answer.leases]
        printing.print_plain({**header, "leases": rows})
    elif not _show(options, answer, *(_id_field(options, row.ID) for row in answer.leases)):
        print(f"found {len(answer.leases)} leases")
        for row in answer.leases:
            print(f"{row.ID:016x}")
    return 0


def _renew(client: Client, lease_id: int, limit_s: float) -> m.LeaseKeepAliveResponse | None:
    steps = renew_kept(lease_id, len(client.endpoints), client.next_endpoint)
    until_s = time.monotonic() + min(limit_s, client.timeout_s)
    return take_steps(LimitedCalls(client, until_s), steps)


def keep_renewing(
    renew: Callable[[float], m.LeaseKeepAliveResponse | None],
    endpoint_count: int,
    clock: Callable[[], float] = lease_time_s,
    sleep: Callable[[float], None] = time.sleep,
) -> Iterator[m.LeaseKeepAliveResponse]:
    """Keep a lease alive until it is gone; ``renew`` takes a time limit.

    The endpoints share what is left of its time, so a silent one cannot use it up. But none gets less
    than the quickest answer needed: a call that is given up costs its connection. When nothing is left
    they get the client's whole time limit once: a new leader gives each lease its time again.

    Nobody relies on this process to tell of a loss in time, so the time counts from the answer.

    Raises:
        Unavailable, RequestError: nobody renewed it then either.
    """
    renewal = Renewal(clock(), 0)
    quickest_s = math.inf
    while True:
        sent_s = clock()
        limit_s = math.inf
        if attempt_s := renewal.attempt_s(sent_s, endpoint_count):
            limit_s = max(attempt_s, quickest_s * ANSWER_MARGIN * endpoint_count)
        try:
            answer = renew(limit_s)
        except (Unavailable, RequestError):
            if not attempt_s:
                raise
        else:
            if answer is None:
                return
            took_s = clock() - sent_s
            # If the shares were too short, the link may have become slower.
            quickest_s = min(quickest_s, took_s) if attempt_s else took_s
            renewal = Renewal(clock(), answer.TTL)
            yield answer
        sleep(renewal.pause_s(clock()))


def _keep_alive(options: Options, arguments: argparse.Namespace) -> int:
    lease_id = _id(arguments.lease)
    with connect(options) as client:
        if len(client.endpoints) > 1:
            client.prefer_reachable()  # nobody knows yet how much is left of the lease
        try:
            for answer in keep_renewing(partial(_renew, client, lease_id), len(client.endpoints)):
                if not arguments.once and would_block(sys.stdout):
                    continue  # the lease matters more than its line
                fields = _id_field(options, answer.ID), f'"TTL" : {answer.TTL}'
                if not _show(options, answer, *fields):
                    print(f"lease {lease_id:016x} keepalived with TTL({answer.TTL})")
                sys.stdout.flush()
                if arguments.once:
                    return 0
        except Unavailable as error:  # the lease may well be alive
            print(f"Error: {error.message}", file=sys.stderr)
            return EXIT_LOST
    if arguments.once:
        print("Error: etcdserver: requested lease not found", file=sys.stderr)
        return EXIT_LOST
    print(f"lease {lease_id:016x} expired or revoked.")
    return 0
