"""Version 2 with several endpoints: only what cannot have changed anything is sent again."""

from __future__ import annotations

import socket
import threading
import time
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
        self.server.paths.append(self.path)
        self.wfile.write(self.server.answers.pop(0))

    do_GET = do_PUT = do_POST = do_DELETE = answer  # noqa: N815 - the library's names


@pytest.fixture
def member() -> Iterator[HTTPServer]:
    with HTTPServer(("127.0.0.1", 0), Member) as server:
        server.asked, server.url = [], f"http://127.0.0.1:{server.server_port}"
        server.paths = []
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


def whole(status: int, body: bytes) -> bytes:
    return b"HTTP/1.1 %d -\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body)


def change(value: bytes) -> bytes:
    node = b'{"key": "/k", "value": "%s", "modifiedIndex": 50}' % value
    return whole(200, b'{"action": "set", "node": %s}' % node)


BROKEN = b"HTTP/1.1 200 OK\r\nX-Etcd-Index: 41\r\nTransfer-Encoding: chunked\r\n\r\n"
ENDED = BROKEN + b"0\r\n\r\n"
OUTDATED = whole(400, b'{"errorCode": 401, "message": "outdated", "index": 2000}')
WAIT = "/v2/keys/k?wait=true"


@pytest.mark.parametrize("lost", [ENDED, BROKEN, BROKEN + b'40\r\n{"action"'])
def test_a_wait_goes_on_where_it_began(member, lost: bytes, capsys) -> None:
    member.answers = [lost, lost.replace(b"41", b"60"), change(b"v")]
    assert ask([member.url], "watch k") == 0
    assert member.paths == [WAIT, f"{WAIT}&waitIndex=42", f"{WAIT}&waitIndex=42"]
    assert capsys.readouterr() == ("v\n", "")


def test_a_wait_from_now_on_outlasts_the_history(member, capsys) -> None:
    member.answers = [ENDED, OUTDATED, change(b"v"), ENDED, OUTDATED]
    assert ask([member.url], "watch --forever k") == 4
    assert member.paths[2:] == [WAIT, f"{WAIT}&waitIndex=51", f"{WAIT}&waitIndex=51"]
    assert capsys.readouterr().err.startswith("Warning: changes may have been missed")


def test_a_wait_passes_an_endpoint_that_hangs(member) -> None:
    member.answers = [change(b"v")]
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        url = f"http://127.0.0.1:{frozen.getsockname()[1]}"
        assert ask([url, member.url], "--command-timeout=1s watch k") == 0


def test_a_wait_has_the_kernel_probe_its_member(member, monkeypatch) -> None:
    member.answers, probing = [change(b"v")], []

    def send(sock: socket.socket, data: bytes) -> None:
        if data.startswith(b"GET"):
            probing.append(sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE))
        sock.send(data)

    monkeypatch.setattr(socket.socket, "sendall", send)
    assert ask([member.url], "watch k") == 0
    assert probing == [1]


def test_a_value_that_no_variable_can_hold(member, capsys) -> None:
    member.answers = [change(rb"\u0000")]
    assert ask([member.url], "exec-watch k -- true") == 1
    assert "null byte" in capsys.readouterr().err


def test_cluster_health_goes_on_in_an_outage(member, monkeypatch, capsys) -> None:
    listed = b'{"members": [{"id": "a", "clientURLs": ["%s"]}]}' % member.url.encode()
    member.answers = [whole(200, listed), whole(200, b'{"health": "true"}')]
    member.answers += [b"", b"", b"", whole(502, b"<html>")]

    def pause(_seconds: float) -> None:
        if not member.answers:
            raise KeyboardInterrupt

    monkeypatch.setattr(time, "sleep", pause)
    assert ask([member.url], "cluster-health --forever") == 130
    assert capsys.readouterr().out.count("cluster is unavailable") == 2


NO_LEADER = whole(500, b'{"errorCode": 301, "message": "During Leader Election", "index": 1}')


@pytest.mark.parametrize("trouble", [NO_LEADER, whole(502, b"<html>"), whole(503, b"")])
def test_only_a_read_passes_an_endpoint_in_trouble(member, trouble: bytes) -> None:
    member.answers = [trouble, WHOLE, trouble, WHOLE]
    assert ask([member.url, member.url], "get --quorum k") == 0
    assert ask([member.url, member.url], "set k v") != 0
    assert member.asked == ["GET", "GET", "PUT"]


def test_trouble_is_reported_if_no_other_endpoint_answers(member, capsys) -> None:
    member.answers = [NO_LEADER, b""]
    assert ask([member.url, member.url], "get --quorum k") == 4
    assert "301: During Leader Election" in capsys.readouterr().err
