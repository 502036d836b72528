"""The controller that the tests run on: a real one, localjuju, or localjuju in strict mode."""

import os
import shutil
import sys
from pathlib import Path

import jubilant

IS_LOCAL = Path(shutil.which("juju") or "localjuju").resolve().name == "localjuju"
STRICT = os.environ.get("JUJU_STRICT", "")
"""The version of Juju that localjuju imitates strictly: 3.6 or 4.0."""

BASES = {(3, 10): "ubuntu@22.04", (3, 12): "ubuntu@24.04", (3, 14): "ubuntu@26.04"}
OWN_BASE = BASES.get(sys.version_info[:2])
"""The test charms are packed only for this Python, so real machines need the base that has it."""
BASE = os.environ.get("JUJU_BASE") or OWN_BASE
"""The base of the cluster's machines. localjuju ignores it."""


def add_model(juju: jubilant.Juju, name: str, local_config: dict[str, str]) -> None:
    if STRICT:
        local_config = local_config | {"localjuju-strict": "true", "localjuju-versions": STRICT}
    # Concierge's controllers turn retries off, and a unit that cannot leave yet needs them.
    real_config = {"automatically-retry-hooks": "true"}
    juju.add_model(name, config=local_config if IS_LOCAL else real_config)


def allow_ssh(juju: jubilant.Juju) -> None:
    """Give a new model of Juju 4 the client's own key, as Juju 3.6 does by itself."""
    if IS_LOCAL:
        if STRICT.startswith("4"):
            juju.add_ssh_key("ssh-ed25519 AAAA unchecked")
    elif not juju.status().model.version.startswith("3."):
        shared = Path(os.environ.get("XDG_DATA_HOME") or Path.home() / ".local/share")
        folder = Path(os.environ.get("JUJU_DATA") or shared / "juju", "ssh")
        keys = [file.read_text().strip() for file in folder.glob("*.pub")]
        assert keys, f"Juju's client has no key in {folder}: set JUJU_DATA"
        juju.add_ssh_key(*keys)
