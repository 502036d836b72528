"""Installing the engine: offline, next to the build that runs.

The daemon must never run from the charm directory: a charm refresh would change code under a
running member. Each set of wheels gets a directory and a virtual environment of its own. No pip
and no network: a wheel is a zip file, and a pure or prebuilt one needs only to be unpacked.
"""

import contextlib
import hashlib
import platform
import re
import shutil
import sys
import tarfile
import time
import zipfile
from collections.abc import Callable, Iterator
from configparser import ConfigParser
from configparser import Error as ConfigParserError
from pathlib import Path
from typing import Final

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.members.refresh import AUTO, FROM_BUNDLE, FROM_CHARM
from etcd_charm.workload.backups.damage import demand_whole
from etcd_charm.workload.engines.builds import (
    Builds,
    is_complete,
    is_intact,
    mark_complete,
    read_version,
)
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import Paths

COMMANDS: Final = ("raftkvd", "raftkvctl")
REFUSAL_HOLDS_S: Final = 600
"""To try a bundle takes seconds of each hook. The cause may be the machine's, and pass."""
_COMMIT: Final = re.compile(r'^COMMIT: Final = "(.+)"$', re.MULTILINE)
_DIGEST_CHARS: Final = 12
_NAME_PARTS: Final = 5
"""Of a wheel's name, at least: distribution, version and three tags."""
_LATE_IMPORTS: Final = {"pyyaml": "yaml", "cryptography": "cryptography.x509", "crc32c": "crc32c"}
"""What an engine loads only after it has said its version: modules by their distributions."""
REMEDY: Final = "attach it again, or an empty file for the engine in the charm"


def name_own_build(paths: Paths) -> str:
    """Return the name of the charm's interpreted build."""
    return f"{FROM_CHARM}{_hash_names(paths.wheelhouse)}"


def install_interpreted(paths: Paths) -> Path:
    """Install the charm's interpreted build, without staging it, and return its folder."""
    target = paths.engines / name_own_build(paths)
    if not is_installed(target):
        install_wheelhouse(paths.wheelhouse, target)
    return target


def install_engine(
    paths: Paths, bundle: Path | None, from_charm: Callable[[Paths], Path] = install_interpreted
) -> str:
    """Install and stage the engine from the attached bundle, else from the charm; return its version.

    A placeholder (an empty resource) counts as not attached. Costs nothing when it is installed.

    Raises:
        NeedsOperator: it cannot be installed; the present one stays.
    """
    if bundle is not None and bundle.is_file() and bundle.stat().st_size > 0:
        target = paths.engines / f"{FROM_BUNDLE}{_hash_file(bundle)}"
        if not is_installed(target):
            _install_unless_refused(bundle, target, paths.var / "engine-refused")
    else:
        target = from_charm(paths)
    Builds(paths.engines).stage(target)
    for command in COMMANDS:
        link = paths.commands / command
        if not link.is_symlink() and not link.exists():
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(paths.engine / "bin" / command)
    return read_version(target)


def install_own_build(paths: Paths) -> Path:
    """Return the folder of an engine that came with this charm, installed but not staged."""
    current = Builds(paths.engines).current
    if current.name == name_own_build(paths) + AUTO and is_installed(current):
        return current
    return install_interpreted(paths)


def is_installed(target: Path) -> bool:
    """An upgrade of the distribution brings another Python, which finds no packages of the former."""
    return is_intact(target) and find_packages(target).is_dir()


def find_packages(target: Path) -> Path:
    return target / f"lib/python3.{sys.version_info[1]}/site-packages"


def _install_unless_refused(bundle: Path, target: Path, note: Path) -> None:
    """Install a bundle, or repeat what was said of it a short while ago."""
    with contextlib.suppress(OSError):
        name, _, reason = note.read_text().partition("\n")
        if name == target.name and abs(time.time() - note.stat().st_mtime) < REFUSAL_HOLDS_S:
            raise NeedsOperator(Code.ENGINE_UNUSABLE, reason)
    note.unlink(missing_ok=True)
    try:
        _install_bundle(bundle, target)
    except NeedsOperator as need:
        with contextlib.suppress(OSError):
            host.write_file(note, f"{target.name}\n{need}", mode=0o644)
        raise


