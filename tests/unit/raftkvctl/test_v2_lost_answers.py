"""Version 2 with several endpoints: only what cannot have changed anything is sent again."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from raftkvctl.__main__ import run

ANSWER = b'{"action": "get", "node": {"key": "/k", "value": "v"}}'
WHOLE = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(ANSWER), ANSWER)
WRITES = ["mk k v", "mk --in-order q v", "set k v", "rm k", "user remove u", "role remove r"]


class Member(BaseHTTPRequestHandler):
    def answer(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.asked.append(self.command)
        self.wfile.write(self.server.answers.pop(0))

    do_GET = do_PUT = do_POST = do_DELETE = answer  # noqa: N815 - the library's names


@pytest.fixture
def member() -> Iterator[HTTPServer]:
    with HTTPServer(("127.0.0.1", 0), Member) as server:
        server.asked, server.url = [], f"http://127.0.0.1:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def ask(endpoints: list[str], command: str) -> int:
    return run(["--api", "2", "--endpoints", ",".join(endpoints), *command.split()])


@pytest.mark.parametrize("lost", [b"", WHOLE[:-5]])
@pytest.mark.parametrize("command", WRITES)
def test_a_write_without_an_answer_is_sent_once(member, lost: bytes, command: str, capsys) -> None:
    member.answers = [lost, WHOLE]
    assert ask([member.url, member.url], command) == 1
    assert len(member.asked) == 1
    assert "the change may have been made" in capsys.readouterr().err


def test_a_read_without_an_answer_goes_to_the_next_endpoint(member, capsys) -> None:
    member.answers = [b"", WHOLE]
    assert ask([member.url, member.url], "get k") == 0
    assert capsys.readouterr().out == "v\n"


def test_a_write_passes_an_endpoint_that_takes_no_connection(member) -> None:
    member.answers = [WHOLE]
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        assert ask([f"http://127.0.0.1:{deaf.getsockname()[1]}", member.url], "set k v") == 0
    assert member.asked == ["PUT"]
