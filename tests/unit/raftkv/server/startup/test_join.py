"""Whom a member believes when it asks who it is."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest

from raftkv.server.settings import flags
from raftkv.server.settings.config import check
from raftkv.server.settings.flags import ConfigError
from raftkv.server.startup.join import ask_members

OWN_URL = "http://127.0.0.1:1"
Row = dict[str, object]
NEW: Row = {"id": 2, "peerURLs": [OWN_URL]}
NEVER_CAME: Row = {"id": 1, "peerURLs": [OWN_URL]}
HAS_RUN: Row = {**NEVER_CAME, "clientURLs": ["http://127.0.0.1:2"]}
FOLLOWER: Row = {"id": 3, "peerURLs": ["http://127.0.0.1:3"], "matchIndex": 9}
"""As a leader lists it."""


@contextmanager
def listing(rows: list[Row]) -> Iterator[str]:
    """The peer URL of a member that knows these."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response_only(200)
            self.send_header("X-Etcd-Cluster-Id", "c")
            self.end_headers()
            self.wfile.write(json.dumps(rows).encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def join(*peers: list[Row]) -> int:
    """The ID that a member takes whose peers know these members."""
    with ExitStack() as stack:
        listed = [f"m{i}={stack.enter_context(listing(rows))}" for i, rows in enumerate(peers)]
        arguments = [
            "--name=own",
            f"--initial-advertise-peer-urls={OWN_URL}",
            f"--initial-cluster={','.join(listed)},own={OWN_URL}",
            "--initial-cluster-state=existing",
        ]
        return ask_members(check(flags.read(arguments, {})), None, {})[1]


@pytest.mark.parametrize("former", [NEVER_CAME, HAS_RUN])
def test_a_peer_that_knows_only_the_former_member_is_not_believed(former: Row) -> None:
    assert join([former], [NEW, FOLLOWER], [former]) == 2


def test_an_emptied_disk_is_refused_although_a_peer_missed_its_first_start() -> None:
    with pytest.raises(ConfigError, match="has already been bootstrapped"):
        join([NEVER_CAME], [HAS_RUN, FOLLOWER])


def test_any_peer_will_do_while_no_leader_answers() -> None:
    assert join([], [NEW]) == 2


def test_only_a_learner_may_begin_again_once_it_has_acknowledged_entries() -> None:
    assert join([{**NEW, "matchIndex": 5, "isLearner": True}]) == 2
    with pytest.raises(ConfigError, match="already been bootstrapped"):
        join([{**NEW, "matchIndex": 5}])


def test_a_member_may_have_been_added_under_another_name_for_its_address() -> None:
    alias: Row = {"id": 7, "peerURLs": ["http://localhost:1"]}
    assert join([FOLLOWER, alias]) == 7
    assert join([alias, NEW]) == 2
