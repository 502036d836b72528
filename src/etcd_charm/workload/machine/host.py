"""Packages, services and mounts of the machine. The only module that imports charmhelpers.

charmhelpers decides by platform at import and refuses Debian; it first asks
`platform.linux_distribution`, which Python lost in 3.8, and takes the answer `debian` for Ubuntu.
It also imports `distutils.version`, lost in 3.12, and reads `/etc/lsb-release`, which Debian does
not have. All three are provided here, so that nothing else has to pretend. Its calls are untyped;
the functions below are the typed face.
"""

import contextlib
import errno
import grp
import importlib
import json
import os
import platform
import pwd
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import types
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from etcd_charm.cluster.disk import DISK_FULL_INODES, Disk

PROGRAM_TIMEOUT_S = 120.0
"""No program of the distribution that is called here takes longer unless it hangs."""
DIES_WITH_HOOK = ("setpriv", "--pdeathsig=KILL", "--")
"""Goes before a program that runs for long: `juju cancel-task` kills only the action's own process."""

PROXY_VARIABLES = tuple(
    spelling
    for name in ("http_proxy", "https_proxy", "all_proxy", "no_proxy")
    for spelling in (name, name.upper())
)
"""How a machine names its proxy, which etcd would use among members too."""


_REPLACED_CODE = re.compile(r" r-xp .* /(usr|lib)\S* \(deleted\)$")


class ProgramFailed(Exception):  # noqa: N818 - a fact, and the message is the program's own
    """A program ended with an error. Its output never holds secrets: none are passed to it."""


class _LooseVersion:
    """Stands in for distutils' class of that name, of which charmhelpers uses the order only."""

    def __init__(self, text: str) -> None:
        self.version = tuple(int(part) for part in text.split(".") if part.isdigit())

    def __lt__(self, other: object) -> bool:
        return self.version < _LooseVersion(str(other)).version

    def __ge__(self, other: object) -> bool:
        return not self < other

    def __str__(self) -> str:
        return ".".join(map(str, self.version))


def _provide_missing_modules() -> None:
    if not hasattr(platform, "linux_distribution") and Path("/etc/debian_version").exists():
        answer = ("debian", "", "")
        setattr(platform, "linux_distribution", lambda: answer)  # noqa: B010 - it does not exist
    if sys.version_info >= (3, 12) and "distutils" not in sys.modules:
        package = types.ModuleType("distutils")
        version = types.ModuleType("distutils.version")
        version.LooseVersion = _LooseVersion  # type: ignore[attr-defined]
        package.version = version  # type: ignore[attr-defined]
        sys.modules["distutils"] = package
        sys.modules["distutils.version"] = version


def _load_charmhelpers(name: str) -> Any:
    _provide_missing_modules()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        module: Any = importlib.import_module(f"charmhelpers.{name}")
    if hasattr(module, "lsb_release") and not Path("/etc/lsb-release").exists():
        module.lsb_release = _read_release
    return module


def _read_release() -> Mapping[str, str]:
    release = platform.freedesktop_os_release()
    names = {"ID": "ID", "RELEASE": "VERSION_ID", "CODENAME": "VERSION_CODENAME"}
    return {f"DISTRIB_{name}": release.get(key, "") for name, key in names.items()}


def ensure_system_user(name: str, home: Path) -> None:
    """Create a system user without a login, and its group, if absent.

    Every hook asks; importing charmhelpers, which draws in setuptools, costs a quarter of a hook.
    """
    if has_account(name):
        return
    core = _load_charmhelpers("core.host")
    if not core.group_exists(name):
        core.add_group(name, system_group=True)
    if not core.user_exists(name):
        core.adduser(  # noqa: S604 - `shell` names a login shell here
            name,
            shell="/usr/sbin/nologin",
            system_user=True,
            primary_group=name,
            home_dir=str(home),
        )


def user_exists(name: str) -> bool:
    """Whether the machine has this user."""
    try:
        pwd.getpwnam(name)
    except KeyError:
        return False
    return True


