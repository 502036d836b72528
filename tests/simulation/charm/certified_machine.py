"""A machine that keeps the charm's real files of keys and certificates, and goes by them."""

from __future__ import annotations

import hashlib
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from etcd_charm.cluster.facts import EngineFacts, name_member
from etcd_charm.workload.engines.interface import Prepared, Wanted
from etcd_charm.workload.machine.paths import Paths
from tests.kit.charm_facts import change_engine
from tests.simulation.charm.authority import to_time
from tests.simulation.charm.handshakes import find_refusal
from tests.simulation.charm.whole_machine import WholeMachine

if TYPE_CHECKING:
    from tests.simulation.charm.actors import Unit
    from tests.simulation.charm.certified_model import CertifiedModel

AUTHORITIES = ("peer-ca.crt", "client-ca.crt")
"""raftkvd reads all files again when they change; etcd reads these at its start only."""


class CertifiedMachine(WholeMachine):
    """A machine in a `CertifiedModel`."""

    def __init__(self, model: CertifiedModel, actor: Unit, folder: Path) -> None:
        super().__init__(model, actor, folder)
        self.paths = Paths(charm=folder, root=folder / name_member(actor.name))
        self.keys = model.key_files(self.paths)
        self.address = f"10.0.0.{actor.name.partition('/')[2]}"
        self.files: dict[str, str] = {}
        """What is on the disk, by name."""
        self.loaded: dict[str, str] = {}
        """What the engine read at its start, and does not read again."""
        self.is_behind = False
        """Whether the last attempt to write them met a full disk."""
        self.passed_s = 0
        """The last moment at which the watch gave a hook for a certificate."""

    @property
    def fingerprint(self) -> str:
        """As on machines, a new certificate is no reason for a restart."""
        wanted = self.prepared[-1]
        trusted = self.keys.hash_authorities() if self.engine == "etcd" else ""
        parts = (replace(wanted.settings, extra_sans=()), wanted.addresses, trusted)
        return hashlib.sha256(repr(parts).encode()).hexdigest()[:16]

    def prepare(self, wanted: Wanted, storage: Path | None) -> Prepared:
        self._demand_room()
        now = to_time(self.model.now_s)
        self.keys.renew(is_wanted=self.store.certificates.load().renews)
        authority = self.keys.write(wanted, now)
        requests = self.keys.keep_requests(wanted, now)
        self.keys.renew(is_wanted=False)
        self.store.certificates.change(renews=False)
        self._read_files()
        prepared = super().prepare(wanted, storage)
        return replace(prepared, server_authority=authority, requests=requests)

    def replace_lapsed(self, wanted: Wanted, now: object) -> None:
        self._demand_room()
        self.keys.replace_lapsed(wanted, to_time(self.model.now_s))
        self._read_files()

    def inspect(self, token: str, storage: Path | None) -> EngineFacts:
        found = super().inspect(token, storage)
        return change_engine(found, has_related_certificate=bool(self.related_authority))

    def _demand_room(self) -> None:
        self.is_behind = self.is_full
        super()._demand_room()

    def _read_files(self) -> None:
        found = (*self.paths.tls.iterdir(), *self.paths.admin.iterdir())
        self.files = {path.name: path.read_text() for path in found if path != self.paths.revoked}

    def load_authorities(self) -> None:
        """Do what the engine does at its start."""
        if self.engine == "etcd":
            self.loaded = {name: self.files[name] for name in AUTHORITIES}

    @property
    def related_authority(self) -> str:
        return self.files.get(self.paths.server_authority.name, "")

    @property
    def due_s(self) -> int | None:
        """When the watch, which runs beside the engine, next gives a hook for a certificate."""
        due_s = int(self.files.get(self.paths.server_due.name, 0))
        return due_s if due_s not in (0, self.passed_s) and self.actor.is_running else None

    def judge_server(self, trusted: str) -> str:
        """Return why a client with these authorities refuses this member; empty if it does not."""
        return self._judge("server", trusted, self.address)

    def judge_call(self, server: CertifiedMachine) -> str:
        """Return why the charm of this machine cannot ask a member; empty if it can."""
        if not self.files:
            return "it has no certificate yet"
        refusal = server.judge_server(self.files["servers.crt"])
        return refusal or self._judge("root", server.read_trusted("client-ca.crt"))

    def judge_link(self, other: CertifiedMachine) -> str:
        """Return why two members do not talk to each other; empty if they do."""
        refusal = self._judge("peer", other.read_trusted("peer-ca.crt"), self.address)
        return refusal or other._judge("peer", self.read_trusted("peer-ca.crt"), other.address)

    def read_trusted(self, name: str) -> str:
        return self.loaded.get(name) or self.files[name]

    def _judge(self, name: str, trusted: str, address: str = "") -> str:
        chain, key = self.files[f"{name}.crt"], self.files[f"{name}.key"]
        return find_refusal(chain, key, trusted, self.model.now_s, address)
