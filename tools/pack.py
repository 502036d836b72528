#!/usr/bin/env python3
"""Pack the charms, the engine's wheel and the engine bundle into `dist`.

A charm made here is one file for Python 3.10 to 3.14. What its dependencies have in common is
packed once: `deps/3.10+3.11+…` holds what is equal for these versions, and `dispatch` takes every
directory whose name contains the version it runs on. The engine's wheels for all versions lie in
`engine`, for installing without a network. The compiled one lies in `engine/compiled`.
"""

import argparse
import hashlib
import json
import platform
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Collection, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import yaml
from pack_archive import EXECUTABLES, write_bundle, write_charm
from pack_compiled import build_tree, has_compiler, name_tree, write_wheel
from pack_release import RELEASE, name_release, stamp_release
from pack_sbom import NAME as SBOM
from pack_sbom import make_sbom
from pack_wheels import MACHINES, MINORS, Pin, WheelCache, read_lock, unpack_wheel

ROOT = Path(__file__).resolve().parent.parent
PROJECT_PACKAGES = ("raftkv", "etcdwire", "kvclient", "kvbackup", "raftkvctl", "localjuju")
DISTRIBUTIONS = {"kvclient": ("kvclient", "etcdwire"), "localjuju": ("localjuju",)}
"""Parts that are of use without the engine."""
CHARM_PACKAGES = ("etcd_charm", "kvbackup", "kvclient", "etcdwire")
SOURCE_ONLY = ("charmhelpers",)
NOT_ON_UNITS = ("setuptools", "pbr", "netaddr", "pycparser")
"""What charmhelpers and cffi name and what the charm never imports: see workload/machine/host.py."""
MONITORING = {"prometheus_alert_rules": ".rules", "grafana_dashboards": ".json"}
FILES = (
    "metadata.yaml",
    "config.yaml",
    "actions.yaml",
    "dispatch",
    "unobserved-hooks",
    "icon.svg",
    "LICENSE",
    "README.md",
)
LATER_ENDPOINTS = ("cos-agent", "etcd-client", "s3-parameters")
"""What the first release lacks. Juju 4.0 refuses `refresh` to a charm with more endpoints, so that
release is upgraded with a charm that has exactly its own."""
OPS = ("ops", "pyyaml", "websocket-client", "opentelemetry-api", "typing-extensions")
BASES = (("22.04", "3.10"), ("24.04", "3.12"), ("26.04", "3.14"))
DOWNLOADS_AT_ONCE = 2
COMPILED_BUNDLE = "raftkv-engine-compiled.tar.gz"
CACHE = ROOT / ".cache/pack"
OWN_MINOR = f"3.{sys.version_info[1]}"


@cache
def find_minors_here() -> tuple[str, ...]:
    """Return the versions of Python that a machine made from this one runs charms with."""
    shown = "import sys; print('3.%d' % sys.version_info[1])"
    pythons = {sys.executable, "/usr/bin/python3"}
    found = {
        subprocess.run([python, "-c", shown], capture_output=True, text=True, check=True).stdout
        for python in pythons
        if Path(python).exists()
    }
    return tuple(minor for minor in MINORS if f"{minor}\n" in found)


@dataclass(frozen=True)
class OtherCharm:
    """A charm that is related to `etcd`."""

    name: str
    folder: str
    requirements: str
    needs: tuple[str, ...] = ()
    """What it takes of these requirements: all, if nothing is said."""
    packages: tuple[str, ...] = ()
    is_offered: bool = False
    """Others are for tests on this machine, and packed for its Python only."""

    @property
    def source(self) -> Path:
        """Where it lies."""
        return ROOT / "tests/charms" / self.folder

    @property
    def lock(self) -> Path:
        """What it is locked to."""
        return ROOT / "requirements" / f"{self.requirements}.txt"


CLIENT = ("src/kvclient", "src/etcdwire")
OTHER_CHARMS = (
    OtherCharm("easyrsa", "easyrsa", "charm", OPS, is_offered=True),
    OtherCharm("etcd-consumer", "consumer", "charm", OPS, (*CLIENT, "lib/charms/etcd")),
    OtherCharm("csr-authority", "authority", "authority"),
    OtherCharm("s3-integrator", "bucket", "bucket"),
    OtherCharm("etcd-tenant", "tenant", "tenant", packages=CLIENT),
)


