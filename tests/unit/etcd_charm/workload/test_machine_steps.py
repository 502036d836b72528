"""Steps on a machine whose service only notes what it is told: their order, and the way back."""

import json
import shutil
import tarfile
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcd_charm.cluster.errors import NeedsOperator, Retry
from etcd_charm.cluster.facts import DataState, MemberId
from etcd_charm.cluster.operations.restore.state import Phase as RestorePhase
from etcd_charm.cluster.steps import (
    EndLostRestore,
    ForceAlone,
    FoundCluster,
    RestartMember,
    SetDataAside,
    StartMember,
    StopForRebuild,
    SwapRestored,
)
from etcd_charm.workload import cluster_view, executor
from etcd_charm.workload.admin import Admin
from etcd_charm.workload.backups import restoring, v2_keys
from etcd_charm.workload.backups.restoring import name_fresh, read_progress
from etcd_charm.workload.engines.interface import Proof, RestoreOptions
from etcd_charm.workload.engines.raftkv import RaftkvEngine
from etcd_charm.workload.local import open_workload
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.state import RestoreProgress, StateStore
from etcd_charm.workload.machine.storage import OWNER_FILE, DataDirectory
from kvclient import Unavailable
from tests.unit.etcd_charm.cluster.test_decisions import member, view
from tests.unit.etcd_charm.workload.test_workload_files import authorities, make_wanted, paths

__all__ = ["authorities", "paths"]


class Machine:
    """A workload on directories; `told` is what its service and its cluster heard."""

    def __init__(self, paths, wanted):
        self.paths = paths
        self.told = told = []
        self.starts = True
        self.renewed = []

        self.parts = open_workload(paths)
        self.parts.api.transfer_leadership = lambda url, transferee: told.append((url, transferee))
        self.workload = self.parts.service
        self.workload._wanted = wanted
        self.data = DataDirectory(paths, StateStore(paths.memory))

    def fill(self):
        (self.data.create("token", None) / "wal").write_bytes(b"log")

    def is_running(self):
        return self.starts

    def is_ready(self):
        return self.starts

    def show(self, *names):
        return {}

    def count_restarts(self):
        return 0, False

    def read_start_progress(self):
        return ""

    def is_forced(self):
        """Whether the next start, whoever asks for it, removes all other members."""
        self.workload._write_config()
        return "force-new-cluster" in self.paths.config.read_text()

    def has_outdated_libraries(self):
        return False

    def start(self):
        self.told.append("start")
        return self.starts

    def wait_loaded(self):
        return False

    def read_last_words(self):
        return "member 7 was removed"

    def stop(self):
        self.told.append("stop")

    def restart(self, when_stopped):
        when_stopped()
        self.told.append("restart")
        return self.starts


@pytest.fixture
def machine(paths, authorities, monkeypatch):
    made = Machine(paths, make_wanted(authorities))
    monkeypatch.setattr(executor.service, "Service", lambda _name: made)
    monkeypatch.setattr(executor.service, "reload_units", lambda: None)
    monkeypatch.setattr(executor.service, "renew_watch", lambda: made.renewed.append("watch"))
    return made


def test_the_watch_of_a_refreshed_charm_runs_without_a_restart_of_the_member(machine):
    machine.workload._write_config()
    machine.renewed.clear()
    machine.workload._write_config()
    assert not machine.renewed
    machine.paths.watch.write_text("# of an earlier charm")
    machine.workload._write_config()
    assert (machine.renewed, machine.told) == (["watch"], [])


def test_a_leader_hands_over_to_the_most_caught_up_member_before_it_restarts(machine):
    machine.fill()
    others = (member(1, applied_index=5), member(2, applied_index=7), member(3, is_learner=True))
    machine.workload.execute(RestartMember("c1"), view(member(0), *others))
    assert machine.told == [("https://10.0.0.0:2379", MemberId(102)), "restart"]
    machine.told.clear()
    led_by_another = view(member(0), *others, leader_id=MemberId(101))
    machine.workload.execute(RestartMember("c1"), led_by_another)
    assert machine.told == ["restart"]


