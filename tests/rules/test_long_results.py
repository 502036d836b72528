"""`./run test-long` says "passed" only of a whole part."""

import os
import subprocess
from pathlib import Path

import pytest

RUN = Path(__file__).resolve().parents[2] / "run"


@pytest.mark.parametrize(
    ("summary", "code", "setup", "outcome"),
    [
        ("3 passed, 1 skipped", 0, "", "passed"),
        ("1 failed, 2 passed", 1, "", "FAILED"),
        ("6 skipped", 0, "", "SKIPPED"),
        ("1 passed", 0, "export FAULTS=/etc/etcd", "partial"),
        ("1 passed", 0, "is_root() { false; }", "partial"),
    ],
)
def test_the_outcome_of_a_part(summary, code, setup, outcome, tmp_path):
    fake = tmp_path / ".venv/bin/pytest"
    fake.parent.mkdir(parents=True)
    fake.write_text(f"#!/bin/sh\necho '=== {summary} in 1.00s ==='\nexit {code}\n")
    fake.chmod(0o755)
    (tmp_path / "run").write_text(f"{RUN.read_text()}is_root() {{ :; }}\n{setup}\nrun_parts unit")
    command, environment = ["sh", tmp_path / "run"], {"PATH": os.defpath}
    done = subprocess.run(command, env=environment, capture_output=True, check=False)
    assert (tmp_path / ".cache/long/unit").read_text().split()[1] == outcome
    assert done.returncode == (outcome in {"FAILED", "SKIPPED"})


@pytest.mark.parametrize("words", [["bakups"], ["unit", "-k"]])
def test_an_unknown_part_is_refused(words):
    done = subprocess.run([RUN, "test-long", *words], capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert f"unknown part: {words[-1]}; --list" in done.stderr


def test_a_path_goes_to_pytest():
    path = Path(__file__).resolve().relative_to(RUN.parent)
    listed = subprocess.check_output([RUN, "test-long", path, "--collect-only", "-q"], text=True)
    assert f"{path}::test_a_path_goes_to_pytest" in listed