def has_account(name: str) -> bool:
    """Whether the machine has both a user and a group of this name."""
    try:
        grp.getgrnam(name)
    except KeyError:
        return False
    return user_exists(name)


def stop_service(name: str) -> bool:
    """Stop a service and wait for it; return whether systemd agreed."""
    return bool(_load_charmhelpers("core.host").service_stop(name))


def enable_service(name: str) -> None:
    """Start the service at boot from now on."""
    run_program(["systemctl", "--quiet", "enable", name])


def disable_service(name: str) -> None:
    """Do not start the service at boot any more."""
    run_program(["systemctl", "--quiet", "disable", name])


def install_packages(*names: str) -> None:
    """Install packages of the distribution that are missing."""
    _load_charmhelpers("fetch").apt_install(list(names), fatal=True)


def run_program(
    arguments: Sequence[str],
    *,
    timeout_s: float = PROGRAM_TIMEOUT_S,
    environment: Mapping[str, str] | None = None,
    includes_stderr: bool = False,
    umask: int = -1,
) -> str:
    """Run a program, with variables in addition to those of the hook, and return what it printed.

    With ``includes_stderr`` its warnings come first.

    Raises:
        ProgramFailed: with the last of its errors.
    """
    try:
        done = subprocess.run(
            [*(DIES_WITH_HOOK if timeout_s > PROGRAM_TIMEOUT_S else ()), *arguments],
            check=False,
            capture_output=True,
            text=True,
            timeout=timeout_s,
            env={**os.environ, **environment} if environment else None,
            umask=umask,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ProgramFailed(f"{arguments[0]}: {error}") from error
    if done.returncode != 0:
        reason = _find_last_message(done.stderr) or _find_last_message(done.stdout)
        raise ProgramFailed(f"{arguments[0]} ended with {done.returncode}: {reason}")
    return done.stderr + done.stdout if includes_stderr else done.stdout


def _find_last_message(text: str) -> str:
    """Return the last line, with those before it that it continues: it is indented then."""
    lines = text.rstrip().splitlines()
    first = next((n for n in reversed(range(len(lines))) if not lines[n][:1].isspace()), 0)
    return " ".join(line.strip() for line in lines[first:])


def runs_from(folder: Path) -> bool:
    """Whether a process was started by the path of a program below a folder."""
    prefix = os.fsencode(f"{folder}/")
    for process in Path("/proc").iterdir():
        with contextlib.suppress(OSError):  # it has ended
            if process.name.isdigit() and (process / "cmdline").read_bytes().startswith(prefix):
                return True
    return False


def maps_replaced_code(pid: str) -> bool:
    """Whether a process runs a program or a library of the system that an update has replaced."""
    try:
        lines = Path("/proc", pid, "maps").read_text(errors="replace").splitlines()
    except OSError:  # it has ended
        return False
    return any(map(_REPLACED_CODE.search, lines))


def list_addresses() -> frozenset[str]:
    """Return this machine's addresses; none if `ip` fails."""
    try:
        interfaces = json.loads(run_program(["ip", "-json", "address", "show"]))
    except (ProgramFailed, ValueError):
        return frozenset()
    rows = (row for interface in interfaces for row in interface.get("addr_info", ()))
    return frozenset(str(row["local"]) for row in rows if "local" in row)


def quote_for_systemd(word: str) -> str:
    """Return a word as `ExecStart` wants it: no specifier, no variable, one word."""
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return '"' + escaped.replace("$", "$$") + '"'


@contextlib.contextmanager
def run_beside(
    arguments: Sequence[str],
    log: Path,
    environment: Mapping[str, str],
    stop_signal: signal.Signals = signal.SIGTERM,
    *,
    user: str | None = None,
) -> Iterator[Callable[[], bool]]:
    """Run a member while the block runs; give what says whether it still does.

    It gets none of the hook's variables: those name a proxy, and give access to Juju's secrets.
    Without root (unit tests) the user stays.
    """
    user = user if os.geteuid() == 0 else None
    with log.open("wb") as stream:
        # A change of user clears the signal for the hook's death, so `setpriv` comes after it.
        process = subprocess.Popen(
            [DIES_WITH_HOOK[0], "--no-new-privs", *DIES_WITH_HOOK[1:], *arguments],
            stdin=subprocess.DEVNULL,
            stdout=stream,
            stderr=stream,
            env={"PATH": os.defpath, "LANG": "C.UTF-8", **environment},
            cwd="/",
            user=user,
            group=user,
            extra_groups=[] if user else None,
            umask=0o077,
        )
        try:
            yield lambda: process.poll() is None
        finally:
            process.send_signal(stop_signal)
            try:
                process.wait(PROGRAM_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


def read_properties(service: str, *names: str) -> Mapping[str, str]:
    """Return properties of a systemd unit, as `systemctl show` prints them."""
    text = run_program(["systemctl", "show", f"--property={','.join(names)}", service])
    pairs = (line.partition("=") for line in text.splitlines() if "=" in line)
    return {name: value for name, _, value in pairs}


def read_disk(folder: Path) -> Disk:
    """Return how full a folder's file system is. btrfs has no fixed number of inodes."""
    if not os.path.isdir(folder):  # noqa: PTH112 - `Path.is_dir` raises on a failing disk
        return Disk()
    usage, system = shutil.disk_usage(folder), os.statvfs(folder)
    is_read_only = bool(system.f_flag & os.ST_RDONLY)
    lacks_inodes = system.f_files > 0 and system.f_favail < DISK_FULL_INODES
    return Disk(usage.total, usage.free, is_read_only=is_read_only, lacks_inodes=lacks_inodes)


def has_content(path: Path, content: str | bytes) -> bool:
    """Whether a file is there and says this."""
    data = content.encode() if isinstance(content, str) else content
    return path.is_file() and path.read_bytes() == data


def write_file(
    path: Path, content: str | bytes, *, mode: int, user: str = "root", group: str = "root"
) -> bool:
    """Write a file whole or not at all, if it differs; return whether it did.

    The mode is set before the first byte is written: a key is never readable, not even briefly.
    charmhelpers' `write_file` truncates in place, which a daemon that re-reads its files may see.
    """
    data = content.encode() if isinstance(content, str) else content
    if has_content(path, data):
        set_owner(path, mode, user, group)
        return False
    path.parent.mkdir(parents=True, exist_ok=True)
    handle, name = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    temporary = Path(name)
    try:
        set_owner(temporary, mode, user, group)
        with os.fdopen(handle, "wb") as stream:
            stream.write(data)
            stream.flush()
            os.fsync(stream.fileno())
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
    sync_path(path.parent)
    return True


def sync_path(path: Path) -> None:
    """Let the content of a file, or the names in a folder, survive a loss of power."""
    handle = os.open(path, os.O_RDONLY)
    try:
        os.fsync(handle)
    except OSError as error:
        if error.errno != errno.EINVAL:  # some network file systems sync no folders
            raise
    finally:
        os.close(handle)


def ensure_directory(path: Path, *, mode: int, user: str = "root", group: str = "root") -> None:
    """Create a directory if absent, and set its owner and mode."""
    path.mkdir(parents=True, exist_ok=True)
    set_owner(path, mode, user, group)


def restore_owner(tree: Path, user: str, enters: Callable[[str], bool] = lambda _: True) -> None:
    """Give to a user whatever has another owner in a tree. `enters` selects folders by name.

    No link is followed, even if that user's process puts one in a folder's place meanwhile.
    """
    if os.geteuid() != 0:
        return
    account = pwd.getpwnam(user)
    for _, below, files, folder in os.fwalk(tree):
        below[:] = filter(enters, list(below))
        for name in (".", *files):
            with contextlib.suppress(FileNotFoundError):
                if os.lstat(name, dir_fd=folder).st_uid != account.pw_uid:
                    os.chown(
                        name, account.pw_uid, account.pw_gid, dir_fd=folder, follow_symlinks=False
                    )


def set_owner(path: Path, mode: int, user: str, group: str) -> None:
    """Set mode and, as root, owner. Without root (unit tests) the owner stays."""
    path.chmod(mode)
    if os.geteuid() == 0:
        shutil.chown(path, user, group)
