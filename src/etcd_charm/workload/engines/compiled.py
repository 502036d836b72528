"""Choosing between the charm's compiled and interpreted wheels (ADR 19).

The build has the same name whichever wheel it holds, so units that choose differently share one rollout.
The installed files are the only record of the choice.
"""

import logging
import platform
import re
import shutil
from collections.abc import Callable
from pathlib import Path

from etcd_charm.cluster.members.refresh import AUTO
from etcd_charm.workload.engines import install
from etcd_charm.workload.engines.builds import Builds, is_complete, mark_complete
from etcd_charm.workload.machine.paths import Paths

logger = logging.getLogger(__name__)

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
    with install.reporting_failure():
        if wheel is None:
            logger.info("no compiled engine fits this machine; using the interpreted one")
        elif target.resolve() == current:
            wheel = wheel if _may_replace_current(paths, wheel, target, test) else None
        elif not is_complete(current):
            version = install.make_environment(paths.wheelhouse, target, wheel)
            if _passes(target, test):
                mark_complete(target, version)
                return target
            wheel = None
    install.install_wheelhouse(paths.wheelhouse, target, wheel)
    return target


def fall_back(paths: Paths, builds: Builds, failure: str) -> bool:
    """Give the staged build the interpreted wheel instead of the compiled one; return whether it did."""
    staged = builds.staged
    if staged == builds.current or not staged.name.endswith(AUTO) or not _is_compiled(staged):
        return False
    _log_failure(failure)
    install.install_wheelhouse(paths.wheelhouse, staged)
    return True


def _may_replace_current(paths: Paths, wheel: Path, current: Path, test: Test) -> bool:
    if install.find_packages(current).is_dir():
        return _is_compiled(current)  # it has only lost files, and a member may run from it
    copy = current.with_name(f".{current.name}")  # systemd keeps starting the current one
    try:
        install.make_environment(paths.wheelhouse, copy, wheel)
        return _passes(copy, test)
    finally:
        shutil.rmtree(copy, ignore_errors=True)


def _passes(build: Path, test: Test) -> bool:
    if failure := test(build):
        _log_failure(f"pre-flight test: {failure}")
    return not failure


def _log_failure(failure: str) -> None:
    logger.warning("the compiled engine has failed (%s); using the interpreted one", failure)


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
