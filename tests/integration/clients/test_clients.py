"""Client libraries of others, unmodified, against three members with TLS and users switched on."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.tls_cluster import TlsCluster
from tests.kit.waiting import wait_for

ROOT = Path(__file__).resolve().parents[3]
PYTHON = ROOT / ".cache/clients/bin/python"
NODE_MODULES = ROOT / ".cache/clients-node/node_modules"
needs_clients = pytest.mark.skipif(
    not PYTHON.exists(), reason="no clients here: ./run test installs them"
)


@pytest.fixture(scope="module")
def environment(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    made = TlsCluster(tmp_path_factory.mktemp("clients"), "--bcrypt-cost", "4", has_plain=True)
    for member in made.members:
        member.start()
    control = "raftkvctl"
    try:
        up = lambda: made.run("3", "put", "r", "1", check=False, program=control).returncode == 0  # noqa: E731
        wait_for(up, 20, "the cluster serves")
        for words in (
            "user add root:rootpw", "role add root", "user grant-role root root", "auth enable",
        ):  # fmt: skip
            made.run("3", *words.split(" "), program=control)
        cert, key = made.files_of("root")
        yield {
            "ENDPOINTS": made.endpoints.replace("https://", ""),
            "PLAIN_ENDPOINT": made.plain_endpoints[0].removeprefix("http://"),
            "CA_FILE": str(made.ca),
            "CERT_FILE": str(cert),
            "KEY_FILE": str(key),
            "NAME": "root",
            "PASSWORD": "rootpw",
            "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "python",
            "GRPC_ENABLE_FORK_SUPPORT": "0",
        }
    finally:
        for member in made.members:
            member.kill()


def run(command: list[str], environment: dict[str, str]) -> None:
    done = subprocess.run(
        command,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
        env={"PATH": os.environ["PATH"], "HOME": "/nonexistent", **environment},
    )
    assert done.returncode == 0, done.stderr[-3000:]
    assert done.stdout.strip().endswith("ok")


@pytest.fixture(scope="module")
def go_program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Built from the modules that are here: nothing is fetched."""
    if shutil.which("go") is None:
        pytest.skip("Go is not here")
    program = tmp_path_factory.mktemp("go") / "use_client_v3"
    done = subprocess.run(
        ["go", "build", "-mod=readonly", "-o", program, "."],
        cwd=ROOT / "tests/clients/go",
        env={**os.environ, "GOPROXY": "off", "GOTOOLCHAIN": "local"},
        capture_output=True,
        text=True,
        check=False,
    )
    for sign, reason in (
        ("module lookup disabled", "etcd's Go client is not here: ./run test fetches it"),
        ("requires go >=", "this Go is too old for etcd's client"),
    ):
        if sign in done.stderr:
            pytest.skip(reason)
    assert done.returncode == 0, done.stderr
    return program


@pytest.mark.long  # it compiles for a minute; etcdctl is this client too
def test_go_client(go_program: Path, environment: dict[str, str]) -> None:
    run([str(go_program)], environment)


@needs_clients
@pytest.mark.parametrize(
    "script",
    [
        "use_etcd3",
        "use_aetcd",
        "use_etcd3gw",
        "use_python_etcd",
        "use_patroni etcd3",
        "use_patroni etcd",
    ],
)
def test_python_client(script: str, environment: dict[str, str]) -> None:
    name, *arguments = script.split()
    run([str(PYTHON), str(ROOT / f"tests/clients/{name}.py"), *arguments], environment)


@pytest.mark.skipif(
    shutil.which("node") is None or not NODE_MODULES.exists(), reason="no node with etcd3 here"
)
def test_node_client(environment: dict[str, str]) -> None:
    script = str(ROOT / "tests/clients/use_etcd3.mjs")
    run(["node", script], {**environment, "NODE_MODULES": str(NODE_MODULES)})


@needs_clients
@pytest.mark.parametrize("library", ["eventlet", "gevent"])
def test_our_client_under_green_threads(environment: dict[str, str], library: str) -> None:
    script = ROOT / "tests/clients/use_green_threads.py"
    run([str(PYTHON), str(script), library], {**environment, "PYTHONPATH": str(ROOT / "src")})
