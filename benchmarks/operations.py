"""``./run bench operations``: how long writes pause during each operation of the charm.

pytest runs this file and prints a row for each operation. It fails only for a lost write
or a hook error. The database is nearly empty here; ``full_database.py`` fills it.
"""

import json
import os
import statistics
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import jubilant
import pytest

from kvclient import Client, KvClientError
from localjuju.paths import data_directory
from tests.integration.etcd.conftest import BUNDLE, ETCD, open_model
from tests.integration.etcd.programs import alter_program, find_program
from tests.integration.etcd.stories import (
    Keys,
    is_healthy,
    leader_of,
    wait_healthy,
)
from tests.kit.waiting import wait_for
from tests.kit.writer import ContinuousWriter

ENGINES = pytest.mark.parametrize("engine", ["raftkv", "etcd", "newest etcd"])


@dataclass(frozen=True)
class HookTimes:
    """The hooks of one operation."""

    seconds: tuple[float, ...]
    failures_count: int

    def format(self) -> str:
        """Return median and worst."""
        if not self.seconds:
            return "- | -"
        return f"{statistics.median(self.seconds):.1f} s | {max(self.seconds):.1f} s"


def find_model_folder(juju: jubilant.Juju) -> Path:
    """Return where the local model keeps its records and storage."""
    (model,) = json.loads(
        juju.cli("show-model", "--format=json", str(juju.model), include_model=False)
    ).values()
    return data_directory() / "models" / str(model["model-uuid"])


def read_hooks(juju: jubilant.Juju, since_s: float) -> HookTimes:
    """Return the hooks of etcd's units that have ended since then, as the local model notes them."""
    lines = (find_model_folder(juju) / "hooks.tsv").read_text().splitlines()
    rows = [line.split("\t") for line in lines]
    mine = [row for row in rows if row[1].startswith("etcd/") and float(row[0]) >= since_s]
    return HookTimes(
        tuple(float(row[3]) for row in mine), sum(row[4] not in ("0", "137") for row in mine)
    )


