"""Copies of certificate files, so that workers use what their member has accepted."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from kvclient.connections.memory_files import open_memory_file
from raftkv.server.settings.config import TlsFiles


def read_files(files: TlsFiles) -> dict[str, bytes]:
    """Return the contents by path. Loading a context reports a file that is needed and unreadable."""
    contents = {}
    for path in files.paths:
        with suppress(OSError):
            contents[path] = Path(path).read_bytes()
    return contents


@contextmanager
def opening_copies(files: TlsFiles, contents: Mapping[str, bytes]) -> Iterator[TlsFiles]:
    """Yield the same settings with files in memory: ``ssl`` loads a key only from a path."""
    with ExitStack() as stack:

        def copy(path: str) -> str:
            if path not in contents:
                return path
            file = stack.enter_context(open_memory_file())
            file.write(contents[path])
            file.flush()
            return f"/proc/self/fd/{file.fileno()}"

        yield dataclasses.replace(
            files,
            cert_file=copy(files.cert_file),
            key_file=copy(files.key_file),
            trusted_ca_file=copy(files.trusted_ca_file),
            crl_file=copy(files.crl_file),
            root_ca_file=copy(files.root_ca_file),
        )
