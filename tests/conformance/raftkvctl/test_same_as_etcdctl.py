"""raftkvctl and etcdctl (v3: the newest, v2: Debian's 3.4): the same lines, each on a fresh etcd.

Compared are exit codes and standard output; what goes to standard error is for people. The servers
have the same address and name one after the other, so ids, revisions and indexes are the same.
"""

from __future__ import annotations

import contextlib
import io
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from raftkvctl.__main__ import run
from tests.conformance.raftkvctl.normal_output import Normal
from tests.kit.servers import (
    NEWEST,
    START_TIMEOUT_S,
    Process,
    command_of,
    free_ports,
    is_healthy,
)
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

needs_newest = pytest.mark.skipif(
    command_of("newest") is None,
    reason="the newest etcd is not built: ./run test-long builds it with Go",
)
needs_debian = pytest.mark.skipif(
    shutil.which("etcdctl") is None or shutil.which("etcd") is None,
    reason="Debian's etcd and etcdctl are not here",
)
HERE = Path(__file__).parent


@dataclass(frozen=True)
class Line:
    """One command line and its standard input."""

    words: tuple[str, ...]
    given: bytes
    text: str


def read_lines(path: Path) -> list[Line]:
    found = []
    for text in path.read_text().splitlines():
        if not text or text.startswith("#"):
            continue
        command, _, given = text.partition(" << ")
        data = given.encode().decode("unicode_escape").encode()
        found.append(Line(tuple(shlex.split(command)), data, text))
    return found


@dataclass(frozen=True)
class Outcome:
    """How a command ended."""

    code: int
    output: str


def without_former_names(document: Any) -> Any:
    """An answer to a transaction without the names of etcdctl 3.4, which raftkvctl prints as well."""
    if isinstance(document, list):
        return [without_former_names(item) for item in document]
    if not isinstance(document, dict):
        return document
    return {
        name: without_former_names(value)
        for name, value in document.items()
        if not re.fullmatch("Response[A-Z].*", name)
    }


def outcome_of(normal: Normal, line: Line, code: int, data: bytes) -> Outcome:
    if {"txn", "json"} <= set(line.words):
        data = json.dumps(without_former_names(json.loads(data))).encode()
    text = normal.text(data)
    if "member" in line.words:  # whose order is that of chance-made ids
        text = " ".join(sorted(re.split(r"[,\s{}\[\]=\"]+", text)))
    elif "ls" in line.words and "--sort" not in line.words:  # etcd walks a Go map
        text = "\n".join(sorted(text.splitlines()))
    return Outcome(code, text)


@contextlib.contextmanager
def serve(engine: str, directory: Path, ports: list[int]) -> Iterator[str]:
    client, peer = (f"http://127.0.0.1:{port}" for port in ports)
    command = command_of(engine)
    assert command is not None
    arguments = [
        *command, "--name", "m0", "--data-dir", str(directory / "m0"),
        "--listen-client-urls", client, "--advertise-client-urls", client,
        "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
        "--initial-cluster", f"m0={peer}", *(["--enable-v2=true"] if engine == "etcd" else []),
    ]  # fmt: skip
    process = Process("m0", arguments, client, peer, directory / "log")
    process.start()
    try:
        wait_for(partial(is_healthy, client), START_TIMEOUT_S, engine)
        yield client
    finally:
        process.kill()


def run_theirs(
    line: Line, environment: dict[str, str], program: str = "etcdctl"
) -> tuple[int, bytes]:
    done = subprocess.run(
        [program, *line.words], input=line.given, capture_output=True, timeout=20,
        env=environment, check=False,
    )  # fmt: skip
    return done.returncode, done.stdout


def run_ours(line: Line, environment: dict[str, str]) -> tuple[int, bytes]:
    raw = io.BytesIO()
    output = io.TextIOWrapper(raw, "utf-8", write_through=True)
    given = io.TextIOWrapper(io.BufferedReader(io.BytesIO(line.given)), "utf-8")
    with (
        mock.patch.dict(os.environ, environment, clear=True),
        mock.patch.object(sys, "stdin", given),
        contextlib.redirect_stdout(output),
        contextlib.redirect_stderr(io.StringIO()),
    ):
        try:
            code = run(line.words)
        except SystemExit as end:
            code = int(end.code or 0)
    output.flush()
    return code, raw.getvalue()


Runner = Callable[[Line, dict[str, str]], tuple[int, bytes]]


def compare(mode: str, sides: dict[str, tuple[str, Runner]], directory: Path) -> None:
    """All lines of a mode: each side is an engine and who runs the lines on it."""
    lines = read_lines(HERE / f"commands_v{mode}.txt")
    if len({engine for engine, _ in sides.values()}) > 1:  # whose sizes and levels are their own
        lines = [line for line in lines if not {"endpoint", "downgrade"} & set(line.words)]
    ports = free_ports(2)
    outcomes: list[list[Outcome]] = []
    for name, (engine, runner) in sides.items():
        (directory / name).mkdir()
        normal = Normal()
        with serve(engine, directory / name, ports) as client:
            environment = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
            environment |= {"ETCDCTL_API": mode, "ETCDCTL_ENDPOINTS": client}
            outcomes.append(
                [outcome_of(normal, line, *runner(line, environment)) for line in lines]
            )
    width = max(map(len, sides))
    different = [
        "\n  ".join([line.text, *(f"{n:{width}} {o}" for n, o in zip(sides, found, strict=True))])
        for line, *found in zip(lines, *outcomes, strict=True)
        if found[0] != found[1]
    ]
    assert not different, f"{len(different)} of {len(lines)}:\n" + "\n".join(different)


NEWEST_ETCDCTL = partial(run_theirs, program=str(NEWEST / "etcdctl"))


@needs_newest
def test_same_output_and_code(tmp_path: Path) -> None:
    compare(
        "3", {"etcdctl": ("newest", NEWEST_ETCDCTL), "raftkvctl": ("newest", run_ours)}, tmp_path
    )


@needs_debian
def test_same_output_and_code_of_v2(tmp_path: Path) -> None:
    compare("2", {"etcdctl": ("etcd", run_theirs), "raftkvctl": ("etcd", run_ours)}, tmp_path)


@needs_newest
def test_the_newest_etcdctl_finds_no_difference(tmp_path: Path) -> None:
    sides = {"etcd": ("newest", NEWEST_ETCDCTL), "raftkvd": ("raftkv", NEWEST_ETCDCTL)}
    compare("3", sides, tmp_path)
