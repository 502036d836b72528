"""The same directory on file systems of different habits: copies, other users, and every second start."""

from __future__ import annotations

import contextlib
import os
import pwd
import resource
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from kvclient import Client, KvClientError
from raftkv.backend.address_space import MAP_BYTES
from tests.kit.disks import FILE_SYSTEMS, as_lower_layer, small_disk
from tests.kit.servers import SOURCES, Cluster, Process, free_ports, is_healthy
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

WRITES = 600


def start_copy(data: Path) -> Process:
    """A member on a copy of a directory, on ports of its own."""
    client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    arguments = [
        sys.executable, "-m", "raftkv", "--name", "m0", "--data-dir", str(data),
        "--listen-client-urls", client, "--advertise-client-urls", client,
        "--listen-peer-urls", peer, "--force-new-cluster",
    ]  # fmt: skip
    copy = Process("m0", arguments, client, peer, data.with_suffix(".log"))
    copy.start()
    wait_for(lambda: is_healthy(client), 20, "the copy serves")
    return copy


def put_all(client: Client, prefix: str, acknowledged: dict[str, str]) -> None:
    for number in range(WRITES):
        key = f"{prefix}{number}"
        client.put(key, "x" * 200)
        acknowledged[key] = "x" * 200


def check_independent(
    cluster: Cluster, client: Client, copy: Path, acknowledged: dict[str, str]
) -> None:
    """Write to the copy and to the original, restart the original, and read all that it acknowledged."""
    other = start_copy(copy)
    try:
        with Client([other.client_url]) as copied:
            put_all(copied, "copy", {})
        put_all(client, "after", acknowledged)
    finally:
        other.kill()
    (member,) = cluster.members
    member.kill()
    member.start()
    wait_for(lambda: is_healthy(member.client_url), 20, "the original serves again")
    assert {key.decode(): value.decode() for key, value in client.get_prefix("")} == acknowledged


@pytest.mark.parametrize("kind", FILE_SYSTEMS)
def test_a_copy_that_runs_takes_nothing_from_the_original(tmp_path: Path, kind: str) -> None:
    with small_disk(tmp_path / "disk", kind) as disk:
        cluster = Cluster("raftkv", disk)
        with cluster, cluster.client() as client:
            acknowledged: dict[str, str] = {}
            put_all(client, "before", acknowledged)
            subprocess.run(["cp", "-a", str(disk / "m0"), str(disk / "copy")], check=True)
            check_independent(cluster, client, disk / "copy", acknowledged)


def test_a_snapshot_of_a_btrfs_subvolume_is_a_copy_like_others(tmp_path: Path) -> None:
    with small_disk(tmp_path / "disk", "btrfs") as disk:
        subprocess.run(["btrfs", "-q", "subvolume", "create", str(disk / "volume")], check=True)
        with Cluster("raftkv", disk / "volume") as cluster, cluster.client() as client:
            acknowledged: dict[str, str] = {}
            put_all(client, "before", acknowledged)
            taken = [
                "btrfs",
                "-q",
                "subvolume",
                "snapshot",
                str(disk / "volume"),
                str(disk / "copy"),
            ]
            subprocess.run(taken, check=True)
            check_independent(cluster, client, disk / "copy/m0", acknowledged)


def send_snapshot(cluster: Cluster, acknowledged: dict[str, str]) -> None:
    """The first member is away until the leader's log no longer has what it lacks."""
    member, leader, _ = cluster.members
    installed = member.log.read_text().count("installed snapshot")
    cluster.lead(leader)
    member.kill()
    with cluster.client([leader.client_url]) as client:
        lacks = client.status().raft_applied_index + 1

        def is_trimmed() -> bool:
            put_all(client, f"{len(acknowledged)}-", acknowledged)
            return leader.read_metric("raftkv_log_start_index") >= lacks

        wait_for(is_trimmed, 60, "the log is trimmed")
    cluster.lead_anew(leader)
    member.start()
    wait_for(
        lambda: member.log.read_text().count("installed snapshot") > installed,
        20,
        "it installs a snapshot",
    )


@pytest.mark.parametrize(
    ("layout", "first"),
    [
        ("overlay", "defragmentation"),
        ("overlay", "snapshot"),
        (".", "defragmentation"),
        ("member/store", "defragmentation"),
    ],
)
def test_other_stores_take_over_in_a_lower_layer_and_behind_links(
    tmp_path: Path, layout: str, first: str
) -> None:
    flags = ["--snapshot-count=1000"]
    with contextlib.ExitStack() as stack, Cluster("raftkv", tmp_path, 3, flags) as cluster:
        member = cluster.members[0]
        member.stop()
        if layout == "overlay":
            stack.enter_context(as_lower_layer(tmp_path / "m0"))
        else:
            link = tmp_path / "m0" / layout
            link.symlink_to(link.rename(tmp_path / "elsewhere"))
        member.start()
        cluster.wait_healthy()
        acknowledged: dict[str, str] = {}
        for step in (first, "defragmentation", "restart", "snapshot"):
            if step == "snapshot":
                send_snapshot(cluster, acknowledged)
            elif step == "restart":
                member.kill()
                member.start()
            cluster.wait_healthy()
            with cluster.client([member.client_url]) as client:
                if step == "defragmentation":
                    client.defragment()
                found = {key.decode(): value.decode() for key, value in client.get_prefix("")}
            assert found == acknowledged, step


