"""HTTP clients as ten languages and tools ship them: each tells a member, and what may stand before one,
the same story of a key that somebody else holds.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.kit.servers import Cluster, Process, free_ports, is_healthy
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

SCRIPTS = Path(__file__).resolve().parents[2] / "clients/http"
COMMANDS = {
    "python3": "python3 use_python.py",
    "java": "java UseJava.java",
    "go": "go run use_go.go",
    "node": "node use_node.mjs",
    "rustc": 'rustc --edition=2021 -o "$MADE" use_rust.rs && "$MADE"',
    "perl": "perl use_perl.pl",
    "tclsh": "tclsh use_tcl.tcl",
    "curl": "bash use_curl.sh",
    "wget": "bash use_wget.sh",
    "bash": "bash use_bash.sh",
}
"""What has to be there, and what is run."""


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    """A member, and before it the proxy for v2, the TCP gateway and the proxy for gRPC."""
    directory = tmp_path_factory.mktemp("http")
    v2, tcp, grpc = addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
    with Cluster("raftkv", directory) as cluster, contextlib.ExitStack() as stack:
        member = cluster.endpoints[0].removeprefix("http://")
        commands = (
            ["--proxy=on", f"--data-dir={directory}/proxy", f"--listen-client-urls=http://{v2}",
             f"--initial-cluster=m0={cluster.members[0].peer_url}"],
            ["gateway", "start", f"--listen-addr={tcp}", f"--endpoints={member}"],
            ["grpc-proxy", "start", f"--listen-addr={grpc}", f"--endpoints={member}"],
        )  # fmt: skip
        for address, arguments in zip(addresses, commands, strict=True):
            url, log = f"http://{address}", directory / f"{address}.log"
            command = [sys.executable, "-m", "raftkv", *arguments]
            before = Process(arguments[0], command, url, "", log)
            before.start()
            stack.callback(before.kill)
            wait_for(partial(is_healthy, url), 20, f"{arguments[0]} passes requests on")
        yield {
            "HTTP_ENDPOINTS": ",".join([member, *addresses]),
            "HTTP2_ENDPOINTS": f"{member},{tcp},{grpc}",
        }


@pytest.mark.parametrize("program", COMMANDS)
def test_http_client(program: str, endpoints: dict[str, str], tmp_path: Path) -> None:
    if shutil.which(program) is None:
        pytest.skip(f"no {program} here")
    own = {name: value for name, value in os.environ.items() if "proxy" not in name.lower()}
    done = subprocess.run(
        ["bash", "-c", COMMANDS[program]],
        cwd=SCRIPTS,
        capture_output=True,
        text=True,
        timeout=180,
        check=False,
        env={**own, "GOTOOLCHAIN": "local", "MADE": str(tmp_path / "made"), **endpoints},
    )
    assert done.returncode == 0, done.stderr[-3000:]
    assert done.stdout.endswith("ok\n")
