"""Choosing between the charm's compiled and interpreted wheels (ADR 19).

The build has the same name whichever wheel it holds, so units that choose differently share one rollout.
The installed files are the only record of the choice.
"""

import logging
import platform
import re
import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from etcd_charm.cluster.members.refresh import AUTO
from etcd_charm.workload.engines import install
from etcd_charm.workload.engines.builds import Builds, is_complete, mark_complete
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import Paths

logger = logging.getLogger(__name__)

FAILURE: Final = "compiled-failure"
"""In a build that has fallen back: the reason."""

Test = Callable[[Path], str]
"""Returns what is wrong with a build; empty if nothing is."""


def install_fastest(paths: Paths, test: Test) -> Path:
    """Install the compiled wheel if one fits, else the interpreted one; return the build's folder.

    A build that starts without an upgrade's checks has to pass ``test``. That is a machine's first
    build, and the current one after its Python has changed.
    """
    wheels = sorted(paths.wheelhouse.glob("compiled/*.whl"))
    if not wheels:
        return install.install_interpreted(paths)
    target = paths.engines / (install.name_own_build(paths) + AUTO)
    if install.is_installed(target):
        return target
    wheel, current = next(filter(_fits, wheels), None), Builds(paths.engines).current
    failure = ""
    with install.reporting_failure():
        if wheel is None:
            logger.info("no compiled engine fits this machine; using the interpreted one")
        elif target.resolve() == current and install.find_packages(current).is_dir():
            # It has only lost files, and a member may run from it.
            wheel, failure = wheel if _is_compiled(current) else None, read_failure(current)
        elif target.resolve() == current:
            failure = _test_copy(paths, wheel, target, test)
        elif not is_complete(current):
            version = install.make_environment(paths.wheelhouse, target, wheel)
            if not (failure := _run(test, target)):
                mark_complete(target, version)
                return target
    if failure:
        fall_back(paths, target, failure)
    else:
        install.install_wheelhouse(paths.wheelhouse, target, wheel)
    return target


def can_fall_back(builds: Builds) -> bool:
    """Whether the staged build has the charm's compiled wheel, and could take the interpreted one."""
    staged = builds.staged
    return staged != builds.current and staged.name.endswith(AUTO) and _is_compiled(staged)


def fall_back(paths: Paths, build: Path, failure: str) -> None:
    """Give a build the interpreted wheel, and keep the reason with it."""
    logger.warning("the compiled engine has failed (%s); using the interpreted one", failure)
    install.install_wheelhouse(paths.wheelhouse, build)
    host.write_file(build / FAILURE, failure, mode=0o644)


def read_failure(build: Path) -> str:
    """Return why a build has fallen back to the interpreted wheel; empty if it has not."""
    with suppress(OSError):
        return "" if _is_compiled(build) else (build / FAILURE).read_text(errors="replace")
    return ""


def _test_copy(paths: Paths, wheel: Path, current: Path, test: Test) -> str:
    copy = current.with_name(f".{current.name}")  # systemd keeps starting the current one
    try:
        install.make_environment(paths.wheelhouse, copy, wheel)
        return _run(test, copy)
    finally:
        shutil.rmtree(copy, ignore_errors=True)


def _run(test: Test, build: Path) -> str:
    failure = test(build)
    return f"pre-flight test: {failure}" if failure else ""


def _is_compiled(build: Path) -> bool:
    packages = install.find_packages(build)
    return any(packages.glob("raftkv*.so")) or any(packages.glob("etcdwire/*.so"))


def _fits(wheel: Path) -> bool:
    """Whether a wheel is for this Python and architecture, and needs no newer glibc (PEP 600)."""
    needed = re.search(r"manylinux_(\d+)_(\d+)", wheel.name)
    library, version = platform.libc_ver()
    if needed is None or library != "glibc" or not install.fits(wheel.name):
        return False
    return [*map(int, needed.groups())] <= [*map(int, re.findall(r"\d+", version))]
