"""Detects an installation that lost files to ``pip uninstall kvclient``.

``raftkv`` carries the client's packages, because a dependency on a folder of this repository cannot be
written so that both ``pip install .`` and git URLs work. pip does not notice that two distributions share files.
"""

import sys
from importlib.util import find_spec

SHARED_PACKAGES = ("etcdwire", "kvclient")


def exit_if_incomplete(program: str) -> None:
    """Exit with the remedy if a package is missing, or only its folder is left."""
    for name in SHARED_PACKAGES:
        spec = find_spec(name)
        if spec is None or spec.origin is None:
            sys.exit(
                f"{program}: the package {name} is missing. Uninstalling kvclient removes files that raftkv "
                "shares. Repeat the pip command that installed raftkv, with --force-reinstall."
            )
