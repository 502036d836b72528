"""Certificates, authorities and revocation lists change while a member serves."""

from __future__ import annotations

import contextlib
import datetime as dt
import http.client
import os
import re
import shutil
import signal
import socket
import ssl
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.x509.name import _ASN1Type
from cryptography.x509.oid import NameOID

from etcd_charm.workload.certificates import KeyPair, issue_leaf
from kvclient import Client, ClientTLS, KvClientError
from raftkv.replica.members.levels import LEVEL
from tests.kit.authority import DAY, HOUR, NOW, Authority
from tests.kit.servers import Process, free_ports
from tests.kit.waiting import wait_for

SERIAL = 0x7001
WAIT_S = 10.0


class Server:
    """One member with TLS on both planes and everything that can be read again."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.servers, self.peers, self.clients, self.others = (
            Authority(directory, title) for title in ("servers", "peers", "clients", "others")
        )
        self.cert, self.key = self.servers.issue("m0")
        self.peer_cert, self.peer_key = self.peers.issue("m0")
        self.trusted = directory / "trusted.crt"
        self.trusted.write_bytes(self.clients.path.read_bytes())
        self.crl = directory / "revoked.pem"
        self.crl.write_bytes(self.clients.revoke())
        self.somebody = self.clients.issue("somebody", SERIAL)
        client, peer = (f"https://127.0.0.1:{port}" for port in free_ports(2))
        arguments = [
            sys.executable, "-m", "raftkv", "--name", "m0", "--data-dir", str(directory / "m0"),
            "--listen-client-urls", client, "--advertise-client-urls", client,
            "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
            "--initial-cluster", f"m0={peer}", "--enable-v2",
            "--cert-file", str(self.cert), "--key-file", str(self.key),
            "--trusted-ca-file", str(self.trusted), "--client-cert-auth",
            "--client-crl-file", str(self.crl), "--root-cert-ca-file", str(self.clients.path),
            "--peer-cert-file", str(self.peer_cert), "--peer-key-file", str(self.peer_key),
            "--peer-trusted-ca-file", str(self.peers.path), "--peer-client-cert-auth",
        ]  # fmt: skip
        self.process = Process("m0", arguments, client, peer, directory / "m0.log")

    def log(self) -> str:
        return self.process.log.read_text()

    def connect(self, files: tuple[Path, Path], *, url: str = "") -> http.client.HTTPSConnection:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        for authority in (self.servers, self.peers, self.others):
            context.load_verify_locations(authority.path)
        context.check_hostname = False
        context.load_cert_chain(*files)
        host, port = (url or self.process.client_url).removeprefix("https://").split(":")
        connection = http.client.HTTPSConnection(host, int(port), timeout=5, context=context)
        connection.connect()
        return connection

    def is_served(
        self, files: tuple[Path, Path], *, url: str = "", path: str = "/version"
    ) -> bool:
        try:
            with contextlib.closing(self.connect(files, url=url)) as connection:
                return ask(connection, path) == 200
        except (OSError, http.client.HTTPException):
            return False

    def served_serial(self) -> str:
        with contextlib.closing(self.connect(self.somebody)) as connection:
            assert isinstance(connection.sock, ssl.SSLSocket)
            certificate = connection.sock.getpeercert()
            assert certificate
            return str(certificate["serialNumber"])


def ask(connection: http.client.HTTPSConnection, path: str = "/version") -> int:
    connection.request("GET", path)
    answer = connection.getresponse()
    answer.read()
    return answer.status


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    made = Server(tmp_path)
    made.process.start()
    try:
        wait_for(lambda: "ready to serve client requests" in made.log(), 20, "the member serves")
        yield made
    finally:
        made.process.kill()


def test_a_new_leaf_is_served_without_a_restart(server: Server) -> None:
    before = server.served_serial()
    with contextlib.closing(server.connect(server.somebody)) as standing:
        assert ask(standing) == 200
        key = server.key.read_bytes()
        server.servers.issue("m0")  # the certificate arrives, its key has not yet
        new_key = server.key.read_bytes()
        server.key.write_bytes(key)
        wait_for(lambda: "do not make a pair" in server.log(), WAIT_S, "a half-written pair")
        assert server.served_serial() == before
        server.key.write_bytes(new_key)
        wait_for(lambda: server.served_serial() != before, WAIT_S, "the new certificate")
        assert ask(standing) == 200
    assert server.log().count("do not make a pair") == 1


def test_a_renewal_that_cannot_be_used_yet_leaves_the_former_pair(server: Server) -> None:
    before = server.served_serial()
    server.servers.issue("m0")
    plain = serialization.load_pem_private_key(server.key.read_bytes(), None)
    encrypted = plain.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(b"secret"),
    )
    server.key.write_bytes(encrypted)
    wait_for(lambda: "the key has a pass phrase" in server.log(), WAIT_S, "the refusal")
    assert server.served_serial() == before
    server.servers.issue("m0", begins=dt.datetime.now(dt.timezone.utc) + dt.timedelta(seconds=8))
    wait_for(lambda: "is not valid before" in server.log(), WAIT_S, "the second refusal")
    assert server.served_serial() == before
    wait_for(lambda: server.served_serial() != before, 2 * WAIT_S, "the new one, in its time")
    for text in ("the key has a pass phrase", "is not valid before"):
        assert server.log().count(text) == 1


def test_authorities_come_and_go_without_a_restart(server: Server) -> None:
    newcomer = server.others.issue("newcomer")
    assert not server.is_served(newcomer)
    with contextlib.closing(server.connect(server.somebody)) as standing:
        both = server.clients.path.read_bytes() + server.others.path.read_bytes()
        server.trusted.write_bytes(both)
        wait_for(lambda: server.is_served(newcomer), WAIT_S, "the second authority")
        assert server.is_served(server.somebody)
        assert ask(standing) == 200
        with contextlib.closing(server.connect(newcomer)) as staying:
            assert ask(staying) == 200
            shutil.copy(server.others.path, server.trusted)
            wait_for(lambda: not server.is_served(server.somebody), WAIT_S, "the first one to go")
            assert server.is_served(newcomer)
            assert ask(staying) == 200
        with pytest.raises((OSError, http.client.HTTPException)):
            ask(standing)
    assert "the authority of its certificate is trusted no more" in server.log()


def test_a_handshake_under_way_does_not_outlive_its_authority(server: Server) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(*server.somebody)
    heard, said = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = context.wrap_bio(heard, said)
    port = int(server.process.client_url.rpartition(":")[2])
    with socket.create_connection(("127.0.0.1", port), WAIT_S) as slow:
        while not tls.version():  # in TLS 1.3 the client has the last word, and keeps it here
            try:
                tls.do_handshake()
            except ssl.SSLWantReadError:
                slow.sendall(said.read())
                heard.write(slow.recv(1 << 16))
        shutil.copy(server.others.path, server.trusted)
        wait_for(lambda: not server.is_served(server.somebody), WAIT_S, "the authority to go")
        tls.write(b"GET /version HTTP/1.0\r\n\r\n")
        with contextlib.suppress(ConnectionError):
            slow.sendall(said.read())
            while piece := slow.recv(1 << 16):
                heard.write(piece)
    with contextlib.suppress(ssl.SSLError):
        assert tls.read() == b""


def test_a_certificate_is_trusted_for_itself_and_not_for_who_signed_it(server: Server) -> None:
    """As the charm does for applications that bring their own; one is called like its signer."""
    guests = [server.others.issue("guest"), Authority(server.directory, "twin").issue("twin")]
    files = (server.clients.path, *(certificate for certificate, _ in guests))
    server.trusted.write_bytes(b"".join(path.read_bytes() for path in files))
    wait_for(lambda: all(map(server.is_served, guests)), WAIT_S, "the guests")
    assert not server.is_served(server.others.issue("sibling"))
    vouched = KeyPair(*(path.read_text() for path in guests[0]))
    child = issue_leaf(vouched, "child", (), dt.datetime.now(dt.timezone.utc), serves=False)
    chain = server.directory / "child.pem"
    chain.write_text(child.certificate + vouched.certificate + child.key)
    assert not server.is_served((chain, chain))
    with (
        contextlib.closing(server.connect(guests[0])) as staying,
        contextlib.closing(server.connect(guests[1])) as leaving,
    ):
        assert ask(staying) == ask(leaving) == 200
        server.trusted.write_bytes(b"".join(path.read_bytes() for path in files[:2]))
        wait_for(lambda: not server.is_served(guests[1]), WAIT_S, "one guest to go")
        assert ask(staying) == 200
        with pytest.raises((OSError, http.client.HTTPException)):
            ask(leaving)


def test_a_revoked_certificate_is_refused_and_disconnected(server: Server) -> None:
    innocent = server.clients.issue("innocent")
    namesake = server.others.issue("namesake", SERIAL)
    both = server.clients.path.read_bytes() + server.others.path.read_bytes()
    server.trusted.write_bytes(both)
    wait_for(lambda: server.is_served(namesake), WAIT_S, "the second authority")
    standing = server.connect(server.somebody)
    assert ask(standing) == 200
    server.crl.write_bytes(server.clients.revoke(SERIAL, overdue=True))
    wait_for(lambda: not server.is_served(server.somebody), WAIT_S, "the revocation")
    with pytest.raises((OSError, http.client.HTTPException)):
        ask(standing)
    assert server.is_served(innocent), "an overdue list refuses nobody but those on it"
    assert server.is_served(namesake), "another authority may use the same serial number"
    assert f"serial {SERIAL:x} of 'somebody' is revoked" in server.log()
    assert "was due on" in server.log()


def test_a_revoked_client_learns_nothing_on_the_peer_port(server: Server) -> None:
    url, proxy = server.process.peer_url, server.clients.issue("proxy")
    with (
        contextlib.closing(server.connect(server.somebody, url=url)) as revoked,
        contextlib.closing(server.connect(proxy, url=url)) as valid,
    ):
        assert ask(revoked, "/members") == 200
        server.crl.write_bytes(server.clients.revoke(SERIAL))
        wait_for(lambda: not server.is_served(server.somebody), WAIT_S, "the revocation")
        assert not server.is_served(server.somebody, url=url, path="/members")
        with pytest.raises((OSError, http.client.HTTPException)):
            ask(revoked, "/members")
        assert ask(valid, "/members") == 200
    for files in (proxy, server.peers.issue("joiner", SERIAL)):
        assert server.is_served(files, url=url, path="/members")


@pytest.mark.parametrize("title", ["clients", "Clients "])
def test_a_list_counts_however_it_writes_its_issuer(server: Server, title: str) -> None:
    """Go's ``CreateCRL`` writes printable strings where OpenSSL has written UTF-8."""
    written = x509.NameAttribute(NameOID.COMMON_NAME, title, _ASN1Type.PrintableString)
    server.crl.write_bytes(server.clients.revoke(SERIAL, issuer=x509.Name([written])))
    wait_for(lambda: not server.is_served(server.somebody), WAIT_S, "the revocation")
    assert server.is_served(server.clients.issue("innocent"))