def _install_bundle(bundle: Path, target: Path) -> None:
    """Install what an operator has attached, if it runs at all."""
    unpacked = target.with_name(f".{target.name}")
    try:
        with demand_whole("the resource raftkv", REMEDY):
            _unpack_bundle(bundle, unpacked)
            version = make_environment(unpacked, target)
        _try_engine(target)
        mark_complete(target, version)
    except (host.ProgramFailed, ConfigParserError) as error:
        reason = str(error).partition("\n")[0].replace(f"{target}/bin/", "")
        raise NeedsOperator(
            Code.ENGINE_UNUSABLE, f"the resource raftkv does not run ({reason}): {REMEDY}"
        ) from error
    finally:
        shutil.rmtree(unpacked, ignore_errors=True)
        if not is_complete(target):
            shutil.rmtree(target, ignore_errors=True)


def _try_engine(target: Path) -> None:
    """Have an engine load all that a member needs.

    Raises:
        host.ProgramFailed: with its last line.
    """
    host.run_program([str(target / "bin/raftkvd"), "--version"])
    for metadata in target.glob("lib/python3.*/site-packages/raftkv-*.dist-info/METADATA"):
        text = metadata.read_text(errors="replace").lower()
        required = re.findall(r"^requires-dist: *([\w.-]+)", text, re.MULTILINE)
        code = "\n".join(
            f"import {_LATE_IMPORTS[name]}" for name in required if name in _LATE_IMPORTS
        )
        host.run_program([str(target / "bin/python"), "-I", "-c", code])


def install_wheelhouse(wheelhouse: Path, target: Path, compiled: Path | None = None) -> None:
    with reporting_failure():
        mark_complete(target, make_environment(wheelhouse, target, compiled))


@contextlib.contextmanager
def reporting_failure() -> Iterator[None]:
    """Raise `NeedsOperator` if a program fails while the block installs the charm's wheels."""
    try:
        yield
    except host.ProgramFailed as error:  # a full disk, for instance
        raise NeedsOperator(
            Code.ENGINE_UNUSABLE, f"the engine cannot be installed: {error}"
        ) from error


def _hash_file(path: Path) -> str:
    digest = hashlib.sha256()
    with path.open("rb") as stream:
        for chunk in iter(lambda: stream.read(1 << 20), b""):
            digest.update(chunk)
    return digest.hexdigest()[:_DIGEST_CHARS]


def _hash_names(wheelhouse: Path) -> str:
    """Identify a wheelhouse by what it holds: all units come to the same name.

    The packer leaves a digest next to the wheels: hashing 30 MB in every hook would cost 50 ms.
    """
    digest = hashlib.sha256()
    packed = wheelhouse / "digest"
    if packed.is_file():
        digest.update(packed.read_bytes())
        return digest.hexdigest()[:_DIGEST_CHARS]
    for wheel in sorted(wheelhouse.glob("*.whl")):
        digest.update(f"{wheel.name} {_hash_file(wheel)}\n".encode())
    return digest.hexdigest()[:_DIGEST_CHARS]


def _unpack_bundle(bundle: Path, target: Path) -> None:
    """Unpack the wheels of a bundle, and only those, whatever names the archive uses."""
    shutil.rmtree(target, ignore_errors=True)
    target.mkdir(parents=True)
    with tarfile.open(bundle) as archive:
        for member in archive:
            name = Path(member.name).name
            source = archive.extractfile(member) if member.isfile() else None
            # The tar of macOS adds a hidden file for each one.
            if source is None or not name.endswith(".whl") or name.startswith("."):
                continue
            with (target / name).open("wb") as stream:
                shutil.copyfileobj(source, stream)