def test_data_is_adopted_on_the_storage_that_brought_it(machine, tmp_path):
    """An action prepares nothing before, so only it can say where the storage is."""
    storage = tmp_path / "storage"
    (storage / "data").mkdir(parents=True)
    (storage / "data/wal").write_bytes(b"log")
    assert machine.data.read_state("token", storage) is DataState.FOREIGN
    machine.workload.adopt_data("token", storage)
    assert machine.data.read_state("token", storage) is DataState.OURS
    assert (machine.paths.data / "wal").read_bytes() == b"log"


@pytest.mark.parametrize(
    ("engine", "file", "other"),
    [("etcd", "store/data.mdb", "raftkv"), ("raftkv", "snap/db", "etcd")],
)
def test_data_of_the_other_engine_is_not_adopted(machine, tmp_path, engine, file, other):
    """An etcd that tries it leaves a database there, beside which raftkvd starts no more."""
    storage = tmp_path / "storage"
    (storage / "data/member" / file).parent.mkdir(parents=True)
    (storage / "data/member" / file).touch()
    StateStore(machine.paths.memory).member.change(engine=engine)
    with pytest.raises(NeedsOperator, match=f"engine={other}"):
        machine.workload.adopt_data("token", storage)
    assert machine.data.read_state("token", storage) is DataState.FOREIGN
    StateStore(machine.paths.memory).member.change(engine=other)
    machine.workload.adopt_data("token", storage)


@pytest.mark.parametrize("serves", [True, False])
def test_a_member_that_continues_alone_may_read_large_data_for_long(
    paths, authorities, monkeypatch, serves
):
    """It removes the others only afterwards. One that ends again and again is not waited for."""
    told: list[str] = []

    def systemctl(words, **_):
        told.append(words[1])
        if "show" not in words or "start" not in told:
            return ""
        if told.count("show") < 20:
            return "ActiveState=activating\nNRestarts=0"
        return "ActiveState=active" if serves else "ActiveState=activating\nNRestarts=1"

    monkeypatch.setattr(host, "run_program", systemctl)
    for name in ("enable_service", "disable_service", "stop_service"):
        monkeypatch.setattr(host, name, lambda _: None)
    monkeypatch.setattr(executor.service, "START_WAIT_S", 0.0)
    monkeypatch.setattr(executor.service, "POLL_S", 0.0)
    machine = Machine(paths, make_wanted(authorities))
    machine.fill()
    machine.workload.execute(ForceAlone("b1"), None)
    assert StateStore(paths.memory).rebuild.load().rebuild_state == (
        "rebuilt" if serves else "failed"
    )


@pytest.mark.parametrize(
    ("state", "job", "stops"),
    [("inactive", "", False), ("inactive", "41", True), ("deactivating", "", True)],
)
def test_a_stop_takes_back_a_start_that_is_still_to_come(monkeypatch, state, job, stops):
    """A job waits for a mount; a member that has just crashed is about to be restarted."""
    stopped: list[str] = []
    shown = f"LoadState=loaded\nActiveState={state}\nJob={job}"
    monkeypatch.setattr(host, "run_program", lambda *_, **__: shown)
    monkeypatch.setattr(host, "stop_service", stopped.append)
    executor.service.Service("raftkvd").stop()
    assert bool(stopped) == stops


def test_adopted_data_that_does_not_start_has_the_reason_of_the_engine(machine):
    machine.fill()
    machine.workload.adopt_data("token", None)
    machine.starts = False
    for _ in range(2):  # the status goes on saying so
        with pytest.raises(NeedsOperator, match="does not start: member 7 was removed"):
            machine.workload.execute(StartMember(), None)
    assert machine.is_forced(), "once it is repaired it would wait for its former members"
    machine.starts = True
    machine.workload.execute(StartMember(), None)
    assert not machine.is_forced()


