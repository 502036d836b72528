"""Records every sequence of three calls that two threads can make on one ``Lock``.

It writes the outcomes to the file named by ``RECORD``.
"""

import itertools
import json
import os
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from kvclient import Client, Lock
from raftkv.testing import Cluster

STEPS = tuple(itertools.product("AB", ("acquires", "times out", "releases")))


def _call(client: Client, name: str, lock: Lock, verb: str) -> object:
    if verb == "releases":
        return lock.release()
    if client.get_prefix(f"{name}/"):
        return lock.acquire(timeout_s=0.05)
    if verb == "acquires":
        return lock.acquire()
    with Lock(client, name):
        return lock.acquire(timeout_s=0.05)


def _play(client: Client, name: str, steps: Sequence[tuple[str, str]]) -> str:
    outcomes = []
    with (
        ThreadPoolExecutor(1) as a,
        ThreadPoolExecutor(1) as b,
        closing(Lock(client, name)) as lock,
    ):
        for thread, verb in steps:
            done = (a if thread == "A" else b).submit(_call, client, name, lock, verb)
            error = done.exception()
            outcomes.append(type(error).__name__ if error else str(done.result()))
        return ", ".join([*outcomes, "held" if client.get_prefix(f"{name}/") else "free"])


def main() -> None:
    record = {}
    with Cluster(1) as cluster, Client(cluster.endpoints, timeout_s=20) as client:
        for steps in itertools.product(STEPS[:3], STEPS, STEPS):
            name = ", ".join(map(" ".join, steps))
            record[f"lock: {name}"] = [_play(client, name, steps)]
    Path(os.environ["RECORD"]).write_text(json.dumps(record))


if __name__ == "__main__":
    main()
