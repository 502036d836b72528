"""Words that the stories of this folder share."""

import json
import re
import subprocess
import tarfile
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

import jubilant

from etcd_charm.workload.engines.config_files import bracket
from kvclient import Client, ClientTLS, RequestError

ARCHIVE = "etcd_client_credentials.tar.gz"
CREDENTIALS = ("ca.crt", "client.crt", "client.key")
"""What is in it."""
WRITE_INTERVAL_S = 0.2
"""A faster writer takes the processor from the hooks that a test waits for."""


def message_of(found: jubilant.statustypes.StatusInfo) -> str:
    """A status message without the notes on a filling or slow disk: that disk may be the host's."""
    return re.sub(r"[,;] (disk \d+ % full|slow disk: [^,;]+)", "", found.message)


def is_healthy(status: jubilant.Status, members: int, app: str = "etcd", note: str = "") -> bool:
    """Whether every unit says that the cluster is healthy with that many members."""
    units = status.apps[app].units.values()
    noun = "member" if members == 1 else "members"
    text = f"cluster is healthy with {members} {noun}{note}"
    return len(units) == members and all(
        unit.workload_status.current == "active"
        and message_of(unit.workload_status).endswith(text)
        for unit in units
    )


def wait_healthy(
    juju: jubilant.Juju, members: int, app: str = "etcd", note: str = ""
) -> jubilant.Status:
    return juju.wait(lambda status: is_healthy(status, members, app, note), successes=1)


def leader_of(status: jubilant.Status, app: str = "etcd") -> str:
    return next(name for name, unit in status.apps[app].units.items() if unit.leader)


def fetch_credentials(
    juju: jubilant.Juju,
    directory: Path,
    app: str = "etcd",
    parameters: Mapping[str, str] | None = None,
) -> None:
    """Unpack `ca.crt`, `client.crt` and `client.key` of a fresh client certificate."""
    unit = leader_of(juju.status(), app)
    juju.run(unit, "generate-client-certificates", parameters)
    juju.scp(f"{unit}:{ARCHIVE}", directory / ARCHIVE)
    with tarfile.open(directory / ARCHIVE) as archive:
        for member in archive:
            content = archive.extractfile(member)
            assert content is not None
            (directory / member.name).write_bytes(content.read())


def list_endpoints(status: jubilant.Status, app: str = "etcd") -> list[str]:
    units = status.apps[app].units.values()
    return [f"https://{bracket(unit.public_address)}:2379" for unit in units]


def is_guarded(endpoints: list[str], tls: ClientTLS) -> bool:
    """Whether auth is on: without it everybody may list the users."""
    with Client(endpoints, tls=tls, timeout_s=5.0) as client:
        try:
            client.user_list()
        except RequestError as error:
            return "permission denied" in str(error)
    return False


class Keys:
    """The v3 API, with the credentials that the action hands out; one connection per call."""

    def __init__(self, juju: jubilant.Juju, directory: Path, app: str = "etcd") -> None:
        fetch_credentials(juju, directory, app)
        self.tls = ClientTLS(*(str(directory / name) for name in CREDENTIALS))
        self.endpoints = list_endpoints(juju.status(), app)

    def _connect(self) -> Client:
        return Client(self.endpoints, tls=self.tls, timeout_s=10.0)

    def put(self, key: str, value: str) -> int:
        with self._connect() as client:
            return client.put(key.encode(), value.encode())

    def get(self, key: str) -> str | None:
        with self._connect() as client:
            value = client.get(key.encode())
        return value.decode() if value is not None else None

    def read_compaction(self, key: str, revision: int) -> int:
        """The revision with which the cluster ends a watch that starts too far back."""
        with self._connect() as client, closing(client.watch(key.encode(), b"", revision)) as all_:
            return next(answer.compact_revision for answer in all_ if answer.canceled)


class Curl:
    """The v2 and JSON APIs by curl, with the credentials that the action hands out, or has already."""

    def __init__(
        self,
        juju: jubilant.Juju,
        directory: Path,
        app: str = "etcd",
        port: int = 2379,
        *,
        has_credentials: bool = False,
    ) -> None:
        if not has_credentials:  # each new certificate is news for all units
            fetch_credentials(juju, directory, app)
        self._juju, self._app, self.port = juju, app, port
        self.files = tuple(str(directory / name) for name in CREDENTIALS)
        self.tls = ClientTLS(*self.files)

    def _run(self, address: str, path: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        authority, certificate, key = self.files
        return subprocess.run(
            [
                "curl", "-sS", "--max-time", "10",
                "--cacert", authority, "--cert", certificate, "--key", key,
                *arguments, f"https://{bracket(address)}:{self.port}{path}",
            ],
            check=False, capture_output=True, text=True,
        )  # fmt: skip

    def addresses(self) -> list[str]:
        units = self._juju.status().apps[self._app].units
        return [unit.public_address for unit in units.values()]

    def page(self, path: str) -> str:
        """What the first unit answers to a browser."""
        return self._run(self.addresses()[0], path).stdout

    def put(self, key: str, value: str) -> None:
        done = self._run(self.addresses()[0], f"/v2/keys/{key}", "-XPUT", "-d", f"value={value}")
        assert json.loads(done.stdout)["node"]["value"] == value, done

    def get(self, address: str, key: str) -> str:
        done = self._run(address, f"/v2/keys/{key}?quorum=true")
        value: str = json.loads(done.stdout)["node"]["value"]
        return value


def list_advertised(juju: jubilant.Juju, unit: str) -> list[str]:
    """Return the URLs of all members, sorted."""
    rows = json.loads(juju.run(unit, "members").results["members"])
    return sorted(
        url
        for row in rows
        for name in ("peer-urls", "client-urls")
        for url in row[name].split(",")
    )


def reaches(juju: jubilant.Juju, unit: str, revision: int) -> bool:
    """Whether a restore could go as far as a revision."""
    listed = juju.run(unit, "list-snapshots").results.get("restorable", "")
    found = re.search(r"\(revision (\d+)\)(\nnot by time.*)*$", listed)
    return found is not None and int(found[1]) >= revision
