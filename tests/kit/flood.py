"""``python -m tests.kit.flood URL KIND CONNECTIONS STREAMS``: keep so many requests under way until killed.

A process of its own: what it costs must not slow down those whose answers are timed.
"""

from __future__ import annotations

import itertools
import selectors
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from etcdwire import messages as m
from etcdwire.protobuf import encode
from tests.kit.servers import ROOT, SOURCES
from tests.kit.wire import Wire

ROWS = 1000
"""Below ``row/``: what ranges read."""
KINDS = {
    "put": (b"KV/Put", [m.PutRequest(b"flood/%04d" % n, bytes(100)) for n in range(1000)]),
    "range": (b"KV/Range", [m.RangeRequest(b"row/", b"row/%04d" % (ROWS - n)) for n in range(99)]),
    "all": (b"KV/Range", [m.RangeRequest(b"\0", b"\0")]),
    "sorted": (
        b"KV/Range",
        [m.RangeRequest(b"row/", b"row0", 10, 0, m.SortOrder.DESCEND, m.SortTarget.MOD)],
    ),
    "lease": (b"Lease/LeaseGrant", [m.LeaseGrantRequest(60)]),
}


@contextmanager
def flood(url: str, kind: str, connections: int, streams: int) -> Iterator[None]:
    """One in the background, from its first answers on."""
    command = [sys.executable, "-m", "tests.kit.flood", url, kind, str(connections), str(streams)]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, cwd=ROOT, env={"PYTHONPATH": f"{SOURCES}:{ROOT}"}
    ) as process:
        assert process.stdout is not None
        try:
            assert process.stdout.readline() == b"answered\n"
            yield
            assert process.poll() is None, "the flood has ended"
        finally:
            process.kill()


def main(url: str, kind: str, connections: int, streams: int) -> None:
    """Ask again for each answer."""
    method, requests = KINDS[kind]
    bodies = itertools.cycle(list(map(encode, requests)))
    selector = selectors.DefaultSelector()
    for _ in range(connections):
        wire = Wire(url)
        for _ in range(streams):
            wire.call(method, next(bodies), end=True)
        wire.flush()
        selector.register(wire.socket, selectors.EVENT_READ, wire)
    is_told = False
    while True:
        for key, _ in selector.select():
            wire = key.data
            wire.receive()
            streams_now = wire.session.streams
            ended = [i for i in wire.session.changed if streams_now[i].is_ended]
            for stream_id in ended:
                del streams_now[stream_id]
                wire.call(method, next(bodies), end=True)
            wire.flush()
            if ended and not is_told:
                is_told = True
                print("answered", flush=True)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4]))
