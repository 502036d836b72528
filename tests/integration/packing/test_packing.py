"""The same sources give the same charm, wherever and whenever it is packed; and it says what it carries."""

import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).resolve().parents[3]
DISTRIBUTION = re.compile(r"/([^/-]+)-([^/-]+)(?:-[^/]*\.whl|\.dist-info/METADATA)$")
PACK = """
import sys
from pathlib import Path
sys.path.insert(0, "tools")
import pack, pack_archive, pack_release
pack_release.read_commit = lambda: sys.argv[1]  # the copy has no history
packer = pack.Packer(pack.find_arch(), pack.WheelCache(Path(".cache/pack")))
packer.assemble_etcd(Path("unpacked"))
pack_archive.write_charm(Path("unpacked"), Path("etcd.charm"))
"""


CLIENTS = ROOT / ".cache/clients/bin/python"
"""Has the schema of the list; ./run test installs it."""
VALIDATE = """
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
sys.exit(str(JsonStrictValidator(SchemaVersion.V1_6).validate_str(sys.stdin.read()) or "") or None)
"""


def copy_sources(folder: Path, *rebuilt: str) -> None:
    """Copy the sources and link the cached wheels, except those whose names start with ``rebuilt``."""
    listed = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.run(listed, cwd=ROOT, capture_output=True, check=True).stdout.decode()
    for name in filter(None, names.split("\0")):
        place = folder / name
        place.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(ROOT / name, place, follow_symlinks=False)
    (folder / ".cache/pack").mkdir(parents=True)
    for fetched in (ROOT / ".cache/pack").iterdir():
        if not fetched.name.startswith(rebuilt):
            (folder / ".cache/pack" / fetched.name).symlink_to(fetched)


def pack(folder: Path, commit: str) -> Path:
    copy_sources(folder, "project-")
    subprocess.run([sys.executable, "-c", PACK, commit], cwd=folder, umask=0o077, check=True)
    return folder / "etcd.charm"


@pytest.fixture(scope="module")
def charm() -> Path:
    """The one that ./run test packs anew when a source has changed."""
    packed = ROOT / "dist/etcd.charm"
    assert packed.is_file(), "./run pack makes it"
    return packed


@pytest.mark.long
def test_the_same_sources_give_the_same_bytes(charm: Path, tmp_path: Path) -> None:
    with zipfile.ZipFile(charm) as archive:
        commit = archive.read("version").decode().strip().partition("+")[2]
    other = pack(tmp_path / "some/where/else", commit)
    hashes = {hashlib.sha256(path.read_bytes()).hexdigest() for path in (charm, other)}
    assert len(hashes) == 1
    dispatch = other.parent / "unpacked/dispatch"
    assert dispatch.stat().st_mode & 0o111, "charmcraft packs this folder as it is"


@pytest.mark.long
def test_charmcrafts_recipe_builds_the_charm(charm: Path, tmp_path: Path) -> None:
    """Run the recipe as charmcraft does: with Ubuntu 24.04's Python and no other package."""
    find = ["python3.12", "-c", "import ensurepip, sys; print(sys.executable)"]
    try:
        python = subprocess.run(find, capture_output=True, text=True, check=True).stdout.strip()
    except (FileNotFoundError, subprocess.CalledProcessError):
        pytest.skip("needs python3.12 with venv in PATH")
    build, install, programs = (tmp_path / name for name in ("build", "install", "bin"))
    copy_sources(build, "project-", "built-")
    programs.mkdir()
    (programs / "python3").symlink_to(python)
    with zipfile.ZipFile(charm) as archive:
        names = set(archive.namelist())
        arch = archive.read("architecture").decode().strip()
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | {
        "PATH": f"{programs}:{os.defpath}",
        "PIP_NO_CACHE_DIR": "1",
        "CRAFT_PART_BUILD": str(build),
        "CRAFT_PART_INSTALL": str(install),
        "CRAFT_ARCH_BUILD_FOR": arch,
    }
    recipe = yaml.safe_load((ROOT / "charmcraft.yaml").read_text())["parts"]["charm"]
    assert "python3-venv" in recipe["build-packages"]
    command = ["bash", "-euo", "pipefail", "-c", recipe["override-build"]]
    subprocess.run(command, cwd=build, env=environment, check=True)
    built = {str(path.relative_to(install)) for path in install.rglob("*") if path.is_file()}
    assert built == {name for name in names if not name.endswith("/")}


@pytest.mark.parametrize(
    ("hook", "code"),
    [("hooks/install", 0), ("hooks/data-storage-detaching", 1), ("actions/health", 1)],
)
def test_a_charm_for_another_architecture_names_the_remedy(
    charm: Path, tmp_path: Path, hook: str, code: int
) -> None:
    with zipfile.ZipFile(charm) as archive:
        here = archive.read("architecture").decode().strip()
        dispatch = archive.extract("dispatch", tmp_path)
    (other,) = {"amd64", "arm64"} - {here}
    (tmp_path / "architecture").write_text(f"{other}\n")
    (tmp_path / "status-set").symlink_to(shutil.which("echo"))
    environment = {"PATH": f"{tmp_path}:{os.defpath}", "JUJU_DISPATCH_PATH": hook}
    done = subprocess.run(
        ["sh", dispatch], env=environment, capture_output=True, text=True, check=False
    )
    message = (
        f"this charm is packed for {other}, and the machine is {here}: "
        f"run ./run pack --arch {here}, then juju refresh\n"
    )
    assert (done.returncode, done.stderr) == (code, message)
    assert done.stdout == ("" if code else f"blocked {message}")


def test_the_charm_lists_what_it_carries(charm: Path) -> None:
    with zipfile.ZipFile(charm) as archive:
        names = archive.namelist()
        sbom = json.loads(archive.read("sbom.cdx.json"))
    assert "src/prometheus_alert_rules/etcd.rules" in names
    assert "src/grafana_dashboards/etcd.json" in names
    listed = {(row["name"], row["version"]) for row in sbom["components"]}
    carried = {found.groups() for found in map(DISTRIBUTION.search, names) if found}
    carried = {(name.lower().replace("_", "-"), version) for name, version in carried}
    assert carried - {("raftkv", sbom["metadata"]["component"]["version"])} == listed
    assert all(row["licenses"] for row in sbom["components"])


@pytest.mark.skipif(not CLIENTS.exists(), reason="no schema here: ./run test installs it")
@pytest.mark.long
def test_the_list_is_of_its_schema(charm: Path) -> None:
    with zipfile.ZipFile(charm) as archive:
        sbom = archive.read("sbom.cdx.json")
    done = subprocess.run([CLIENTS, "-c", VALIDATE], input=sbom, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()
