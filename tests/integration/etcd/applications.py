"""Applications that relate to the cluster."""

import json
import zipfile
from pathlib import Path

from kvclient import ClientTLS
from localjuju.cli.status.model import ARCHITECTURE
from tests.integration.etcd.controller import BASES

TENANT_HOME = "/var/lib/etcd-tenant"
AGENT_BASES = [
    {"name": "ubuntu", "channel": base.partition("@")[2], "architectures": [ARCHITECTURE]}
    for base in BASES.values()
]
"""A subordinate needs its principal's base, and Juju deploys none for two architectures."""
AGENT = {
    "dispatch": "#!/bin/sh\n",
    "manifest.yaml": json.dumps({"bases": AGENT_BASES}),
    "metadata.yaml": """\
name: agent
summary: Reads metrics
description: Reads metrics.
subordinate: true
requires:
  cos-agent: {interface: cos_agent, scope: container}
""",
}


def pack_agent(folder: Path) -> Path:
    """Return a monitoring subordinate that does nothing."""
    charm = folder / "agent.charm"
    with zipfile.ZipFile(charm, "w") as archive:
        for name, text in AGENT.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = 0o100755 << 16
            archive.writestr(entry, text)
    return charm


def fetch_files(juju, unit: str, home: str, folder) -> ClientTLS:
    """Credentials of an application as its unit has them."""
    files = [folder / name for name in ("ca.crt", "tls.crt", "tls.key")]
    for file in files:
        file.write_text(juju.exec(f"cat {home}/{file.name}", unit=unit).stdout)
    return ClientTLS(*map(str, files))


def proxied(juju, *arguments: str, unit: str = "edge/0") -> dict:
    url = "http://127.0.0.1:2379/v2/keys/config/database"
    done = juju.exec(f"curl -sS --max-time 10 {' '.join(arguments)} {url}", unit=unit)
    answer: dict = json.loads(done.stdout)
    return answer
