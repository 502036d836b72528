"""Data for agents of the interface `cos_agent`: targets, alert rules and dashboards.

An agent is a subordinate on the same machine, so it finds the metrics on the loopback address, in
plain http: no certificate has to leave the charm, and no port is open to the network. The engine's
log is in the machine's journal. opentelemetry-collector reads it only as rsyslog's /var/log/syslog.

The databag holds one JSON object, as the interface's library writes it. Alert rules and dashboards
are files of the charm; `%%juju_topology%%` in a rule stands for this application.
"""

import base64
import hashlib
import json
import lzma
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import ops
import yaml

from etcd_charm.reconcile.gather import JujuFacts
from etcd_charm.reconcile.relations.backups import summarise_backups
from etcd_charm.reconcile.relations.endpoints import list_relations
from etcd_charm.workload.interfaces import Host

ENDPOINT: Final = "cos-agent"
KEY: Final = "config"
SOURCES: Final = Path(__file__).resolve().parents[3]
RULES: Final = SOURCES / "prometheus_alert_rules"
DASHBOARDS: Final = SOURCES / "grafana_dashboards"
TOPOLOGY: Final = "%%juju_topology%%"
UID_BYTES: Final = 20
LOADER: Final = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
"""Each hook reads the rules; in C that takes a millisecond instead of a dozen."""


class Monitoring:
    """Keeps related agents informed, and the charm's own metrics in place."""

    def __init__(self, charm: ops.CharmBase, host: Host) -> None:
        self._charm = charm
        self._host = host

    def tell(self, juju: JujuFacts, dead_units: Sequence[str]) -> None:
        """Write what differs, and show the charm's metrics as long as an agent is related.

        Raises:
            NeedsOperator: another program of the machine has the port.
        """
        relations = list_relations(self._charm.model, ENDPOINT)
        for relation in relations:
            bag = relation.data[self._charm.unit]
            text = json.dumps(self._describe(juju.settings.metrics_ports), sort_keys=True)
            if bag.get(KEY, "") != text:
                bag[KEY] = text
        _, port = juju.settings.metrics_ports if relations else (0, 0)
        backups = summarise_backups(self._charm, juju.settings, juju.record)
        self._host.show_metrics(juju.unit, port, backups, juju.user_ends_s, dead_units)

    def _describe(self, ports: tuple[int, int]) -> dict[str, object]:
        charm, model = self._charm, self._charm.model
        topology = {
            "juju_model": model.name,
            "juju_model_uuid": model.uuid,
            "juju_application": charm.app.name,
        }
        prefix = f"{model.name}_{model.uuid[:8]}_{charm.app.name}"
        labels = {**topology, "juju_charm": charm.meta.name}
        return {
            "metrics_alert_rules": load_rules(prefix, topology, labels),
            "log_alert_rules": {},
            "dashboards": load_dashboards(charm.meta.name),
            "metrics_scrape_jobs": list_jobs(charm.app.name, ports),
            "log_slots": [],
        }


def list_jobs(application: str, ports: tuple[int, int]) -> list[dict[str, object]]:
    """Return scrape jobs for the engine and for the charm, as Prometheus' configuration has them."""
    return [
        {
            "job_name": f"{application}_{name}",
            "metrics_path": "/metrics",
            "static_configs": [{"targets": [f"127.0.0.1:{port}"]}],
        }
        for name, port in zip(("members", "charm"), ports, strict=True)
        if port
    ]


def load_rules(
    prefix: str, topology: Mapping[str, str], labels: Mapping[str, str]
) -> dict[str, list[dict[str, Any]]]:
    """Return the alert rules, each about one application only, and labelled with it."""
    matchers = ", ".join(f'{name}="{value}"' for name, value in topology.items())
    groups: list[dict[str, Any]] = []
    for path in sorted(RULES.glob("*.rules")):
        groups += yaml.load(path.read_text(), Loader=LOADER)["groups"]  # noqa: S506 - a safe one
    for group in groups:
        group["name"] = "".join(
            char if char.isalnum() else "_" for char in f"{prefix}_{group['name']}_rules"
        )
        for rule in group["rules"]:
            rule["expr"] = rule["expr"].replace(TOPOLOGY, matchers)
            rule["labels"] = {**labels, **rule["labels"]}
    return {"groups": groups}


def load_dashboards(charm: str) -> list[str]:
    """Return the dashboards, packed as the interface wants them."""
    packed = []
    for path in sorted(DASHBOARDS.glob("*.json")):
        dashboard = json.loads(path.read_text())
        name = f"{charm}-src/{path.relative_to(SOURCES)}"
        dashboard["uid"] = hashlib.shake_256(name.encode()).hexdigest(UID_BYTES)
        data = lzma.compress(json.dumps(dashboard).encode(), preset=0)
        packed.append(base64.b64encode(data).decode())
    return packed
