"""``./run bench large``: memory, starts and speed while a member's store grows to millions of keys.

One member of each engine, values of 400 bytes, keys written in random order. At every size both are
stopped and started: measured are the time until the first answer, the memory of the process itself
(``RssAnon``: pages of files are the kernel's to take back) and random puts and gets over all keys.
At the last size, beside clients that write, a member joins and a million keys are deleted at once.
Writes ``build/bench/large.md``.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import os
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "src")]

from benchmarks.catch_up import CLIENTS, Load, applied  # noqa: E402
from benchmarks.keyed_load import drive, make_request  # noqa: E402
from benchmarks.reports import REPORTS, write_report  # noqa: E402
from benchmarks.restart import start  # noqa: E402
from benchmarks.side_by_side import ENGINES, FLAGS, describe_run  # noqa: E402
from etcdwire import messages as m  # noqa: E402
from etcdwire.http import grpc  # noqa: E402
from etcdwire.protobuf import encode  # noqa: E402
from kvclient import Client, KvClientError  # noqa: E402
from tests.kit.servers import Cluster, Process, free_ports  # noqa: E402

PREFIX: Final = b"/registry/pods/"
VALUE: Final = b"v" * 400
PER_TXN: Final = 30
"""One frame of HTTP/2 holds them."""
WORKERS: Final = (8, 8)
REQUESTS: Final = 200_000
DELETED: Final = 1_000_000
AFTER_S: Final = 20.0
"""What follows from a deletion or a new member is over by then."""
GIVE_UP_S: Final = 3600.0
QUOTA: Final = ("--quota-backend-bytes", str(200 << 30))


class Rows(NamedTuple):
    """Of the two tables."""

    sizes: list[str]
    events: list[str]


def key_of(number: int) -> bytes:
    """The key with a number; neighbours in time are none in the order of keys."""
    return PREFIX + b"%016x" % (number * 0x9E3779B97F4A7C15 & (1 << 64) - 1)


def fill(member: Process, first: int, end: int) -> None:
    """Write keys."""
    starts = iter(range(first, end, PER_TXN))
    put = m.RequestOp(request_put=m.PutRequest(key_of(0), VALUE))
    before, after = encode(m.TxnRequest(success=[put])).split(key_of(0))

    def next_txn(_worker: int, _answer: bytes) -> bytes:
        start = next(starts)
        numbers = range(start, min(start + PER_TXN, end))
        return grpc.frame(b"".join(before + key_of(number) + after for number in numbers))

    for count in chunks(-(-(end - first) // PER_TXN), 5000):
        drive(address_of(member), "Txn", (4, 4), count, next_txn)


def chunks(total: int, most: int) -> list[int]:
    """Parts of a number, each at most so large."""
    return [min(most, total - at) for at in range(0, total, most)]


def address_of(member: Process) -> str:
    """HOST:PORT."""
    return str(member.client_url.rpartition("/")[2])


def memory_of(member: Process) -> float:
    """MiB of memory that belong to no file."""
    return member.resident_bytes(own=True) / (1 << 20)


def processor_s(member: Process) -> float:
    """Of all its threads, so far."""
    assert member.process is not None
    fields = Path(f"/proc/{member.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def rate(member: Process, kind: str, count: int) -> str:
    """Requests per second, over all keys, and the processor time of each."""
    chance = random.Random(f"{kind} {count}")
    made = [make_request(kind, key_of(chance.randrange(count)), VALUE) for _ in range(REQUESTS)]
    bodies = iter([grpc.frame(encode(message)) for _, message in made])
    before_s = processor_s(member)
    took_s = sum(
        some / drive(address_of(member), made[0][0], WORKERS, some, lambda *_: next(bodies))["rps"]
        for some in chunks(REQUESTS, 20_000)
    )
    return f"{REQUESTS / took_s:,.0f} ({(processor_s(member) - before_s) / REQUESTS * 1e6:.0f} us)"


def grow(member: Process, before: int, size: int) -> str:
    """Write keys up to a size, and measure; the cells of its row."""
    fill(member, before, size)
    grown_mib = memory_of(member)
    assert member.process is not None
    member.process.terminate()
    member.process.wait(GIVE_UP_S)
    start_s, started_mib = start(member, key_of(7), VALUE), memory_of(member)
    gets, puts = rate(member, "range", size), rate(member, "put", size)
    return (
        f"{size / 1e6:g} | {grown_mib:,.0f} MiB | {start_s:.2f} s "
        f"| {started_mib:,.0f} MiB | {memory_of(member):,.0f} MiB | {puts} | {gets}"
    )


def beside_writers(member: Process, work: Callable[[], None]) -> str:
    """How long something takes, and what clients feel of it; the cells of its row."""
    load = Load(member.client_url)
    began = time.monotonic()
    try:
        work()
        took_s = time.monotonic() - began
        time.sleep(AFTER_S)
    finally:
        load.stop()
    per_s = load.count / (time.monotonic() - began)
    return f"{took_s:.1f} s | {per_s:,.0f} | {load.longest_s:.2f} s"


def join(cluster: Cluster) -> None:
    """Add a learner, and wait until it has caught up."""
    leader = cluster.members[0]
    client_url, peer_url = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    with cluster.client() as client:
        client.member_add([peer_url], is_learner=True)
    peers = {leader.name: leader.peer_url, "new": peer_url}
    new = cluster.add_member("new", client_url, peer_url, peers)
    new.arguments += ["--initial-cluster-state", "existing"]
    new.start()
    give_up = time.monotonic() + GIVE_UP_S
    while not applied(new) + 1000 >= applied(leader) > 0:
        if time.monotonic() > give_up:
            raise TimeoutError(f"the new member has not caught up: {new.log.read_text()[-2000:]}")
        time.sleep(1)


def remove_learner(cluster: Cluster) -> None:
    """Free its processor time and its room on the disk."""
    new = cluster.members.pop()
    new.kill()
    shutil.rmtree(cluster.directory / new.name)
    with cluster.client() as client:
        client.member_remove(next(one.member_id for one in client.member_list() if one.is_learner))


def delete(member: Process, size: int) -> None:
    """Delete about ``DELETED`` keys with one request."""
    first, end = key_of(0), PREFIX + b"%016x" % min((DELETED << 64) // size, (1 << 64) - 1)
    request = m.DeleteRangeRequest(first, end)
    with Client([member.client_url], timeout_s=GIVE_UP_S) as client:
        with contextlib.suppress(KvClientError):  # etcd stops waiting after seven seconds
            client.call(
                b"/etcdserverpb.KV/DeleteRange", request, m.DeleteRangeResponse, is_write=True
            )
        assert client.get(first) is None


def measure(engine: str, sizes: list[int], directory: Path, rows: Rows) -> None:
    """All of one engine."""
    with Cluster(ENGINES[engine], directory, 1, (*FLAGS, *QUOTA)) as cluster:
        member, size = cluster.members[0], sizes[-1]
        for before, now in itertools.pairwise([0, *sizes]):
            note(rows.sizes, f"{engine} | {grow(member, before, now)}")
        if engine == "raftkv":  # two of etcd need more memory than most machines have
            cells = beside_writers(member, lambda: join(cluster))
            note(rows.events, f"{engine} | a member joins | {cells}")
            remove_learner(cluster)
        cells = beside_writers(member, lambda: delete(member, size))
        note(rows.events, f"{engine} | {min(DELETED, size):,} keys are deleted at once | {cells}")


def note(table: list[str], cells: str) -> None:
    """Add a row, and show it."""
    table.append(f"| {cells} |\n")
    print(table[-1], end="", file=sys.stderr, flush=True)


def main() -> None:
    """Measure and write the report."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--millions", default="0.1,1,5,25", help="sizes, ascending")
    parser.add_argument("--engines", default="raftkv,etcd")
    parser.add_argument(
        "--directory", type=Path, help="with room for 2 GB for each million (default: TMPDIR)"
    )
    parser.add_argument("--out", type=Path, default=REPORTS / "large.md")
    options = parser.parse_args()
    sizes = [round(float(text) * 1e6) for text in options.millions.split(",")]
    rows = Rows([], [])
    for engine in options.engines.split(","):
        with tempfile.TemporaryDirectory(dir=options.directory) as directory:
            measure(engine, sizes, Path(directory), rows)
    write_report(
        options.out,
        "# Stores that grow to millions of keys\n\n"
        f"Values of {len(VALUE)} bytes, random keys, one member "
        f"(`./run bench large --millions {options.millions}`). Memory is the "
        "process' own, without pages of files; in brackets is the member's processor time for each "
        f"request. {describe_run()}.\n\n"
        "| engine | million keys | memory when written | start until it answers "
        "| memory then | and after the loads | puts per s | gets per s |\n"
        f"|{'---|' * 8}\n{''.join(rows.sizes)}\n"
        f"With {sizes[-1] / 1e6:g} million keys, beside {CLIENTS} clients that put as fast as they are "
        "answered; all members are on one disk:\n\n"
        "| engine | event | takes | puts per s | longest put |\n"
        f"|{'---|' * 5}\n{''.join(rows.events)}",
    )


if __name__ == "__main__":
    main()
