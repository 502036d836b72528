"""What somebody can do with the certificates on a unit's disk."""

import http.client
import ssl
import subprocess
from contextlib import closing
from pathlib import Path

FILES = ("charm/root", "tls/peer", "tls/server")


class StolenDisk:
    def __init__(self, juju, unit: str, folder: Path) -> None:
        self._juju, self._folder = juju, folder
        folder.mkdir()
        for file in FILES:
            text = juju.exec(f"cat /etc/etcd/{file}.crt /etc/etcd/{file}.key", unit=unit).stdout
            (folder / Path(file).name).write_text(text)

    def list_uses(self, ca: Path) -> set[str]:
        """Return what it can pose as: to some member, or to a client with this `ca.crt`."""
        hosts = [unit.public_address for unit in self._juju.status().apps["etcd"].units.values()]
        server = self._folder / "server"
        verify = ["openssl", "verify", "-CAfile", ca, "-untrusted", server, server]
        works = {
            "client": any(self._is_served(host, 2379, "root") for host in hosts),
            "peer": any(self._is_served(host, 2380, "peer") for host in hosts),
            "server": subprocess.run(verify, capture_output=True, check=False).returncode == 0,
        }
        return {use for use in works if works[use]}

    def _is_served(self, host: str, port: int, name: str) -> bool:
        """A member that is down refuses nobody, so that raises."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.load_cert_chain(self._folder / name)
        with closing(http.client.HTTPSConnection(host, port, timeout=10, context=context)) as link:
            try:
                link.request("GET", "/version")
                return link.getresponse().status == 200
            except (ssl.SSLError, ConnectionResetError, BrokenPipeError):
                return False
