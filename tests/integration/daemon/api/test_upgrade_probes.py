"""The requests with which the charm checks an engine, on real members."""

import pytest

from etcd_charm.workload import probes
from etcdwire import messages as m
from kvclient import ClientTLS
from tests.kit.engines import engine
from tests.kit.servers import Cluster

pytestmark = pytest.mark.parametrize("name", ["raftkv", engine("etcd")])


def test_a_member_passes_and_keeps_its_keys_and_its_revision(name, tmp_path):
    with Cluster(name, tmp_path) as cluster, cluster.client() as client:
        (url,) = cluster.endpoints
        assert probes.has_leader(url)
        assert probes.exercise(url) is None
        revision = client.status().revision  # now the probes' own key exists, the worst case
        assert probes.check_member(url, ClientTLS(), takes_writes=True) is None
        assert (client.status().revision, client.get(probes.KEY)) == (revision, b"2")
        assert probes.count_internal_errors(url, ClientTLS()) == 0

        alarm = m.AlarmRequest(m.AlarmAction.ACTIVATE, 1, m.AlarmType.NOSPACE)
        client.call(b"/etcdserverpb.Maintenance/Alarm", alarm, m.AlarmResponse)
        assert probes.check_member(url, ClientTLS(), takes_writes=True) is None
        assert probes.exercise(url).request == "put"
