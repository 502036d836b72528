"""Freeing a file in steps must not damage somebody's copy or backup."""

import os

import pytest

from raftkv.freeing import STEP_BYTES, delete_gradually

SIZE_BYTES = 3 * STEP_BYTES


@pytest.fixture
def large(tmp_path):
    path = tmp_path / "large"
    path.touch()
    os.truncate(path, SIZE_BYTES)
    return path


def test_an_unused_file_shrinks_in_steps(large, monkeypatch):
    sizes = []
    monkeypatch.setattr(os, "ftruncate", lambda _, size: sizes.append(size))
    delete_gradually(large)
    delete_gradually(large)
    assert sizes == [2 * STEP_BYTES, STEP_BYTES]
    assert not large.exists()


@pytest.mark.parametrize("make_link", [os.link, os.symlink])
def test_deleting_a_link_keeps_the_content(large, make_link):
    link = large.with_name("link")
    make_link(large, link)
    delete_gradually(link)
    assert not link.exists()
    assert large.stat().st_size == SIZE_BYTES


def test_a_reader_keeps_the_content(large):
    with large.open("rb") as reader:
        delete_gradually(large)
        assert len(reader.read()) == SIZE_BYTES
    assert not large.exists()
