"""Commands of the v3 mode: ``lock`` and ``elect``."""

from __future__ import annotations

import argparse
import contextlib
import os
import signal
import sys
from collections.abc import Callable, Iterator
from typing import Final

from etcdwire import messages as m
from kvclient import Client, Election, KvClientError, Lock, LockLostError
from kvclient.locks import follow_leaders
from raftkvctl import printing
from raftkvctl.grammar import EXIT_ERROR, Commands
from raftkvctl.keys.running import raise_signals, run_program, woken_by_signals
from raftkvctl.options import Options, UsageError, connect

LOOK_S: Final = 0.5
"""How often a holder looks whether it has lost what it holds."""
SESSION_TTL_S: Final = 60
"""That of etcd's sessions: for an election, and for a lock whose ``--ttl`` is not positive."""


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare both."""
    command = commands.add_parser(
        "lock",
        help="acquire a named lock, and hold it while a command runs",
        parents=[common],
        allow_abbrev=False,
    )
    command.add_argument("name")
    command.add_argument("exec", nargs=argparse.REMAINDER, metavar="COMMAND ...")
    command.add_argument("--ttl", type=int, default=10, help="time to live of the lock in seconds")
    command.set_defaults(run=_lock)
    command = commands.add_parser(
        "elect",
        help="campaign in a named leader election, or observe the election",
        parents=[common],
        allow_abbrev=False,
    )
    command.add_argument("name")
    command.add_argument("proposal", nargs="?", default=None)
    command.add_argument(
        "--listen", "-l", action="store_true", help="observe the election without campaigning"
    )
    command.set_defaults(run=_elect)


def wait_for_a_signal(is_lost: Callable[[], bool] = lambda: False) -> bool:
    """Wait for SIGINT or SIGTERM, which end nothing by themselves here; the next one does.

    False when what is held was lost first.
    """
    wanted = (signal.SIGINT, signal.SIGTERM)
    is_signalled = False
    with woken_by_signals() as woken:
        woken.settimeout(LOOK_S)
        former = [signal.signal(number, lambda _number, _frame: None) for number in wanted]
        while not is_signalled and not is_lost():
            with contextlib.suppress(TimeoutError):
                is_signalled = bool(woken.recv(1))
        for number, handler in zip(wanted, former, strict=True):
            signal.signal(number, handler)
    return is_signalled


def _hold(candidate: Lock | Election) -> int:
    """Hold until a signal comes; the exit code."""
    if wait_for_a_signal(lambda: candidate.is_lost):
        return 0
    print("Error: session expired: no member renewed the lease in time", file=sys.stderr)
    return EXIT_ERROR


@contextlib.contextmanager
def _waiting() -> Iterator[None]:
    """Say that an interrupted wait was given up, as etcdctl does."""
    try:
        yield
    except KeyboardInterrupt:
        print("Error: context canceled", file=sys.stderr)
        raise


def _read_place(client: Client, candidate: Lock | Election) -> m.RangeResponse:
    """The key of one that has won.

    Raises:
        LockLostError: the key is gone.
    """
    answer = client.range(m.RangeRequest(candidate.key))
    if [row.create_revision for row in answer.kvs] != [candidate.fencing_token]:
        raise LockLostError("session expired: its key was deleted")
    return answer


def _lock(options: Options, arguments: argparse.Namespace) -> int:
    """Print the key and hold the lock until a signal, or until a command has ended.

    The command finds the key in ETCD_LOCK_KEY and the fencing token in ETCD_LOCK_REV: what it
    changes elsewhere should carry the token, because only that tells a late holder from the next.
    """
    ttl_s = arguments.ttl if arguments.ttl > 0 else SESSION_TTL_S
    raise_signals()
    with connect(options) as client:
        lock = Lock(client, arguments.name.encode("utf-8", "surrogateescape"), ttl_s)
        try:
            with _waiting():
                lock.acquire()
            if arguments.exec:
                environment = {
                    **os.environ,
                    "ETCD_LOCK_KEY": os.fsdecode(lock.key),
                    "ETCD_LOCK_REV": str(lock.fencing_token),
                }
                ended = run_program(arguments.exec, environment)
                if lock.is_lost:
                    text = "the lease ended while the command ran: others may have had the lock"
                    print(f"Warning: {text}", file=sys.stderr)
                _release_after_program(lock)
                if ended.code:
                    print(f"Error: exit status {ended.code}", file=sys.stderr)
                return ended.code
            if options.output == "simple" and not options.use_hex:
                print(lock.key.decode("utf-8", "backslashreplace"), flush=True)
            else:
                _show(options, _read_place(client, lock))
            return _hold(lock)
        finally:
            lock.close()


def _release_after_program(lock: Lock) -> None:
    """Only warn of a failure: the exit code has to say whether the program did its work."""
    try:
        lock.release()
    except KvClientError as error:
        text = f"the lock was not released, and ends with its lease: {error.message}"
        print(f"Warning: {text}", file=sys.stderr)


def _elect(options: Options, arguments: argparse.Namespace) -> int:
    if arguments.listen == (arguments.proposal is not None):
        raise UsageError(
            "no proposal argument but -l not set"
            if arguments.proposal is None
            else "proposal given but -l is set"
        )
    name = arguments.name.encode("utf-8", "surrogateescape")
    raise_signals()
    with connect(options) as client:
        election = Election(client, name, SESSION_TTL_S)
        try:
            if arguments.listen:
                for news in follow_leaders(client, name + b"/"):
                    _show(options, news)
            proposal = arguments.proposal.encode("utf-8", "surrogateescape")
            with _waiting():
                election.campaign(proposal)
                place = _read_place(client, election)
            _show(options, place)
            return _hold(election)
        finally:
            election.close()


def _show(options: Options, answer: m.RangeResponse) -> None:
    printing.show(
        options, answer, lambda: printing.print_key_values(answer.kvs, use_hex=options.use_hex)
    )
