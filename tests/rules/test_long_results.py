"""`./run test-release` and `./run test-long` say "passed" only of a whole part on one commit."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.parts import GATE
from tests.runner import __main__ as runner
from tests.runner.results import ALTERING, judge

RUN = Path(__file__).resolve().parents[2] / "run"
FAKE_PYTEST = """
for word; do case $word in --gate=*) part=${word#*=} ;; esac; done
echo "$part $FIRST_SEED" >>.git/ran
[ "$part" != "$EDITS" ] || touch edited
echo "=== 3 passed, 2 deselected in 1.00s ==="
[ "$part" != "$FAILS" ]
"""


def commit():
    author = [
        "-c",
        "user.name=test",
        "-c",
        "user.email=test@example.org",
        "-c",
        "commit.gpgsign=no",
    ]
    subprocess.run(["git", *author, "commit", "-q", "--allow-empty", "-m", "Test"], check=True)


def take_runs():
    """Return the parts that have run since the last call, each with its first seed."""
    lines = Path(".git/ran").read_text().splitlines()
    Path(".git/ran").write_text("")
    return dict(map(str.split, lines))


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(runner, "PYTEST", ("sh", "-c", FAKE_PYTEST, "pytest"))
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    for name in (*ALTERING, "GIT_DIR", "GIT_INDEX_FILE"):
        monkeypatch.delenv(name, raising=False)
    subprocess.run(["git", "init", "-q"], check=True)
    Path(".git/info/exclude").write_text(".cache")
    commit()


@pytest.mark.parametrize(
    ("counts", "status", "environment", "is_root", "outcome"),
    [
        ("3 passed, 1 skipped", 0, {}, True, "passed"),
        ("1 failed, 2 passed", 1, {}, True, "FAILED"),
        ("6 skipped", 0, {}, True, "SKIPPED"),
        ("1 passed", 0, {"FAULTS": "/etc/etcd"}, True, "partial"),
        ("1 passed", 0, {}, False, "partial"),
    ],
)
def test_the_outcome_of_a_part(counts, status, environment, is_root, outcome):
    assert judge(status, counts, environment, is_root=is_root) == outcome


def test_a_second_run_repeats_only_what_failed(checkout, monkeypatch, capsys):
    monkeypatch.setenv("FAILS", "speed")
    with pytest.raises(SystemExit, match=r"speed did not pass; see \.cache/release/speed\.log"):
        runner.run_parts(runner.RELEASE, [])
    first = take_runs()
    assert list(first) == list(GATE)
    capsys.readouterr()
    monkeypatch.delenv("FAILS")
    runner.run_parts(runner.RELEASE, [])
    assert take_runs() == {"speed": first["speed"]}
    *lines, _ = capsys.readouterr().out.splitlines()
    assert [line.split()[:2] for line in lines] == [[part, "passed"] for part in GATE]


def test_another_commit_runs_all_parts_with_other_seeds(checkout):
    runner.run_parts(runner.RELEASE, [])
    first = take_runs()
    commit()
    runner.run_parts(runner.RELEASE, [])
    second = take_runs()
    assert second.keys() == first.keys()
    assert second["simulations"] != first["simulations"]


def test_a_part_does_not_count_if_the_tree_changed_meanwhile(checkout, monkeypatch):
    *_, last = GATE
    monkeypatch.setenv("EDITS", last)
    with pytest.raises(SystemExit, match="do not count"):
        runner.run_parts(runner.RELEASE, [])
    take_runs()
    monkeypatch.delenv("EDITS")
    Path("edited").unlink()
    runner.run_parts(runner.RELEASE, [])
    assert list(take_runs()) == [last]


def test_a_missing_program_fails_at_the_start():
    command = [sys.executable, "-m", "tests.runner", "check", "test-release"]
    done = subprocess.run(
        command, cwd=RUN.parent, env={"PATH": ""}, capture_output=True, check=False
    )
    assert done.returncode == 1
    assert b"  gcc: apt-get install gcc\n" in done.stderr
    assert b"  python3.14: micromamba create -p DIR -c conda-forge python=3.14;" in done.stderr


@pytest.mark.parametrize("command", ["test-long", "test-release"])
@pytest.mark.parametrize("words", [["bakups"], ["speed", "-k"]])
def test_an_unknown_part_is_refused(command, words):
    done = subprocess.run([RUN, command, *words], capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert f"unknown part: {words[-1]}; --list" in done.stderr


def test_a_path_goes_to_pytest():
    path = Path(__file__).resolve().relative_to(RUN.parent)
    listed = subprocess.check_output([RUN, "test-long", path, "--collect-only", "-q"], text=True)
    assert f"{path}::test_a_path_goes_to_pytest" in listed


def test_localjuju_does_not_pass_for_a_controller(tmp_path):
    (tmp_path / "localjuju").touch(0o755)
    (tmp_path / "juju").symlink_to("localjuju")
    environment = {"PATH": f"{tmp_path}:{os.defpath}"}
    done = subprocess.run([RUN, "test-juju"], env=environment, capture_output=True, check=False)
    assert done.returncode == 1
    assert b"is localjuju, not a controller" in done.stderr
