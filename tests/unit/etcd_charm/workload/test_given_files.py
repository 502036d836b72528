"""Files and folders that people name: truncated, mistaken for each other, or without room."""

import errno
import gzip
import io
import lzma
import os
import shutil
import tarfile
from collections import namedtuple
from pathlib import Path

import pytest
from ops import testing

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.facts import DataState
from etcd_charm.cluster.operations.restore.state import Phase as RestorePhase
from etcd_charm.cluster.steps import RestartMember, StartMember, SwapRestored
from etcd_charm.workload.backups import snapshots
from etcd_charm.workload.backups.restoring import name_fresh
from etcd_charm.workload.engines import etcd as engine_etcd
from etcd_charm.workload.engines import install
from etcd_charm.workload.machine.paths import SNAPSHOT_FOLDER, Paths
from etcd_charm.workload.machine.state import RestoreProgress, StateStore
from tests.unit.etcd_charm.reconcile.actions.test_operations import with_three
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change
from tests.unit.etcd_charm.workload.test_machine_steps import authorities, machine, paths
from tests.unit.etcd_charm.workload.test_workload_files import write_wheel

__all__ = ["authorities", "machine", "paths"]

Usage = namedtuple("Usage", "total used free")  # noqa: PYI024 - as shutil's


def pack(path: Path, **members: bytes) -> Path:
    with tarfile.open(path, "w:gz") as archive:
        for name, content in members.items():
            info = tarfile.TarInfo(name.replace("__", "."))
            info.size = len(content)
            archive.addfile(info, io.BytesIO(content))
    return path


NOISE = bytes((n * n * 2654435761 >> 13) & 255 for n in range(60_000))
"""Does not get smaller: the cut goes through the content."""


@pytest.mark.parametrize("kept", [0.3, 0.9, 0.999])
def test_a_truncated_snapshot_is_named_with_what_to_do(tmp_path, kept):
    source = pack(tmp_path / "s.tar.gz", snapshot__db=NOISE)
    source.write_bytes(source.read_bytes()[: int(source.stat().st_size * kept)])
    with pytest.raises(NeedsOperator, match=r"s\.tar\.gz is damaged or incomplete .*copy it here"):
        snapshots.unpack_content(source, tmp_path)


@pytest.mark.parametrize("older", ["before-copy-1-revision-2.db", "snap/01.snap.db", "snap/db"])
def test_an_older_snapshot_in_a_data_directory_is_not_taken_for_its_data(tmp_path, older):
    for name in ("wal/01.wal", older):
        file = tmp_path / "data/member" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("content")
    backup = snapshots.keep_backup(tmp_path / "data", tmp_path)
    with pytest.raises(NeedsOperator, match="a data directory, not a snapshot"):
        snapshots.unpack_content(backup, tmp_path)


@pytest.mark.parametrize("name", ["snapshot.db", "member/backup.db"])
def test_a_snapshot_beside_a_member_s_files_is_taken(tmp_path, name):
    files = {"member/wal/01.wal": b"log", "member/before-copy-1.db": b"old", name: b"new"}
    source = pack(tmp_path / "s.tar.gz", **files)
    assert snapshots.unpack_content(source, tmp_path).database.read_bytes() == b"new"


def test_version_2_keys_are_read_before_anything_stops(tmp_path):
    source = pack(tmp_path / "s.tar.gz", **{"snapshot__db": b"db", "v2-keys__json": b'{"a"'})
    with pytest.raises(NeedsOperator, match=r"v2-keys\.json in the snapshot is no JSON"):
        snapshots.unpack_content(source, tmp_path)


@pytest.mark.parametrize("content", [b"no archive", None])
def test_a_damaged_engine_is_named_and_the_present_one_stays(paths, tmp_path, content):
    bundle = pack(tmp_path / "raftkv", **{"raftkv-9__9__9-py3-none-any__whl": NOISE})
    bundle.write_bytes(bundle.read_bytes()[:40_000] if content is None else content)
    machine = Paths(charm=tmp_path / "charm", root=paths.root)
    with pytest.raises(NeedsOperator, match=r"the resource raftkv is damaged .* attach it again"):
        install.install_engine(machine, bundle)
    assert not machine.engine.exists()


@pytest.mark.parametrize(
    ("name", "changes", "reason"),
    [
        ("raftkv.whl", {}, "without version or tags: raftkv.whl"),
        ("raftkv-9-cp39-cp39-linux_x86_64.whl", {}, "no wheels of raftkv .*: attach a bundle"),
        ("", {"code": "def"}, "does not run .*SyntaxError"),
        ("", {"code": "import left_out"}, "does not run .*No module named 'left_out'"),
        ("", {"requires": "PyYAML>=6.0"}, "does not run .*No module named 'yaml'"),
        ("", {"requires": "cryptography>=42"}, "does not run .*No module named 'cryptography'"),
        ("", {"points": ""}, "does not run .*raftkvd"),
        ("", {"points": "raftkvd"}, "does not run"),
    ],
)
def test_an_engine_that_does_not_run_is_named_and_leaves_nothing(
    paths, tmp_path, name, changes, reason
):
    wheel = write_wheel(tmp_path, "9.9.9", **changes)
    bundle = pack(tmp_path / "raftkv", **{name or wheel.name: wheel.read_bytes()})
    with pytest.raises(NeedsOperator, match=reason):
        install.install_engine(paths, bundle)
    assert not list(paths.engines.iterdir())


