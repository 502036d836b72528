"""Handshakes and changes of trust in any order: nobody stays whom the present files would refuse."""

from __future__ import annotations

import asyncio
import random
import ssl
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

import pytest
from cryptography import x509

from raftkv.server.settings.config import TlsFiles
from raftkv.server.sockets.connection import Connection, Connections
from raftkv.server.trust.contexts import guard_of, server_context
from raftkv.server.trust.guard import Guard
from tests.kit.authority import Authority
from tests.kit.client_end import Loop
from tests.kit.handshakes import connect

STEPS = 150
VERSIONS = (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)


@dataclass
class Client:
    context: ssl.SSLContext
    anchor: Authority
    serials: set[int]
    """Of all certificates that it sends."""
    session: ssl.SSLSession | None = None


class Wire(asyncio.Transport):
    """What a connection has of a handshake."""

    def __init__(self, client: Client, tls: ssl.SSLObject) -> None:
        super().__init__({"ssl_object": tls})
        self.client = client
        self.is_open = True

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def abort(self) -> None:
        self.is_open = False


def read_serials(path: Path) -> set[int]:
    return {one.serial_number for one in x509.load_pem_x509_certificates(path.read_bytes())}


class World:
    """A listener's files, its connections, and who calls."""

    def __init__(self, directory: Path, chance: random.Random) -> None:
        self._chance = chance
        self._anchors = [Authority(directory, title) for title in ("first", "second", "third")]
        below = Authority(directory, "below", signed_by=self._anchors[0])
        self._servers = Authority(directory, "servers")
        certificate, key = map(str, self._servers.issue("m0"))
        trusted, lists = str(directory / "trusted"), str(directory / "lists")
        self._files = TlsFiles(certificate, key, trusted, crl_file=lists)
        self._issuers = dict.fromkeys(read_serials(below.path), self._anchors[0])
        self._clients = [
            self._make_client(issuer, anchor, version)
            for issuer, anchor in (
                *((one, one) for one in self._anchors),
                (below, self._anchors[0]),
            )
            for version in VERSIONS
        ]
        self._revoked: set[int] = set()
        self._group = Connections(cast(Any, Loop()), cast(Any, None), Guard())
        self._begun: list[tuple[Connection, ssl.SSLContext]] = []
        self.wires: list[Wire] = []
        self.change_authorities()

    def _make_client(
        self, issuer: Authority, anchor: Authority, version: ssl.TLSVersion
    ) -> Client:
        certificate, key = issuer.issue(version.name)
        self._issuers |= dict.fromkeys(read_serials(certificate), issuer)
        if issuer is not anchor:
            certificate.write_bytes(certificate.read_bytes() + issuer.path.read_bytes())
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.maximum_version = version
        context.load_verify_locations(self._servers.path)
        context.load_cert_chain(certificate, key)
        return Client(context, anchor, read_serials(certificate))

    def is_welcome(self, client: Client) -> bool:
        return client.anchor in self._trusted and not client.serials & self._revoked

    def change_authorities(self) -> None:
        self._trusted = self._chance.sample(self._anchors, self._chance.randint(1, 3))
        self._reload()

    def revoke(self) -> None:
        serial = self._chance.choice(list(self._issuers))
        self._revoked.add(serial)
        self._issuers[serial].revoke(serial)
        self._reload()

    def _reload(self) -> None:
        files = self._files
        Path(files.trusted_ca_file).write_bytes(
            b"".join(a.path.read_bytes() for a in self._trusted)
        )
        Path(files.crl_file).write_bytes(b"".join(a.revoke() for a in set(self._issuers.values())))
        self._context = server_context(files, plane="client")
        self._group.use_guard(guard_of(files, "client"))

    def begin_handshake(self) -> None:
        self._begun.append((Connection(self._group), self._context))

    def end_handshake(self) -> None:
        if not self._begun:
            return
        connection, context = self._begun.pop(self._chance.randrange(len(self._begun)))
        client = self._chance.choice(self._clients)
        must_be_served = context is self._context and self.is_welcome(client)
        try:
            listening, dialling = connect(context, client.context, client.session)
        except ssl.SSLError:
            assert not must_be_served
            return
        client.session = dialling.session
        self.wires.append(Wire(client, listening))
        connection.connection_made(self.wires[-1])
        assert self.wires[-1].is_open or not must_be_served


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_only_those_stay_who_are_welcome_now(tmp_path: Path, seed: int) -> None:
    chance = random.Random(seed)
    world = World(tmp_path, chance)
    steps = (world.begin_handshake, world.end_handshake, world.change_authorities, world.revoke)
    for _ in range(STEPS):
        chance.choices(steps, (20, 20, 4, 1))[0]()
        assert all(world.is_welcome(wire.client) for wire in world.wires if wire.is_open)
    assert world.wires
