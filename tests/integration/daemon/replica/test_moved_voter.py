"""The only voter gets another peer URL, which its learner cannot learn from the log."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit.servers import Cluster, free_ports, is_healthy
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


def test_a_learner_finds_the_only_voter_at_its_new_address(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client(cluster.endpoints[:1]) as client:
        voter = cluster.members[0]
        peer, url, moved = (f"http://127.0.0.1:{port}" for port in free_ports(3))
        client.member_add([peer], is_learner=True)
        learner = cluster.add_member("m1", url, peer, {"m0": voter.peer_url, "m1": peer})
        learner.arguments += ["--initial-cluster-state", "existing"]
        learner.start()

        def has_key(key: bytes) -> bool:
            with cluster.client([url]) as there:
                return there.get(key, serializable=True) is not None

        client.put(b"before", b"")
        wait_for(lambda: has_key(b"before"), 20, "the learner follows")
        voter.stop()
        voter.arguments[voter.arguments.index("--listen-peer-urls") + 1] = moved
        voter.log.write_text("")
        voter.start()
        wait_for(lambda: is_healthy(voter.client_url), 20, "it serves again")
        connected = "established connection with peer"
        wait_for(lambda: connected in voter.log.read_text(), 20, "it has named its former URL")
        with cluster.client(cluster.endpoints[:1]) as again:
            again.member_update(again.status().member_id, [moved])
            again.put(b"after", b"")
        wait_for(lambda: has_key(b"after"), 20, "the learner follows again")
