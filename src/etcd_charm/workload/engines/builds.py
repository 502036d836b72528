"""The builds of one engine on a machine: a directory for each, and three links.

`current` is the build that is known to work, and the one that systemd starts at boot. `staged` is the one
that the charm or a resource asks for. It becomes `current` only after it has passed its checks. `previous`
is the one that it replaced, kept for a rollback that needs no installation.
"""

import json
import os
import re
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

from etcd_charm.cluster.members.refresh import AUTO
from etcd_charm.workload.machine import host

CURRENT: Final = "current"
STAGED: Final = "staged"
PREVIOUS: Final = "previous"
COMPLETE_MARK: Final = "complete"
"""Written last: a directory without it is a half-made one and is made again."""
CONTENTS: Final = "contents.json"
"""The size of each file of a build, by its relative path."""
SYNC_TIMEOUT_S: Final = 900.0
"""It takes along whatever else waits for that disk."""


def is_complete(target: Path) -> bool:
    """Whether the directory of a build is whole. A loss of power may have left an empty mark."""
    mark = target / COMPLETE_MARK
    return mark.is_file() and mark.stat().st_size > 0


def is_intact(target: Path) -> bool:
    """Whether a build still has every file that was installed. Those of earlier charms cannot tell."""
    with suppress(OSError, ValueError):
        sizes: dict[str, int] = json.loads((target / CONTENTS).read_bytes())
        has_all = all(os.lstat(f"{target}/{name}").st_size == size for name, size in sizes.items())
        return has_all and bool(read_version(target))
    return False


def mark_complete(target: Path, version: str) -> None:
    """Say that the directory of a build is whole, once all of it is on the disk."""
    files = (path for path in target.rglob("*") if path.is_symlink() or path.is_file())
    sizes = {
        str(path.relative_to(target)): path.lstat().st_size
        for path in files
        if path.suffix != ".pyc"
    }
    for name in (CONTENTS, COMPLETE_MARK):
        sizes.pop(name, None)
    host.write_file(target / CONTENTS, json.dumps(sizes), mode=0o644)
    host.run_program(["sync", "-f", str(target)], timeout_s=SYNC_TIMEOUT_S)
    host.write_file(target / COMPLETE_MARK, json.dumps({"version": version}) + "\n", mode=0o644)


def read_version(target: Path) -> str:
    """Return the version of a build; empty if it is not whole."""
    if not is_complete(target):
        return ""
    return str(json.loads((target / COMPLETE_MARK).read_text())["version"])


def _rank(target: Path) -> tuple[list[int], int]:
    release = read_version(target).partition("+")[0]
    installed_ns = (target / COMPLETE_MARK).stat().st_mtime_ns
    return [int(number) for number in re.findall(r"\d+", release)], installed_ns


class Builds:
    """The directory that holds the builds."""

    def __init__(self, root: Path) -> None:
        self._root = root

    @property
    def current(self) -> Path:
        """The directory of the current build."""
        return (self._root / CURRENT).resolve()

    @property
    def staged(self) -> Path:
        """The directory of the staged build, or of the current one if there is none."""
        link = self._root / STAGED
        return link.resolve() if is_complete(link) else self.current

    @property
    def is_rollback(self) -> bool:
        """Whether the staged build has a lower version than the current one, or the same and is older.

        The option `compiled-engine` changes between two builds of the same sources. Neither is older.
        """
        is_same = self.staged.name.removesuffix(AUTO) == self.current.name.removesuffix(AUTO)
        return (
            not is_same and is_complete(self.current) and _rank(self.staged) < _rank(self.current)
        )

    def stage(self, target: Path) -> None:
        """Make a build the next one, and delete those that nothing needs any more.

        A process needs its own build to the end, for modules that it loads late.
        """
        host.restore_owner(self._root, "root", enters=lambda name: name != "__pycache__")
        self._link(STAGED, target)
        if not is_complete(self.current):
            self.activate()
        needed = (self.current, self.staged, (self._root / PREVIOUS).resolve())
        for mark in list(self._root.glob(f"*/{COMPLETE_MARK}")):
            build = mark.parent
            if build.resolve() not in needed and not host.runs_from(build):
                shutil.rmtree(build)

    def unstage(self) -> None:
        """Stay with the current build."""
        (self._root / STAGED).unlink(missing_ok=True)

    def activate(self) -> None:
        """Make the staged build the current one."""
        if is_complete(self.current) and self.current != self.staged:
            self._link(PREVIOUS, self.current)
        self._link(CURRENT, self.staged)

    def _link(self, name: str, target: Path) -> None:
        link, fresh = self._root / name, self._root / f".{name}"
        if link.is_symlink() and link.resolve() == target.resolve():
            return
        fresh.unlink(missing_ok=True)
        fresh.symlink_to(target.name)
        fresh.replace(link)
        host.sync_path(self._root)
