"""What an operator gets wrong: one clear line, a non-zero exit, files untouched."""

from __future__ import annotations

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.servers import SOURCES, Cluster, command_of, free_ports

pytestmark = pytest.mark.long


def run(directory: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "raftkv", *arguments],
        cwd=directory,
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
        env={"PYTHONPATH": SOURCES},
    )


def flags(name: str, directory: Path, ports: list[int]) -> list[str]:
    client, peer = (f"http://127.0.0.1:{port}" for port in ports)
    return [
        f"--name={name}",
        f"--data-dir={directory}",
        f"--listen-client-urls={client}",
        f"--advertise-client-urls={client}",
        f"--listen-peer-urls={peer}",
        f"--initial-advertise-peer-urls={peer}",
        f"--initial-cluster={name}={peer}",
    ]


def one_line(done: subprocess.CompletedProcess[str]) -> str:
    assert done.returncode == 1, done.stderr
    lines = [line for line in done.stderr.splitlines() if line.startswith("raftkvd: ")]
    assert len(lines) == 1, done.stderr
    assert "Traceback" not in done.stderr
    return lines[0]


def test_busy_port_leaves_no_directory(tmp_path: Path) -> None:
    ports = free_ports(2)
    with socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        taken.bind(("127.0.0.1", ports[0]))
        taken.listen()
        done = run(tmp_path, *flags("a", tmp_path / "d", ports))
    assert f"cannot listen on http://127.0.0.1:{ports[0]}: Address already in use" in one_line(
        done
    )
    assert not (tmp_path / "d").exists()


def test_unknown_name_in_cluster(tmp_path: Path) -> None:
    arguments = flags("a", tmp_path / "d", free_ports(2))
    done = run(tmp_path, *arguments, "--initial-cluster=b=http://127.0.0.1:1")
    assert 'couldn\'t find local name "a"' in one_line(done)
    assert not (tmp_path / "d").exists()


@pytest.mark.parametrize("missing", ["cert-file", "key-file", "trusted-ca-file"])
def test_missing_certificate(tmp_path: Path, missing: str) -> None:
    for name in ("cert-file", "key-file", "trusted-ca-file"):
        if name != missing:
            (tmp_path / name).write_text("")
    arguments = [f"--{n}={tmp_path / n}" for n in ("cert-file", "key-file", "trusted-ca-file")]
    done = run(tmp_path, *flags("a", tmp_path / "d", free_ports(2)), *arguments)
    line = one_line(done)
    assert "--cert-file" in line or f"--{missing}" in line
    assert not (tmp_path / "d").exists()


@pytest.mark.parametrize("state", ["new", "existing"])
def test_a_forced_start_needs_the_survivors_directory(tmp_path: Path, state: str) -> None:
    *ports, lost = free_ports(3)
    arguments = flags("a", tmp_path / "typo", ports)
    arguments[-1] += f",b=http://127.0.0.1:{lost}"
    done = run(tmp_path, *arguments, f"--initial-cluster-state={state}", "--force-new-cluster")
    assert "typo holds no member: give the survivor's --data-dir" in one_line(done)
    assert not (tmp_path / "typo").exists()


def test_a_forced_sole_founder_says_that_it_is_empty(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, flags=["--force-new-cluster"]) as cluster:
        assert "holds no member, so an empty cluster begins" in cluster.members[0].log.read_text()


def write_log_of_etcd(directory: Path, count: int) -> None:
    directory.mkdir(parents=True)
    for number in range(count):
        (directory / f"{number:016x}-{number * 9:016x}.wal").write_bytes(b"etcd")


@pytest.mark.parametrize(("count", "wal_dir"), [(1, "other"), (2, "d/member/wal")])
def test_directory_of_etcd_is_not_touched(tmp_path: Path, count: int, wal_dir: str) -> None:
    database = tmp_path / "d" / "member" / "snap" / "db"
    database.parent.mkdir(parents=True)
    database.write_bytes(b"bolt")
    write_log_of_etcd(tmp_path / "d" / "member" / "wal", count)
    before = set((tmp_path / "d").rglob("*"))
    arguments = flags("a", tmp_path / "d", free_ports(2))
    done = run(tmp_path, *arguments, f"--wal-dir={tmp_path / wal_dir}")
    assert "was written by etcd" in one_line(done)
    assert set((tmp_path / "d").rglob("*")) == before


@pytest.mark.parametrize("engine", ["etcd", "newest"])
def test_a_member_starts_after_an_etcd_has_failed_there(tmp_path: Path, engine: str) -> None:
    if (etcd := command_of(engine)) is None:
        pytest.skip("this etcd is not here")
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        client.put(b"k", b"v")
        member = cluster.members[0]
        member.stop()
        arguments = flags("a", tmp_path / member.name, free_ports(2))
        subprocess.run([*etcd, *arguments], capture_output=True, timeout=30, check=False)
        assert (tmp_path / member.name / "member" / "snap" / "db").exists()
        member.start()
        cluster.wait_healthy()
        assert client.get(b"k") == b"v"