def make_environment(wheelhouse: Path, target: Path, compiled: Path | None = None) -> str:
    """Install the wheels that fit, with ``compiled`` in place of the engine's; return its version.

    A member may be running from a damaged build, and loads modules late. So its sound files stay.
    """
    names = choose_wheels(sorted(path.name for path in wheelhouse.glob("*.whl")))
    wheels = {name.split("-")[0]: wheelhouse / name for name in names}
    if compiled:
        wheels["raftkv"] = compiled
    packages = find_packages(target)
    if not packages.is_dir() or target.resolve() != Builds(target.parent).current:
        shutil.rmtree(target, ignore_errors=True)
    target.parent.mkdir(parents=True, exist_ok=True)
    interpreter = _find_interpreter()
    host.run_program([interpreter, "-m", "venv", "--without-pip", str(target)])
    for wheel in wheels.values():
        with zipfile.ZipFile(wheel) as archive:
            _extract_missing(archive, packages)
    _write_commands(target, packages)
    host.run_program([str(target / "bin/python"), "-m", "compileall", "-q", str(packages)])
    version = wheels["raftkv"].name.split("-")[1]
    release = packages / "etcdwire/release.py"  # the first releases have none
    commit = _COMMIT.search(release.read_text()) if release.is_file() else None
    return f"{version}+{commit[1]}" if commit else version


def _extract_missing(wheel: zipfile.ZipFile, packages: Path) -> None:
    for entry in wheel.infolist():
        file = packages / entry.filename
        if not (file.is_file() and file.read_bytes() == wheel.read(entry)):
            wheel.extract(entry, packages)


def _find_interpreter() -> str:
    """Return the distribution's Python if it is the version that runs the charm."""
    distribution = Path("/usr/bin/python3")
    minor = f"python3.{sys.version_info[1]}"
    if distribution.exists() and distribution.resolve().name == minor:
        return str(distribution)
    return sys.executable


def choose_wheels(names: list[str]) -> list[str]:
    """Return the wheels that fit this interpreter and machine: one per distribution.

    Raises:
        NeedsOperator: if a wheel was renamed, or a distribution has none that fits.
    """
    chosen: dict[str, str] = {}
    for name in names:
        if len(name.split("-")) < _NAME_PARTS:
            raise NeedsOperator(
                Code.ENGINE_UNUSABLE, f"the engine has a wheel without version or tags: {name}"
            )
        distribution = name.split("-")[0].lower()
        if fits(name):
            chosen[distribution] = name
    missing = {name.split("-")[0].lower() for name in names} - set(chosen)
    if missing or not any(name.startswith("raftkv-") for name in chosen.values()):
        wanted = ", ".join(sorted(missing)) or "raftkv"
        machine = f"Python 3.{sys.version_info[1]} on {platform.machine()}"
        reason = f"the engine has no wheels of {wanted} for {machine}"
        remedy = "attach a bundle that fits as the resource raftkv, or an empty file to remove one"
        raise NeedsOperator(Code.ENGINE_UNUSABLE, f"{reason}: {remedy}")
    return sorted(chosen.values())


def fits(wheel: str) -> bool:
    """Whether a wheel's tags (PEP 425: python, abi, platform) fit this interpreter."""
    python, abi, system = wheel.removesuffix(".whl").split("-")[-3:]
    minor = sys.version_info[1]
    pythons = python.split(".")
    if system == "any":
        return "py3" in pythons
    if not any(
        "linux" in part and part.endswith(platform.machine()) for part in system.split(".")
    ):
        return False
    if f"cp3{minor}" in pythons:
        return abi in (f"cp3{minor}", "abi3", "none")
    stable = [int(part[3:]) for part in pythons if part.startswith("cp3") and part[3:].isdigit()]
    return abi == "abi3" and any(least <= minor for least in stable)


def _write_commands(target: Path, packages: Path) -> None:
    """Write the console scripts, which only an installer such as pip would have made."""
    for entry_points in packages.glob("*.dist-info/entry_points.txt"):
        parser = ConfigParser()
        parser.read(entry_points)
        if not parser.has_section("console_scripts"):
            continue
        for command, place in parser.items("console_scripts"):
            if command not in COMMANDS:
                continue
            module, _, function = place.partition(":")
            script = (
                f"#!{target}/bin/python -I\nimport sys\n\nfrom {module} import {function}\n\n"
                f"sys.exit({function}())\n"
            )
            host.write_file(target / "bin" / command, script, mode=0o755)
