"""The charm's actions, options, endpoints, storage and resources, from its YAML files."""

from pathlib import Path
from typing import Any

import yaml
from reference_markdown import escape, render_table

ROOT = Path(__file__).resolve().parent.parent


def render_actions() -> dict[str, str]:
    """Return the sections of the page on actions."""
    parts = []
    for name, action in _read("actions.yaml").items():
        parts += [f"## {name}", escape(action["description"].strip())]
        required = action.get("required", [])
        rows = [
            _describe_value(parameter, schema, is_required=parameter in required)
            for parameter, schema in action.get("params", {}).items()
        ]
        if rows:
            parts.append(render_table(("Parameter", "Type", "Default", "Description"), rows))
    return {"actions": "\n\n".join(parts)}


def render_configuration() -> dict[str, str]:
    """Return the sections of the page on configuration."""
    metadata = _read("metadata.yaml")
    options = [_describe_value(*option) for option in _read("config.yaml")["options"].items()]
    endpoints = [
        (f"`{name}`", role, f"`{entry['interface']}`", entry.get("description", ""))
        for role in ("peers", "provides", "requires")
        for name, entry in metadata[role].items()
    ]
    storage = [
        (f"`{name}`", entry["type"], entry["minimum-size"], entry["description"])
        for name, entry in metadata["storage"].items()
    ]
    resources = [
        (f"`{name}`", f"`{entry['filename']}`", entry["description"])
        for name, entry in metadata["resources"].items()
    ]
    return {
        "options": render_table(("Option", "Type", "Default", "Description"), options),
        "endpoints": render_table(("Endpoint", "Role", "Interface", "Description"), endpoints),
        "storage": render_table(("Storage", "Type", "Minimum size", "Description"), storage),
        "resources": render_table(("Resource", "File name", "Description"), resources),
    }


def _read(name: str) -> Any:
    return yaml.safe_load((ROOT / name).read_text())


def _describe_value(
    name: str, schema: dict[str, Any], *, is_required: bool = False
) -> tuple[str, ...]:
    kind = schema["type"] if isinstance(schema["type"], str) else " or ".join(schema["type"])
    default = "required" if is_required else _format_default(schema.get("default"))
    return f"`{name}`", kind, default, schema["description"]


def _format_default(value: object) -> str:
    if value is None or value == "":
        return "none"
    return f"`{str(value).lower() if isinstance(value, bool) else value}`"
