#!/usr/bin/env python3
"""The charm `etcd-tenant`: keys of its own in an etcd, as short as it can be said."""

import datetime as dt
import os
import platform
import shutil
import time
from pathlib import Path

import ops
from charmlibs import rollingops
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from dpcharmlibs.interfaces import (
    RequirerCommonModel,
    ResourceProviderModel,
    ResourceRequirerEventHandler,
)

from kvclient import Client, ClientTLS, KvClientError

HOME = Path("/var/lib/etcd-tenant")
LIFE = dt.timedelta(days=365)
RESTART_S = 5.0


class Turns:
    """Restarts in turn, with the published library of its authors."""

    def __init__(self, charm: ops.CharmBase, queue: str) -> None:
        self._unit = charm.unit.name
        self._home = Path(os.environ["JUJU_CHARM_DIR"])
        self._place_files(charm.model)
        self.manager = rollingops.RollingOpsManager(
            charm,
            callback_targets={"restart": self._restart},
            peer_relation_name="restart",
            etcd_relation_name="turns",
            cluster_id=queue,
        )

    def _place_files(self, model: ops.Model) -> None:
        """Put etcdctl, and the library itself, where the library looks for them."""
        program = self._home / "usr/bin/etcdctl"
        if not program.exists():
            program.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(model.resources.fetch("etcdctl"), program)
            program.chmod(0o755)
        version = ".".join(platform.python_version_tuple()[:2])
        packages = self._home / f"venv/lib/python{version}/site-packages"
        if not packages.is_symlink():
            packages.parent.mkdir(parents=True, exist_ok=True)
            packages.symlink_to(Path(rollingops.__file__).parents[2])

    def _restart(self) -> None:
        """Stand for a restart: write down when it began and when it ended."""
        began_s = time.time()
        time.sleep(RESTART_S)
        state = self.manager.state.processing_backend
        with (HOME / "restarts").open("a") as file:
            file.write(f"{began_s} {time.time()} {state.value if state else ''}\n")


def make_identity(user: str) -> dict[str, str]:
    """Return a self-signed client certificate and its key; the common name becomes the user."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, user)])
    now = dt.datetime.now(dt.timezone.utc)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - dt.timedelta(minutes=10))
        .not_valid_after(now + LIFE)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .sign(key, hashes.SHA256())
    )
    encoding, form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    return {
        "certificate": certificate.public_bytes(encoding).decode(),
        "private-key": key.private_bytes(encoding, form, serialization.NoEncryption()).decode(),
    }


class TenantCharm(ops.CharmBase):
    """Writes a key for each of its units."""

    def __init__(self, framework: ops.Framework) -> None:
        super().__init__(framework)
        self._problem = ""
        self._identity = self._load_identity()
        request = RequirerCommonModel(
            resource=str(self.config["prefix"]), mtls_cert=self._identity.get("certificate")
        )
        self._etcd = ResourceRequirerEventHandler(
            self, "etcd", [request], response_model=ResourceProviderModel
        )
        on = self._etcd.on
        for event in (
            on.resource_created,
            on.endpoints_changed,
            on.authentication_updated,
            self.on.update_status,
        ):
            framework.observe(event, self._on_change)
        queue = str(self.config["queue"])
        self._turns = Turns(self, queue) if queue else None
        framework.observe(self.on.restart_action, self._on_restart)
        framework.observe(self.on.collect_unit_status, self._on_collect_status)

    def _load_identity(self) -> dict[str, str]:
        """Return certificate and key, the same for all units; the leader makes them."""
        relation = self.model.get_relation("peers")
        if relation is None:
            return {}
        bag = relation.data[self.app]
        if "identity" not in bag and self.unit.is_leader():
            secret = self.app.add_secret(make_identity(self.app.name))
            bag["identity"] = secret.id or ""
        if "identity" not in bag:
            return {}
        return self.model.get_secret(id=bag["identity"]).get_content()

    def _read_answer(self) -> ResourceProviderModel | None:
        for relation in self._etcd.relations:
            model = self._etcd.interface.build_model(relation.id, component=relation.app)
            for answer in model.requests:
                if answer.username:
                    return answer
        return None

    def _write_files(self, answer: ResourceProviderModel) -> ClientTLS:
        HOME.mkdir(mode=0o700, parents=True, exist_ok=True)
        files = {
            "ca.crt": answer.tls_ca or "",
            "tls.crt": self._identity["certificate"],
            "tls.key": self._identity["private-key"],
        }
        for name, content in files.items():
            (HOME / name).touch(mode=0o600)
            (HOME / name).write_text(content)
        return ClientTLS(*(str(HOME / name) for name in files))

    def _on_change(self, _event: ops.EventBase) -> None:
        answer = self._read_answer()
        if answer is None or not self._identity:
            return
        tls = self._write_files(answer)
        key = f"{answer.resource}{self.unit.name}"
        try:
            with Client((answer.uris or "").split(","), tls=tls, timeout_s=10.0) as client:
                client.put(key, "1")
        except KvClientError as error:
            self._problem = str(error)

    def _on_restart(self, event: ops.ActionEvent) -> None:
        if self._turns is None:
            event.fail("the option queue is empty")
            return
        HOME.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._turns.manager.request_async_lock("restart")

    def _on_collect_status(self, event: ops.CollectStatusEvent) -> None:
        answer = self._read_answer()
        if answer is not None and self._identity:
            # The library has just refreshed the secrets, so no secret-changed follows.
            self._write_files(answer)
        if self._problem:
            event.add_status(ops.BlockedStatus(self._problem))
        if answer is None:
            event.add_status(ops.WaitingStatus("waiting for etcd"))
        else:
            count = len((answer.endpoints or "").split(","))
            event.add_status(ops.ActiveStatus(f"{answer.username} at {count} endpoint(s)"))


if __name__ == "__main__":
    ops.main(TenantCharm)
