"""Which build of the engine the tests run: ``ENGINE_BUILD`` is ``compiled`` or ``interpreted``."""

import os

from tests.kit.releases import ROOT

IS_COMPILED = os.environ.get("ENGINE_BUILD") == "compiled"
INTERPRETED_TREE = ROOT / "src"
COMPILED_TREE = ROOT / "dist/compiled"
LIBRARY = "raftkv__mypyc"
"""Every process of the compiled build maps this file."""
