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

from tests.kit.builds import COMPILED_TREE
from tests.kit.pythons import run_tests
from tests.kit.sweeps import weekly_after_first
from tests.runner.programs import PYTHONS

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
if sys.argv[2] == "True":
    packer.add_compiled(Path("unpacked"))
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
    command = [sys.executable, "-c", PACK, commit, str(COMPILED_TREE.exists())]
    subprocess.run(command, cwd=folder, umask=0o077, check=True)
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
@pytest.mark.skipif(not shutil.which("gcc"), reason="needs gcc")
def test_only_a_change_of_the_engine_compiles_again(tmp_path: Path) -> None:
    def name_tree_after(*changed: str) -> bytes:
        for name in changed:
            with (tmp_path / name).open("a") as file:
                file.write("\n")
        command = [sys.executable, "-c", "import pack; print(pack.name_tree())"]
        return subprocess.check_output(command, cwd=tmp_path / "tools")

    copy_sources(tmp_path)
    first = name_tree_after()
    assert name_tree_after("README.md", "tests/parts.py", "src/etcd_charm/__init__.py") == first
    inputs = ("src/raftkv/raft/core.py", "src/etcdwire/messages.py", "tools/pack_rewrite.py")
    assert len({first, *map(name_tree_after, inputs)}) == 4


def test_charmcraft_builds_for_every_base(charm: Path) -> None:
    with zipfile.ZipFile(charm) as archive:
        bases = json.loads(archive.read("manifest.yaml"))["bases"]
    wanted = [f"ubuntu@{base['channel']}:{arch}" for base in bases for arch in ("amd64", "arm64")]
    assert list(yaml.safe_load((ROOT / "charmcraft.yaml").read_text())["platforms"]) == wanted


@weekly_after_first(
    ("program", "has_gcc"), [("python3.12", False), *((name, True) for name in PYTHONS)]
)
@pytest.mark.long
def test_charmcrafts_recipe_builds_the_charm(tmp_path: Path, program: str, has_gcc: bool) -> None:
    """Run the recipe as charmcraft does: with Ubuntu's Python and no other package. Then use its engine."""
    find = [program, "-c", "import ensurepip, sys; print(sys.executable)"]
    try:
        python = subprocess.run(find, capture_output=True, text=True, check=True).stdout.strip()
    except (FileNotFoundError, subprocess.CalledProcessError):
        pytest.skip(f"needs {program} with venv in PATH")
    build, install, programs = (tmp_path / name for name in ("build", "install", "bin"))
    copy_sources(build, "project-", "built-")
    programs.mkdir()
    (programs / "python3").symlink_to(python)
    for name in ("bash", "grep"):
        (programs / name).symlink_to(shutil.which(name))
    with zipfile.ZipFile(ROOT / "dist/etcd-interpreted.charm") as archive:
        names = set(archive.namelist())
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | {
        "PATH": f"{programs}:{os.defpath}" if has_gcc else str(programs),
        "PIP_NO_CACHE_DIR": "1",
        "CRAFT_PART_BUILD": str(build),
        "CRAFT_PART_INSTALL": str(install),
    }
    recipe = yaml.safe_load((ROOT / "charmcraft.yaml").read_text())["parts"]["charm"]
    assert {"gcc", "python3-dev", "python3-venv"} <= set(recipe["build-packages"])
    command = ["bash", "-euo", "pipefail", "-c", recipe["override-build"]]
    said = subprocess.check_output(command, cwd=build, env=environment, text=True)
    assert ("engine: compiled" if has_gcc else "because compiling needs gcc") in said
    built = {str(path.relative_to(install)) for path in install.rglob("*") if path.is_file()}
    tag = program.replace("python3.", "cp3")
    compiled = {name for name in built if re.match(f"engine/compiled/raftkv-.*-{tag}-many", name)}
    assert len(compiled) == has_gcc
    assert built - compiled == {name for name in names if not name.endswith("/")}
    for name in compiled:
        with zipfile.ZipFile(install / name) as wheel:
            wheel.extractall(tmp_path / "engine")
        variables = {"ENGINE_BUILD": "compiled", "ENGINE_SOURCES": str(tmp_path / "engine")}
        assert run_tests(program, "tests/conformance/api/test_api.py", **variables) == 0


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
