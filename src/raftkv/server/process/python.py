"""How a member runs one of its modules in another process."""

from __future__ import annotations

import sys
from typing import Final

_RUN: Final = (
    "import sys; sys.path[0] = sys.argv.pop(1); "
    "import runpy; runpy.run_module(sys.argv.pop(1), run_name='__main__')"
)


def list_module_command(module: str, *arguments: str) -> list[str]:
    """As ``python -m``, but modules come from where they come from in this process.

    With ``-m`` a ``json.py`` in the working directory would be run in the place of Python's own.
    """
    isolation = ["-I"] if sys.flags.isolated else []
    return [sys.executable, *isolation, "-c", _RUN, sys.path[0], module, *arguments]
