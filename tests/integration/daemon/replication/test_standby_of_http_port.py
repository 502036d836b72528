"""A standby says so if --follow names the port on which etcd serves only HTTP."""

import pytest

from tests.integration.daemon.replication.test_standby import standby_command
from tests.kit.authority import Authority
from tests.kit.servers import Cluster, command_of, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


@pytest.mark.skipif(
    command_of("newest") is None,
    reason="the newest etcd is not built: ./run test-long builds it with Go",
)
@pytest.mark.parametrize("scheme", ["http", "https"])
def test_the_status_names_the_port(scheme, tmp_path, capsys):
    authority = Authority(tmp_path, "ca")
    certificate, key = authority.issue("etcd")
    url = f"{scheme}://127.0.0.1:{free_ports(1)[0]}"
    flags = [f"--listen-client-http-urls={url}", f"--cert-file={certificate}", f"--key-file={key}"]
    primary = Cluster("newest", tmp_path, flags=flags)
    primary.make_members(["etcd"])
    flags = [f"--follow={url}", f"--follow-trusted-ca-file={authority.path}"]
    standby = Cluster("raftkv", tmp_path, size=3, flags=flags)
    standby.make_members(["m0", "m1", "m2"])

    def is_named():
        standby_command(standby, "status")
        status = capsys.readouterr().out
        return "does not serve gRPC" in status and "--listen-client-http-urls" in status

    try:
        for member in (*primary.members, *standby.members):
            member.start()
        wait_for(is_named, 30, "the status names the cause")
    finally:
        standby.kill()
        primary.kill()