def test_a_refused_engine_is_tried_again_only_after_a_while(paths, tmp_path):
    runs = tmp_path / "runs"
    wheel = write_wheel(tmp_path, "9.9.9", f"open({str(runs)!r}, 'a').write('x'); import left_out")
    bundle = pack(tmp_path / "raftkv", **{wheel.name: wheel.read_bytes()})
    for tries, is_old in ((1, False), (1, True), (2, False)):
        with pytest.raises(NeedsOperator, match="No module named 'left_out'"):
            install.install_engine(paths, bundle)
        assert len(runs.read_text()) == tries
        if is_old:
            os.utime(paths.var / "engine-refused", (0, 0))
    good = write_wheel(tmp_path, "9.9.9")
    assert install.install_engine(paths, pack(bundle, **{good.name: good.read_bytes()})) == "9.9.9"


def test_an_attached_engine_is_installed_again_for_another_python(paths, tmp_path):
    wheel = write_wheel(tmp_path, "9.9.9")
    bundle = pack(tmp_path / "raftkv", **{wheel.name: wheel.read_bytes()})
    install.install_engine(paths, bundle)
    (packages,) = paths.engine.glob("lib/python3.*")
    packages.rename(packages.with_name("python3.8"))
    install.install_engine(paths, bundle)
    assert install.host.run_program([str(paths.engine / "bin/raftkvd")]) == "hello\n"


def test_a_truncated_etcd_is_named(tmp_path):
    archive = pack(tmp_path / "etcd", etcd=NOISE)
    archive.write_bytes(archive.read_bytes()[:40_000])
    with pytest.raises(NeedsOperator, match="the resource etcd is damaged"):
        engine_etcd.unpack_programs(archive, "etcd", tmp_path)


def spoil(archive: Path, old: bytes, new: bytes) -> Path:
    """Change bytes of an archive so that only its checksum tells."""
    stored = gzip.compress(gzip.decompress(archive.read_bytes()), compresslevel=0)
    archive.write_bytes(stored.replace(old, new))
    return archive


@pytest.mark.parametrize(("old", "new"), [(b"1000", b"9000"), (b"v2-keys", b"v3-keys")])
def test_a_snapshot_with_a_wrong_checksum_is_refused(tmp_path, old, new):
    files = {"snapshot.db": b"db", "v2-keys.json": b'{"value": "1000"}'}
    source = spoil(pack(tmp_path / "s.tar.gz", **files), old, new)
    with pytest.raises(
        NeedsOperator, match=r"is damaged or incomplete \((CRC check|no valid header)"
    ):
        snapshots.unpack_content(source, tmp_path)


def test_an_etcd_with_a_wrong_checksum_is_refused(tmp_path):
    archive = spoil(pack(tmp_path / "release", etcd=b"program"), b"program", b"pr0gram")
    with pytest.raises(NeedsOperator, match="the resource etcd is damaged"):
        engine_etcd.unpack_programs(archive, "etcd", tmp_path)


@pytest.mark.parametrize("rest", [bytes(512), b"\n", b"Connection closed.\r\n"], ids=len)
def test_bytes_behind_a_whole_snapshot_do_no_harm(tmp_path, rest):
    source = pack(tmp_path / "s.tar.gz", snapshot__db=NOISE)
    source.write_bytes(source.read_bytes() + rest)
    assert snapshots.unpack_content(source, tmp_path).database.read_bytes() == NOISE


@pytest.mark.parametrize("compress", [bytes, gzip.compress, lzma.compress])
def test_no_truncated_tar_loses_the_keys_of_v2(tmp_path, compress):
    source = pack(tmp_path / "s.tar", **{"snapshot.db": b"db", "v2-keys.json": b"{}"})
    whole = gzip.decompress(source.read_bytes())
    cuts = [whole[: block * 512 + extra] for block in range(1, 5) for extra in (0, 1, 511)]
    for damaged in (*cuts, whole.replace(b"v2-keys", b"v3-keys")):
        source.write_bytes(compress(damaged))
        with pytest.raises(NeedsOperator, match="is damaged or incomplete"):
            snapshots.unpack_content(source, tmp_path)
    source.write_bytes(compress(whole[: 5 * 512]))
    assert snapshots.unpack_content(source, tmp_path).v2_keys.read_text() == "{}"


def test_a_file_is_no_folder(tmp_path):
    (tmp_path / "file").touch()
    for target in (tmp_path / "file", tmp_path / "file/below"):
        with pytest.raises(NeedsOperator, match="file is a file, not a folder"):
            snapshots.demand_folder(target)