def test_adopted_data_is_forced_once_although_the_action_was_cut_short(machine):
    """The engine went on starting, so no later hook has a step that starts it."""
    machine.fill()
    machine.workload.adopt_data("token", None)
    assert machine.is_forced()
    machine.workload.finish_start(machine.workload.inspect("token", None))
    assert "force-new-cluster" not in machine.paths.config.read_text()
    assert not machine.is_forced()


@pytest.mark.parametrize("step", [SetDataAside("foreign"), SwapRestored("r1"), FoundCluster("t")])
def test_only_the_adopted_data_is_forced(machine, step):
    machine.fill()
    machine.workload.adopt_data("token", None)
    machine.starts = False
    with suppress(Retry):
        machine.workload.execute(step, None)
    assert not machine.is_forced()


def test_data_that_cannot_be_moved_is_served_where_it_is(machine, tmp_path, monkeypatch):
    machine.fill()
    storage = tmp_path / "storage"
    storage.mkdir()
    machine.workload._target = storage

    def fail(*_, **__):
        raise host.ProgramFailed("cp: no space")

    monkeypatch.setattr(host, "run_program", fail)
    with pytest.raises(NeedsOperator, match="cannot be moved"):
        machine.workload.execute(RestartMember("c1"), None)
    assert machine.told == ["stop", "start"]
    assert (machine.paths.data.resolve() / "wal").read_bytes() == b"log"
    assert machine.data.find_target(storage) == storage, "it is tried again"


def test_storage_that_cannot_take_the_data_keeps_the_member_from_nothing_else(machine, tmp_path):
    machine.fill()
    storage = tmp_path / "storage"
    (storage / "data").mkdir(parents=True)
    (storage / "data/other").touch()
    alone = machine.workload.prepare(machine.workload._wanted, None)
    beside = machine.workload.prepare(machine.workload._wanted, storage)
    assert "holds data already" in str(beside.storage_error)
    assert beside.fingerprint == alone.fingerprint, "there is nothing to restart for"
    machine.workload.execute(RestartMember(beside.fingerprint), None)
    assert machine.told == ["restart"]


@pytest.mark.parametrize("is_ours", [True, False])
def test_only_an_own_copy_is_deleted_from_storage_before_a_second_try(machine, tmp_path, is_ours):
    """Power was lost during the first move. Then another unit may have had the storage."""
    machine.fill()
    storage = tmp_path / "storage"
    (storage / "data").mkdir(parents=True)
    (storage / "data/wal").write_bytes(b"old copy, or another member's log")
    machine.data.mark(storage, "token")
    if not is_ours:
        (storage / OWNER_FILE).write_text("another machine\n")
    StateStore(machine.paths.memory).storage.change(moving_to=str(storage))
    if is_ours:
        assert machine.data.check_target(storage) is None
    else:
        assert "holds data already" in str(machine.data.check_target(storage))
    assert (storage / "data/wal").exists() != is_ours


def test_a_restore_has_swapped_from_its_swap_to_its_end():
    order = RestoreProgress("r1", "new", "token", "ready", "/nowhere", keeps_backup=False)
    shown = [
        read_progress(replace(order, state=state, former=former)).phase
        for state, former in (("ready", ""), ("ready", "/aside"), ("restored", "/aside"))
    ]
    assert shown == [RestorePhase.READY, RestorePhase.SWAPPED, RestorePhase.RESTORED]
    assert read_progress(None).phase is None


def test_the_former_data_comes_back_when_the_restored_data_does_not_serve(machine):
    machine.fill()
    memory, home = StateStore(machine.paths.memory), machine.paths.data.resolve().parent
    order = RestoreProgress("r1", "new", "token", "ready", "/nowhere", keeps_backup=False)
    memory.storage.change(restore=order)
    fresh: Path = name_fresh(home, "r1")
    fresh.mkdir()
    (fresh / "wal").write_bytes(b"torn")
    machine.starts = False
    machine.workload.execute(SwapRestored("r1"), None)
    assert (machine.paths.data.resolve() / "wal").read_bytes() == b"log"
    assert machine.data.read_state("token", None) is DataState.OURS
    assert (home / "failed-r1/wal").read_bytes() == b"torn"
    assert (
        machine.parts.snapshots.read_restore().progress.problem
        == "the restored data does not start"
    )
    machine.starts = True
    machine.told.clear()
    machine.workload.execute(StartMember(), None)
    assert machine.told == ["start"]