LOAD_LMDB = """
import lmdb, tempfile
with tempfile.TemporaryDirectory() as scratch:
    lmdb.open(scratch).close()
"""
"""It imports a module at its first use, and the checkout may be closed to another user."""
OPEN_AS_OWNER = f"""{LOAD_LMDB}
import os, pathlib, sys
from raftkv.backend.environment import Environment
store = pathlib.Path(sys.argv[1])
os.setuid(store.stat().st_uid)
environment = Environment(store)
environment.write_rows([])
environment.close()
"""


@pytest.mark.parametrize("kind", FILE_SYSTEMS)
def test_root_inspects_a_directory_and_its_owner_opens_it(kind: str) -> None:
    """Also when the lock file is missing, as after a restore of files."""
    owner = pwd.getpwnam("nobody").pw_uid
    environment = {"PYTHONPATH": SOURCES}
    with (
        tempfile.TemporaryDirectory() as place,  # other users may enter it, unlike pytest's
        small_disk(Path(place) / "disk", kind) as disk,
        Cluster("raftkv", disk) as cluster,
    ):
        Path(place).chmod(0o755)
        cluster.kill()
        data = disk / "m0"
        store = data / "member/store"
        (store / "lock.mdb").unlink(missing_ok=True)
        for path in (disk, data, *data.rglob("*")):
            os.chown(path, owner, owner)
        inspect = [sys.executable, "-m", "raftkvctl", "inspect", str(data)]
        subprocess.run(inspect, env=environment, check=True, timeout=30)
        assert {path.stat().st_uid for path in data.rglob("*")} == {owner}
        opened = [sys.executable, "-c", OPEN_AS_OWNER, str(store)]
        subprocess.run(opened, env=environment, check=True, timeout=30)


START_AS_NOBODY = f"""{LOAD_LMDB}
import os, pwd, sys
from raftkv.server import main
os.setuid(pwd.getpwnam("nobody").pw_uid)
sys.exit(main.run(sys.argv[1:]))
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="another user's files need root")
def test_a_start_names_the_remedy_for_each_file_of_another_user() -> None:
    owner = pwd.getpwnam("nobody").pw_uid
    with tempfile.TemporaryDirectory() as name:
        place = Path(name).resolve()
        place.chmod(0o755)
        data, log = place / "m0", place / "log"
        with Cluster("raftkv", place, flags=["--wal-dir", str(log)]) as cluster:
            (member,) = cluster.members
        flags = member.arguments[member.arguments.index("--name") :]
        inner = ("", "member", "member/incarnation", "member/store", "member/store/data.mdb")
        for foreign in (*(data / one for one in inner), log, *log.glob("*.wal"), log / "lock"):
            for path in (data, *data.rglob("*"), log, *log.iterdir()):
                os.chown(path, 0 if path == foreign else owner, 0)
            done = subprocess.run(
                [sys.executable, "-c", START_AS_NOBODY, *flags],
                env={"PYTHONPATH": SOURCES}, capture_output=True, text=True, timeout=30, check=False,
            )  # fmt: skip
            assert done.returncode == 1
            assert f"{foreign} belongs to user root" in done.stderr
            assert f"`chown -R nobody {data} {log}`" in done.stderr


def test_a_member_without_address_space_for_a_copy_goes_on(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        process = cluster.members[0].process
        assert process is not None
        usual = resource.prlimit(process.pid, resource.RLIMIT_AS)
        resource.prlimit(process.pid, resource.RLIMIT_AS, (MAP_BYTES * 9 // 8, usual[1]))
        with pytest.raises(KvClientError, match=r"cannot defragment.*Cannot allocate memory"):
            client.defragment()
        client.put("key", "value")
        resource.prlimit(process.pid, resource.RLIMIT_AS, usual)
        client.defragment()
        assert client.get("key") == b"value"


def test_a_store_fits_into_a_limited_address_space(tmp_path: Path) -> None:
    limited = ["prlimit", f"--as={16 << 30}"]
    cluster = Cluster("raftkv", tmp_path, flags=["--quota-backend-bytes=100000000"])
    cluster.make_members(["m0"])
    (member,) = cluster.members
    member.arguments[:0] = limited

    def run_ctl(*words: str) -> None:
        program = [sys.executable, "-m", "raftkvctl", f"--endpoints={member.client_url}"]
        subprocess.run([*limited, *program, *words], check=True, cwd=tmp_path)

    try:
        cluster.start_members()
        run_ctl("put", "key", "value")
        for _ in range(3):
            run_ctl("defrag")
        run_ctl("snapshot", "save", "saved.db")
        member.stop()
        run_ctl("snapshot", "restore", "saved.db", "--data-dir=restored")
        member.arguments.append(f"--data-dir={tmp_path / 'restored'}")
        cluster.start_members()
        with cluster.client() as client:
            assert client.get("key") == b"value"
        member.stop()
        member.arguments += [f"--quota-backend-bytes={8 << 30}"]
        member.start()
        assert member.process.wait(60) == 1
        assert "limited to 16384 MiB: raise ulimit -v" in member.log.read_text()
    finally:
        cluster.kill()
