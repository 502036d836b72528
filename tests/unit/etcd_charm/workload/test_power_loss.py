"""A machine that loses power at any moment of a step: the next hooks finish it, or take it back.

Every change of a file, and every order to the service, is a moment. What is done by then stays.
"""

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from etcd_charm.cluster.facts import DataState
from etcd_charm.cluster.operations.rebuild.state import LogPosition
from etcd_charm.cluster.operations.restore.state import Phase as RestorePhase
from etcd_charm.cluster.steps import (
    GiveUpRestore,
    RestartMember,
    StartMember,
    Step,
    StopForRebuild,
    SwapRestored,
)
from etcd_charm.workload.backups.restoring import name_fresh
from etcd_charm.workload.backups.snapshots import write_for_login_user
from etcd_charm.workload.engines.raftkv import RaftkvEngine
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.state import RestoreProgress, StateStore
from etcd_charm.workload.machine.storage import COPY
from tests.unit.etcd_charm.workload.test_machine_steps import Machine, authorities, machine, paths

__all__ = ["authorities", "machine", "paths"]

EFFECTS = (
    (Path, "replace"),
    (Path, "rmdir"),
    (Path, "unlink"),
    (Path, "symlink_to"),
    (host, "write_file"),
    (shutil, "rmtree"),
    (Machine, "start"),
    (Machine, "stop"),
)


@pytest.fixture(autouse=True)
def skip_syncs(monkeypatch: pytest.MonkeyPatch) -> None:
    """What counts here is the order of effects, and there are thousands."""
    monkeypatch.setattr("os.fsync", lambda _: None)


class PowerLoss(BaseException):
    """Nothing catches it."""


@contextmanager
def lose_power(after: int) -> Iterator[None]:
    """Let so many effects happen, and then nothing more."""
    done: list[str] = []

    def count(effect: Callable[..., Any], name: str) -> Callable[..., Any]:
        def act(*args: Any, **options: Any) -> Any:
            if len(done) >= after:
                raise PowerLoss(name)
            result = effect(*args, **options)
            done.append(name)
            return result

        return act

    with ExitStack() as patches:
        for owner, name in EFFECTS:
            patch = mock.patch.object(owner, name, count(getattr(owner, name), name))
            patches.enter_context(patch)
        yield


def interrupt(machine: Machine, step: Step, after: int) -> bool:
    """Carry out a step on a machine that loses power; return whether it was finished before."""
    try:
        with lose_power(after):
            machine.workload.execute(step, None)
    except PowerLoss:
        return False
    return True


def read_log(machine: Machine) -> bytes:
    return (machine.paths.data.resolve() / "wal").read_bytes()


@pytest.mark.long
def test_data_that_moves_to_storage_is_served_after_a_power_loss(machine, tmp_path_factory):
    machine.fill()
    root, before = machine.paths.root, tmp_path_factory.mktemp("before") / "root"
    storage = root / "storage"
    storage.mkdir()
    shutil.copytree(root, before, symlinks=True)
    wanted = machine.workload._wanted
    for after in range(100):
        shutil.rmtree(root)
        shutil.copytree(before, root, symlinks=True)
        machine.workload.prepare(wanted, storage)
        is_finished = interrupt(machine, RestartMember("c1"), after)
        machine.workload.prepare(wanted, storage)
        assert machine.data.read_state("token", storage) is DataState.OURS, after
        assert not (storage / COPY).exists(), "it would take the room of the data"
        machine.workload.execute(StartMember(), None)
        assert read_log(machine) == b"log", after
        followed = machine.workload.prepare(wanted, storage).fingerprint
        if StateStore(machine.paths.memory).member.load().started_with != followed:
            machine.workload.execute(RestartMember(followed), None)
        assert read_log(machine) == b"log", after
        assert machine.paths.data.resolve().parent == storage
        if is_finished:
            return
    pytest.fail("the step never ends")


