"""An anchor tells other processes' changes from its writer's own, and from a failing disk."""

import errno
import os
from pathlib import Path

import pytest

from raftkv.anchors import Anchor


@pytest.fixture
def path(tmp_path):
    (tmp_path / "member").mkdir()
    (tmp_path / "member/file").write_bytes(b"ours")
    return tmp_path / "member/file"


@pytest.fixture
def anchor(path):
    with path.open("rb") as file:
        anchor = Anchor(file.fileno(), path)
        anchor.expect_present(0, 4)
        assert anchor.find_change() == ""
        yield anchor


def test_a_later_write_does_not_hide_a_copy(anchor, path):
    path.write_bytes(b"copymore")
    anchor.expect(4, b"more")
    assert anchor.find_change() == f"{path} was overwritten"


def test_a_commit_during_the_check_is_no_change(anchor, monkeypatch):
    def read_during_commit(*_):
        anchor.forget()
        anchor.expect(0, b"next")
        return b"next"

    monkeypatch.setattr(os, "pread", read_during_commit)
    assert anchor.find_change() == ""


def test_the_writer_may_remove_a_file_that_it_has_released(anchor, path):
    path.unlink()
    assert anchor.find_change() == f"{path} was moved or deleted"
    anchor.release()
    assert anchor.find_change() == ""


@pytest.mark.parametrize("number", [errno.EACCES, errno.EIO])
def test_an_error_is_no_move_but_a_closed_directory_may_be_another(
    anchor, path, monkeypatch, number
):
    stat = Path.stat

    def refuse(asked, **options):
        if asked == path:
            raise OSError(number, os.strerror(number))
        return stat(asked, **options)

    monkeypatch.setattr(Path, "stat", refuse)
    assert anchor.find_change() == ""
    path.parent.rename(path.parent.with_name("aside"))
    path.parent.mkdir()
    assert anchor.find_change() == (
        f"{path.parent} was replaced" if number == errno.EACCES else ""
    )
