"""The client and the local model can be installed without the engine."""

import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parent.parent.parent


def unpack_wheel(name: str, folder: Path) -> Path:
    """Build a distribution; return what pip would install of it."""
    source, unpacked = folder / "source", folder / "unpacked"
    left_out = shutil.ignore_patterns("build", "__pycache__", "*.egg-info")
    shutil.copytree(ROOT / "distributions" / name, source, ignore=left_out)
    options = ["-q", "--no-deps", "--no-build-isolation", "-w", str(folder)]
    subprocess.run([sys.executable, "-m", "pip", "wheel", *options, str(source)], check=True)
    (wheel,) = folder.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(unpacked)
    return unpacked


def test_the_client_needs_nothing_but_python(tmp_path: Path) -> None:
    folder = unpack_wheel("kvclient", tmp_path)
    program = (
        f"import sys; sys.path.append({str(folder)!r}); from kvclient import AsyncClient, Client"
    )
    subprocess.run([sys.executable, "-I", "-S", "-c", program], check=True)
    assert sorted(path.name for path in folder.iterdir() if path.suffix != ".dist-info") == [
        "etcdwire",
        "kvclient",
    ]


@pytest.mark.long
def test_the_local_model_brings_no_engine(tmp_path: Path) -> None:
    folder = unpack_wheel("localjuju", tmp_path)
    assert [path.name for path in folder.iterdir() if path.suffix != ".dist-info"] == ["localjuju"]
    assert (folder / "localjuju/units/hook_tool.pl").is_file()
