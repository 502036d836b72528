"""A member beside the serving one, to try a snapshot or an engine. Only its creator can talk to it.

Both its ports demand a certificate from a CA that is made for this member. That CA signs one certificate,
whose key only root can read. So the member needs no revocation list, whatever the option `tls` says.
"""

import datetime as dt
import json
import signal
import socket
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import replace
from pathlib import Path

from etcd_charm.cluster.settings import Settings
from etcd_charm.workload.certificates import issue_leaf, make_authority
from etcd_charm.workload.engines.interface import Engine
from etcd_charm.workload.engines.service import find_reason
from etcd_charm.workload.key_files import ROOT
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import USER
from etcdwire.data_classes import frozen
from kvclient import ClientTLS


@frozen
class TemporaryMember:
    """How to start such a member, and how to reach it as the user `root`."""

    command: tuple[str, ...]
    environment: Mapping[str, str]
    log: Path
    url: str
    tls: ClientTLS

    def run(
        self, stop_signal: signal.Signals = signal.SIGTERM
    ) -> AbstractContextManager[Callable[[], bool]]:
        """Run it as the service's user while the block runs; give what says whether it still does."""
        return host.run_beside(self.command, self.log, self.environment, stop_signal, user=USER)

    def read_last_words(self) -> str:
        """Return the last reason that it has logged."""
        return find_reason(self.log.read_text(errors="replace"))


def configure(
    engine: Engine,
    settings: Settings,
    folder: Path,
    data: Path,
    name: str,
    options: Mapping[str, object] | None = None,
) -> TemporaryMember:
    """Write a member's files into an empty folder, and give its data to the service's user."""
    let_pass(folder)
    host.ensure_directory(data, mode=0o700, user=USER, group=USER)
    host.restore_owner(data, USER)
    client_url, peer_url = (f"https://127.0.0.1:{port}" for port in _find_ports(2))
    security, tls = _write_certificates(folder, name)
    config = {
        "name": name,
        "data-dir": str(data),
        "listen-client-urls": client_url,
        "advertise-client-urls": client_url,
        "listen-peer-urls": peer_url,
        "initial-advertise-peer-urls": peer_url,
        "initial-cluster": f"{name}={peer_url}",
        "log-level": "warn",
        "client-transport-security": security,
        "peer-transport-security": security,
        **engine.list_options(replace(settings, audit_log="off")),  # it is the serving member's
        **(options or {}),
    }
    file = folder / "member.yml"
    host.write_file(file, json.dumps(config), mode=0o640, group=USER)
    command = (str(engine.program), "--config-file", str(file))
    return TemporaryMember(command, engine.environment, folder / "log", client_url, tls)


def let_pass(folder: Path) -> None:
    """Let the service's user reach what it may use in a private folder, and change nothing there."""
    host.set_owner(folder, 0o710, "root", USER)


def _write_certificates(folder: Path, name: str) -> tuple[dict[str, object], ClientTLS]:
    """Return the TLS options of both ports, and the credentials of their only caller."""
    now = dt.datetime.now(dt.timezone.utc)
    servers, callers = (make_authority(f"temporary {who}", now) for who in ("member", "caller"))
    member = issue_leaf(servers, name, ["127.0.0.1"], now, serves=True)
    caller = issue_leaf(callers, ROOT, (), now, serves=False)

    def write(file: str, text: str, mode: int) -> str:
        host.write_file(folder / file, text, mode=mode, group=USER)
        return str(folder / file)

    security: dict[str, object] = {
        "cert-file": write("member.crt", member.certificate, 0o640),
        "key-file": write("member.key", member.key, 0o640),
        "client-cert-auth": True,
        "trusted-ca-file": write("caller-ca.crt", callers.certificate, 0o640),
    }
    tls = ClientTLS(
        ca_file=write("member-ca.crt", servers.certificate, 0o600),
        cert_file=write("caller.crt", caller.certificate, 0o600),
        key_file=write("caller.key", caller.key, 0o600),
    )
    return security, tls


def _find_ports(count: int) -> list[int]:
    """Return free ports of the loopback address."""
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [listener.getsockname()[1] for listener in sockets]
    for listener in sockets:
        listener.close()
    return ports
