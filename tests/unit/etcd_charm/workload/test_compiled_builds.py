"""Which of the charm's wheels a machine installs. The interpreted one is version 1, the compiled one 2."""

import os
import platform
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

from etcd_charm.workload.engines import compiled, install
from etcd_charm.workload.engines.builds import Builds, read_version
from etcd_charm.workload.engines.interface import Supplies
from etcd_charm.workload.engines.raftkv import RaftkvEngine
from etcd_charm.workload.machine.paths import Paths
from tests.unit.etcd_charm.workload.test_workload_files import write_wheel

PYTHON = f"cp3{sys.version_info[1]}"
FITTING = f"{PYTHON}-{PYTHON}-manylinux_2_17_{platform.machine()}"
TOO_NEW = FITTING.replace("2_17", "2_100")


def write_compiled(wheelhouse: Path, version: str, tag: str = FITTING) -> None:
    (wheelhouse / "compiled").mkdir(exist_ok=True)
    wheel = write_wheel(wheelhouse / "compiled", version)
    with zipfile.ZipFile(wheel, "a") as archive:
        archive.writestr("raftkv__mypyc.so", "")
    wheel.rename(wheel.with_name(f"raftkv-{version}-{tag}.whl"))


@pytest.fixture
def paths(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    paths = Paths(charm=tmp_path / "charm", root=tmp_path)
    paths.wheelhouse.mkdir(parents=True)
    write_wheel(paths.wheelhouse, "1")
    return paths


def stage(paths, failure=""):
    Builds(paths.engines).stage(compiled.install_fastest(paths, lambda _: failure))
    return read_version(Builds(paths.engines).staged)


@pytest.mark.parametrize(
    ("tag", "version"),
    [
        (FITTING, "2"),
        (TOO_NEW, "1"),
        (FITTING.replace(PYTHON, "cp39"), "1"),
        (FITTING.replace(platform.machine(), "s390x"), "1"),
    ],
)
def test_a_compiled_wheel_must_fit(paths, tag, version):
    write_compiled(paths.wheelhouse, "2", tag)
    assert stage(paths) == version
    assert install.install_own_build(paths) == paths.engine.resolve()


def test_a_first_build_that_does_not_serve_is_replaced(paths, caplog):
    write_compiled(paths.wheelhouse, "2")
    assert RaftkvEngine(paths).install(Supplies("etcd", {})) == "1"
    assert "the compiled engine has failed (pre-flight test: it does not start" in caplog.text
    assert list(paths.engines.rglob("*.so")) == []


@pytest.mark.parametrize(("first", "later", "version"), [("", "fails", "2"), ("fails", "", "1")])
def test_a_repair_keeps_the_choice(paths, first, later, version):
    write_compiled(paths.wheelhouse, "2")
    stage(paths, first)
    lost = install.find_packages(paths.engine) / "raftkv/__main__.py"
    lost.unlink()
    assert stage(paths, later) == version
    assert lost.exists()


@pytest.mark.parametrize(
    ("first", "tag", "later", "version"),
    [("fails", FITTING, "", "2"), ("", FITTING, "fails", "1"), ("", TOO_NEW, "", "1")],
)
def test_another_python_chooses_again(paths, first, tag, later, version):
    write_compiled(paths.wheelhouse, "2")
    stage(paths, first)
    install.find_packages(paths.engine).parent.rename(paths.engine / "lib/python3.9")
    next(paths.wheelhouse.glob("compiled/*")).unlink()
    write_compiled(paths.wheelhouse, "2", tag)
    stage(paths, later)
    assert read_version(paths.engine) == version
    assert list(paths.engines.glob(".*")) == []


def test_an_attached_compiled_bundle_ignores_the_option_and_never_falls_back(paths, tmp_path):
    stage(paths)
    write_compiled(tmp_path, "3", FITTING.replace("manylinux_2_17", "linux"))
    with tarfile.open(tmp_path / "bundle", "w:gz") as bundle:
        bundle.add(tmp_path / "compiled", "wheels")
    supplies = Supplies("etcd", {"raftkv": tmp_path / "bundle"}, allows_compiled=False)
    assert RaftkvEngine(paths).install(supplies) == "3"
    assert not compiled.can_fall_back(Builds(paths.engines))