class Bench:
    """A cluster of one engine, a writer, and the rows of the table."""

    def __init__(
        self,
        juju: jubilant.Juju,
        folder: Path,
        engine: str,
        members: int = 1,
        *,
        quota_gib: int = 4,
        disk_gib: int = 0,
    ) -> None:
        self.juju, self.folder, self.name = juju, folder, engine
        self.engine = engine.rpartition(" ")[2]
        """As the option names it."""
        resources = None
        if self.engine == "etcd":
            self.etcd = find_program("etcd", "newest" in engine)
            resources = {"etcd": str(self.etcd), "etcdctl": str(self.etcd.with_name("etcdctl"))}
        juju.model_config({"localjuju-lease-seconds": 5})
        config = {"engine": self.engine, "quota": f"{quota_gib}G"}
        storage = {"data": f"loop,{disk_gib}G"} if disk_gib else None
        juju.deploy(
            ETCD, "etcd", num_units=members, config=config, resources=resources, storage=storage
        )
        wait_healthy(juju, members)
        self.keys = Keys(juju, folder)
        self.rows: list[str] = []

    @property
    def service(self) -> str:
        """The engine's service on a unit."""
        return {"raftkv": "raftkvd", "etcd": "etcd-member"}[self.engine]

    def endpoints(self, without: tuple[str, ...] = (), scheme: str = "https") -> list[str]:
        units = self.juju.status().apps["etcd"].units
        return [
            f"{scheme}://{u.public_address}:2379" for n, u in units.items() if n not in without
        ]

    def processes(self) -> dict[str, str]:
        """The main process and its program, by unit."""
        look = (
            f"pid=$(systemctl show -p MainPID --value {self.service}); "
            "echo $pid; tr '\\0' '\\n' </proc/$pid/cmdline; readlink /proc/$pid/exe"
        )
        units = self.juju.status().apps["etcd"].units
        return {unit: self.juju.exec(look, unit=unit).stdout for unit in units}

    def start_writer(self, endpoints: list[str]) -> ContinuousWriter:
        """Start a writer, and wait for its first writes."""
        writer = ContinuousWriter(endpoints, self.keys.tls, 0.01)
        writer.start()
        writer.wait_acknowledged(20, timeout_s=60)
        return writer

    def measure(
        self,
        name: str,
        act: Callable[[], object],
        done: Callable[[jubilant.Status], bool],
        endpoints: list[str] | None = None,
        after: list[str] | None = None,
    ) -> None:
        """Do something under writes until it is done, and add a row."""
        writer = self.start_writer(endpoints or self.endpoints())
        began_s, began_day_s = time.monotonic(), time.time()
        act()
        self.juju.wait(done, error=jubilant.any_error, successes=1)
        took_s = time.monotonic() - began_s
        hooks = read_hooks(self.juju, began_day_s)
        after = after or self.endpoints()
        writer.use_endpoints(after)
        writer.wait_acknowledged(20, timeout_s=60)
        writer.stop()
        lost = writer.lost(after, self.keys.tls)
        self.keys.endpoints = after
        self.say(
            name,
            f"{took_s:.0f} s | {writer.longest_pause_s():.2f} s | {writer.failures_count} | "
            f"{len(lost)} | {hooks.failures_count} | {hooks.format()}",
        )
        assert lost == [], name
        assert hooks.failures_count == 0, name

    def say(self, name: str, numbers: str) -> None:
        row = f"| {name} | {self.name} | {numbers} | {os.getloadavg()[0]:.1f} |"
        self.rows.append(row)
        print(row, flush=True)

    def healthy(self, members: int) -> Callable[[jubilant.Status], bool]:
        return lambda status: is_healthy(status, members)

    def at_rest(self, status: jubilant.Status) -> bool:
        """Healthy, and nobody rotates an authority."""
        leader = leader_of(status)
        return is_healthy(status, 3) and '"rotation":' not in self.juju.cli(
            "show-unit", leader, "--format", "json"
        )

    def raft_leader(self) -> str:
        rows = json.loads(
            self.juju.run(leader_of(self.juju.status()), "members").results["members"]
        )
        name = next(row["name"] for row in rows if row["role"] == "leader")
        return f"etcd/{name.removeprefix('etcd')}"


@ENGINES
def test_operations_are_measured(tmp_path, engine):
    with open_model() as juju:
        bench = Bench(juju, tmp_path, engine)
        bench.measure(
            "scale up, 1 to 3", lambda: juju.add_unit("etcd", num_units=2), bench.healthy(3)
        )
        measure_options(bench)
        measure_versions(bench)
        measure_failures(bench)
        measure_rebuild(bench)


def measure_options(bench: Bench) -> None:
    """Measure leadership, an option, authorities, storage, and both ways of plain http."""
    juju = bench.juju
    bench.measure(
        "Raft leader handed over",
        lambda: juju.run(leader_of(juju.status()), "transfer-leadership"),
        bench.healthy(3),
    )
    before = bench.processes()
    bench.measure(
        "an option rolled through",
        lambda: juju.config("etcd", {"heartbeat_interval": 120}),
        lambda status: (
            is_healthy(status, 3)
            and all(before[unit] != now for unit, now in bench.processes().items())
        ),
    )
    for plane in ("server", "peer", "client"):
        bench.measure(
            f"{plane} authority replaced",
            lambda plane=plane: juju.run(leader_of(juju.status()), "rotate-ca", {"plane": plane}),
            bench.at_rest,
        )

    def add_storage() -> None:
        for unit in juju.status().apps["etcd"].units:
            juju.cli("add-storage", unit, "data=2G")

    bench.measure(
        "storage added, data moved",
        add_storage,
        lambda status: (
            is_healthy(status, 3)
            and all(
                "/storage/data/"
                in juju.exec("readlink /var/lib/etcd-charm/data", unit=unit).stdout
                for unit in status.apps["etcd"].units
            )
        ),
    )
    secure, plain = bench.endpoints(), bench.endpoints(scheme="http")

    def is_plain(status: jubilant.Status) -> bool:
        texts = [u.workload_status.message for u in status.apps["etcd"].units.values()]
        return all(text.endswith("3 members, plain http") for text in texts)

    bench.measure(
        "TLS to plain http",
        lambda: juju.config("etcd", {"tls": False}),
        is_plain,
        [*secure, *plain],
        plain,
    )
    bench.measure(
        "plain http to TLS",
        lambda: juju.config("etcd", {"tls": True}),
        bench.healthy(3),
        [*secure, *plain],
        secure,
    )


