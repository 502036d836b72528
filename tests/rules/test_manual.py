"""The manual stays short, and its links lead somewhere."""

import re
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
HOW_TOS = sorted(ROOT.glob("docs/how-to/*.md"))
MANUAL = sorted(ROOT.glob("docs/**/*.md"))
PAGES = [
    *MANUAL,
    *ROOT.glob("*.md"),
    *ROOT.glob("benchmarks/results/*.md"),
    ROOT / "resources/README.md",
    ROOT / "terraform/README.md",
]


def count_words(text: str) -> int:
    """As `wc -w` does."""
    return len(text.split())


@cache
def read_prose(page: Path) -> str:
    return re.sub(r"^ *```.*?^ *```", "", page.read_text(), flags=re.DOTALL | re.MULTILINE)


def list_links(page: Path) -> list[str]:
    text = re.sub(r"`[^`]*`", "", read_prose(page))
    return [link for link in re.findall(r"\]\(([^)\s]+)\)", text) if "://" not in link]


def list_anchors(page: Path) -> set[str]:
    headings = re.findall(r"^#+ (.*)", read_prose(page), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("page", HOW_TOS, ids=lambda page: page.name)
def test_a_how_to_is_short_and_starts_with_a_command(page):
    text = page.read_text()
    assert count_words(text) <= 800, "split the page, or move details to docs/reference"
    assert count_words(text.partition("```")[0]) <= 100, "the first command comes too late"


def test_all_how_tos_together_are_short():
    assert sum(count_words(page.read_text()) for page in HOW_TOS) <= 15_000


@pytest.mark.parametrize(("name", "limit"), [("ARCHITECTURE.md", 1400), ("CHANGELOG.md", 1500)])
def test_an_overview_is_short(name, limit):
    assert count_words((ROOT / name).read_text()) <= limit


def test_links_lead_to_existing_files_and_headings():
    broken = []
    for page in PAGES:
        for link in list_links(page):
            path, _, anchor = link.partition("#")
            target = page.parent / path if path else page
            if not target.exists() or (anchor and anchor not in list_anchors(target)):
                broken.append(f"{page.relative_to(ROOT)}: {link}")
    assert broken == []


def test_every_page_is_in_the_index_and_the_navigation():
    index = ROOT / "docs/index.md"
    linked = {index, *(index.parent / link for link in list_links(index))}
    navigation = (ROOT / "mkdocs.yml").read_text()
    pages = [page for page in MANUAL if not page.match("adr/0*")]
    assert [page for page in pages if page not in linked] == []
    assert [page for page in pages if str(page.relative_to(ROOT)) not in navigation] == []


def test_the_readme_leads_straight_to_the_procedures_for_an_outage():
    assert set(list_links(ROOT / "README.md")) >= {
        "docs/how-to/restore.md",
        "docs/how-to/replace-a-dead-machine.md",
        "docs/how-to/recover-from-lost-quorum.md",
        "docs/how-to/upgrade.md#roll-back",
    }


def test_every_alert_has_a_procedure():
    rules = (ROOT / "src/prometheus_alert_rules/etcd.rules").read_text()
    page = (ROOT / "docs/how-to/monitor.md").read_text()
    assert [name for name in re.findall(r"alert: (\w+)", rules) if f"`{name}`" not in page] == []


@pytest.mark.parametrize("name", ["change-the-engine", "fail-over", "restore", "switch-over"])
def test_a_page_that_changes_clusters_removes_the_old_relation_first(name):
    page = ROOT / f"docs/how-to/{name}.md"
    assert "move-an-application.md" in list_links(page)
    assert "remove each old relation before" in read_prose(page)
