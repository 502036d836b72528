#!/usr/bin/env python3
"""Generate the reference pages from the code; `--check` only compares.

The text between `<!-- NAME -->` and `<!-- end of NAME -->` is generated. The rest of each page is
written by hand.
"""

import argparse
import re
import sys
from collections.abc import Callable
from pathlib import Path

import reference_charm
import reference_metrics
import reference_python
import reference_raftkvctl
import reference_statuses

DIRECTORY = Path(__file__).resolve().parent.parent / "docs/reference"
PAGES: dict[str, Callable[[], dict[str, str]]] = {
    "actions.md": reference_charm.render_actions,
    "configuration.md": reference_charm.render_configuration,
    "metrics.md": reference_metrics.render,
    "python-api.md": reference_python.render,
    "raftkvctl.md": reference_raftkvctl.render,
    "statuses.md": reference_statuses.render,
}
"""For each page, the function that returns its generated sections by name."""


def main() -> int:
    """Write or check all pages."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--check", action="store_true")
    arguments = parser.parse_args()
    stale = []
    for name, render in PAGES.items():
        page = DIRECTORY / name
        old = new = page.read_text()
        for section, text in render().items():
            new = replace_section(new, section, text)
        if new != old and arguments.check:
            stale.append(name)
        elif new != old:
            page.write_text(new)
    if stale:
        sys.stderr.write(f"out of date: {', '.join(stale)}; run .venv/bin/python {sys.argv[0]}\n")
    return bool(stale)


def replace_section(page: str, name: str, text: str) -> str:
    """Replace the text between a section's markers."""
    pattern = re.compile(rf"(<!-- {name} -->\n).*?(<!-- end of {name} -->)", re.DOTALL)
    changed, count = pattern.subn(lambda match: f"{match[1]}\n{text}\n\n{match[2]}", page)
    assert count == 1, f"the page has no markers for {name}"
    return changed


if __name__ == "__main__":
    sys.exit(main())
