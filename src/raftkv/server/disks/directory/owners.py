"""Files of another user in a member's directories, as root leaves them with a restore or a start."""

from __future__ import annotations

import errno
import os
import pwd
import shlex
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from raftkv.backend.errors import StorageError as BackendError
from raftkv.log.errors import StorageError as LogError
from raftkv.server.settings.flags import ConfigError

_DENIED: Final = os.strerror(errno.EACCES)
"""LMDB's errors have no number."""


@contextmanager
def naming_owner(data_dir: Path, wal_dir: Path) -> Iterator[None]:
    """Add the remedy to a "Permission denied" in these directories, if another user has files there.

    Raises:
        ConfigError: in the place of that error.
    """
    try:
        yield
    except (ConfigError, BackendError, LogError, OSError) as error:
        places = [data_dir] if wal_dir.is_relative_to(data_dir) else [data_dir, wal_dir]
        is_denied = _DENIED in str(error) and any(str(one) in str(error) for one in places)
        found = (
            next((one for place in places for one in _scan(place)), None) if is_denied else None
        )
        if found is None:
            raise
        path, owner = found
        user = _name_user(os.geteuid())
        remedy = shlex.join(["chown", "-R", user, *(str(place.resolve()) for place in places)])
        raise ConfigError(
            f"{error}; {path} belongs to user {_name_user(owner)}, but the member runs as {user}: "
            f"if that is its user, run `{remedy}` as root"
        ) from None


def _scan(path: Path) -> Iterator[tuple[Path, int]]:
    """(path, owner) of what belongs to another user and is closed to this one."""
    with suppress(OSError):
        owner = path.stat().st_uid
        if owner != os.geteuid() and not os.access(path, os.R_OK | os.W_OK):
            yield path, owner
        for inner in sorted(path.iterdir()):
            if inner.name != "lost+found" and not inner.is_symlink():
                yield from _scan(inner)


def _name_user(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:  # as in many containers
        return str(uid)
