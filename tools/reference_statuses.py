"""The reference page of statuses, from the charm's conditions."""

from reference_markdown import render_table

from etcd_charm.cluster.code_aliases import ALIASES
from etcd_charm.cluster.conditions import Code, Level


def render() -> dict[str, str]:
    """Return a table of the conditions for each level."""
    parts = []
    for level in Level:
        codes = [code for code in Code if code.level is level]
        rows = [(_render_code(code), code.meaning, _render_remedy(code)) for code in codes]
        table = render_table(("Code", "Meaning", "What to do"), rows)
        parts.append(f"## {level.value.capitalize()}\n\n{table}")
    return {"statuses": "\n\n".join(parts)}


def _render_code(code: Code) -> str:
    return f"`{code}` (alias `{ALIASES[code]}`)" if code in ALIASES else f"`{code}`"


def _render_remedy(code: Code) -> str:
    if code.shows_remedy:
        return (
            "The status says: " + code.general_remedy.replace("<", "`<").replace(">", ">`") + "."
        )
    return code.general_remedy or "Nothing."
