"""The compiled engine for this machine's Python: a tree that is cached by content, and its wheel.

The tree names no commit. The wheel gets that afterwards, so a new commit alone compiles nothing.
"""

import hashlib
import os
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from importlib.metadata import version
from pathlib import Path

from pack_release import RELEASE, ROOT, stamp_release
from pack_wheels import EPOCH, PACKED_SUFFIXES

PACKAGES = ("raftkv", "etcdwire", "kvclient", "kvbackup", "raftkvctl")
"""The compiled modules, all that they import, and all that may inherit from their classes."""
COMPILER = ROOT / "tools/pack_mypyc.py"
OLDEST_GLIBC_MINOR = 17
"""The engine's dependencies need at least glibc 2.17."""


def has_compiler() -> bool:
    return bool(shutil.which("gcc")) and Path(sysconfig.get_path("include"), "Python.h").exists()


def _list_sources() -> list[Path]:
    files = (path for package in PACKAGES for path in (ROOT / "src" / package).rglob("*"))
    return sorted(path for path in files if path.suffix in PACKED_SUFFIXES)


def name_tree() -> str:
    """Return a name that changes with every input of the compilation."""
    gcc = subprocess.check_output(["gcc", "-dumpfullversion"])
    tools = (sys.version, version("mypy"), platform.machine(), platform.libc_ver(), gcc)
    digest = hashlib.sha256(repr(tools).encode())
    for path in (COMPILER, ROOT / "tools/pack_rewrite.py", *_list_sources()):
        digest.update(f"{path.relative_to(ROOT)}\n".encode() + path.read_bytes())
    return f"compiled-{digest.hexdigest()[:16]}"


def build_tree(target: Path) -> None:
    """Write the packages with their extension modules, whole or not at all."""
    with tempfile.TemporaryDirectory(dir=target.parent) as directory:
        tree = Path(directory) / "tree"
        for path in _list_sources():
            place = tree / path.relative_to(ROOT / "src")
            place.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(path, place)
        if subprocess.call([sys.executable, COMPILER, tree]):
            sys.exit("pack: compiling failed; to pack without it: ./run pack --only offered")
        tree.rename(target)


def _find_tag(tree: Path) -> str:
    """Return the wheel's tag, with the oldest glibc that has all of its symbols (PEP 600)."""
    code = b"".join(path.read_bytes() for path in tree.rglob("*.so"))
    glibc = max([OLDEST_GLIBC_MINOR, *map(int, re.findall(rb"GLIBC_2\.(\d+)", code))])
    python = f"cp3{sys.version_info[1]}"
    return f"{python}-{python}{sys.abiflags}-manylinux_2_{glibc}_{platform.machine()}"


def write_wheel(pure: Path, tree: Path, folder: Path) -> None:
    """Write the compiled form of the project's wheel into a folder."""
    folder.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as directory:
        content = Path(directory)
        shutil.unpack_archive(pure, content, "zip")
        ignore = shutil.ignore_patterns("__pycache__")
        shutil.copytree(tree, content, ignore=ignore, dirs_exist_ok=True)
        (content / RELEASE.removeprefix("src/")).write_text(stamp_release("compiled"))
        (facts,) = content.glob("*.dist-info/WHEEL")
        text = facts.read_text().replace("Purelib: true", "Purelib: false")
        facts.write_text(text.replace("py3-none-any", _find_tag(tree)))
        for path in filter(Path.is_file, content.rglob("*")):
            path.chmod(0o644)  # a wheel holds the modes of its files
        command = [sys.executable, "-m", "wheel", "pack", f"--dest-dir={folder}", directory]
        subprocess.check_output(command, env={**os.environ, "SOURCE_DATE_EPOCH": EPOCH})