def main() -> None:
    """Pack what the command line asks for."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument(
        "--arch",
        choices=sorted(MACHINES),
        default=find_arch(),
        help="the architecture of the units (default: this machine's)",
    )
    parser.add_argument(
        "--only",
        choices=("offered", "test", "here"),
        help="the charms to deploy, those to test with, or those to deploy on this machine only: "
        "for its Python, in dist/here; this compiles nothing",
    )
    parser.add_argument(
        "--with-compiled", action="store_true", help="compile the engine despite --only offered"
    )
    parser.add_argument("--into", type=Path, help="write the unpacked charm etcd here, no files")
    parser.add_argument(
        "--compiled",
        action="store_true",
        help=f"write only dist/{COMPILED_BUNDLE}, for units with this machine's architecture and Python",
    )
    arguments = parser.parse_args()
    cache = WheelCache(CACHE)
    if arguments.compiled:
        if obstacle := find_obstacle(arguments.arch):
            parser.error(f"--compiled: {obstacle}")
        if arguments.only or arguments.into:
            parser.error("--compiled packs no charm: leave out --only and --into")
        Packer(arguments.arch, cache, [OWN_MINOR]).pack_compiled(ROOT / "dist")
        return
    if arguments.only == "here" and arguments.into is None:
        Packer(find_arch(), cache, find_minors_here()).pack_here(ROOT / "dist/here")
        return
    packer = Packer(arguments.arch, cache)
    if arguments.into is not None:
        packer.assemble_etcd(arguments.into)
        packer.add_compiled(arguments.into)
        return
    compiles = arguments.with_compiled or not arguments.only
    packer.pack_all(ROOT / "dist", arguments.only, compiles=compiles)


def find_obstacle(arch: str) -> str:
    """Return why this machine cannot compile the engine; empty if it can."""
    if sys.platform != "linux" or MACHINES[arch] != platform.machine():
        return f"compiling needs an {arch} machine with Linux"
    if OWN_MINOR not in MINORS:
        return f"compiling needs Python {MINORS[0]} to {MINORS[-1]}"
    if not has_compiler():
        return "compiling needs gcc and Python's headers: apt-get install gcc python3-dev"
    return ""


def find_arch() -> str:
    """Return Juju's name of this machine's architecture."""
    names = {machine: arch for arch, machine in MACHINES.items()}
    return names.get(platform.machine(), "amd64")


class Packer:
    """Packs for one architecture."""

    def __init__(self, arch: str, cache: WheelCache, minors: Collection[str] = MINORS) -> None:
        """``minors``: versions of Python that the charms to deploy run on."""
        self._arch = arch
        self._minors = minors
        self._cache = cache
        self._began_s = time.monotonic()

    def _say(self, text: str) -> None:
        sys.stdout.write(f"[pack {time.monotonic() - self._began_s:5.1f} s] {text}\n")
        sys.stdout.flush()

    def pack_here(self, dist: Path) -> None:
        """Write the charms that the local model offers by name."""
        dist.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory() as name:
            self.assemble_etcd(Path(name) / "etcd")
            self._write(Path(name) / "etcd", dist / "etcd.charm")
            for charm in OTHER_CHARMS:
                if charm.is_offered:
                    self._assemble_other(charm, Path(name) / charm.name)
                    self._write(Path(name) / charm.name, dist / f"{charm.name}.charm")

    def pack_all(self, dist: Path, only: str | None, *, compiles: bool) -> None:
        """Write the charms, the wheel and the bundle, or one group of them."""
        dist.mkdir(exist_ok=True)
        suffix = "" if self._arch == find_arch() else f"_{self._arch}"

        def pack_others(directory: Path) -> None:
            for charm in OTHER_CHARMS:
                if only is None or charm.is_offered == (only == "offered"):
                    self._assemble_other(charm, directory / charm.name)
                    self._write(directory / charm.name, dist / f"{charm.name}{suffix}.charm")

        with tempfile.TemporaryDirectory() as name, ThreadPoolExecutor(1) as other_thread:
            others = other_thread.submit(pack_others, Path(name))
            if only != "test":
                self._pack_etcd(Path(name) / "etcd", dist, suffix, compiles=compiles)
            others.result()

    def pack_compiled(self, dist: Path) -> None:
        """Write the bundle of the compiled engine."""
        dist.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory() as name:
            wheels = Path(name) / "engine"
            own, _ = self._add_engine(wheels)
            (wheels / own.name).unlink()
            write_wheel(own, self._compile(), wheels)
            write_bundle(list(wheels.glob("*.whl")), dist / COMPILED_BUNDLE)
        keep_release(dist / COMPILED_BUNDLE)
        self._say(f"{COMPILED_BUNDLE}: for Python {', '.join(self._minors)} on {self._arch}")

    def _compile(self) -> Path:
        """Return the tree of the compiled engine."""
        tree = CACHE / name_tree()
        if tree.is_dir():
            self._say(f"the engine is already compiled: {tree.relative_to(ROOT)}")
        else:
            self._say(f"compiling the engine for Python {OWN_MINOR}; this takes some minutes")
            build_tree(tree)
        return tree

    def add_compiled(self, etcd: Path) -> Path | None:
        """Add the compiled wheel to the unpacked charm, if this machine can; return its tree."""
        if obstacle := find_obstacle(self._arch):
            self._say(f"engine: interpreted only, because {obstacle}")
            return None
        tree, wheels = self._compile(), etcd / "engine"
        write_wheel(next(wheels.glob("raftkv-*.whl")), tree, wheels / "compiled")
        write_digest(wheels)
        base = next((f"Ubuntu {name}" for name, one in BASES if one == OWN_MINOR), "no Ubuntu LTS")
        self._say(
            f"engine: compiled for Python {OWN_MINOR}, which {base} has; interpreted elsewhere"
        )
        return tree

    def _pack_etcd(self, etcd: Path, dist: Path, suffix: str, *, compiles: bool) -> None:
        """Write the charm `etcd`, and the engine in it as files of their own.

        For the tests, `etcd-interpreted.charm` never has the compiled engine, and `compiled` links
        to the one in `etcd.charm`.
        """
        charm, link = dist / f"etcd{suffix}.charm", dist / f"compiled{suffix}"
        interpreted = dist / f"etcd-interpreted{suffix}.charm"
        self.assemble_etcd(etcd)
        self._write(etcd, interpreted)
        link.unlink(missing_ok=True)
        if compiles and (tree := self.add_compiled(etcd)):
            self._write(etcd, charm)
            link.symlink_to(".." / tree.relative_to(ROOT))
        else:
            charm.unlink(missing_ok=True)
            charm.hardlink_to(interpreted)
            self._say(f"{charm.name}: the same file, without the compiled engine")
        keep_release(charm)
        drop_endpoints(etcd / "metadata.yaml", LATER_ENDPOINTS)
        self._write(etcd, dist / f"etcd-upgrade{suffix}.charm")
        wheels = sorted((etcd / "engine").glob("*.whl"))
        bundle = dist / f"raftkv-engine{suffix}.tar.gz"
        write_bundle(wheels, bundle)
        keep_release(bundle)
        self._say(f"{bundle.name}: {bundle.stat().st_size >> 20} MiB")
        for old in dist.glob("*.whl"):
            old.unlink()
        own = [next(wheel for wheel in wheels if wheel.name.startswith("raftkv-"))]
        for name, packages in DISTRIBUTIONS.items():
            own.append(self._cache.build_project(ROOT / "distributions" / name, packages))
        for wheel in own:
            shutil.copyfile(wheel, dist / wheel.name)

    def _write(self, directory: Path, target: Path) -> None:
        write_charm(directory, target)
        size = target.stat().st_size
        digest = hashlib.sha256(target.read_bytes()).hexdigest()[:12]
        self._say(f"{target.name}: {size / (1 << 20):.1f} MiB, sha256 {digest}…")

    def assemble_etcd(self, target: Path) -> None:
        """Write the unpacked charm `etcd`."""
        self._say(f"charm etcd for {self._arch}")
        copy_files(ROOT, target, FILES)
        copy_tree(ROOT / "src", target / "src", ("charm.py",))
        for name in EXECUTABLES:  # charmcraft packs this folder with the modes that it finds
            (target / name).chmod(0o755)
        for package in CHARM_PACKAGES:
            copy_tree(ROOT / "src" / package, target / "src" / package)
        (target / RELEASE).write_text(stamp_release())
        (target / "version").write_text(f"{name_release()}\n")  # Juju shows it as charm-version
        copy_tree(ROOT / "lib/charms/etcd", target / "lib/charms/etcd")
        copy_tree(ROOT / "templates", target / "templates", suffixes=(".j2",))
        for name, suffix in MONITORING.items():
            copy_tree(ROOT / "src" / name, target / "src" / name, suffixes=(suffix,))
        pins = read_lock(ROOT / "requirements/charm.txt")
        wheels = self._add_dependencies(pins, target / "deps", self._minors)
        own, engine_pins = self._add_engine(target / "engine")
        wheels += [wheel for wheel in (target / "engine").glob("*.whl") if wheel.name != own.name]
        carried = [pin for pin in pins if pin.name not in NOT_ON_UNITS] + engine_pins
        (target / SBOM).write_text(make_sbom("etcd", carried, own, wheels))
        write_manifest(target, self._arch)

    def _assemble_other(self, charm: OtherCharm, target: Path) -> None:
        """Write an unpacked charm that is related to `etcd`."""
        self._say(f"charm {charm.name}")
        copy_files(charm.source, target, FILES)
        copy_files(ROOT, target, ("dispatch", "LICENSE"))
        copy_tree(charm.source / "src", target / "src")
        for package in charm.packages:
            copy_tree(ROOT / package, target / package)
        pins = [pin for pin in read_lock(charm.lock) if not charm.needs or pin.name in charm.needs]
        minors = self._minors if charm.is_offered else find_minors_here()
        self._add_dependencies(pins, target / "deps", minors)
        write_manifest(target, self._arch)

    def _fetch_all(self, pins: Iterable[Pin], minors: Collection[str]) -> dict[str, list[Path]]:
        """Return the wheels for these minor versions, two downloads at a time."""
        chosen = list(pins)

        def fetch(minor: str) -> list[Path]:
            wheels = self._cache.fetch(chosen, minor, self._arch)
            self._say(f"  {len(wheels)} wheels for Python {minor}")
            return wheels

        with ThreadPoolExecutor(DOWNLOADS_AT_ONCE) as pool:
            return dict(zip(minors, pool.map(fetch, minors), strict=True))

    def _add_dependencies(
        self, pins: list[Pin], target: Path, minors: Collection[str]
    ) -> list[Path]:
        """Unpack what the charm imports; return the wheels."""
        wanted = [pin for pin in pins if pin.name not in NOT_ON_UNITS]
        built = [
            wheel
            for pin in wanted
            if pin.name in SOURCE_ONLY
            for wheel in self._cache.build_from_source(pin)
        ]
        fetched = self._fetch_all((pin for pin in wanted if pin.name not in SOURCE_ONLY), minors)
        with tempfile.TemporaryDirectory() as directory:
            trees = {minor: Path(directory) / minor for minor in minors}
            for minor, wheels in fetched.items():
                for wheel in [*wheels, *built]:
                    unpack_wheel(wheel, trees[minor])
            merge_trees(trees, target)
        return [*built, *(wheel for wheels in fetched.values() for wheel in wheels)]

    def _add_engine(self, target: Path) -> tuple[Path, list[Pin]]:
        """Copy the engine's wheels; return our own among them, and the pins of the others."""
        target.mkdir(parents=True)
        pins = read_lock(ROOT / "requirements/engine.txt")
        for wheels in self._fetch_all(pins, self._minors).values():
            for wheel in wheels:
                shutil.copyfile(wheel, target / wheel.name)
        own = self._cache.build_project(ROOT, PROJECT_PACKAGES)
        shutil.copyfile(own, target / own.name)
        write_digest(target)
        return own, pins


