"""The manual's page on new addresses, with the files in `systemd/`."""

import os
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.kit.authority import Authority
from tests.kit.pages import ROOT, Page, Shell
from tests.kit.servers import Process, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


def install(folder, number, ports, authority):
    """Lay out one machine. Return its member, and a shell that reaches it at the new address."""
    name = folder.name
    folder.mkdir()
    values = {
        "@NAME@": name,
        "@ADDRESS@": f"127.0.0.{number}",
        "@STATE@": "new",
        "@CLUSTER@": ",".join(f"m{i}=https://127.0.0.{i}:2380" for i in (1, 2, 3)),
        ":2380": f":{ports[1]}",
        ":2379\n": f":{ports[0]}\n",
        "/etc/raftkv": str(folder),
        "/var/lib/raftkv": str(folder / "data"),
    }
    for file in ("raftkvd.yml", "backup.env"):
        text = (ROOT / "systemd" / file).read_text()
        for placeholder, value in values.items():
            text = text.replace(placeholder, value)
        (folder / file).write_text(text)
    cert, key = authority.issue(name, host=f"127.0.1.{number}")
    for file, target in {
        "ca.crt": authority.path,
        f"{name}.crt": cert,
        f"{name}.key": key,
    }.items():
        for prefix in ("", "peer-"):
            (folder / f"{prefix}{file}").symlink_to(target)
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "ETCDCTL_ENDPOINTS": f"https://127.0.1.{number}:{ports[0]}",
        "ETCDCTL_CACERT": str(authority.path),
        "ETCDCTL_CERT": str(cert),
        "ETCDCTL_KEY": str(key),
    }
    command = [sys.executable, "-m", "raftkv", "--config-file", str(folder / "raftkvd.yml")]
    return Process(name, command, "", "", folder / "log"), Shell(folder, environment)


def test_all_members_move(tmp_path):
    ports, authority = free_ports(2), Authority(tmp_path, "ca")
    machines = [install(tmp_path / f"m{i}", i, ports, authority) for i in (1, 2, 3)]
    with ExitStack() as stack:
        for member, _ in machines:
            member.start()
            stack.callback(member.kill)
        wait_for(lambda: all("ready to" in m.log.read_text() for m, _ in machines), 20, "a start")
        for member, _ in machines:
            member.kill()
        for number, (member, shell) in enumerate(machines, 1):
            page = Page("docs/how-to/change-addresses-without-juju.md", shell)
            page.replace("ADDRESS=10.0.1.1", f"ADDRESS=127.0.1.{number}")
            page.replace("10.0.1.", "127.0.1.")
            page.replace("2380", str(ports[1]))
            page.replace("/etc/raftkv", str(shell.directory))
            page.run("printf")
            page.skip("systemctl restart", "the test starts the process")
            member.start()
            assert f"//127.0.1.{number}:" in (shell.directory / "backup.env").read_text()
        listing = page.prepare("member list")
        wait_for(
            lambda: shell.run(listing).stdout.count("//127.0.1.") == 6, 20, "all URLs are new"
        )
        page.run("rm")
        page.end()