@pytest.mark.parametrize("end", ["link", "unmounted"])
def test_a_broken_link_is_no_folder(tmp_path, end):
    (tmp_path / "link").symlink_to(end)
    with pytest.raises(NeedsOperator, match="link is a broken link"):
        snapshots.demand_folder(tmp_path / "link/below")


def test_a_missing_folder_is_created(tmp_path, monkeypatch):
    monkeypatch.setattr(snapshots.host, "ensure_directory", lambda path, **_: path.mkdir())
    target = tmp_path / "mnt/etcd-backups"
    snapshots.demand_folder(target)
    snapshots.write_for_login_user(target / "archive", lambda path: path.write_text("data"))
    assert (target / "archive").read_text() == "data"


def test_a_mistyped_folder_in_the_home_is_not_listed_as_an_empty_one():
    with pytest.raises(NeedsOperator, match="there is no folder"):
        snapshots.list_with_scheduled(SNAPSHOT_FOLDER.with_name("etcd-mistyped"))


def test_a_link_to_a_deleted_snapshot_hides_no_other(tmp_path):
    (tmp_path / "etcd-snapshot-latest.tar.gz").symlink_to("deleted")
    kept = tmp_path / "etcd-snapshot-1.tar.gz"
    kept.touch()
    assert [entry.path for entry in snapshots.list_with_scheduled(tmp_path)] == [kept]


def test_a_restore_wants_room_for_the_archive_before_anything_stops(tmp_path, monkeypatch):
    data = tmp_path / "data"
    data.mkdir()
    (data / "wal").write_bytes(NOISE)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: Usage(1 << 30, 0, 100_000))
    with pytest.raises(NeedsOperator, match="name another folder with target="):
        snapshots.demand_backup_room(data, tmp_path / "not-made-yet")
    monkeypatch.setattr(shutil, "disk_usage", lambda _: Usage(1 << 30, 0, 200 << 20))
    snapshots.demand_backup_room(data, tmp_path / "not-made-yet")


def test_a_restore_tries_to_write_to_its_folder_before_anything_stops(tmp_path):
    (tmp_path / "link").symlink_to("not-mounted/backups")
    with pytest.raises(NeedsOperator, match="link takes no files"):
        snapshots.demand_backup_room(tmp_path / "data", tmp_path / "link")
    snapshots.demand_backup_room(tmp_path / "data", tmp_path / "new")
    assert not list((tmp_path / "new").iterdir())


def test_a_folder_that_became_full_brings_the_former_data_back(machine, tmp_path):
    """Between the check and the swap the other members have to stop."""
    machine.fill()
    memory, home = StateStore(machine.paths.memory), machine.paths.data.resolve().parent
    (tmp_path / "file").touch()
    order = RestoreProgress("r1", "new", "token", "ready", f"{tmp_path}/file", keeps_backup=True)
    memory.storage.change(restore=order)
    name_fresh(home, "r1").mkdir()
    machine.workload.execute(SwapRestored("r1"), None)
    report = machine.parts.snapshots.read_restore()
    assert report.progress.phase is RestorePhase.FAILED
    assert "the present data cannot be archived in" in report.progress.problem
    machine.workload.execute(StartMember(), None)
    assert machine.told == ["stop", "start"]
    assert machine.data.read_state("token", None) is DataState.OURS
    assert (machine.paths.data.resolve() / "wal").read_bytes() == b"log"


def test_a_disk_that_became_full_begins_no_swap(machine, monkeypatch):
    machine.fill()
    memory, home = StateStore(machine.paths.memory), machine.paths.data.resolve().parent
    memory.storage.change(
        restore=RestoreProgress("r1", "new", "token", "ready", "", keeps_backup=False)
    )
    name_fresh(home, "r1").mkdir()

    def refuse(path, mode, mkdir=os.mkdir):
        if Path(path).parent == home:
            raise OSError(errno.ENOSPC, "No space left on device")
        mkdir(path, mode)

    monkeypatch.setattr(os, "mkdir", refuse)
    machine.workload.execute(SwapRestored("r1"), None)
    report = machine.parts.snapshots.read_restore()
    assert report.progress.phase is RestorePhase.FAILED
    assert "No space left on device" in report.progress.problem
    assert not name_fresh(home, "r1").exists()
    assert machine.data.read_state("token", None) is DataState.OURS
    assert (machine.paths.data.resolve() / "wal").read_bytes() == b"log"


def test_a_damaged_engine_keeps_no_member_from_its_work(bench):
    b, state = with_three(bench)
    b.engine.lacks = "the resource raftkv is damaged"
    state = b.run(b.context.on.upgrade_charm(), change(state, config={"heartbeat_interval": 150}))
    assert b.engine.prepared[-1].settings.heartbeat_ms == 150
    state = b.run(b.context.on.update_status(), state)
    assert isinstance(b.engine.steps[-1], RestartMember)
    state = b.run(b.context.on.update_status(), state)
    assert state.unit_status == testing.BlockedStatus("the resource raftkv is damaged")