def test_a_revoked_authority_takes_its_certificates_along(server: Server) -> None:
    below = Authority(server.directory, "below", signed_by=server.clients)
    certificate, key = below.issue("guest")
    certificate.write_bytes(certificate.read_bytes() + below.path.read_bytes())
    serial = x509.load_pem_x509_certificate(below.path.read_bytes()).serial_number
    with contextlib.closing(server.connect((certificate, key))) as standing:
        assert ask(standing) == 200
        server.crl.write_bytes(server.clients.revoke(serial))
        wait_for(lambda: not server.is_served((certificate, key)), WAIT_S, "the revocation")
        with pytest.raises((OSError, http.client.HTTPException)):
            ask(standing)
    assert server.is_served(server.somebody)


def test_serial_numbers_may_be_long(server: Server) -> None:
    """RFC 5280 allows 20 bytes, Go and OpenSSL take more; Python shows the first 35."""
    long = int.from_bytes(b"z" * 40, "big")
    below = Authority(server.directory, "below", signed_by=server.clients, serial=long + 2)
    guest = below.issue("guest")
    guest[0].write_bytes(guest[0].read_bytes() + below.path.read_bytes())
    first, second = server.clients.issue("first", long), server.clients.issue("second", long + 1)
    assert all(map(server.is_served, (first, second, guest)))
    server.crl.write_bytes(server.clients.revoke(long, long + 2))
    wait_for(lambda: not server.is_served(first), WAIT_S, "the revocation")
    assert not server.is_served(guest)
    assert server.is_served(second)
    assert "Traceback" not in server.log()


