"""Commands in the documents name actions, parameters and options that exist."""

import re
from functools import cache
from pathlib import Path

import pytest
import yaml

from tests.kit.pages import list_pages, read_commands

ROOT = Path(__file__).resolve().parents[2]
PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
NOT_RUN = {"docs/how-to/cross-model-relations.md"}
"""localjuju has no offers."""
RUN = re.compile(r"juju run (?:-m \S+ )?[a-z-]+/\S+ ([a-z-]+)((?: +[a-z][a-z-]*=\S+)*)")
CONFIG = re.compile(r"juju (?:config etcd|deploy etcd --config)((?: +[a-z_-]+=\S+)+)")


@cache
def read_options() -> set[str]:
    return set(yaml.safe_load((ROOT / "config.yaml").read_text())["options"])


@cache
def read_actions() -> dict[str, set[str]]:
    actions = yaml.safe_load((ROOT / "actions.yaml").read_text())
    return {name: set(action.get("params", {})) for name, action in actions.items()}


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_actions_and_their_parameters_exist(page):
    actions = read_actions()
    for name, parameters in RUN.findall(page.read_text()):
        assert name in actions, f"{page.name}: there is no action {name}"
        for pair in parameters.split():
            assert pair.partition("=")[0] in actions[name], f"{page.name}: {name} {pair}"


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_options_exist(page):
    options = read_options()
    for pairs in CONFIG.findall(page.read_text()):
        for pair in pairs.split():
            assert pair.partition("=")[0] in options, f"{page.name}: {pair}"


def test_every_action_is_named_in_some_document_beside_the_reference():
    texts = "".join(p.read_text() for p in PAGES if p.name != "actions.md")
    missing = [name for name in read_actions() if name not in texts]
    assert not missing


@pytest.mark.parametrize("page", sorted(set(list_pages()) - NOT_RUN))
def test_a_test_runs_the_commands_of_a_page(page):
    """Those tests are long, so this one tells early that a page and its test have drifted apart."""
    paths = [
        *(ROOT / "tests/integration").rglob("test_*page*.py"),
        ROOT / "tests/integration/etcd/manual/conftest.py",
    ]
    tests = "".join(path.read_text() for path in paths)
    found = re.search(rf'(\w+) = Page\("{page}"', tests)
    assert found, "add a test to tests/integration/etcd/manual"
    body = re.split(rf"\ndef |{found[1]} = Page\(", tests[found.end() :])[0]
    words = re.findall(rf'\b{found[1]}\.(?:run|skip|prepare)\(\s*"([^"]+)"', body)
    commands = "\n".join(read_commands(page))
    assert [word for word in words if word not in commands] == []


def test_every_promise_names_a_test_that_exists():
    text = (ROOT / "tests/integration/etcd/promises.md").read_text()
    rows = [
        [cell.strip() for cell in row.strip("|").split("|")]
        for row in text.splitlines()
        if row.startswith("|") and not row.startswith(("|---", "| text"))
    ]
    assert len(rows) > 40
    files = {path.stem for path in (ROOT / "tests").rglob("*.py")}
    folders = {path.name for path in (ROOT / "tests/integration").iterdir()}
    folders |= {"conformance", "simulation"}
    for text_cell, verdict, _, seen in rows:
        assert verdict in {"verbatim", "corrected", "not applicable", "abolished"}, text_cell
        names = re.findall(r"`([^`]+)`", seen)
        assert names or verdict == "not applicable" or seen == "all", text_cell
        for name in names:
            last = name.rpartition("/")[2]
            is_test = last in files or last in folders or name.split("/")[0] in folders
            assert is_test or (ROOT / name).is_file(), (text_cell, name)