def write_digest(wheels: Path) -> None:
    """Write the hash from which units name their build of these wheels."""
    digest = hashlib.sha256()
    for wheel in sorted(wheels.rglob("*.whl")):
        digest.update(wheel.name.encode() + hashlib.sha256(wheel.read_bytes()).digest())
    (wheels / "digest").write_text(digest.hexdigest()[:12] + "\n")


def keep_release(file: Path) -> None:
    """Give a packed file a second name with its version, which no later release overwrites."""
    stem, _, ending = file.name.partition(".")
    kept = file.with_name(f"{stem}-{name_release()}.{ending}")
    kept.unlink(missing_ok=True)
    kept.hardlink_to(file)


def merge_trees(trees: dict[str, Path], target: Path) -> None:
    """Write each top-level entry once per group of versions for which it is equal.

    Whole entries only: a package must not be spread over two directories of the path.
    """
    names = sorted({path.name for tree in trees.values() for path in tree.iterdir()})
    for name in names:
        groups: dict[str, list[str]] = {}
        for minor, tree in trees.items():
            if (tree / name).exists():
                groups.setdefault(hash_entry(tree / name), []).append(minor)
        for minors in groups.values():
            source = trees[minors[0]] / name
            place = target / "+".join(minors) / name
            place.parent.mkdir(parents=True, exist_ok=True)
            if source.is_dir():
                shutil.copytree(source, place)
            else:
                shutil.copyfile(source, place)


