"""How many processes carry client connections."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftkv.server.settings.flag_values import ConfigError
from raftkv.server.settings.workers_count import count_cores, read_workers_count


@pytest.fixture(autouse=True)
def _no_given_count(monkeypatch):
    monkeypatch.delenv("PYTHON_CPU_COUNT")


@pytest.mark.parametrize(
    ("text", "cores", "count"),
    [("auto", 1, 0), ("auto", 2, 0), ("auto", 3, 1), ("auto", 4, 2), ("auto", 32, 4), ("7", 2, 7)],
)
def test_count(text: str, cores: int, count: int) -> None:
    assert read_workers_count(text, cores) == count


@pytest.mark.parametrize("text", ["-1", "65", "many", "", "1.5"])
def test_what_is_no_count_is_refused(text: str) -> None:
    with pytest.raises(ConfigError, match=f"--workers {text!r}: give auto, or a number"):
        read_workers_count(text, 8)


def test_a_container_has_the_cores_that_it_is_allowed(tmp_path: Path) -> None:
    quota = tmp_path / "cpu.max"
    quota.write_text("100000 100000\n")
    assert count_cores(quota) == 1
    quota.write_text("max 100000\n")
    assert count_cores(quota) == count_cores(tmp_path / "none")


def test_python_cpu_count_overrides_the_cores(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHON_CPU_COUNT", "default")
    detected = count_cores()
    monkeypatch.setenv("PYTHON_CPU_COUNT", str(detected + 5))
    assert count_cores() == detected + 5


@pytest.mark.parametrize(
    ("group", "files", "cores"),
    [
        ("0::/a/b", {"a/b/cpu.max": "350 100"}, 3),
        ("0::/a/b", {"a/b/cpu.max": "max 100", "a/cpu.max": "50 100"}, 1),
        ("1:cpu,cpuacct:/a", {"cpu/cpu.cfs_quota_us": "200", "cpu/cpu.cfs_period_us": "100"}, 2),
        ("1:cpu:/", {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100"}, 16),
    ],
)
def test_quotas_of_nested_groups_and_of_version_1(tmp_path, monkeypatch, group, files, cores):
    monkeypatch.setattr("os.sched_getaffinity", lambda _: range(16))
    for name, text in {**files, "groups": group}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert count_cores(tmp_path / "cpu.max", tmp_path / "groups") == cores
