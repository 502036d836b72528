"""Kubernetes' API server moves to a standby that took over, and its clients go on watching."""

from __future__ import annotations

import http.client
import json
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from raftkvctl.__main__ import run
from tests.kit.go import needs_go
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for
from tests.kubernetes.api_server import DEFINITION, DEFINITIONS, THINGS, ApiServer, make_thing

pytestmark = [pytest.mark.weekly, needs_go]

OBJECTS = 300


class Informer:
    """A client that lists once, and then watches from the last version that it has seen."""

    def __init__(self, server: ApiServer) -> None:
        listed = server.ask("GET", THINGS)[1]
        self.version: str = listed["metadata"]["resourceVersion"]
        self.seen: list[str] = [thing["metadata"]["name"] for thing in listed["items"]]
        self.errors: list[object] = []

    def watch(self, server: ApiServer) -> None:
        """Until the server ends."""
        connection = server.connect()
        connection.request("GET", f"{THINGS}?watch=1&resourceVersion={self.version}")
        events = connection.getresponse()

        def follow() -> None:
            with closing(connection), events, suppress(OSError, http.client.HTTPException):
                while line := events.readline():
                    event = json.loads(line)
                    if event["type"] != "ADDED":  # 410 comes as an event, too
                        self.errors.append(event)
                        return
                    self.seen.append(event["object"]["metadata"]["name"])
                    self.version = event["object"]["metadata"]["resourceVersion"]

        threading.Thread(target=follow, daemon=True).start()


@contextmanager
def serving(program: Path, directory: Path, cluster: Cluster) -> Iterator[ApiServer]:
    directory.mkdir()
    server = ApiServer(program, directory, f"--etcd-servers={','.join(cluster.endpoints)}")
    try:
        server.wait_ready()
        yield server
    finally:
        server.stop()


def create(server: ApiServer, informer: Informer, first: int, end: int) -> None:
    """So many things, until the informer has seen them."""
    for number in range(first, end):
        assert server.ask("POST", THINGS, make_thing(f"thing-{number}"))[0] == 201
    names = [f"thing-{number}" for number in range(end)]
    wait_for(
        lambda: informer.seen == names or bool(informer.errors), 30, "the informer has seen them"
    )
    assert not informer.errors
    assert informer.seen == names


def test_clients_go_on_at_a_promoted_standby(
    tmp_path: Path, api_server_program: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("primary", "standby"):
        (tmp_path / name).mkdir()
    with Cluster("raftkv", tmp_path / "primary", 3) as primary:
        follow = ("--follow", ",".join(primary.endpoints))
        with Cluster("raftkv", tmp_path / "standby", flags=follow) as standby:
            with serving(api_server_program, tmp_path / "before", primary) as server:
                assert server.ask("POST", DEFINITIONS, DEFINITION)[0] == 201
                wait_for(lambda: server.ask("GET", THINGS)[0] == 200, 30, "things are served")
                informer = Informer(server)
                informer.watch(server)
                create(server, informer, 0, OBJECTS)
                monkeypatch.setenv("ETCDCTL_ENDPOINTS", standby.endpoints[0])
                assert run(["standby", "promote"]) == 0
                status, _ = server.ask("POST", THINGS, make_thing("too-late"))
                assert status >= 500, "the old primary takes no writes"
            with serving(api_server_program, tmp_path / "after", standby) as server:
                wait_for(lambda: server.ask("GET", THINGS)[0] == 200, 30, "things are served")
                informer.watch(server)
                create(server, informer, OBJECTS, 2 * OBJECTS)
                assert len(server.ask("GET", THINGS)[1]["items"]) == 2 * OBJECTS
