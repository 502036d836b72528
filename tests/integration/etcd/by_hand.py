"""An operator in a root shell on a unit. A hook runs after each of the operator's steps."""

import json
from contextlib import contextmanager

import jubilant
import pytest

from tests.integration.etcd.conftest import ETCD, open_model
from tests.integration.etcd.programs import find_program
from tests.integration.etcd.stories import Keys, wait_healthy

LINK = "/var/lib/etcd-charm/data"
DATA = "/var/lib/etcd-charm/local/data"
CONFIG = "/etc/etcd/etcd.conf.yml"
PROGRAMS = {
    "raftkv": ("raftkvd", "/opt/raftkv/current/bin/raftkvctl"),
    "etcd": ("etcd-member", "/opt/etcd-engine/current/bin/etcdctl"),
}
HOOK = "JUJU_DISPATCH_PATH=hooks/update-status ./dispatch; status-get --format=json --include-data"


class Operator:
    """Scripts can use `ctl` for the engine's command line, and `$SERVICE`."""

    def __init__(self, juju, engine, count, folder):
        self.juju, self.engine, self.count = juju, engine, count
        self.units = sorted(self.wait_healthy().apps["etcd"].units)
        self.keys = Keys(juju, folder)

    def shell(self, script, unit="etcd/0"):
        service, tool = PROGRAMS[self.engine]
        prelude = f'set -ea; . /etc/etcd/environment; SERVICE={service}; ctl() {{ {tool} "$@"; }}'
        return self.juju.exec(f"{prelude}\n{script}", unit=unit, wait=300).stdout.strip()

    def step(self, script, unit="etcd/0"):
        """Run a script and then a hook. Return the unit's status."""
        status = json.loads(self.shell(f"({script})\n{HOOK}", unit).splitlines()[-1])
        line = f"{status['status']}: {status['message']}"
        print(f"{unit}# {script}\n    {line}", flush=True)
        return line

    def while_stopped(self, *scripts, unit="etcd/0"):
        """Stop the member and run each script. The charm must leave it stopped."""
        for script in ("systemctl stop $SERVICE", *scripts):
            status = self.step(script, unit)
            assert "by hand" in status
            assert "run resume to start it now, or pause" in status
        assert self.shell("systemctl is-active $SERVICE || true", unit) in ("inactive", "failed")

    def start(self, unit="etcd/0"):
        return self.step("systemctl start --no-block $SERVICE", unit)

    def wait_healthy(self):
        return wait_healthy(self.juju, self.count)

    def wait_blocked(self, words, unit="etcd/0"):
        def is_blocked(status):
            shown = status.apps["etcd"].units[unit].workload_status
            return shown.current == "blocked" and words in shown.message

        self.juju.wait(is_blocked, error=jubilant.any_error, successes=1)
        with pytest.raises(jubilant.TaskError):
            self.juju.run(unit, "health")

    def wait_reported(self, words):
        self.juju.wait(lambda now: words in now.apps["etcd"].app_status.message, successes=1)

    def list_members(self, unit="etcd/0"):
        rows = json.loads(self.juju.run(unit, "members").results["members"])
        return {row["name"]: row for row in rows}

    def read_cluster_id(self):
        return self.juju.run("etcd/0", "members").results["cluster-id"]


@contextmanager
def deploy(engine, count, folder, **config):
    names = ("etcd", "etcdctl") if engine == "etcd" else ()
    resources = {name: str(find_program(name)) for name in names}
    with open_model() as juju:
        config = {"engine": engine, **config}
        juju.deploy(ETCD, "etcd", num_units=count, config=config, resources=resources)
        yield Operator(juju, engine, count, folder)