def test_data_is_safe_on_new_storage_before_the_charm_remembers_that_it_is_there(
    machine, tmp_path, monkeypatch
):
    """They are two disks: of the storage, a loss of power leaves what was synced."""
    machine.fill()
    storage, synced = machine.paths.root / "storage", tmp_path / "synced"
    storage.mkdir()
    run_program, remember = host.run_program, StateStore.update
    homes: list[bytes] = []

    def sync(arguments, **options):
        printed = run_program(arguments, **options)
        if arguments[0] == "sync":
            shutil.copytree(storage, synced, dirs_exist_ok=True)
        return printed

    def change(file, changes):
        if changes.get("home") == str(storage):
            homes.append((synced / "data/wal").read_bytes())
        return remember(file, changes)

    monkeypatch.setattr(host, "run_program", sync)
    monkeypatch.setattr(StateStore, "update", change)
    machine.workload.prepare(machine.workload._wanted, storage)
    machine.workload.execute(RestartMember("c1"), None)
    assert homes == [b"log"]


@pytest.mark.parametrize("then", [SwapRestored("r1"), GiveUpRestore("r1", "too late")])
@pytest.mark.parametrize("serves", [True, False])
@pytest.mark.long
def test_a_restore_that_loses_power_serves_or_is_taken_back(
    machine, tmp_path_factory, serves, then
):
    machine.fill()
    memory, home = StateStore(machine.paths.memory), machine.paths.data.resolve().parent
    before = tmp_path_factory.mktemp("before") / "root"
    shutil.copytree(machine.paths.root, before, symlinks=True)
    for after in range(100):
        shutil.rmtree(machine.paths.root)
        shutil.copytree(before, machine.paths.root, symlinks=True)
        order = RestoreProgress("r1", "new", "token", "ready", "/nowhere", keeps_backup=False)
        memory.storage.change(restore=order)
        fresh = name_fresh(home, "r1")
        fresh.mkdir()
        (fresh / "wal").write_bytes(b"restored")
        machine.starts = serves
        is_finished = interrupt(machine, SwapRestored("r1"), after)
        machine.workload.execute(then, None)
        state = machine.parts.snapshots.read_restore().progress.phase
        assert state in (RestorePhase.RESTORED, RestorePhase.FAILED), after
        is_restored = state is RestorePhase.RESTORED
        assert read_log(machine) == (b"restored" if is_restored else b"log"), after
        assert machine.data.read_state("token", None) is DataState.OURS
        assert not fresh.exists(), "it would take the room of the data"
        if is_finished:
            assert is_restored == serves
            return
    pytest.fail("the step never ends")


@pytest.mark.parametrize(("writer", "left"), [("juju-1", 0), ("juju-12", 1)])
def test_the_next_archive_frees_the_room_of_this_machines_unfinished_one(
    tmp_path, monkeypatch, writer, left
):
    monkeypatch.setattr("socket.gethostname", lambda: writer)
    begun: list[Path] = []
    with suppress(FileNotFoundError):
        write_for_login_user(tmp_path / "first", begun.append)
    begun[0].parent.mkdir()  # a process that is killed deletes nothing
    monkeypatch.setattr("socket.gethostname", lambda: "juju-1")
    write_for_login_user(tmp_path / "second", Path.touch)
    assert len(list(tmp_path.glob(".archive-*"))) == left


def test_adopted_data_is_forced_whenever_it_is_ours(machine):
    storage = machine.paths.root / "storage"
    (storage / "data").mkdir(parents=True)
    (storage / "data/wal").write_bytes(b"log")
    for after in range(100):
        with suppress(PowerLoss), lose_power(after):
            machine.workload.adopt_data("token", storage)
        if machine.data.read_state("token", storage) is DataState.OURS:
            assert machine.is_forced(), after
            return
        assert not StateStore(machine.paths.memory).member.load().founded_token, after
    pytest.fail("the data is never adopted")


def test_a_member_that_stops_for_a_rebuild_still_knows_how_far_it_was(machine, monkeypatch):
    """Else a unit with less would be taken for the one with the most recent log."""
    monkeypatch.setattr(RaftkvEngine, "read_position", lambda *_: LogPosition(1, 7))
    machine.fill()
    memory = StateStore(machine.paths.memory)
    for after in range(100):
        order = StopForRebuild(f"r{after}")
        memory.rebuild.change(log_index=0)
        machine.told.clear()
        machine.starts = True
        is_finished = interrupt(machine, order, after)
        machine.starts = "stop" not in machine.told
        machine.workload.execute(order, None)
        assert memory.rebuild.load().log_index == 7, after
        assert order.rebuild_id in memory.rebuild.load().stopped_for
        if is_finished:
            return
    pytest.fail("the step never ends")
