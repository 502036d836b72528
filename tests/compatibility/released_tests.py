"""Runs the last release's own tests, unmodified, against today's code."""

import re
import shutil
import tempfile
from collections.abc import Sequence
from fnmatch import fnmatch
from pathlib import Path
from xml.etree import ElementTree as ET

from tests.compatibility.exceptions import CORRECTED, INTERNAL
from tests.compatibility.trees import check_out, run_python
from tests.kit.releases import LAST_RELEASE, ROOT


def _assemble_tree(folder: Path) -> Path:
    """Return the last release's tree, with today's code in place of its own."""
    tree = check_out(LAST_RELEASE, folder / "tree")
    engine = (tree / "src/raftkv").rename(tree / "released_raftkv")
    for file in engine.rglob("*.py"):
        file.write_text(re.sub(r"\bfrom raftkv\b", "from released_raftkv", file.read_text()))
    for name in ("src", "lib", "templates"):
        shutil.rmtree(tree / name)
        shutil.copytree(ROOT / name, tree / name)
    (tree / "tests/unit/etcd_charm/conftest.py").unlink()  # it imports the charm's internals
    (tree / "dist").symlink_to(ROOT / "dist")
    (tree / ".cache").symlink_to(ROOT / ".cache")
    return tree


def check_released_tests(
    folder: Path, patterns: Sequence[str], *selection: str, **variables: str
) -> None:
    """Fail unless the matching files pass, apart from the listed exceptions."""
    tree = _assemble_tree(folder)
    found = sorted(path for pattern in patterns for path in tree.glob(f"tests/{pattern}.py"))
    files = [name for path in found if (name := str(path.relative_to(tree))) not in INTERNAL]
    assert files, f"{LAST_RELEASE} has no tests that match {patterns}"
    with tempfile.TemporaryDirectory() as scratch:  # a short path, for Unix sockets
        report = Path(scratch, "report.xml")
        options = ["-q", "--tb=short", "-preleased_engine", "--continue-on-collection-errors"]
        options += [f"--junitxml={report}", f"--basetemp={scratch}/t"]
        options += [f"--deselect={name}" for name in INTERNAL]
        status = run_python(tree, "-m", "pytest", *options, *selection, *files, **variables)
        assert status in {0, 1}, "pytest did not finish"
        cases = list(ET.parse(report).iter("testcase"))
    failed = [
        f"{case.get('classname')}.{case.get('name')}"
        for case in cases
        if any(child.tag in {"failure", "error"} for child in case)
    ]
    assert [name for name in failed if not any(fnmatch(name, one) for one in CORRECTED)] == []
    assert any(len(case) == 0 for case in cases), "no test passed"
