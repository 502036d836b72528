"""Where a log must not lie; for offline commands too, so quick to import."""

from __future__ import annotations

from pathlib import Path


def describe_misplaced_log(data_dir: Path, log_dir: Path) -> str:
    """Why a log would be lost there; empty if it would not."""
    store = (data_dir / "member").resolve() / "store"
    if not log_dir.resolve().is_relative_to(store):
        return ""
    return f"{log_dir} lies in {store}, which a defragmentation replaces"
