"""A hook ends between the files of a service and its word to systemd: the next one has that word."""

import errno
import shutil
import tempfile
from dataclasses import replace
from pathlib import Path

import pytest

from etcd_charm.cluster.settings import Settings
from etcd_charm.cluster.steps import RestartMember, StartMember
from etcd_charm.workload.backups import schedule
from etcd_charm.workload.local import open_workload
from etcd_charm.workload.machine import charm_metrics, host
from etcd_charm.workload.machine.state import StateStore
from etcd_charm.workload.machine.storage import DataDirectory
from tests.unit.etcd_charm.workload.test_workload_files import (
    authorities,
    make_wanted,
    note_commands,
    paths,
)

__all__ = ["authorities", "paths"]


class Killed(BaseException):
    """Nothing catches it."""


class Systemd:
    """Notes what it is told; every service is ready."""

    def __init__(self, paths, target, monkeypatch):
        self._commands, self._run = note_commands(paths, target)
        self._last = ""
        monkeypatch.setattr(host, "run_program", self.run)
        monkeypatch.setattr(
            host, "stop_service", lambda name: self.run(["systemctl", "stop", name])
        )

    def run(self, words, **_):
        if self._last in words:
            raise Killed
        return "ActiveState=active" if "show" in words else self._run(words)

    def cut(self, hook, before):
        """Run a hook until it is about to say a word."""
        self._last = before
        with pytest.raises(Killed):
            hook()
        self._last = ""

    def hear(self, hook):
        """Run a hook; return what it has said."""
        self._commands.clear()
        hook()
        return [word for words in self._commands for word in words]


def keep_timer(paths, number):
    schedule.keep_timer(paths, "etcd/0", f"0{number}:00")


def keep_page(paths, number):
    charm_metrics.keep_page(paths, "etcd/0", 2380 + number, {})


@pytest.mark.parametrize("last", ["daemon-reload", "enable", "restart"])
@pytest.mark.parametrize(
    ("keep", "target"), [(keep_timer, "timers.target"), (keep_page, "sockets.target")]
)
def test_timer_and_page_follow_their_files(paths, monkeypatch, keep, target, last):
    systemd = Systemd(paths, target, monkeypatch)
    keep(paths, 2)
    systemd.cut(lambda: keep(paths, 3), last)
    assert {"daemon-reload", "restart"} <= set(systemd.hear(lambda: keep(paths, 3)))
    assert not systemd.hear(lambda: keep(paths, 3))


@pytest.fixture
def member(paths, authorities, monkeypatch):
    """A member that runs, its systemd, and what its files are made from."""
    systemd = Systemd(paths, "multi-user.target", monkeypatch)
    workload, wanted = open_workload(paths).service, make_wanted(authorities)
    DataDirectory(paths, StateStore(paths.memory)).create("token", None)
    workload.prepare(wanted, None)
    workload.execute(StartMember(), None)
    return workload, systemd, wanted


@pytest.mark.parametrize("word", ["daemon-reload", "try-restart"])
def test_systemd_reads_the_files_of_a_refreshed_charm(paths, member, word):
    workload, systemd, wanted = member
    for file in (paths.watch, paths.find_unit_file("etcd-watch")):
        file.write_text("# of an earlier charm")
    systemd.cut(lambda: workload.prepare(wanted, None), word)
    assert word in systemd.hear(lambda: workload.prepare(wanted, None))
    assert not systemd.hear(lambda: workload.prepare(wanted, None))


def test_a_member_that_was_not_stopped_does_not_count_as_restarted(paths, member):
    workload, systemd, wanted = member
    before = StateStore(paths.memory).addresses.load()
    moved = replace(
        wanted, settings=Settings(client_port=2479), client_url="https://10.0.0.1:2479"
    )
    fingerprint = workload.prepare(moved, None).fingerprint
    systemd.cut(lambda: workload.execute(RestartMember(fingerprint), None), "stop")
    workload.prepare(moved, None)
    store = StateStore(paths.memory)
    assert store.member.load().started_with != fingerprint
    assert store.addresses.load().serving_url == before.serving_url
    workload.execute(RestartMember(fingerprint), None)
    assert StateStore(paths.memory).member.load().started_with == fingerprint


@pytest.fixture
def storage(paths, member, monkeypatch, tmp_path):
    """Storage that came later, and can take the member's data."""
    _, systemd, _ = member
    (paths.data / "wal").write_bytes(b"log")
    (tmp_path / "storage").mkdir()

    def run(words, **_):
        if words[0] == "cp":
            shutil.copytree(*words[-2:])
        return systemd.run(words)

    monkeypatch.setattr(host, "run_program", run)
    return tmp_path / "storage"


@pytest.mark.parametrize("moves", [False, True])
@pytest.mark.parametrize("fills_at_stop", [False, True])
def test_a_full_disk_leaves_no_member_stopped(
    paths, member, storage, monkeypatch, fills_at_stop, moves
):
    """The restart is owed from an earlier hook, so no file has to change before it."""
    workload, systemd, wanted = member
    StateStore(paths.memory).member.change(started_with="")
    fingerprint, said = workload.prepare(wanted, storage if moves else None).fingerprint, []
    make_file = tempfile.mkstemp

    def fill_up(**words):
        if not fills_at_stop or "stop" in said:
            raise OSError(errno.ENOSPC, "No space left on device")
        return make_file(**words)

    monkeypatch.setattr(tempfile, "mkstemp", fill_up)
    monkeypatch.setattr(host, "stop_service", lambda _: said.append("stop"))

    def restart():
        with pytest.raises(OSError, match="No space left"):
            workload.execute(RestartMember(fingerprint), None)

    said += systemd.hear(restart)
    assert ("stop" in said, "start" in said) == (fills_at_stop, fills_at_stop)


def test_storage_that_takes_no_files_is_refused_before_the_member_stops(
    member, storage, monkeypatch
):
    workload, _, wanted = member
    before, make_folder = workload.prepare(wanted, None).fingerprint, Path.mkdir

    def refuse(path, *rest, **options):
        if path.parent == storage:
            raise OSError(errno.EROFS, "Read-only file system")
        make_folder(path, *rest, **options)

    monkeypatch.setattr(Path, "mkdir", refuse)
    prepared = workload.prepare(wanted, storage)
    assert "Read-only" in str(prepared.storage_error)
    assert prepared.fingerprint == before
