"""One machine's systemd, and the process that it starts from the files which the charm has written.

An engine's version says how it behaves: `0.3.0+crashes` ends at every start. With `.late` at its end it
works on a scratch directory, and misbehaves only as a member. `+forgets` cannot start on its own data.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import yaml

from etcd_charm.cluster.facts import MemberId
from etcd_charm.workload.engines.builds import read_version
from etcd_charm.workload.machine.paths import Paths
from raftkv.log.record import LOG_FORMAT, RecordWriter, SegmentHead
from tests.simulation.charm.cluster_model import Cluster
from tests.simulation.charm.whole_model import Fault
from tests.unit.etcd_charm.conftest import ROOT

if TYPE_CHECKING:
    from tests.simulation.charm.actors import Unit
    from tests.simulation.charm.executor_model import ExecutorModel

SERVICE = "raftkvd"
FATAL_LIMIT = f"MemoryMax={129 << 20}"
"""No member starts with so little memory."""
MIGRATED = "migrated"
"""In the data: an engine has changed its format, and only that engine reads it."""
FAULT = "member/fault"
"""In the data: the reason for which the engine will refuse it."""
WRONG_VALUE = "member/wrong-value"
"""In the data: a difference that only a comparison of hashes finds."""


def read_defect(program: str, *, is_member: bool) -> str:
    """Return how the engine behind a path misbehaves: crashes, hangs, fails, migrates, or not."""
    defect, _, when = read_version(Path(program).parents[1]).partition("+")[2].partition(".")
    return defect if is_member or when != "late" else ""


def write_log(data: Path, cluster_id: int, member_id: int) -> None:
    writer = RecordWriter()
    writer.add_head(SegmentHead(LOG_FORMAT, cluster_id, member_id, 1))
    (data / "member/wal").mkdir(parents=True, exist_ok=True)
    (data / "member/wal/1.wal").write_bytes(writer.take())


class FakeSystemd:
    """Answers the programs that the real executor runs."""

    def __init__(self, model: ExecutorModel, actor: Unit, folder: Path) -> None:
        self.model = model
        self.actor = actor
        root = folder / actor.name.replace("/", "-")
        self.paths = Paths(charm=root / "charm", root=root)
        self.paths.wheelhouse.mkdir(parents=True)
        self.paths.templates.symlink_to(ROOT / "templates")
        self.wakes: list[tuple[int, str]] = []
        self.loaded = ""
        """The service and its drop-in, as of the last reload."""
        self.is_enabled = False
        self.version = ""
        """Of the process that runs or keeps crashing; empty while the service is stopped."""
        self.defect = ""
        self.config: dict[str, object] = {}
        self.started_s = 0
        self.starts = 0
        self.was_ready = False
        self.has_old_libraries = False
        self.internal_errors = 0

    def run(self, words: Sequence[str]) -> str:
        if words[0] == "systemd-run":
            self.wakes += [(int(word[12:]), "") for word in words if "--on-active=" in word]
        elif words[0] == "ip":
            address = f"10.0.0.{self.actor.name.partition('/')[2]}"
            return json.dumps([{"addr_info": [{"local": address}]}])
        elif words[0] == "journalctl":
            return "out of order"
        elif "venv" in words:
            Path(words[-1], f"lib/python3.{sys.version_info[1]}/site-packages").mkdir(
                parents=True, exist_ok=True
            )
        elif "daemon-reload" in words:
            self._reload()
        elif words[0] == "systemctl" and words[-1] == SERVICE:
            return self._control(words)
        return ""

    def _control(self, words: Sequence[str]) -> str:
        if "show" in words:
            return "".join(f"{name}={value}\n" for name, value in self._show().items())
        if "enable" in words or "disable" in words:
            self.is_enabled = "enable" in words
        elif "start" in words and not self.version:
            self._start()
        return ""

    def _show(self) -> dict[str, object]:
        cluster, is_crashing = self.actor.cluster, self.defect == "crashes"
        self.was_ready |= self.actor.is_running and cluster is not None and cluster.has_quorum()
        state = "active" if self.was_ready else "activating"
        return {
            "LoadState": "loaded" if self.loaded else "not-found",
            "ActiveState": state if self.version else "inactive",
            "SubState": "auto-restart" if is_crashing else "",
            "NRestarts": (self.model.now_s - self.started_s) // 2 if is_crashing else 0,
            "Job": "",
            "MainPID": int(self.has_old_libraries),
            "ExecMainStartTimestampMonotonic": 0 if is_crashing else self.started_s * 10**6,
        }

    def _reload(self) -> None:
        files = (self.paths.find_unit_file(SERVICE), self.paths.find_trial_file(SERVICE))
        self.loaded = "".join(file.read_text() for file in files if file.exists())

    def _start(self) -> None:
        program, file = re.findall(
            r"^ExecStart=(\S+) --config-file (\S+)$", self.loaded, re.MULTILINE
        )[-1]
        needed = re.search(r"^ConditionDirectoryNotEmpty=(.*)$", self.loaded, re.MULTILINE)
        if needed and not any(Path(needed[1]).glob("*")):
            return
        self.config = yaml.load(Path(file).read_text(), yaml.CSafeLoader)
        self.version = read_version(Path(program).parents[1])
        self.defect = read_defect(program, is_member=True)
        self.started_s, self.starts = self.model.now_s, self.starts + 1
        migrated = self.paths.data / MIGRATED
        if self.defect == "migrates":
            migrated.touch()
            self.defect = "fails"
        elif (self.paths.data / FAULT).exists():
            self.find_fault()
        elif migrated.exists() or FATAL_LIMIT in self.loaded:
            self.defect = "crashes"
        if self.defect not in ("crashes", "hangs"):
            self._serve()

    def find_fault(self) -> None:
        """Stop as raftkvd does when it finds a fault in its data, and leave the reason."""
        record = {"version": 1, "reason": (self.paths.data / FAULT).read_text(), "detail": "test"}
        (self.paths.data / "member/needs-repair").write_text(json.dumps(record))
        self.model.stop(self.actor)
        self.defect, self.was_ready = "crashes", False

    def _serve(self) -> None:
        """Be the member of the data, or become one as the configuration says."""
        actor, config, data = self.actor, self.config, self.paths.data / "member/store/data.mdb"
        name, url = str(config["name"]), str(config["initial-advertise-peer-urls"])
        if not data.exists():
            if config["initial-cluster-state"] == "new":
                self.model.clusters.append(Cluster(cluster_id=len(self.model.clusters) + 1))
                self.model.clusters[-1].found(name, url)
            (own,) = (m for m in self.model.clusters[-1].members.values() if m.peer_url == url)
            if own.name and config["initial-cluster-state"] != "new":
                raise Fault(f"{name} has voted before, and starts on empty data")
            data.parent.mkdir(parents=True)
            data.write_text(str(own.member_id))
            write_log(self.paths.data, self.model.clusters[-1].cluster_id, own.member_id)
            actor.data_token = str(config["initial-cluster-token"])
        actor.cluster, actor.member_id = self.model.clusters[-1], MemberId(int(data.read_text()))
        if member := actor.cluster.members.get(actor.member_id):
            member.name, member.is_running = name, True

    def touch(self, file: Path) -> None:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
        os.utime(file, (self.model.now_s, self.model.now_s))

    def stop(self) -> None:
        if self.version:
            self.touch(self.paths.last_stop)  # as the wake script does
        self.model.stop(self.actor)
        self.version = self.defect = ""
        self.was_ready = self.has_old_libraries = False
        self.internal_errors = 0

    def boot(self) -> None:
        """Forget /run, and start the service if it is enabled."""
        shutil.rmtree(self.paths.root / "run", ignore_errors=True)
        self._reload()
        if self.is_enabled:
            self._start()
