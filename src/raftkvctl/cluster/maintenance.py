"""Commands of the v3 mode that look after members: ``alarm``, ``defrag``, ``endpoint``, ``move-leader``."""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Sequence
from functools import partial

from etcdwire import messages as m
from etcdwire.data_classes import frozen
from etcdwire.protobuf import Message
from etcdwire.soundness import LOG_SYNC_STALLED
from kvclient import Client, KvClientError, RequestError
from kvclient.methods.applied_index import replays_refused_writes, save_applied_index
from kvclient.methods.calls import R
from raftkvctl import printing
from raftkvctl.cluster.members import parse_id
from raftkvctl.grammar import Commands
from raftkvctl.options import Options, UsageError, connect

_MAINTENANCE = "/etcdserverpb.Maintenance/"


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare them."""
    alarm = commands.add_parser("alarm", help="list or disarm alarms")
    inner = alarm.add_subparsers(dest="alarm_command", metavar="COMMAND", required=True)
    for name, run, text in (
        ("list", _alarm_list, "list the active alarms"),
        ("disarm", _alarm_disarm, "disarm all alarms"),
    ):
        command = inner.add_parser(name, help=text, parents=[common], allow_abbrev=False)
        command.set_defaults(run=run)
    command = commands.add_parser(
        "defrag",
        help="defragment the database to return free space to the file system",
        parents=[common],
        allow_abbrev=False,
    )
    command.add_argument(
        "--cluster", action="store_true", help="defragment all members, one at a time"
    )
    command.add_argument("--data-dir", default=None, help=argparse.SUPPRESS)
    command.set_defaults(run=_defrag)
    command = commands.add_parser(
        "move-leader", help="transfer leadership to another member", parents=[common],
        allow_abbrev=False,
    )  # fmt: skip
    command.add_argument("target", help="member ID in hexadecimal")
    command.set_defaults(run=_move_leader)
    endpoint = commands.add_parser("endpoint", help="show the health and status of endpoints")
    inner = endpoint.add_subparsers(dest="endpoint_command", metavar="COMMAND", required=True)
    for name, run, text in (
        ("health", _health, "check that each endpoint can serve a linearizable read"),
        ("status", _status, "print each endpoint's version, database size and Raft status"),
        ("hashkv", _hashkv, "print each endpoint's hash of the key history"),
    ):
        command = inner.add_parser(name, help=text, parents=[common], allow_abbrev=False)
        command.add_argument(
            "--cluster", action="store_true", help="use the endpoints of all members"
        )
        command.set_defaults(run=run)
    command.add_argument(
        "--rev",
        type=int,
        default=0,
        help="hash the history up to this revision (default: the current revision)",
    )


def endpoints_of(options: Options, arguments: argparse.Namespace) -> tuple[str, ...]:
    """Those given, or with ``--cluster`` those of all members."""
    if not arguments.cluster:
        return options.endpoints
    with connect(options) as client:
        members = client.member_list(linearizable=False)
    return tuple(url for member in members for url in member.client_urls)


def _call(client: Client, method: str, request: Message, response: type[R]) -> R:
    path = (_MAINTENANCE + method).encode()
    return client.call(path, request, response, is_write=method in ("Alarm", "MoveLeader"))


def _print_alarms(options: Options, answer: m.AlarmResponse) -> int:
    def simple() -> None:
        for alarm in answer.alarms:
            kind = m.AlarmType.name_of(alarm.alarm)
            print(f"memberID:{alarm.memberID} alarm:{kind} ")

    printing.show(options, answer, simple)
    return 0


def _alarm_list(options: Options, arguments: argparse.Namespace) -> int:
    del arguments
    with connect(options) as client:
        request = m.AlarmRequest(m.AlarmAction.GET)
        return _print_alarms(options, _call(client, "Alarm", request, m.AlarmResponse))


def _alarm_disarm(options: Options, arguments: argparse.Namespace) -> int:
    del arguments
    disarmed = m.AlarmResponse()  # without a header, as etcdctl prints it: it sums up several
    with connect(options) as client:
        on = _call(client, "Alarm", m.AlarmRequest(m.AlarmAction.GET), m.AlarmResponse)
        for alarm in on.alarms:
            request = m.AlarmRequest(m.AlarmAction.DEACTIVATE, alarm.memberID, alarm.alarm)
            disarmed.alarms += _call(client, "Alarm", request, m.AlarmResponse).alarms
        if on.alarms:
            _keep_refused_writes_out(client)
    return _print_alarms(options, disarmed)


def _keep_refused_writes_out(client: Client) -> None:
    try:
        if replays_refused_writes(client):
            save_applied_index(client)
    except KvClientError as error:
        print(
            "Warning: if this is etcd 3.4, write any key before a member restarts. Otherwise that "
            f"member may carry out writes that the alarm had refused ({error.message})",
            file=sys.stderr,
        )


def _defrag(options: Options, arguments: argparse.Namespace) -> int:
    if arguments.data_dir is not None:
        raise UsageError(
            "--data-dir is not supported: start the member and defragment it through its endpoint; "
            "it serves meanwhile"
        )
    failed = False
    for endpoint in endpoints_of(options, arguments):
        started_s = time.monotonic()
        try:
            with connect(options, endpoint) as client:
                client.defragment()
        except KvClientError as error:
            print(
                f"Failed to defragment etcd member[{endpoint}] ({error.message})", file=sys.stderr
            )
            failed = True
        else:
            took = printing.duration_text(time.monotonic() - started_s)
            print(f"Finished defragmenting etcd member[{endpoint}]. took {took}")
    return 1 if failed else 0


def _move_leader(options: Options, arguments: argparse.Namespace) -> int:
    target = parse_id(arguments.target)
    for endpoint in options.endpoints:
        with connect(options, endpoint) as client:
            status = client.status()
            if status.leader_id != status.member_id:
                continue
            request = m.MoveLeaderRequest(target)
            answer = _call(client, "MoveLeader", request, m.MoveLeaderResponse)
        text = f"Leadership transferred from {status.leader_id:x} to {target:x}"
        printing.show(options, answer, lambda: print(text))  # noqa: B023 - used at once
        return 0
    raise UsageError("no leader endpoint given: name the leader's endpoint in --endpoints")


@frozen
class _Health:
    """How one endpoint answered."""

    endpoint: str
    took_s: float
    error: str

    @property
    def text(self) -> str:
        took = printing.duration_text(self.took_s)
        if self.error:
            return f"{self.endpoint} is unhealthy: failed to commit proposal: {self.error}"
        return f"{self.endpoint} is healthy: successfully committed proposal: took = {took}"


def _look_at(options: Options, endpoint: str) -> _Health:
    started = time.monotonic()
    error = ""
    took_s = 0.0
    with connect(options, endpoint) as client:
        try:
            client.get(b"health")
        except RequestError as problem:
            # A key that this user may not read was asked for through a quorum all the same.
            error = "" if "permission denied" in problem.message else problem.message
        except KvClientError as problem:
            error = problem.message
        took_s = time.monotonic() - started
        if not error:
            error = _describe_alarms(client) or _describe_stall(client)
    return _Health(endpoint, took_s, error)


def _describe_alarms(client: Client) -> str:
    try:
        alarms = _call(client, "Alarm", m.AlarmRequest(m.AlarmAction.GET), m.AlarmResponse).alarms
    except KvClientError:
        return "Unable to fetch the alarm list"
    names = "".join(m.AlarmType.name_of(alarm.alarm, "UNKNOWN") + " " for alarm in alarms)
    return f"Active Alarm(s): {names}" if names else ""


def _describe_stall(client: Client) -> str:
    """A member whose disk hangs still serves reads."""
    try:
        errors = client.status().errors
    except KvClientError:  # a proxy may have no status, and etcd may keep it for root
        return ""
    return next((text for text in errors if text.startswith(LOG_SYNC_STALLED)), "")


def _look_at_all(options: Options, endpoints: Sequence[str]) -> list[_Health]:
    """All at once: those that do not answer cost the time limit only once."""
    if len(endpoints) == 1:
        return [_look_at(options, endpoints[0])]
    from concurrent.futures import ThreadPoolExecutor  # noqa: PLC0415 - takes a while

    with ThreadPoolExecutor(min(len(endpoints), 32)) as threads:
        return list(threads.map(partial(_look_at, options), endpoints))


def _health(options: Options, arguments: argparse.Namespace) -> int:
    found = _look_at_all(options, endpoints_of(options, arguments))
    if options.output == "protobuf":
        printing.refuse(options.output)
    if options.output == "json":
        rows = []
        for one in found:
            row: dict[str, object] = {"endpoint": one.endpoint, "health": not one.error}
            row["took"] = printing.duration_text(one.took_s)
            rows.append({**row, "error": one.error} if one.error else row)
        printing.print_plain(rows)
    elif options.output == "fields":
        for one in found:
            print(f'"Endpoint" : {printing.quoted(one.endpoint.encode())}')
            print(f'"Health" : {str(not one.error).lower()}')
            print(f'"Took" : {printing.duration_text(one.took_s)}\n"Error" : {one.error}\n')
    elif options.output == "table":
        cells = [
            [
                one.endpoint,
                str(not one.error).lower(),
                printing.duration_text(one.took_s),
                one.error,
            ]
            for one in found
        ]
        printing.print_table(("ENDPOINT", "HEALTH", "TOOK", "ERROR"), cells)
    else:
        for one in found:
            print(one.text, file=sys.stderr if one.error else sys.stdout)
    if any(one.error for one in found):
        print("Error: unhealthy cluster", file=sys.stderr)
        return 1
    return 0


def _status(options: Options, arguments: argparse.Namespace) -> int:
    if options.output == "protobuf":
        printing.refuse(options.output)
    found: list[tuple[str, m.StatusResponse]] = []
    failed = False
    for endpoint in endpoints_of(options, arguments):
        try:
            with connect(options, endpoint) as client:
                answer = _call(client, "Status", m.StatusRequest(), m.StatusResponse)
        except KvClientError as error:
            text = f"Failed to get the status of endpoint {endpoint} ({error.message})"
            print(text, file=sys.stderr)
            failed = True
        else:
            found.append((endpoint, answer))
    if options.output == "json":
        printing.print_plain(
            [{"Endpoint": e, "Status": printing.to_plain(answer)} for e, answer in found]
        )
    elif options.output == "fields":
        for endpoint, answer in found:
            _print_status_fields(endpoint, answer, use_hex=options.use_hex)
    elif options.output == "table":
        printing.print_table(_STATUS_TITLES, [_status_row(e, answer) for e, answer in found])
    else:
        for endpoint, answer in found:
            print(", ".join(_status_row(endpoint, answer)))
    return 1 if failed else 0


_STATUS_TITLES = (
    "ENDPOINT",
    "ID",
    "VERSION",
    "STORAGE VERSION",
    "DB SIZE",
    "IN USE",
    "PERCENTAGE NOT IN USE",
    "QUOTA",
    "IS LEADER",
    "IS LEARNER",
    "RAFT TERM",
    "RAFT INDEX",
    "RAFT APPLIED INDEX",
    "ERRORS",
    "DOWNGRADE TARGET VERSION",
    "DOWNGRADE ENABLED",
)


def _status_row(endpoint: str, answer: m.StatusResponse) -> list[str]:
    member_id = answer.header.member_id if answer.header is not None else 0
    downgrade = answer.downgradeInfo or m.DowngradeInfo()
    used_percent = answer.dbSizeInUse * 100 // answer.dbSize if answer.dbSize else 100
    return [
        endpoint,
        f"{member_id:x}",
        answer.version,
        answer.storageVersion,
        printing.size_text(answer.dbSize),
        printing.size_text(answer.dbSizeInUse),
        f"{100 - used_percent}%",
        printing.size_text(answer.dbSizeQuota),
        str(answer.leader == member_id).lower(),
        str(answer.isLearner).lower(),
        str(answer.raftTerm),
        str(answer.raftIndex),
        str(answer.raftAppliedIndex),
        ", ".join(answer.errors),
        downgrade.targetVersion,
        str(downgrade.enabled).lower(),
    ]


def _print_status_fields(endpoint: str, answer: m.StatusResponse, *, use_hex: bool) -> None:
    downgrade = answer.downgradeInfo or m.DowngradeInfo()
    printing.print_header_fields(answer.header, use_hex=use_hex)
    print(f'"Version" : {printing.quoted(answer.version.encode())}')
    print(f'"StorageVersion" : {printing.quoted(answer.storageVersion.encode())}')
    print(f'"DBSize" : {answer.dbSize}\n"DBSizeInUse" : {answer.dbSizeInUse}')
    print(f'"DBSizeQuota" : {answer.dbSizeQuota}\n"Leader" : {answer.leader}')
    print(f'"IsLearner" : {str(answer.isLearner).lower()}')
    print(f'"RaftIndex" : {answer.raftIndex}\n"RaftAppliedIndex" : {answer.raftAppliedIndex}')
    print(f'"Errors" : [{" ".join(answer.errors)}]')
    print(f'"Endpoint" : {printing.quoted(endpoint.encode())}')
    print(f'"DowngradeTargetVersion" : {printing.quoted(downgrade.targetVersion.encode())}')
    print(f'"DowngradeEnabled" : {str(downgrade.enabled).lower()}\n')


def _hashkv(options: Options, arguments: argparse.Namespace) -> int:
    if options.output == "protobuf":
        printing.refuse(options.output)
    found: list[tuple[str, m.HashKVResponse]] = []
    failed = False
    for endpoint in endpoints_of(options, arguments):
        try:
            with connect(options, endpoint) as client:
                request = m.HashKVRequest(arguments.rev)
                found.append((endpoint, _call(client, "HashKV", request, m.HashKVResponse)))
        except KvClientError as error:
            text = f"Failed to get the hash of endpoint {endpoint} ({error.message})"
            print(text, file=sys.stderr)
            failed = True
    if options.output == "json":
        rows = [{"Endpoint": e, "HashKV": printing.to_plain(answer)} for e, answer in found]
        printing.print_plain(rows)
    elif options.output == "table":
        printing.print_table(("ENDPOINT", "HASH", "HASH REVISION"), [_hash_row(*f) for f in found])
    elif options.output == "fields":
        for endpoint, answer in found:
            printing.print_header_fields(answer.header, use_hex=options.use_hex)
            print(f'"Endpoint" : {printing.quoted(endpoint.encode())}')
            print(f'"Hash" : {answer.hash}\n"HashRevision" : {answer.hash_revision}\n')
    else:
        for endpoint, answer in found:
            print(", ".join(_hash_row(endpoint, answer)))
    return 1 if failed else 0


def _hash_row(endpoint: str, answer: m.HashKVResponse) -> list[str]:
    return [endpoint, str(answer.hash), str(answer.hash_revision)]
