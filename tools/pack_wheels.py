"""Wheels for packing: read a lock, fetch for another Python and machine, unpack by hand.

pip evaluates a lock's markers for the Python that runs it, not for the one it fetches for, so the
markers are evaluated here. Everything fetched is kept below `.cache/pack`, by minor version, machine
and pin: packing again needs no network.
"""

import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from threading import Lock

from pack_release import RELEASE, stamp_release
from pip._vendor.packaging.markers import Marker
from pip._vendor.packaging.utils import parse_wheel_filename

MINORS = ("3.10", "3.11", "3.12", "3.13", "3.14")
MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}
GLIBC_TAGS = (
    "manylinux2014",
    "manylinux_2_17",
    "manylinux_2_26",
    "manylinux_2_28",
    "manylinux_2_34",
)
"""Ubuntu 22.04 has glibc 2.35, so everything up to 2.34 runs on every supported base."""
EPOCH = "315532800"
"""1980-01-01, the earliest time that a zip file can hold: packs are reproducible."""


@dataclass(frozen=True)
class Pin:
    """One line of a lock: a distribution, its version and the hashes of its files."""

    name: str
    requirement: str
    marker: str
    hashes: tuple[str, ...]

    def is_for(self, minor: str) -> bool:
        """Whether the marker selects this pin for CPython of that minor version on Linux."""
        if not self.marker:
            return True
        environment = {
            "python_version": minor,
            "python_full_version": f"{minor}.0",
            "implementation_name": "cpython",
            "platform_python_implementation": "CPython",
            "sys_platform": "linux",
            "platform_system": "Linux",
            "os_name": "posix",
        }
        return bool(Marker(self.marker).evaluate(environment))

    @property
    def key(self) -> str:
        """Another one for other files."""
        return hashlib.sha256(self.format().encode()).hexdigest()[:16]

    def format(self) -> str:
        """Return the pin as pip reads it with `--require-hashes`."""
        return " ".join([self.requirement, *(f"--hash={value}" for value in self.hashes)])


def read_lock(path: Path) -> list[Pin]:
    """Return the pins of a hash lock."""
    text = path.read_text().replace("\\\n", " ")
    pins = []
    for raw in text.splitlines():
        line = raw.partition(" #")[0].strip()
        if not line or line.startswith(("#", "-")):
            continue
        requirement, _, rest = line.partition("--hash=")
        requirement, _, marker = requirement.strip().partition(";")
        hashes = tuple(re.findall(r"sha256:[0-9a-f]{64}", f"--hash={rest}"))
        name = requirement.partition("==")[0].strip().lower()
        pins.append(Pin(name, requirement.strip(), marker.strip(), hashes))
    return pins


def run_pip(*arguments: str) -> None:
    """Run pip of the Python that runs this program; stop with its last lines if it fails."""
    command = [sys.executable, "-m", "pip", "--disable-pip-version-check", *arguments]
    done = subprocess.run(
        command,
        check=False,
        capture_output=True,
        text=True,
        env={**os.environ, "SOURCE_DATE_EPOCH": EPOCH, "PIP_ROOT_USER_ACTION": "ignore"},
        umask=0o022,  # a wheel holds the modes of its files
    )
    if done.returncode != 0:
        lines = (done.stderr or done.stdout).strip().splitlines()
        sys.exit("\n".join(["pip failed:", *lines[-12:]]))


def _download(pins: list[Pin], minor: str, arch: str, directory: Path) -> dict[str, Path]:
    """Return, by the name of its distribution, the folder in which each wheel lies alone."""
    lock = directory / "lock.txt"
    lock.write_text("".join(f"{pin.format()}\n" for pin in pins))
    platforms = [f"--platform={tag}_{MACHINES[arch]}" for tag in GLIBC_TAGS]
    run_pip(
        "download", "--quiet", "--no-deps", "--only-binary=:all:", "--require-hashes",
        f"--python-version={minor}", "--implementation=cp", *platforms, *_find_links(lock),
        f"--dest={directory}", f"--requirement={lock}",
    )  # fmt: skip
    folders = {}
    for wheel in list(directory.glob("*.whl")):
        name = parse_wheel_filename(wheel.name)[0]
        folders[name] = directory / name
        folders[name].mkdir()
        wheel.rename(folders[name] / wheel.name)
    return folders


def _find_links(lock: Path) -> list[str]:
    """Return what spares pip the lists of all files that a project ever had: they cost it seconds.

    Nothing where uv gets no answer: an index may be known to pip's settings only.
    """
    listed = lock.with_name("pylock.toml")
    command = [
        sys.executable, "-m", "uv", "pip", "compile", "--quiet", "--no-deps", "--universal",
        f"--python={sys.executable}", f"--python-version={MINORS[0]}", "--no-python-downloads",
        "--format=pylock.toml", f"--output-file={listed}", str(lock),
    ]  # fmt: skip
    if subprocess.run(command, check=False, capture_output=True).returncode != 0:
        return []
    found = re.findall(r'url = "([^"]+\.whl)".*?sha256 = "([0-9a-f]{64})"', listed.read_text())
    page = lock.with_name("links.html")
    page.write_text(
        "".join(f'<a href="{url}#sha256={digest}">wheel</a>\n' for url, digest in found)
    )
    return ["--no-index", f"--find-links={page}"]


