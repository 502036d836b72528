"""etcd's flags for the log, on a real member."""

import json
import os
import socket

import pytest

from tests.kit.authority import Authority
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for


def test_a_file_gets_json_from_the_member_and_its_workers(tmp_path):
    file = tmp_path / "etcd.log"
    pair = Authority(tmp_path, "ca").issue("server")
    flags = [f"--log-outputs={file}", "--workers=1"]
    with Cluster("raftkv", tmp_path, flags=flags, certificate=pair) as cluster:
        (member,) = cluster.members
        port = int(member.secure_url.rpartition(":")[2])
        with socket.create_connection(("127.0.0.1", port)) as plain:
            plain.sendall(b"GET / HTTP/1.1\r\n\r\n")
            wait_for(lambda: "http request" in file.read_text(), 10, "the worker's line")
        assert member.stop() == 0
    lines = [json.loads(line) for line in file.read_text().splitlines()]
    assert {tuple(line) for line in lines} == {("level", "ts", "logger", "caller", "msg")}
    assert [line["level"] for line in lines if "http request" in line["msg"]] == ["warn"]
    assert lines[-1]["msg"] == "stopped"
    assert member.log.read_text() == ""


@pytest.mark.parametrize(
    ("flag", "warning"),
    [
        ("--log-outputs=/dev/full", "cannot write the log /dev/full: No space left on device"),
        pytest.param("--log-outputs=/missing/etcd.log", "No such file", marks=pytest.mark.long),
        pytest.param("--log-format=xml", "give json or console", marks=pytest.mark.long),
    ],
)
def test_a_bad_value_leaves_the_log_on_standard_error(tmp_path, flag, warning):
    with Cluster("raftkv", tmp_path, flags=[flag]) as cluster:
        log = cluster.members[0].log
        wait_for(lambda: "ready to serve" in log.read_text(), 10, "its lines")
        assert log.read_text().count(warning) == 1


def test_a_hung_log_holds_up_neither_requests_nor_the_exit(tmp_path):
    os.mkfifo(tmp_path / "hung")
    with Cluster("raftkv", tmp_path, flags=[f"--log-outputs={tmp_path / 'hung'}"]) as cluster:
        with cluster.client() as client:
            assert client.put("k", "v")
        assert cluster.members[0].stop() == 0
