"""http and https on one port, as etcd serves them to users who change over to TLS."""

from __future__ import annotations

import http.client
import ssl
import subprocess
import sys
from pathlib import Path

import pytest

from kvclient import Client, ClientTLS
from tests.kit.authority import Authority
from tests.kit.servers import Process, free_ports, is_healthy
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


def make_member(directory: Path, listen: str, *flags: str) -> Process:
    client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    listen = listen.replace("ADDRESS", client.removeprefix("http://"))
    arguments = [
        sys.executable, "-m", "raftkv", "--data-dir", str(directory / "d"), "--enable-v2",
        "--listen-client-urls", listen, "--advertise-client-urls", client,
        "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, *flags,
    ]  # fmt: skip
    return Process("default", arguments, client, peer, directory / "log")


def test_both_are_served_and_certificates_are_for_tls_alone(tmp_path: Path) -> None:
    authority = Authority(tmp_path, "all")
    cert, key = map(str, authority.issue("m0"))
    member = make_member(
        tmp_path, "http://ADDRESS,https://ADDRESS",
        "--cert-file", cert, "--key-file", key, "--trusted-ca-file", str(authority.path),
    )  # fmt: skip
    member.start()
    try:
        wait_for(lambda: is_healthy(member.client_url), 20, "it serves http")
        secure = member.client_url.replace("http", "https")
        tls = ClientTLS(str(authority.path), cert, key)
        with Client([member.client_url]) as plain, Client([secure], tls=tls) as client:
            plain.put(b"k", b"v")
            assert client.get(b"k") == b"v"
        address = member.client_url.removeprefix("http://")
        context = ssl.create_default_context(cafile=authority.path)
        anonymous = http.client.HTTPSConnection(address, timeout=5, context=context)
        with pytest.raises(OSError, match=r"(?i)certificate.required"):
            anonymous.request("GET", "/version")
            anonymous.getresponse()
        anonymous.close()
        assert member.stop() == 0
    finally:
        member.kill()


@pytest.mark.parametrize(
    ("listen", "flag"),
    [("http://ADDRESS,http://0.0.0.0:PORT", ""), ("http://ADDRESS", "--listen-metrics-urls")],
)
def test_a_second_listener_on_a_port_is_refused_in_a_line(
    listen: str, flag: str, tmp_path: Path
) -> None:
    member = make_member(tmp_path, listen)
    port = member.client_url.rpartition(":")[2]
    arguments = [word.replace("PORT", port) for word in member.arguments]
    if flag:
        arguments += [flag, member.client_url]
    done = subprocess.run(arguments, capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode == 1
    assert done.stderr.count("\n") == 1, done.stderr
    assert f"{member.client_url} of --listen-client-urls has that address" in done.stderr
    assert not (tmp_path / "d").exists()