def test_an_unreadable_certificate_in_a_chain_is_refused_in_one_line(server: Server) -> None:
    extra = ssl.PEM_cert_to_DER_cert(server.others.issue("extra")[0].read_text())
    address, no_name = b"\x87\x04\x7f\0\0\1", b"\x82\x04\xff\xff\xff\xff"
    chain = server.somebody[0]
    with chain.open("a") as file:
        file.write(ssl.DER_cert_to_PEM_cert(extra.replace(address, no_name)))
    assert not server.is_served(server.somebody)
    assert "a certificate behind that of 'somebody' cannot be read" in server.log()
    assert "Traceback" not in server.log()


def test_a_damaged_list_leaves_the_former_one_in_use(server: Server) -> None:
    server.crl.write_bytes(server.clients.revoke(SERIAL))
    wait_for(lambda: not server.is_served(server.somebody), WAIT_S, "the revocation")
    server.crl.write_bytes(b"-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n")
    wait_for(lambda: "the former ones stay in use" in server.log(), WAIT_S, "the report")
    assert not server.is_served(server.somebody)


def test_only_one_authority_names_root(server: Server) -> None:
    both = server.clients.path.read_bytes() + server.others.path.read_bytes()
    server.trusted.write_bytes(both)
    wait_for(lambda: server.is_served(server.others.issue("visitor")), WAIT_S, "the second one")
    assert server.is_served(server.clients.issue("root"))
    assert not server.is_served(server.others.issue("root"))
    assert "CN 'root' is reserved" in server.log()


