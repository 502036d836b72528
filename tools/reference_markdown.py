"""Markdown for the generated reference pages."""

import re
from collections.abc import Iterable, Sequence


def render_table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table with each cell on one line."""
    return "\n".join([_render_row(header), "|---" * len(header) + "|", *map(_render_row, rows)])


def escape(text: str) -> str:
    """Keep a placeholder such as <time> from being read as an HTML tag."""
    return re.sub(
        r"(`+).*?\1|<", lambda match: match[0] if match[1] else "&lt;", text, flags=re.DOTALL
    )


def _render_row(cells: Sequence[str]) -> str:
    joined = (" ".join(escape(cell).split()).replace("|", "\\|") for cell in cells)
    return f"| {' | '.join(joined)} |"
