"""A change of the measured round trip restarts every member, so only the network may cause one."""

import socket
import time

from etcd_charm.cluster.timing import choose_step
from etcd_charm.workload.cluster_view import measure

DELAY_MS = 300


def test_a_slow_hook_is_not_a_slow_network(monkeypatch):
    resolve = socket.getaddrinfo

    def resolve_slowly(*arguments):
        time.sleep(DELAY_MS / 1000)  # the injected fault
        return resolve(*arguments)

    monkeypatch.setattr(socket, "getaddrinfo", resolve_slowly)
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert 0 < measure(f"https://127.0.0.1:{server.getsockname()[1]}") < DELAY_MS


def test_jitter_never_lowers_a_step():
    for longest_ms in range(2, 1000):
        step_ms = choose_step(0, longest_ms)
        assert choose_step(step_ms, longest_ms // 2 + 1) == step_ms
