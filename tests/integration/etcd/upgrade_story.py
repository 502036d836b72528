"""An application whose engine changes under a writer."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import jubilant

from tests.integration.etcd.conftest import open_model
from tests.integration.etcd.programs import read_running_version
from tests.integration.etcd.stories import WRITE_INTERVAL_S, Keys, list_endpoints
from tests.kit.writer import ContinuousWriter


class Story:
    """An application and its writer."""

    def __init__(self, juju: jubilant.Juju, units: int, folder: Path) -> None:
        self.juju = juju
        self.units = [f"etcd/{number}" for number in range(units)]
        self.wait("active", "tolerates")
        self.tls = Keys(juju, folder).tls
        self.endpoints = list_endpoints(juju.status())
        self.writer = ContinuousWriter(self.endpoints, self.tls, WRITE_INTERVAL_S)
        self.writer.start()

    def wait(self, level: str, words: str) -> None:
        """Wait until the application says so, and each unit that the cluster is healthy or has halted."""
        healthy = f"healthy with {len(self.units)} member"

        def is_reached(status: jubilant.Status) -> bool:
            app = status.apps["etcd"]
            messages = [unit.workload_status.message for unit in app.units.values()]
            return (
                app.app_status.current == level
                and words in app.app_status.message
                and all(healthy in text or text == app.app_status.message for text in messages)
                and jubilant.all_agents_idle(status)
            )

        print(self.juju.wait(is_reached, delay=3, successes=1).apps["etcd"].app_status.message)

    def read_running(self) -> list[str]:
        return [read_running_version(self.juju, unit) for unit in self.units]

    def wait_running(self, version: str) -> None:
        self.juju.wait(lambda _: set(self.read_running()) == {version}, delay=10, successes=1)
        self.wait("active", "tolerates")
        self.check()

    def check(self) -> None:
        """Writes go on, and each member has all that were acknowledged."""
        self.writer.wait_acknowledged(10, timeout_s=60)
        for endpoint in self.endpoints:
            assert self.writer.lost([endpoint], self.tls) == []
        assert self.juju.run("etcd/leader", "health").results["healthy"] == "true"

    def reboot(self) -> None:
        self.juju.cli("fault", "crash", *self.units)
        self.juju.cli("fault", "start", *self.units)

    def is_on_trial(self) -> bool:
        look = "ls /run/systemd/system/raftkvd.service.d 2>/dev/null || true"
        return any(self.juju.ssh(unit, look).strip() for unit in self.units)


@contextmanager
def deploy(charm: Path, units: int, folder: Path, **options: Any) -> Iterator[Story]:
    with open_model() as juju:
        juju.deploy(charm, "etcd", num_units=units, **options)
        story = Story(juju, units, folder)
        try:
            yield story
        finally:
            story.writer.stop()
            print(f"{len(story.writer.acknowledged)} writes, {story.writer.failures_count} failed")
