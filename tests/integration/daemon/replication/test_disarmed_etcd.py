"""What an alarm of etcd 3.4 has refused stays refused after `raftkvctl alarm disarm`."""

import subprocess
import sys

import pytest

from etcdwire import messages as m
from kvclient import KvClientError
from tests.kit.engines import engine
from tests.kit.servers import Cluster

pytestmark = [pytest.mark.long, pytest.mark.parametrize("name", [engine("etcd")])]


def fill(client):
    alarm = m.AlarmRequest(m.AlarmAction.ACTIVATE, 1, m.AlarmType.NOSPACE)
    client.call(b"/etcdserverpb.Maintenance/Alarm", alarm, m.AlarmResponse)


def disarm(cluster, *flags):
    command = [sys.executable, "-m", "raftkvctl", f"--endpoints={cluster.endpoints[0]}", *flags]
    done = subprocess.run(
        [*command, "alarm", "disarm"], capture_output=True, text=True, check=True
    )
    assert "NOSPACE" in done.stdout
    return done.stderr


def test_a_restart_carries_out_no_refused_write(name, tmp_path):
    with Cluster(name, tmp_path) as cluster:
        with cluster.client() as client:
            client.put("owner", "alice")
            client.put("large", "x")
            fill(client)
            client.delete("large")
            with pytest.raises(KvClientError, match="space exceeded"):
                client.put("owner", "bob")
        assert disarm(cluster) == ""
        cluster.members[0].stop()
        cluster.start_members()
        cluster.wait_healthy()
        with cluster.client() as client:
            assert (client.get("owner"), client.role_list()) == (b"alice", ())


def test_a_user_who_may_add_no_role_is_told_what_to_do(name, tmp_path):
    with Cluster(name, tmp_path) as cluster:
        with cluster.client() as client:
            fill(client)
            client.role_add("root")
            for user in ("root", "bob"):
                client.user_add(user, "word")
            client.user_grant_role("root", "root")
            client.auth_enable()
        assert "write any key before a member restarts" in disarm(cluster, "--user=bob:word")