def test_data_of_both_engines_is_the_operators_choice(tmp_path: Path) -> None:
    """An etcd finds no log of ours if that has a directory of its own, and founds a cluster."""
    if command_of("etcd") is None:
        pytest.skip("etcd is not here")
    with Cluster("raftkv", tmp_path, flags=[f"--wal-dir={tmp_path / 'wal'}"]) as cluster:
        with cluster.client() as client:
            client.put(b"k", b"ours")
        member = cluster.members[0]
        member.stop()
        with Cluster("etcd", tmp_path) as other:
            other.members[0].stop()
        snap = tmp_path / member.name / "member" / "snap"
        assert f"move {snap} away" in one_line(run(tmp_path, *member.arguments[3:]))
        snap.rename(tmp_path / "away")
        member.start()
        cluster.wait_healthy()
        with cluster.client() as client:
            assert client.get(b"k") == b"ours"


def test_log_of_etcd_is_named(tmp_path: Path) -> None:
    write_log_of_etcd(tmp_path / "wal", 2)
    arguments = flags("a", tmp_path / "d", free_ports(2))
    done = run(tmp_path, *arguments, f"--wal-dir={tmp_path / 'wal'}")
    assert "is no log of raftkvd" in one_line(done)


def test_directory_of_another_member(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        cluster.settle_level()  # every member knows the others' names
        for member in cluster.members:
            assert member.stop() == 0
        second = cluster.members[1]
    wal = tmp_path / "m0" / "member" / "wal"
    before = {p.name: p.read_bytes() for p in wal.iterdir()}
    arguments = second.arguments[3:]
    arguments[arguments.index("--data-dir") + 1] = str(tmp_path / "m0")
    done = run(tmp_path, *arguments)
    assert "are those of member" in one_line(done)
    assert {p.name: p.read_bytes() for p in wal.iterdir()} == before


def test_directory_in_use(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster:
        member = tmp_path / "m0" / "member"
        under_way = [member / name for name in ("export-1-1", "spool-1")]
        under_way += [member / name / "data.mdb" for name in ("store.defrag", "store.next")]
        for path in under_way:
            path.parent.mkdir(exist_ok=True)
            path.touch()
        arguments = flags("m0", tmp_path / "m0", free_ports(2))
        done = run(tmp_path, *arguments)
        assert "another process uses this log" in one_line(done)
        assert all(path.exists() for path in under_way), "the member that runs needs them"
        cluster.wait_healthy()


def test_log_without_store_is_refused(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster:
        cluster.members[0].stop()
    (tmp_path / "m0" / "member" / "store").rename(tmp_path / "gone")
    done = run(tmp_path, *flags("m0", tmp_path / "m0", free_ports(2)))
    assert "damaged or not mounted" in one_line(done)


def test_an_interrupted_copy_founds_no_empty_cluster(tmp_path: Path) -> None:
    """rsync brings the files of a directory before those of the directories in it."""
    with Cluster("raftkv", tmp_path) as cluster:
        cluster.members[0].stop()
    for path in (tmp_path / "m0" / "member").glob("*/*"):
        path.unlink()
    done = run(tmp_path, *flags("m0", tmp_path / "m0", free_ports(2)))
    assert "copy it again" in one_line(done)
    assert not list((tmp_path / "m0" / "member").glob("*/*"))


def test_damaged_log_names_file_and_offset(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster:
        member = cluster.members[0]
        for _ in range(3):
            subprocess.run(
                ["curl", "-sf", "-X", "PUT", f"{member.client_url}/v2/keys/a", "-d", "value=x"],
                check=True,
                capture_output=True,
            )
        member.stop()
        (segment,) = (tmp_path / "m0" / "member" / "wal").glob("*.wal")
        data = bytearray(segment.read_bytes())
        data[120] ^= 1
        segment.write_bytes(data)
        done = run(tmp_path, *member.arguments[3:])
    assert str(segment) in one_line(done)
    assert "offset" in done.stderr
    assert segment.read_bytes() == bytes(data)


def test_joining_nobody(tmp_path: Path) -> None:
    arguments = flags("a", tmp_path / "d", free_ports(2))
    done = run(tmp_path, *arguments, "--initial-cluster-state=existing")
    assert "name the running members too" in one_line(done)


def test_version_and_help(tmp_path: Path) -> None:
    assert "raftkvd Version" in run(tmp_path, "--version").stdout
    assert "--initial-cluster-token" in run(tmp_path, "--help").stdout