def test_clients_may_ask_the_peer_port_for_members_and_no_more(server: Server) -> None:
    url = server.process.peer_url
    assert server.is_served(server.somebody, url=url, path="/members")
    assert server.is_served(server.somebody, url=url)
    assert not server.is_served(server.somebody, url=url, path="/v2/keys/")
    assert not server.is_served(server.others.issue("stranger"), url=url, path="/members")
    assert "raft.peer" in introduce(server, "m0")
    with pytest.raises((OSError, ssl.SSLError)):
        introduce(server, "raft.peer")


def test_a_client_s_session_does_not_resume_as_a_member_s(server: Server) -> None:
    """OpenSSL verifies no certificate when it resumes a session, so it must keep the first name."""
    assert "a member asks for the server name" in introduce(server, "raft.peer", resumes=True)


def introduce(server: Server, server_name: str, *, resumes: bool = False) -> str:
    """What a client's certificate reaches when it says to be a member."""
    with contextlib.closing(server.connect(server.somebody)) as plain:
        plain.request("GET", "/v2/members")
        answer = plain.getresponse()
        cluster = answer.headers["X-Etcd-Cluster-Id"]
        member = answer.read().split(b'"id":"')[1].split(b'"')[0].decode()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(server.peers.path)
    context.load_cert_chain(*server.somebody)
    host, port = server.process.peer_url.removeprefix("https://").split(":")
    line = f'{{"kind": "messages", "cluster": "{cluster}", "from": "abc", "to": "{member}", "level": {LEVEL}}}\n'
    with contextlib.ExitStack() as stack:

        def connect(name: str, session: ssl.SSLSession | None = None) -> ssl.SSLSocket:
            raw = stack.enter_context(socket.create_connection((host, int(port)), timeout=5))
            tls = context.wrap_socket(raw, server_hostname=name, session=session)
            return stack.enter_context(tls)

        if resumes:
            context.maximum_version = ssl.TLSVersion.TLSv1_2
        wire = connect(server_name, connect("m0").session if resumes else None)
        wire.sendall(b"RKVPEER1\n" + line.encode())
        answer_bytes = wire.recv(4096)
        if not answer_bytes:
            raise ConnectionResetError("closed without a word")
        return answer_bytes.decode()


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_a_client_hears_why_it_is_refused(server: Server, version: ssl.TLSVersion) -> None:
    is_old = version is ssl.TLSVersion.TLSv1_2
    assert alert(server, version, None) == (
        "SSLV3_ALERT_HANDSHAKE_FAILURE" if is_old else "TLSV13_ALERT_CERTIFICATE_REQUIRED"
    )
    assert alert(server, version, server.others.issue("somebody")) == "TLSV1_ALERT_UNKNOWN_CA"
    with Client([server.process.client_url], tls=server_tls(server)) as client:
        client.put(b"still", b"served")


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion.TLSv1_1 is deprecated")
def test_both_ports_refuse_tls_before_1_2(server: Server) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_ciphers("ALL:@SECLEVEL=0")
    context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_1
    context.load_cert_chain(*server.somebody)
    for url in (server.process.client_url, server.process.peer_url):
        host, port = url.removeprefix("https://").split(":")
        with (
            socket.create_connection((host, int(port)), timeout=5) as raw,
            pytest.raises(ssl.SSLError, match="TLSV1_ALERT_PROTOCOL_VERSION"),
        ):
            context.wrap_socket(raw)


