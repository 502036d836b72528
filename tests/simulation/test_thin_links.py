"""Limited bandwidth costs time, but neither an election nor safety."""

import pytest

from raftkv.raft.core import RaftCore
from raftkv.replica.inputs import Propose, Unreachable
from tests.kit.sweeps import SWEEP, list_seeds
from tests.simulation.clusters.cluster import Cluster
from tests.simulation.clusters.failover import Failovers
from tests.simulation.clusters.machine import encode_put
from tests.simulation.clusters.thin_links import ThinLinks
from tests.simulation.clusters.world import MILLISECOND, SECOND, Violation, World

LARGE_BYTES = 1_400_000
TEN_MBIT = 2 * 1_250_000
"""In bytes a second. Simulated members tick twice as fast as real ones."""


def put_large_value(seed, *, at_leader, is_probed=False):
    """Return how many copies travelled. Raises ``Violation`` at an election or a client's error."""
    world = World(seed)
    cluster = Failovers(world, is_strained=False)
    cluster.network = network = ThinLinks(cluster, TEN_MBIT, 16 << 10)
    cluster._bootstrap(3)
    world.run_until(3 * SECOND)
    cluster.clients.start(6, 200 * MILLISECOND)
    leaders = len(cluster.watching.elections.leaders)
    member = next(one for one in cluster.members.values() if one.leads == at_leader)
    for other in cluster.members if is_probed else ():
        member.submit(Unreachable(other))
    member.submit(Propose((encode_put(10**9, 99, 1) + bytes(LARGE_BYTES),), (None,)))
    world.run_until(7 * SECOND)
    if len(cluster.watching.elections.leaders) != leaders:
        raise Violation("there was an election")
    assert all(one.machine.values[99] == 1 for one in cluster.members.values())
    return network.sent_bytes // LARGE_BYTES


@pytest.mark.parametrize("seed", list_seeds(SWEEP))
def test_a_large_value_travels_once_and_disturbs_nobody(seed):
    assert put_large_value(seed, at_leader=True) == 2
    assert put_large_value(seed, at_leader=True, is_probed=True) == 2
    assert put_large_value(seed, at_leader=False) == 3


def test_members_that_count_only_whole_messages_are_found(monkeypatch):
    monkeypatch.setattr(RaftCore, "note_receiving", lambda *_: None)
    with pytest.raises(Violation):
        put_large_value(0, at_leader=True)


@pytest.mark.long
@pytest.mark.parametrize("seed", list_seeds(4 * SWEEP))
def test_all_faults_on_thin_links(seed):
    cluster = Cluster(World(seed))
    cluster.network = cluster.faults._network = ThinLinks(cluster, 100_000, 48)
    assert cluster.run().completed_count > 0
