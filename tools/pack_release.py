"""The version and the commit that a packed charm and its wheels carry."""

import re
import subprocess
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
RELEASE = "src/etcdwire/release.py"


@cache
def read_commit() -> str:
    """Return the commit, with `.dirty` if tracked files differ from it; empty outside a clone."""
    if not (ROOT / ".git").exists():
        return ""
    command = ["git", "describe", "--always", "--abbrev=8", "--exclude=*", "--dirty=.dirty"]
    try:
        done = subprocess.run(command, cwd=ROOT, check=False, capture_output=True, text=True)
    except FileNotFoundError:
        return ""
    return done.stdout.strip()


def stamp_release(build: str = "") -> str:
    """Return the text of the module with the version, with the commit and the kind of build."""
    label = ".".join(filter(None, (read_commit(), build)))
    text = (ROOT / RELEASE).read_text()
    return text.replace('COMMIT: Final = ""', f'COMMIT: Final = "{label}"')


def name_release() -> str:
    """Return the version as `juju status` will show it."""
    (version,) = re.findall(r'^VERSION: Final = "(.+)"$', stamp_release(), re.MULTILINE)
    return f"{version}+{read_commit()}" if read_commit() else version
