"""Every command, and the charm, reads a snapshot in any wrapping."""

import gzip
import io
import lzma
import shutil
import tarfile
import zipfile
from types import SimpleNamespace

import pytest

from etcd_charm.workload.backups.snapshots import unpack_content
from kvbackup.errors import BackupError
from kvbackup.snapshot_files import unpack
from raftkvctl.__main__ import run
from raftkvctl.past import repositories
from tests.unit.raftkvctl.test_changing_snapshots import write_snapshot


def as_tar(content: bytes, name: str = "snapshot.db") -> bytes:
    output, entry = io.BytesIO(), tarfile.TarInfo(name)
    entry.size = len(content)
    with tarfile.open(fileobj=output, mode="w") as archive:
        archive.addfile(entry, io.BytesIO(content))
    return output.getvalue()


def as_zip(content: bytes) -> bytes:
    output = io.BytesIO()
    with zipfile.ZipFile(output, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("on-demand-server-1700000000", content)
    return output.getvalue()


WRAPPINGS = {
    "zip": as_zip,
    "gz": gzip.compress,
    "tar": as_tar,
    "tar.gz": lambda content: gzip.compress(as_tar(content)),
    "tar.xz": lambda content: lzma.compress(as_tar(content), preset=0),
}
each_wrapping = pytest.mark.parametrize("wrap", WRAPPINGS.values(), ids=WRAPPINGS)


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(repositories, "raise_signals", lambda: None)  # pytest keeps its handlers
    return write_snapshot(tmp_path / "backup")


@each_wrapping
@pytest.mark.parametrize(
    "command",
    ["snapshot status", "snapshot verify", "hashkv", "get a --backup"],
)
def test_a_command_prints_the_same_as_for_the_plain_snapshot(file, capsys, wrap, command):
    words = [*command.split(), str(file)]
    assert run(words) == 0
    expected = capsys.readouterr()
    file.write_bytes(wrap(file.read_bytes()))
    assert run(words) == 0
    assert capsys.readouterr() == expected


@each_wrapping
def test_raftkvctl_restores_it_and_the_charm_unpacks_it(file, tmp_path, wrap):
    plain = file.read_bytes()
    file.write_bytes(wrap(plain))
    assert run(["snapshot", "restore", str(file)]) == 0
    assert unpack_content(file, tmp_path).database.read_bytes() == plain


@each_wrapping
def test_nothing_is_unpacked_without_enough_space(file, tmp_path, monkeypatch, wrap):
    file.write_bytes(wrap(b"x" * (3 << 20)))
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=2 << 20))
    with pytest.raises(BackupError, match=r"at least 3 MiB, but .* has 2 MiB free"):
        unpack(file, tmp_path)
    assert not (tmp_path / "snapshot.db").exists()


@pytest.mark.parametrize("wrap", [as_zip, gzip.compress])
def test_damage_to_an_archive_is_reported_or_harmless(file, tmp_path, wrap):
    plain = file.read_bytes()
    packed = wrap(plain)
    for offset in range(4, len(packed)):
        file.write_bytes(packed[:offset])
        with pytest.raises(BackupError, match="damaged or incomplete"):
            unpack(file, tmp_path)
        file.write_bytes(packed[:offset] + bytes([packed[offset] ^ 1]) + packed[offset + 1 :])
        try:
            content = unpack(file, tmp_path)
        except BackupError:
            continue
        assert content.database.read_bytes() == plain


def test_a_zip_file_among_the_values_is_not_unpacked(file, tmp_path):
    file.write_bytes(file.read_bytes() + as_zip(b"value"))
    assert unpack(file, tmp_path).database == file


def test_a_copy_beside_another_database_is_refused(file, tmp_path):
    with tarfile.open("both.tar", "w") as archive:
        archive.add(file, "db")
        archive.add(file, "old.db")
    with pytest.raises(BackupError, match=r"must hold one database and holds db, old\.db"):
        unpack(tmp_path / "both.tar", tmp_path)


def test_a_packed_copy_of_the_database_is_accepted_with_a_warning(file, capsys):
    file.write_bytes(as_tar(file.read_bytes()[:-32], "./db"))
    assert run(["snapshot", "verify", str(file)]) == 0
    assert "has no hash" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("name", "lost_bytes", "reason"),
    [
        ("snapshot.db", 32, "missing hash"),
        ("snapshot.db", 32 + 4096, "missing hash"),
        ("./db", 32 + 4096, "truncated to"),
        ("./db", 100, "cut short"),
    ],
)
def test_a_truncated_database_is_refused(file, capsys, name, lost_bytes, reason):
    file.write_bytes(as_tar(file.read_bytes()[:-lost_bytes], name))
    assert run(["snapshot", "verify", str(file)]) != 0
    assert reason in capsys.readouterr().err
