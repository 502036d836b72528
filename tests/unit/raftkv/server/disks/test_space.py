"""The reserve takes real room, also where `posix_fallocate` does not."""

import errno
import os
import zlib

import pytest

from raftkv.disk_answers import RESERVE_BYTES
from raftkv.server.disks.pressure.space import NAME, Space


@pytest.fixture
def zfs(monkeypatch):
    """OpenZFS answers an allocation with a sparse file (openzfs/zfs#10408)."""
    monkeypatch.setattr(os, "posix_fallocate", lambda file, _, size: os.ftruncate(file, size))


def read_start(path):
    with path.open("rb") as stream:
        return stream.read(4096)


@pytest.mark.usefixtures("zfs")
def test_a_sparse_reserve_is_filled_once_with_data_that_does_not_compress(tmp_path):
    assert not Space([tmp_path]).is_full
    assert (tmp_path / NAME).stat().st_size == RESERVE_BYTES
    start = read_start(tmp_path / NAME)
    assert len(zlib.compress(start)) >= len(start)
    Space([tmp_path])
    assert read_start(tmp_path / NAME) == start


@pytest.mark.usefixtures("zfs")
def test_a_disk_that_fills_meanwhile_is_full(tmp_path, monkeypatch):
    def refuse(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(os, "urandom", refuse)
        assert Space([tmp_path]).is_full
    assert not (tmp_path / NAME).exists()