@pytest.mark.parametrize(
    ("renames", "state", "kept"),
    [(0, "ready", b"log"), (1, "ready", b"new"), (2, "ready", b"new"), (2, "restored", b"new")],
)
def test_a_swap_that_juju_has_no_record_of_ends_on_the_data_in_place(
    machine, renames, state, kept
):
    """The action of a sole unit was cancelled, or lost power, after so many renames."""
    machine.fill()
    memory, home = StateStore(machine.paths.memory), machine.paths.data.resolve().parent
    fresh, aside = name_fresh(home, "r1"), home / "aside-r1"
    fresh.mkdir()
    (fresh / "wal").write_bytes(b"new")
    for source, target in [(home / "data", aside), (fresh, home / "data")][:renames]:
        source.replace(target)
        machine.data.mark(home, "new")
    order = RestoreProgress("r1", "new", "token", state, "/nowhere", keeps_backup=False)
    memory.storage.change(restore=replace(order, former=str(aside)))
    assert not machine.workload.inspect("new", None).restore.is_unrecorded
    assert machine.workload.inspect("token", None).restore.is_unrecorded
    machine.workload.execute(EndLostRestore(), None)
    assert not machine.workload.inspect("token", None).restore.is_unrecorded
    assert (machine.paths.data / "wal").read_bytes() == kept
    restoring.demand_idle(memory.storage.load().restore)
    memory.storage.change(restore=None)  # as by the next restore
    assert machine.data.read_state("token", None) is DataState.OURS


def test_keys_of_v2_that_are_not_served_keep_no_later_restore_from_beginning(
    machine, tmp_path, monkeypatch
):
    """The first restore leaves them in a file next to the data."""
    machine.fill()
    monkeypatch.setattr(restoring, "prove", lambda *_: Proof(5, lacks_v2=True))
    monkeypatch.setattr(v2_keys, "read_tree", lambda *_: None)
    monkeypatch.setattr(RaftkvEngine, "restore", lambda _, order: order.target.mkdir())
    source, home = tmp_path / "snapshot.tar.gz", machine.paths.data.resolve().parent
    (tmp_path / "snapshot.db").touch()
    (tmp_path / "v2-keys.json").write_text("{}")
    with tarfile.open(source, "w:gz") as archive:
        for name in ("snapshot.db", "v2-keys.json"):
            archive.add(tmp_path / name, name)
    workload = machine.workload
    for name in ("r1", "r2"):
        options = RestoreOptions(name, f"token-{name}", source, tmp_path, keeps_backup=False)
        restoring.prepare_restore(workload.machine, workload._wanted, None, options)
        workload.execute(SwapRestored(name), None)
        assert machine.parts.snapshots.read_restore().progress.phase is RestorePhase.RESTORED
        assert (home / f"restored-{name}.v2.json").read_text() == "{}"


