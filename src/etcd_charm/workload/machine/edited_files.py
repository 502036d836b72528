"""Reporting a hand edit when the charm overwrites it, and keeping a copy."""

import hashlib
import logging
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from etcd_charm.cluster.notices import Notice
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import ReportState, SharedState

logger = logging.getLogger(__name__)


@contextmanager
def reporting_edits(paths: Paths, store: SharedState, files: Sequence[Path]) -> Iterator[None]:
    """Run a block that may write these files."""
    before = [(file, _read(file), find_edit(paths, store.report.load(), file)) for file in files]
    try:
        yield
    finally:
        for file, content, notice in before:
            if notice is not None and _read(file) != content:
                copy = paths.edited / file.name
                with suppress(OSError):
                    host.write_file(copy, content, mode=0o600)
                logger.warning("overwrote %s, which was edited by hand: see %s", file, copy)
                store.add_notice(notice)
        digests = {file.name: _hash(_read(file)) for file in files}
        store.report.note(file_digests=store.report.load().file_digests | digests)


def find_data_dir(config: bytes) -> Path | None:
    """Return the `data-dir` of a configuration, with or without quotes."""
    found = re.findall(rb"""^data-dir: *["']?(/[^"'#\s]*)""", config, re.MULTILINE)
    return Path(found[-1].decode(errors="replace")) if found else None


def find_edit(paths: Paths, state: ReportState, file: Path) -> Notice | None:
    """Return what kind of edit a file has. An empty or missing file is damaged, not edited."""
    content = _read(file)
    if not content or state.file_digests.get(file.name) in (None, _hash(content)):
        return None
    if file.parent == paths.tls:
        return Notice.CERTIFICATES
    if b"force-new-cluster" in content:
        return Notice.FORCE
    return Notice.CONFIG if find_data_dir(content) in (None, paths.data) else Notice.DATA_PATH


def _read(file: Path) -> bytes:
    return file.read_bytes() if file.is_file() else b""


def _hash(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
