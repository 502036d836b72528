"""The version of the charm, the engine and the tools. All other places take it from here."""

from typing import Final

VERSION: Final = "0.6.0"
COMMIT: Final = ""
"""Filled in by `tools/pack.py`; empty in a checkout."""
FULL_VERSION: Final = f"{VERSION}+{COMMIT}" if COMMIT else VERSION
