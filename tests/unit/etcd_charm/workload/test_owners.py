"""What the service's user gets when a unit takes over a data directory, and what it does not."""

import os
import pwd

import pytest

from etcd_charm.workload.machine import storage
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import StateStore
from tests.unit.etcd_charm.workload.test_workload_files import paths

__all__ = ["paths"]

USER = "daemon"
"""Every distribution has this user."""


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change owners")
@pytest.mark.parametrize("is_linked", [False, True])
def test_taking_over_data_follows_and_deletes_no_link_inside_it(tmp_path, monkeypatch, is_linked):
    monkeypatch.setattr(storage, "USER", USER)
    home, other = tmp_path / "storage", tmp_path / "other"
    data = tmp_path / "elsewhere" if is_linked else home / "data"
    for folder in (home, other, data / "member"):
        folder.mkdir(parents=True)
        (folder / "file").touch()
    if is_linked:
        (home / "data").symlink_to(data)
    links = {"folder": other, "member/one": other / "file", "broken": tmp_path / "gone"}
    for name, target in links.items():
        (data / name).symlink_to(target)
    paths = Paths(charm=tmp_path, root=tmp_path)
    storage.DataDirectory(paths, StateStore(paths.memory)).take_up(home)
    owners = {path.stat().st_uid for path in (data, data / "member", data / "member/file")}
    assert owners == {pwd.getpwnam(USER).pw_uid}
    assert {path.stat().st_uid for path in (home, other, other / "file")} == {0}
    assert {name: (data / name).readlink() for name in links} == links


def test_v2_keys_that_an_earlier_restore_left_become_private(paths):
    paths.var.mkdir(parents=True)
    directory = storage.DataDirectory(paths, StateStore(paths.memory))
    (directory.create("token", None) / "wal").touch()
    (keys := paths.local / "restored-0123abcd.v2.json").touch()
    keys.chmod(0o644)
    directory.keep_usable("token", None)
    assert keys.stat().st_mode & 0o777 == 0o600