@pytest.mark.parametrize("refusals", [0, 2, 99])
def test_keys_of_v2_that_an_earlier_charm_has_prepared_are_written_after_the_swap(
    machine, monkeypatch, refusals
):
    """A refresh came while the members stopped. A refusal must not keep them stopped for ever."""
    machine.fill()
    home, written = machine.paths.data.resolve().parent, []
    order = RestoreProgress("r1", "new", "token", "ready", str(home), keeps_backup=False)
    StateStore(machine.paths.memory).storage.change(restore=order)
    name_fresh(home, "r1").mkdir()
    (name_fresh(home, "r1") / "wal").write_bytes(b"restored")
    (home / "restored-r1.v2.json").write_text('{"nodes": []}')

    def write(_url, _tls, tree):
        written.append(tree)
        if len(written) <= refusals:
            raise Retry("the v2 key /a was not written")

    monkeypatch.setattr(v2_keys, "read_tree", lambda *_: {})
    monkeypatch.setattr(v2_keys, "write_tree", write)
    for _ in range(restoring.START_TRIES):
        with suppress(Retry):
            machine.workload.execute(SwapRestored("r1"), None)
        if machine.parts.snapshots.read_restore().progress.phase is not RestorePhase.SWAPPED:
            break
    assert machine.parts.snapshots.read_restore().progress.phase is RestorePhase.RESTORED
    assert len(written) == min(refusals + 1, restoring.START_TRIES)
    assert (home / "restored-r1.v2.json").exists() == (refusals == 99)


@pytest.mark.parametrize("below", ["", "member"])
def test_no_archive_goes_into_the_data_that_a_restore_sets_aside(machine, tmp_path, below):
    machine.fill()
    target = machine.paths.data / below
    target.mkdir(exist_ok=True)
    workload = machine.workload
    options = RestoreOptions("r1", "new", tmp_path / "snapshot.db", target, keeps_backup=True)
    with pytest.raises(NeedsOperator, match="is the member's data"):
        restoring.prepare_restore(workload.machine, workload._wanted, None, options)
    with pytest.raises(NeedsOperator, match="is the member's data"):
        machine.parts.snapshots.save_snapshot("", target, 0)


def test_what_a_loss_of_power_left_takes_no_room_from_the_next_restore(
    machine, tmp_path, monkeypatch
):
    machine.fill()
    home = machine.paths.data.resolve().parent
    left = [home / name for name in (".restore-x", "restored-r0")]
    for folder in left:
        folder.mkdir()
        (folder / "snapshot.db").touch()
    usage = shutil.disk_usage(home)
    monkeypatch.setattr(
        shutil,
        "disk_usage",
        lambda _: usage._replace(free=0 if any(map(Path.exists, left)) else 1 << 30),
    )
    monkeypatch.setattr(restoring, "prove", lambda *_: Proof(5))
    monkeypatch.setattr(RaftkvEngine, "restore", lambda _, order: order.target.mkdir())
    source = tmp_path / "snapshot.db"
    source.write_bytes(b"rows")
    options = RestoreOptions("r1", "new", source, tmp_path, keeps_backup=False)
    workload = machine.workload
    restoring.prepare_restore(workload.machine, workload._wanted, None, options)
    assert not any(folder.exists() for folder in left)


def test_a_member_keeps_its_files_until_its_restart(machine):
    """A reboot would start new ones, and systemd gives a running service the limit in its file."""
    machine.fill()
    workload, first = machine.workload, machine.workload._wanted
    settings = replace(first.settings, memory_limit_bytes=200, quota_bytes=1 << 24)

    def read_files() -> str:
        return (
            machine.paths.find_unit_file("raftkvd").read_text() + machine.paths.config.read_text()
        )

    started = workload.prepare(first, None).fingerprint
    workload.execute(StartMember(), None)
    workload.prepare(first, None)
    before = read_files()
    assert workload.prepare(replace(first, settings=settings), None).fingerprint != started
    assert read_files() == before
    assert workload.prepare(first, None).fingerprint == started, "taken back: no restart is due"
    changed = workload.prepare(replace(first, settings=settings), None).fingerprint
    workload.execute(RestartMember(changed), None)
    assert "MemoryMax=200" in read_files()
    assert f"quota-backend-bytes: {1 << 24}" in read_files()