class WheelCache:
    """Wheels on disk, by what they were fetched for."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._turns = {minor: Lock() for minor in MINORS}
        """Charms that are packed in parallel need the same wheels."""

    def fetch(self, pins: Iterable[Pin], minor: str, arch: str) -> list[Path]:
        """Return wheels of all pins that hold for a minor version and machine."""
        folder = self._directory / f"{minor}-{arch}"
        places = {pin: folder / f"{pin.name}-{pin.key}" for pin in pins if pin.is_for(minor)}
        with self._turns[minor]:
            missing = [pin for pin, place in places.items() if not place.is_dir()]
            if missing:
                folder.mkdir(parents=True, exist_ok=True)
                with tempfile.TemporaryDirectory(dir=folder) as directory:
                    fetched = _download(missing, minor, arch, Path(directory))
                    for pin in missing:
                        fetched[pin.name].rename(places[pin])
        wheels = [wheel for place in places.values() for wheel in place.glob("*.whl")]
        return sorted(wheels, key=lambda wheel: wheel.name)

    def build_from_source(self, pin: Pin) -> list[Path]:
        """Return the wheel of a distribution that is published as source only."""
        target = self._directory / f"built-{pin.name}-{pin.key}"
        if not target.is_dir():
            target.parent.mkdir(parents=True, exist_ok=True)
            with tempfile.TemporaryDirectory(dir=target.parent) as directory:
                wheels = Path(directory) / "wheels"
                lock = Path(directory) / "lock.txt"
                lock.write_text(pin.format() + "\n")
                run_pip(
                    "wheel", "--quiet", "--no-deps", "--no-build-isolation",
                    f"--no-binary={pin.name}", "--require-hashes",
                    f"--wheel-dir={wheels}", f"--requirement={lock}",
                )  # fmt: skip
                wheels.rename(target)
        return sorted(target.glob("*.whl"))

    def build_project(self, root: Path, packages: Iterable[str]) -> Path:
        """Return the project's own wheel, built from a copy so that no build files stay behind."""
        sources = [root / "pyproject.toml", root / "LICENSE", root / "README.md"]
        for package in packages:
            files = (root / "src" / package).rglob("*")
            sources += [
                path for path in files if path.is_file() and path.suffix in PACKED_SUFFIXES
            ]
        digest = hashlib.sha256(stamp_release().encode())
        for path in sorted(sources):
            digest.update(f"{path.relative_to(root)}\n".encode() + path.read_bytes())
        target = self._directory / f"project-{digest.hexdigest()[:16]}"
        if not target.is_dir():
            target.parent.mkdir(parents=True, exist_ok=True)
            with tempfile.TemporaryDirectory(dir=target.parent) as directory:
                copy = Path(directory) / "source"
                for path in sources:
                    place = copy / path.relative_to(root)
                    place.parent.mkdir(parents=True, exist_ok=True)
                    shutil.copyfile(path, place)
                    place.chmod(0o644)
                (copy / RELEASE).parent.mkdir(exist_ok=True)  # each wheel reads its version there
                (copy / RELEASE).write_text(stamp_release())
                (copy / RELEASE).chmod(0o644)
                wheels = Path(directory) / "wheels"
                run_pip(
                    "wheel", "--quiet", "--no-deps", "--no-build-isolation",
                    f"--wheel-dir={wheels}", str(copy),
                )  # fmt: skip
                wheels.rename(target)
        return next(target.glob("*.whl"))


PACKED_SUFFIXES = (".py", ".typed", ".html", ".js", ".css", ".pl")
DROPPED_PARTS = ("tests", "test", "testing", "__pycache__", "contrib")
DROPPED_FILES = ("RECORD", "WHEEL", "INSTALLER", "direct_url.json", "pbr.json")
DROPPED_SUFFIXES = (".pyc", ".pyi", ".pyx", ".pxd", ".c", ".h")


def unpack_wheel(wheel: Path, target: Path) -> None:
    """Unpack what a charm needs of a wheel: no tests, no headers, no installer's records."""
    with zipfile.ZipFile(wheel) as archive:
        for info in archive.infolist():
            path = Path(info.filename)
            if info.is_dir() or path.suffix in DROPPED_SUFFIXES:
                continue
            if path.name in DROPPED_FILES or any(
                part in DROPPED_PARTS for part in path.parts[:-1]
            ):
                continue
            if path.parts[0].endswith(".data"):
                if path.parts[1] not in ("purelib", "platlib"):
                    continue
                path = Path(*path.parts[2:])
            place = target / path
            place.parent.mkdir(parents=True, exist_ok=True)
            place.write_bytes(archive.read(info))
