"""The figures that etcd's dashboards and alerts compare: the same after the same requests."""

from __future__ import annotations

import re
import time
import urllib.request
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import encode
from tests.conformance.api.test_api import NEWEST, skip_if_other
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for
from tests.kit.wire import Wire

ENGINES = ["raftkv", NEWEST]
METHOD = 'grpc_method="{}",grpc_service="etcdserverpb.{}",grpc_type="{}"'
WATCH = METHOD.format("Watch", "Watch", "bidi_stream")
KEEP_ALIVE = METHOD.format("LeaseKeepAlive", "Lease", "bidi_stream")
PUT = METHOD.format("Put", "KV", "unary")
EXPECTED = {
    "etcd_server_has_leader": 1,
    "etcd_server_proposals_failed_total": 0,
    "etcd_server_proposals_pending": 0,
    "etcd_mvcc_put_total": 5,
    "etcd_mvcc_delete_total": 2,
    "etcd_debugging_mvcc_keys_total": 3,
    "etcd_debugging_mvcc_current_revision": 8,
    "etcd_debugging_mvcc_pending_events_total": 0,
    "etcd_debugging_mvcc_db_compaction_keys_total": 3,
    "etcd_debugging_store_expires_total": 0,
    f"grpc_server_msg_received_total{{{PUT}}}": 5,
    f"grpc_server_msg_sent_total{{{PUT}}}": 5,
    f"grpc_server_msg_received_total{{{WATCH}}}": 3,
    f"grpc_server_msg_sent_total{{{WATCH}}}": 3,
    f"grpc_server_msg_received_total{{{KEEP_ALIVE}}}": 1,
    f"grpc_server_msg_sent_total{{{KEEP_ALIVE}}}": 1,
    f"grpc_server_started_total{{{PUT}}}": 5,
    f'grpc_server_handled_total{{grpc_code="OK",{PUT}}}': 5,
    f"grpc_server_started_total{{{WATCH}}}": 3,
    f'grpc_server_handled_total{{grpc_code="Canceled",{WATCH}}}': 3,
    f"grpc_server_started_total{{{KEEP_ALIVE}}}": 1,
    f'grpc_server_handled_total{{grpc_code="Canceled",{KEEP_ALIVE}}}': 1,
}


ENDS = {
    f"grpc_server_msg_received_total{{{WATCH}}}": 6,
    f"grpc_server_msg_received_total{{{KEEP_ALIVE}}}": 2,
}
"""The newest etcd counts the end of a stream as a message."""


def read(url: str) -> dict[str, float]:
    with urllib.request.urlopen(f"{url}/metrics", timeout=5) as answer:
        lines = re.findall(r"^([^#\s].*) (\S+)$", answer.read().decode(), re.MULTILINE)
    return {name: float(value) for name, value in lines}


@pytest.mark.parametrize("engine", ENGINES)
def test_a_small_workload(engine: str, tmp_path: Path) -> None:
    skip_if_other(engine)
    expected = EXPECTED | (ENDS if engine == "newest" else {})
    with Cluster(engine, tmp_path) as cluster, cluster.client() as client:
        for number in range(5):
            client.put(f"k{number}", "v")
        for number in range(2):
            client.delete(f"k{number}")
        client.compact(8, physical=True)
        (url,) = cluster.endpoints
        wire = Wire(url)
        create = encode(m.WatchRequest(create_request=m.WatchCreateRequest(b"k")))
        streams = [wire.call(b"Watch/Watch", create, end=False) for _ in range(3)]
        keep = encode(m.LeaseKeepAliveRequest(7))
        streams.append(wire.call(b"Lease/LeaseKeepAlive", keep, end=False))
        wire.flush()
        deadline = time.monotonic() + 10
        while not all(wire.session.streams[number].data for number in streams):
            assert time.monotonic() < deadline, "each stream is answered"
            wire.receive_within(0.1)
        wire.session.cancel(streams[0])
        wire.flush()
        wire.close()

        def found() -> dict[str, float | None]:
            figures = read(url)
            return {name: figures.get(name) for name in expected}

        try:
            wait_for(lambda: found() == expected, 5, "all calls are counted")
        except TimeoutError:
            assert found() == expected
