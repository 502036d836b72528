"""A real Prometheus scrapes a cluster as an agent does: each rule and panel has what it asks for."""

from __future__ import annotations

import json
import re
import shutil
import socketserver
import subprocess
import threading
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from etcd_charm.workload.machine import charm_metrics, host
from etcd_charm.workload.machine.paths import Paths
from kvclient import RequestError
from tests.kit.alert_rules import TOPOLOGY, list_dashboard_queries, read_rules
from tests.kit.servers import Cluster, Process, free_ports
from tests.kit.waiting import wait_for

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(shutil.which("prometheus") is None, reason="prometheus is not here"),
]


@contextmanager
def charm_page(directory: Path) -> Iterator[int]:
    """Serve the charm's own metrics as systemd does: one process for each connection."""
    paths = Paths(charm=directory, root=directory)
    figures = dict.fromkeys(charm_metrics.TEXTS, 2_000_000_000) | {charm_metrics.ARCHIVE_GAP: 1}
    host.write_file(paths.metrics, charm_metrics.render_page(figures), mode=0o644)
    script = charm_metrics.render_script(paths)

    class Answer(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            subprocess.run(
                ["sh", "-c", script], stdin=self.request, stdout=self.request, check=True
            )

    with socketserver.TCPServer(("127.0.0.1", 0), Answer) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        yield server.server_address[1]
        server.shutdown()


@contextmanager
def prometheus(directory: Path, targets: dict[str, str]) -> Iterator[str]:
    """One that scrapes these addresses, by unit, with the labels that an agent gives them."""
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["rules.json"],
        "scrape_configs": [
            {
                "job_name": "etcd",
                "static_configs": [
                    {"targets": [address], "labels": {**TOPOLOGY, "juju_unit": unit}}
                    for address, unit in targets.items()
                ],
            }
        ],
    }
    (directory / "rules.json").write_text(json.dumps(read_rules()))
    (directory / "prometheus.yml").write_text(json.dumps(config))
    (port,) = free_ports(1)
    url = f"http://127.0.0.1:{port}"
    arguments = [
        "prometheus", f"--config.file={directory}/prometheus.yml",
        f"--storage.tsdb.path={directory}/data", f"--web.listen-address=127.0.0.1:{port}",
    ]  # fmt: skip
    process = Process("prometheus", arguments, url, "", directory / "prometheus.log")
    process.start()
    try:
        yield url
    finally:
        process.kill()


def ask(url: str, path: str) -> Any:
    try:
        with urllib.request.urlopen(f"{url}/api/v1/{path}", timeout=5) as answer:
            return json.load(answer)["data"]
    except OSError:
        return {}


def query(url: str, expression: str) -> list[Any]:
    """The series that an expression gives."""
    return list(ask(url, f"query?query={urllib.parse.quote(expression)}").get("result", ()))


def test_rules_and_panels_have_data(tmp_path: Path) -> None:
    with (
        Cluster("raftkv", tmp_path, size=3) as cluster,
        charm_page(tmp_path) as charm_port,
        cluster.client() as client,
    ):
        for number in range(20):
            client.put(b"k%d" % number, b"v")
        with pytest.raises(RequestError):
            client.member_remove(12345)
        members = [url.removeprefix("http://") for url in cluster.endpoints]
        targets = {address: f"etcd/{i}" for i, address in enumerate(members)}
        with prometheus(tmp_path, {**targets, f"127.0.0.1:{charm_port}": "etcd/0"}) as url:
            wait_for(lambda: len(query(url, "up == 1")) == 4, 30, "all are scraped")
            rules = [rule for group in read_rules()["groups"] for rule in group["rules"]]
            selectors = {
                found
                for rule in rules
                for found in re.findall(r"\b(?:etcd|raftkv)_\w+\{[^}]*\}", rule["expr"])
            }
            panels = {q.replace("$__rate_interval", "10s") for q in list_dashboard_queries()}
            assert len(selectors) > 10
            assert len(panels) > 20
            for expression in sorted(selectors | panels):
                client.put(b"k", b"v")
                wait_for(lambda e=expression: query(url, e), 15, expression)
            wait_for(lambda: judged(url) == {"ok"}, 15, "every rule is worked out")
            assert not query(url, 'ALERTS{alertstate="firing"}')
            lost = cluster.members[0]
            lost.kill()
            missing = 'ALERTS{alertname="EtcdMemberMissing"}'
            wait_for(lambda: len(query(url, missing)) == 1, 15, "the lost member is missed")


def judged(url: str) -> set[str]:
    """How Prometheus fared with the rules."""
    groups = ask(url, "rules").get("groups", [])
    return {rule["health"] for group in groups for rule in group["rules"]}