def alert(server: Server, version: ssl.TLSVersion, files: tuple[Path, Path] | None) -> str:
    """What the handshake, or in TLS 1.3 the first read after it, ends with."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(server.servers.path)
    context.check_hostname = False
    context.minimum_version = context.maximum_version = version
    if files is not None:
        context.load_cert_chain(*files)
    host, port = server.process.client_url.removeprefix("https://").split(":")
    with (
        socket.create_connection((host, int(port)), timeout=5) as plain,
        pytest.raises(ssl.SSLError) as caught,
        context.wrap_socket(plain) as wrapped,
    ):
        wrapped.recv(1)
    return str(caught.value.reason)


def server_tls(server: Server) -> ClientTLS:
    cert, key = server.somebody
    return ClientTLS(str(server.servers.path), str(cert), str(key))


@pytest.mark.long
def test_a_cluster_that_makes_its_own_certificates(tmp_path: Path) -> None:
    ports = free_ports(6)
    urls = [f"https://127.0.0.1:{port}" for port in ports]
    cluster = ",".join(f"m{i}={urls[2 * i + 1]}" for i in range(3))
    members = [
        Process(
            f"m{i}",
            [
                sys.executable, "-m", "raftkv", "--name", f"m{i}", "--auto-tls", "--peer-auto-tls",
                "--data-dir", str(tmp_path / f"m{i}"), "--initial-cluster", cluster,
                "--listen-client-urls", urls[2 * i], "--advertise-client-urls", urls[2 * i],
                "--listen-peer-urls", urls[2 * i + 1],
                "--initial-advertise-peer-urls", urls[2 * i + 1],
            ],
            urls[2 * i], urls[2 * i + 1], tmp_path / f"m{i}.log",
        )
        for i in range(3)
    ]  # fmt: skip
    for member in members:
        member.start()
    try:
        tls = ClientTLS(insecure_skip_verify=True)
        with Client([member.client_url for member in members], tls=tls) as client:
            wait_for(lambda: is_written(client), 20, "the cluster serves")
            assert client.get(b"k") == b"v"
        key = tmp_path / "m0" / "fixtures" / "client" / "key.pem"
        assert key.stat().st_mode & 0o777 == 0o600
        before = key.read_bytes()
        members[0].kill()
        members[0].start()
        with Client([members[0].client_url], tls=tls) as client:
            wait_for(lambda: is_written(client), 20, "it serves with the same certificate")
        assert key.read_bytes() == before
    finally:
        for member in members:
            member.kill()


def is_written(client: Client) -> bool:
    try:
        client.put(b"k", b"v")
    except KvClientError:
        return False
    return True


@pytest.mark.long
def test_every_process_keeps_the_last_good_pair(server: Server) -> None:
    server.process.stop()
    server.process.arguments.append("--workers=1")
    server.process.start()
    wait_for(lambda: server.is_served(server.somebody), 20, "a worker serves")
    server.servers.issue("m0", 0x1234)
    wait_for(lambda: server.served_serial() == "1234", WAIT_S, "a renewal")
    server.servers.issue("m0", begins=NOW - DAY, ends=NOW - HOUR)
    wait_for(lambda: f"{server.cert} expired at" in server.log(), WAIT_S, "the warning")
    assert server.served_serial() == "1234"
    os.kill(server.process.workers()[0], signal.SIGKILL)
    wait_for(lambda: server.is_served(server.somebody), 20, "another worker serves")
    assert server.served_serial() == "1234"


def test_a_refused_handshake_is_logged_once_with_its_reason(server: Server) -> None:
    expired = server.clients.issue("late", begins=NOW - DAY, ends=NOW - HOUR)
    for _ in range(5):
        assert not server.is_served(expired)
    wait_for(lambda: "has expired" in server.log(), WAIT_S, "the client port's line")
    port = int(server.process.peer_url.rpartition(":")[2])
    socket.create_connection(("127.0.0.1", port)).close()
    with socket.create_connection(("127.0.0.1", port)) as plain:
        plain.sendall(b"GET / HTTP/1.1\r\n\r\n")
        wait_for(lambda: "http request" in server.log(), WAIT_S, "the peer port's line")
    lines = re.findall(r"TLS handshake from 127.0.0.1:\d+ to (\S+) failed: (.*)", server.log())
    refused = server.process.client_url, "certificate verify failed: certificate has expired"
    assert (
        1 <= lines.count(refused) <= max(len(server.process.workers()), 1)
    )  # once in each process
    assert [one for one in lines if one != refused] == [(server.process.peer_url, "http request")]