def hash_entry(entry: Path) -> str:
    """Return a hash over the names and contents of a file or directory."""
    digest = hashlib.sha256()
    files = sorted(entry.rglob("*")) if entry.is_dir() else [entry]
    for path in files:
        if path.is_file():
            digest.update(f"{path.relative_to(entry.parent)}\n".encode() + path.read_bytes())
    return digest.hexdigest()


def copy_files(source: Path, target: Path, names: Iterable[str]) -> None:
    """Copy those of the named files that exist."""
    target.mkdir(parents=True, exist_ok=True)
    for name in names:
        if (source / name).is_file():
            shutil.copyfile(source / name, target / name)


def copy_tree(
    source: Path,
    target: Path,
    names: Iterable[str] = (),
    suffixes: tuple[str, ...] = (".py", ".typed"),
) -> None:
    """Copy the source files of a tree, or only the named ones."""
    chosen = [source / name for name in names] or sorted(source.rglob("*"))
    is_wanted: Callable[[Path], bool] = lambda path: path.is_file() and path.suffix in suffixes  # noqa: E731
    for path in filter(is_wanted, chosen):
        place = target / path.relative_to(source)
        place.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, place)


def drop_endpoints(metadata: Path, names: Collection[str]) -> None:
    """Rewrite the declaration of a charm without these endpoints."""
    declared = yaml.safe_load(metadata.read_text())
    for role in ("provides", "requires"):
        declared[role] = {k: body for k, body in declared[role].items() if k not in names}
    metadata.write_text(yaml.safe_dump(declared, sort_keys=False, width=100))


def write_manifest(target: Path, arch: str) -> None:
    """Write what Juju reads about the bases. YAML, written as JSON, of which it is a superset."""
    bases = [
        {"name": "ubuntu", "channel": channel, "architectures": [arch]} for channel, _ in BASES
    ]
    attributes = [
        {"name": "language", "result": "python"},
        {"name": "framework", "result": "operator"},
    ]
    manifest = {
        "charmcraft-version": "0",
        "charmcraft-started-at": "1980-01-01T00:00:00Z",
        "bases": bases,
        "analysis": {"attributes": attributes},
    }
    (target / "manifest.yaml").write_text(json.dumps(manifest, indent=1) + "\n")
    (target / "architecture").write_text(f"{arch}\n")  # for dispatch


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:  # ends as a program without a handler, so that a shell sees it
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.raise_signal(signal.SIGINT)