def measure_versions(bench: Bench) -> None:
    """Measure another engine, attached, and a refresh of the charm."""
    juju, before = bench.juju, bench.processes()

    def attach() -> None:
        if bench.engine == "raftkv":
            juju.cli("attach-resource", "etcd", f"raftkv={BUNDLE}")
            return
        program = alter_program(
            bench.etcd, bench.folder / "etcd", "3.7.9" if "newest" in bench.name else "3.4.99"
        )
        juju.cli("attach-resource", "etcd", f"etcd={program}")

    bench.measure(
        "another engine attached",
        attach,
        lambda status: (
            is_healthy(status, 3)
            and all(before[unit] != now for unit, now in bench.processes().items())
        ),
    )
    bench.measure(
        "refresh of the charm",
        lambda: juju.refresh("etcd", path=ETCD),
        lambda status: is_healthy(status, 3) and jubilant.all_agents_idle(status, "etcd"),
    )


def measure_failures(bench: Bench) -> None:
    """Measure the loss of the Raft leader's machine, and its unit's removal."""
    juju = bench.juju
    leader = bench.raft_leader()

    def crash() -> None:
        juju.cli("fault", "crash", leader)

        def serves() -> bool:
            try:
                with Client(bench.endpoints((leader,)), tls=bench.keys.tls, timeout_s=1) as client:
                    client.put(b"probe", b"1")
            except KvClientError:
                return False
            return True

        wait_for(serves, 60, "the others go on")
        juju.cli("fault", "start", leader)

    bench.measure("Raft leader's machine lost and back", crash, bench.healthy(3))
    leaver = bench.raft_leader()
    bench.measure(
        "scale down, the Raft leader leaves",
        lambda: juju.remove_unit(leaver),
        bench.healthy(2),
        bench.endpoints((leaver,)),
    )
    juju.add_unit("etcd")
    wait_healthy(juju, 3)


def measure_rebuild(bench: Bench) -> None:
    """Lose two of three for good, and go on from the survivor: from the action to a write."""
    juju = bench.juju
    survivor, *others = sorted(juju.status().apps["etcd"].units)
    cluster = juju.run(survivor, "members").results["cluster-id"]
    writer = bench.start_writer(bench.endpoints())
    for unit in others:
        juju.cli("fault", "crash", unit)
    juju.wait(lambda status: status.apps["etcd"].units[survivor].leader)
    juju.remove_unit(*others, force=True)
    wait_for(lambda: set(juju.status().apps["etcd"].units) == {survivor}, 120, "the others go")
    began_s, began_day_s = time.monotonic(), time.time()
    juju.run(survivor, "rebuild-cluster", {"confirm": cluster})
    writer.use_endpoints(bench.endpoints())
    writer.wait_acknowledged(1, timeout_s=120)
    pause_s = time.monotonic() - began_s
    juju.wait(bench.healthy(1), error=jubilant.any_error, successes=1)
    took_s = time.monotonic() - began_s
    hooks = read_hooks(juju, began_day_s)
    writer.stop()
    lost = writer.lost(bench.endpoints(), bench.keys.tls)
    bench.say(
        "rebuild from one of three",
        f"{took_s:.0f} s | {pause_s:.1f} s from the action | - | {len(lost)} | "
        f"{hooks.failures_count} | {hooks.format()}",
    )
    assert lost == []
