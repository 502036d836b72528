"""Commands of the v3 mode: ``make-mirror`` copies a key space to another cluster and follows it."""

from __future__ import annotations

import argparse
import sys
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial

from etcdwire import messages as m
from kvclient import Client, ClientTLS, Unavailable, prefix_end
from kvclient.archive.proxies import watch_unmerged
from kvclient.methods.calls import T
from raftkvctl.grammar import Commands
from raftkvctl.keys.requests import to_bytes
from raftkvctl.options import Options, UsageError, connect, read_credentials, read_endpoints

PAGE_KEYS = 1000
COUNT_PAUSE_S = 30.0
RETRY_S = 0.5
TXN_OPERATIONS_MAX = 128
"""etcd's default of --max-txn-ops: the revision of a bigger source transaction is split."""


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare ``make-mirror``."""
    command = commands.add_parser(
        "make-mirror", help="copy keys to another cluster, and keep replicating their changes",
        parents=[common], allow_abbrev=False,
    )  # fmt: skip
    add = command.add_argument
    add("destination", metavar="ENDPOINTS")
    add("--prefix", default="", help="copy only keys with this prefix")
    add(
        "--dest-prefix",
        default="",
        help="replace --prefix with this prefix in the destination's keys",
    )
    add(
        "--rev",
        type=int,
        default=0,
        metavar="N",
        help="skip the initial copy, and replicate changes starting at this revision",
    )
    add(
        "--max-txn-ops", type=int, default=TXN_OPERATIONS_MAX, metavar="N",
        help="maximum number of changes in one transaction",
    )  # fmt: skip
    add(
        "--no-dest-prefix",
        action="store_true",
        help="remove --prefix from the keys written to the destination",
    )
    add(
        "--dest-cacert",
        default="",
        metavar="FILE",
        help="CA certificates for verifying the destination cluster",
    )
    add("--dest-cert", default="", metavar="FILE", help="client certificate for the destination")
    add("--dest-key", default="", metavar="FILE", help="private key for --dest-cert")
    add(
        "--dest-insecure-transport",
        nargs="?",
        default="true",
        const="true",
        help="ignored; accepted for compatibility",
    )
    add(
        "--dest-user",
        default="",
        metavar="NAME[:PASSWORD]",
        help="user name for the destination cluster",
    )
    add("--dest-password", default="", help="password of --dest-user")
    command.set_defaults(run=_make_mirror)


def _make_mirror(options: Options, arguments: argparse.Namespace) -> int:
    if arguments.no_dest_prefix and arguments.dest_prefix:
        raise UsageError(
            "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one"
        )
    prefix = to_bytes(arguments.prefix)
    target = to_bytes(arguments.dest_prefix) or (b"" if arguments.no_dest_prefix else prefix)
    with connect(options) as source, connect(_destination(options, arguments)) as destination:
        mirror = Mirror(source, destination, prefix, target, arguments.max_txn_ops)
        counting = threading.Thread(target=_print_counts, args=(mirror,), daemon=True)
        counting.start()
        try:
            mirror.run(arguments.rev)
        except Unavailable:
            if mirror.next_revision:  # a new copy would leave keys there that were deleted since
                print(f"To go on from here, add --rev={mirror.next_revision}", file=sys.stderr)
            raise
        finally:
            mirror.is_over.set()
    return 1


def _destination(options: Options, arguments: argparse.Namespace) -> Options:
    tls = ClientTLS(arguments.dest_cacert, arguments.dest_cert, arguments.dest_key)
    username, password = read_credentials(arguments.dest_user, arguments.dest_password)
    endpoints = read_endpoints(arguments.destination, "the destination")
    return replace(options, endpoints=endpoints, tls=tls, username=username, password=password)


def _print_counts(mirror: Mirror) -> None:
    """How much was copied, every half minute, as etcdctl does."""
    while not mirror.is_over.wait(COUNT_PAUSE_S):
        print(mirror.copied_count, flush=True)


@dataclass(slots=True, init=False)
class Mirror:
    """One copy: what is there at one revision, then every change after it, in order.

    Written keys are only put and deleted, never compared: running it again is the way to go on
    after a break.
    """

    copied_count: int
    next_revision: int
    """With which to go on after a break; 0 until the copy is whole."""
    is_over: threading.Event

    _source: Client
    _destination: Client
    _prefix: bytes
    _target: bytes
    _operations_max: int

    def __init__(
        self,
        source: Client,
        destination: Client,
        prefix: bytes,
        target: bytes,
        operations_max: int = TXN_OPERATIONS_MAX,
    ) -> None:
        self.copied_count = 0
        self.next_revision = 0
        self.is_over = threading.Event()
        self._source = source
        self._destination = destination
        self._prefix = prefix
        self._target = target
        self._operations_max = operations_max

    def run(self, start_revision: int = 0) -> None:
        """Copy and follow for ever; with a revision, only follow from there.

        Raises:
            CompactedError: the source forgot changes that were not copied yet.
            KvClientError: one of the two refuses, cannot be reached at the start, or leaves a write
                without an answer.
        """
        start_revision = start_revision if start_revision > 1 else self.copy_base() + 1
        self.next_revision = start_revision
        key, end = self._range()
        for answer in watch_unmerged(self._source, key, end, start_revision).answers():
            for revision, operations in _by_revision(
                answer.events, self._moved, self._operations_max
            ):
                self.next_revision = revision
                self._ask(partial(self._destination.txn, m.TxnRequest(success=operations)))
                self.copied_count += len(operations)

    def copy_base(self) -> int:
        """Copy what there is at the present revision, page by page; returns the revision."""
        key, end = self._range()
        revision = 0
        while True:
            request = m.RangeRequest(key, end, PAGE_KEYS, revision)
            read = partial(self._source.call, b"/etcdserverpb.KV/Range", request, m.RangeResponse)
            answer = self._ask(read, is_write=False)
            if not revision and answer.header is not None:
                revision = answer.header.revision
            for row in answer.kvs:
                self._ask(partial(self._destination.put, self._moved(row.key), row.value))
                self.copied_count += 1
            if not answer.more:
                return revision
            key = answer.kvs[-1].key + b"\0"

    def _ask(self, call: Callable[[], T], *, is_write: bool = True) -> T:
        """Outlast an outage, once both clusters have answered.

        A write that may have arrived is not repeated: the first one could be applied after later ones.
        """
        is_said = False
        while True:
            try:
                return call()
            except Unavailable as error:
                if (
                    (is_write and error.is_ambiguous)
                    or error.is_permanent
                    or not self.copied_count
                ):
                    raise
                if not is_said:
                    print(f"{error}\nThe mirror waits until it answers.", file=sys.stderr)
                is_said = True
                time.sleep(RETRY_S)

    def _range(self) -> tuple[bytes, bytes]:
        return (self._prefix, prefix_end(self._prefix)) if self._prefix else (b"\0", b"\0")

    def _moved(self, key: bytes) -> bytes:
        return self._target + key[len(self._prefix) :]


def _by_revision(
    events: list[m.Event], moved: Callable[[bytes], bytes], operations_max: int
) -> Iterator[tuple[int, list[m.RequestOp]]]:
    """Operations of one revision each, at most as many as a transaction may have."""
    operations: list[m.RequestOp] = []
    revision = 0
    for event in events:
        row = event.kv or m.KeyValue()
        if operations and (row.mod_revision != revision or len(operations) >= operations_max):
            yield revision, operations
            operations = []
        revision = row.mod_revision
        if event.type:
            request = m.DeleteRangeRequest(moved(row.key))
            operations.append(m.RequestOp(request_delete_range=request))
        else:
            operations.append(m.RequestOp(request_put=m.PutRequest(moved(row.key), row.value)))
    if operations:
        yield revision, operations