def test_a_log_that_cannot_be_read_does_not_count_as_empty_in_a_rebuild(machine):
    """Here the tool is missing. A unit with less would continue, and this one's writes be lost."""
    machine.fill()
    memory = StateStore(machine.paths.memory)
    with pytest.raises(NeedsOperator, match="move the files of"):
        machine.workload.execute(StopForRebuild("r1"), None)
    assert (memory.rebuild.load().rebuild_id, machine.told) == ("", ["stop"])
    (machine.paths.data / "wal").unlink()
    machine.workload.execute(StopForRebuild("r1"), None)
    assert (memory.rebuild.load().rebuild_id, memory.rebuild.load().log_index) == ("r1", 0)


def test_a_throw_away_member_touches_no_file_of_the_one_that_serves(
    machine, tmp_path, monkeypatch
):
    """It may run before the restart that makes the folder of the audit log."""
    configs = []

    @contextmanager
    def run_beside(arguments, log, *_, **__):
        configs.append(Path(arguments[-1]).read_text())
        log.touch()
        yield lambda: False

    monkeypatch.setattr(host, "run_beside", run_beside)
    present = machine.workload._wanted
    wanted = replace(present, settings=replace(present.settings, audit_log="all"))
    with pytest.raises(NeedsOperator, match="it said nothing"):
        restoring.prove(machine.workload.machine, tmp_path / "tried", wanted)
    assert [key for key in json.loads(configs[0]) if "audit" in key] == []


def test_a_large_snapshot_gets_the_time_to_be_hashed(machine, tmp_path, monkeypatch):
    """Without its hash, a scheduled snapshot is kept but not compared with the cluster."""

    def connect(_urls, *, timeout_s, **_):
        def hash_kv():
            if timeout_s < 120:
                raise Unavailable("no answer")
            return SimpleNamespace(hash=7, compact_revision=0)

        status = SimpleNamespace(leader_id=1, db_size_bytes=4096)
        return nullcontext(SimpleNamespace(status=lambda: status, hash_kv=hash_kv))

    monkeypatch.setattr(host, "run_beside", lambda *_, **__: nullcontext(lambda: True))
    monkeypatch.setattr(restoring, "Client", connect)
    monkeypatch.setattr(restoring, "ask_revision", lambda _: 5)
    data = tmp_path / "tried"
    data.mkdir()
    with (data / "store").open("wb") as file:
        file.truncate(1 << 30)
    assert restoring.prove(machine.workload.machine, data, machine.workload._wanted).hash == 7


def test_the_machine_remembers_since_when_there_is_no_quorum(machine):
    machine.fill()

    def note(now_s: int, *, has_quorum: bool = False) -> int:
        seen = view(member(0), has_quorum=has_quorum)
        cluster_view.note_quorum(StateStore(machine.paths.memory).absence, seen, now_s)
        return StateStore(machine.paths.memory).absence.load().no_quorum_since_s

    assert [note(10), note(20), note(30, has_quorum=True), note(40)] == [10, 10, 0, 40]
    machine.workload.execute(RestartMember("c1"), None)
    assert note(50) == 50


@pytest.mark.parametrize(
    ("refusal", "said"),
    [("unhealthy cluster", "^not all members run$"), ("not leader", "Raft leader: try again")],
)
def test_a_refusal_that_may_pass_is_said_in_plain_words_too(paths, monkeypatch, refusal, said):
    """etcd takes no learner while a voter is missing, and says that with the code UNAVAILABLE."""

    def refuse(*_):
        raise Unavailable(f"etcdserver: {refusal}", "http://10.0.0.1:2379")

    monkeypatch.setattr(Admin, "_connect", refuse)
    with pytest.raises(Retry, match=said):
        Admin(paths).add_learner(["http://10.0.0.1:2379"], "https://10.0.0.2:2380")


def test_a_standby_that_has_not_begun_says_why_it_cannot_take_over(paths, monkeypatch):
    def refuse(*_):
        raise Unavailable("etcdserver: not capable", "http://127.0.0.1:1")

    monkeypatch.setattr(Admin, "_connect", refuse)
    with pytest.raises(Retry, match="has no copy yet"):
        Admin(paths).promote_standby(["http://127.0.0.1:1"], force=True)
