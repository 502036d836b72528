"""A failed sync is final, full is what the file system says, and a start reads the disk."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import lmdb
import pytest

from raftkv.backend import environment as backend
from raftkv.backend.directory import file_system_of
from raftkv.backend.environment import Environment
from raftkv.backend.errors import NoSpaceError, StorageError
from raftkv.disk_answers import RESERVE_BYTES, has_room, read_anew, says_full, sync
from tests.kit.waiting import wait_for


def fail_with(number: int) -> object:
    def fail(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    return fail


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT])
def test_a_sync_that_finds_no_space_is_no_full_disk(
    number: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert says_full(OSError(number, ""))
    monkeypatch.setattr(os, "fsync", fail_with(number))
    with pytest.raises(OSError, match=f"sync failed: {os.strerror(number)}") as caught:
        sync(0)
    assert not says_full(caught.value)


def test_room_is_asked_for_and_given_back(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert has_room(tmp_path, 1 << 20)
    monkeypatch.setattr(os, "posix_fallocate", fail_with(errno.EDQUOT))
    assert not has_room(tmp_path, 1 << 20)
    monkeypatch.setattr(os, "posix_fallocate", fail_with(errno.EIO))
    with pytest.raises(OSError, match="Input/output error"):
        has_room(tmp_path, 1 << 20)
    assert not list(tmp_path.iterdir())


@pytest.mark.skipif(not hasattr(os, "RWF_NOWAIT"), reason="this Python was built without preadv2")
def test_what_is_read_anew_comes_from_the_disk(tmp_path: Path) -> None:
    if file_system_of(tmp_path) not in {"ext4", "xfs", "btrfs"}:
        pytest.skip("whether a page is cached cannot be asked on this file system")
    path = tmp_path / "file"
    path.write_bytes(bytes(1 << 20))
    with path.open("rb", buffering=0) as file:
        assert os.preadv(file.fileno(), [bytearray(4096)], 0, os.RWF_NOWAIT) == 4096

        def is_dropped() -> bool:
            """Asking starts to read, and a quick disk answers before the question is over."""
            read_anew(path)
            try:
                os.preadv(file.fileno(), [bytearray(4096)], 0, os.RWF_NOWAIT)
            except BlockingIOError:
                return True
            return False

        wait_for(is_dropped, 5, "the page is not in the cache")


def test_a_file_that_cannot_be_written_out_is_not_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"cached")
    monkeypatch.setattr(os, "fsync", fail_with(errno.EIO))
    with pytest.raises(OSError, match=f"{path}: sync failed"):
        read_anew(path)


@pytest.mark.parametrize(
    ("error", "has_lost_pages", "expected"),
    [
        (lmdb.DiskError("mdb_txn_commit"), False, NoSpaceError),
        (lmdb.DiskError("mdb_txn_commit"), True, StorageError),
        (lmdb.Error(f"mdb_txn_commit: {os.strerror(errno.EDQUOT)}"), False, NoSpaceError),
    ],
)
def test_a_store_is_full_only_when_a_write_was_refused(
    error: lmdb.Error,
    has_lost_pages: bool,
    expected: type[StorageError],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    environment = Environment(tmp_path / "store")
    if has_lost_pages:
        monkeypatch.setattr(os, "fdatasync", fail_with(errno.ENOSPC))
    assert type(environment._give_up("commit", error)) is expected
    environment.close()


def test_a_refused_meta_page_names_the_full_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    environment = Environment(tmp_path / "store")
    panicked = Mock(**{"begin.side_effect": lmdb.PanicError("mdb_txn_begin")})
    with monkeypatch.context() as patch:
        patch.setattr(environment, "_env", panicked)
        error = environment._give_up("commit", lmdb.DiskError("mdb_txn_commit"))
    environment.close()
    assert type(error) is StorageError, "the rows cannot be written again"
    assert f"no room on the disk of {tmp_path}" in str(error)


def test_a_write_that_comes_short_is_repeated_once(tmp_path: Path) -> None:
    """Another file may have filled the disk for a moment. Twice in a row the disk is broken."""
    environment = Environment(tmp_path / "store")
    short = lmdb.Error(f"mdb_txn_commit: {os.strerror(errno.EIO)}")
    assert type(environment._give_up("commit", short)) is NoSpaceError
    assert type(environment._give_up("commit", short)) is StorageError
    environment.close()


def test_a_full_disk_is_full_though_its_reserve_has_just_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    environment = Environment(tmp_path / "store")
    monkeypatch.setattr(backend, "has_room", lambda _, size_bytes: size_bytes <= RESERVE_BYTES)
    short = lmdb.Error(f"mdb_txn_commit: {os.strerror(errno.EIO)}")
    assert type(environment._give_up("commit", short)) is NoSpaceError
    environment.close()
