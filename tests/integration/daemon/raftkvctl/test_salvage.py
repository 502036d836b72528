"""`raftkvctl salvage` on the directory of a real member."""

import json
import shutil
import subprocess
import sys

from tests.kit.servers import Cluster


def raftkvctl(*words):
    command = [sys.executable, "-m", "raftkvctl", *map(str, words)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_salvage_keeps_current_values_and_the_log_and_lists_the_rest(tmp_path):
    with Cluster("raftkv", tmp_path) as cluster:
        (member,) = cluster.members
        data = tmp_path / member.name
        store = data / "member/store/data.mdb"
        with cluster.client() as client:
            client.put("changed", "the old value")
            client.put("changed", "current")
            client.put("deleted", "gone")
            client.delete("deleted")
            broken = client.put("broken", "unreadable")
        member.stop()
        flushed = store.read_bytes()
        cluster.start_members()
        with cluster.client() as client:
            last = client.put("logged", "acknowledged")
        member.stop()
        flushed = flushed.replace(b"the old value", b"the bad value")
        store.write_bytes(flushed.replace(b"\x0aunreadable", b"\x7funreadable"))

        report = json.loads(raftkvctl("salvage", "-w", "json", data, tmp_path / "saved.db"))
        assert report["dropped"] == [
            f"the history before revision {last} (old values and deletions: 3)",
            f"an unreadable change at revision {broken}, probably of the key 'broken'",
        ]
        assert "differ from their checksum" in report["warnings"][0]
        assert b"the bad value" not in (tmp_path / "saved.db").read_bytes()
        shutil.rmtree(data / "member/wal")
        said = raftkvctl("salvage", data, tmp_path / "without-log.db")
        assert f"Dropped any write after revision {broken}" in said

        shutil.rmtree(data)
        raftkvctl("snapshot", "restore", tmp_path / "saved.db", "--data-dir", data)
        cluster.start_members()
        with cluster.client() as client:
            assert dict(client.get_prefix("")) == {
                b"changed": b"current",
                b"logged": b"acknowledged",
            }
