"""Certificates and keys on disk: issued, checked and renewed.

The peer and client planes always use the charm's own authorities. The server certificate is the
related authority's when there is one, else the charm's own. That also signs while the related one's
certificate is not valid: neither clients nor the charm could talk to the member. A related one that
is valid stays until a better one comes, because some clients know that authority alone.
"""

import datetime as dt
import hashlib
import socket
import uuid
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from etcd_charm.cluster.interfaces.tls import (
    HOST_LABEL_CHARS,
    ServerMaterial,
    bound_name,
    fill_names,
    join_authorities,
    list_server_names,
    split_pem,
)
from etcd_charm.workload.certificates import (
    KeyPair,
    encode_crl,
    find_flaw,
    find_lapse,
    find_next_change,
    is_aging,
    is_crl_usable,
    is_pair,
    is_request_for,
    is_rsa_request,
    is_usable,
    issue_leaf,
    make_crl,
    make_key,
    make_request,
    read_end,
    read_names,
    read_request_mark,
)
from etcd_charm.workload.engines.etcd_certificates import Reader
from etcd_charm.workload.engines.interface import Followed, Wanted
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import USER, Paths

ROOT = "root"
"""Common name of the charm's own client certificate: etcd's name for the user with all rights."""
ASK_S = 30
"""Between two requests at least: by a wrong clock every answer is old, and each one gives a hook."""
ASK_AGAIN_S = 300
"""After an answer that was old when it came, the watch gives a hook this long after the request."""


def list_followed_files(followed: Followed | None) -> dict[str, str]:
    """Return the contents of the files for a cluster that is followed; empty for none."""
    given = followed or Followed(())
    return {
        "followed-ca.pem": given.ca,
        "followed.pem": given.certificate,
        "followed.key": given.key,
        "followed.password": given.password,
    }


class KeyFiles:
    """The files below `tls` (the engine's) and `admin` (the charm's own)."""

    def __init__(self, paths: Paths) -> None:
        self._paths = paths
        self._renews = False

    def renew(self, *, is_wanted: bool) -> None:
        """Issue all certificates again with the next write, also valid ones."""
        self._renews = is_wanted

    def keep_requests(self, wanted: Wanted, now: dt.datetime) -> tuple[str, ...]:
        """Return this unit's certificate requests, newest first, made as they are needed.

        A new one is made when the names have changed, when the certificate ages, or when it is
        asked for. The last one with an answer stays until the new one has one, so that there is no
        gap; one that was refused gives way.

        Requests are for an RSA key, because Vault's charm signs no other kind. An earlier charm's
        request for a P-256 key stays as long as it has an answer.
        """
        if not wanted.wants_request:
            return ()
        addresses = wanted.addresses
        extra = fill_names(wanted.settings.extra_sans, wanted.unit)
        names = list_server_names((*addresses.served, *extra), socket.gethostname())
        requests = split_pem(read_text(self._paths.requests))
        related = wanted.related_server
        answered = [one for one in requests if related is not None and one == related.request]
        is_answered = bool(answered) and answered == requests[:1]
        is_due = is_answered and related is not None and _is_due(related, now)
        has_key = any(map(read_text, (self._paths.server_key, self._paths.former_server_key)))
        is_current = has_key and bool(requests) and is_request_for(requests[0], names)
        is_signable = is_answered or (is_current and is_rsa_request(requests[0]))
        if not (is_current and is_signable) or self._renews or is_due:
            key = read_text(self._paths.server_key) or make_key(is_rsa=True)
            host.write_file(self._paths.server_key, key, mode=0o600)
            mark = f"{now.timestamp():.0f}-{uuid.uuid4().hex}"
            newest = make_request(key, addresses.client, names, mark)
            requests = [newest, *(answered or requests[:1])]
        elif is_answered:
            requests = answered
        host.write_file(self._paths.requests, "".join(requests), mode=0o600)
        return tuple(requests)

    def _choose_key(self, related: ServerMaterial) -> str:
        """Return the key of a related certificate, sent with it or kept here; empty if none fits."""
        own = map(read_text, (self._paths.server_key, self._paths.former_server_key))
        keys = [related.key] if related.key else own
        return next(
            (key for key in keys if is_pair(related.certificate, key, is_trusted=True)), ""
        )

    def _keep_revoked(self, wanted: Wanted, now: dt.datetime) -> None:
        """Keep a list for each authority that clients may have a certificate of.

        raftkv compares issuers too. etcd reads one list, and compares serial numbers alone.
        """
        path, authority = self._paths.revoked, wanted.authorities.client
        is_binary = wanted.settings.engine == "etcd"
        data = path.read_bytes() if path.is_file() else b""
        issuers = split_pem(wanted.authorities.clients_trust)
        present: Sequence[str | bytes] = split_pem(data.decode(errors="replace"))
        if is_binary:
            issuers, present = [authority.certificate], [data]
        if len(present) == len(issuers) and all(
            is_crl_usable(crl, issuer, wanted.revoked, now)
            for crl, issuer in zip(present, issuers, strict=True)
        ):
            return
        lists = [make_crl(authority, wanted.revoked, now, issuer) for issuer in issuers]
        self._write_public(path, encode_crl(lists[0]) if is_binary else "".join(lists))

    def write(self, wanted: Wanted, now: dt.datetime) -> str:
        """Bring all files up to date; return the related authority of the server certificate.

        It is empty while the charm's own authority signs.
        """
        tls = self._paths.tls
        host.ensure_directory(self._paths.etc, mode=0o755)
        host.ensure_directory(tls, mode=0o750, group=USER)
        host.ensure_directory(self._paths.admin, mode=0o700)
        authorities = wanted.authorities
        addresses = wanted.addresses
        host_name = bound_name(wanted.member_name, HOST_LABEL_CHARS)
        peer_names = sorted({host_name, addresses.peer, *addresses.former_peers, *_loopback()})
        self._write_public(tls / "peer-ca.crt", authorities.peers_trust)
        clients_trust = join_authorities(authorities.clients_trust, *wanted.client_certificates)
        self._write_public(tls / "client-ca.crt", clients_trust)
        self._keep_leaf("peer", authorities.peer, wanted.member_name, peer_names, now)
        self._keep_root(authorities.client, now)
        self._keep_revoked(wanted, now)
        host.write_file(self._paths.admin / "servers.crt", wanted.server_bundle, mode=0o600)
        self._write_followed(wanted.followed)
        authority = self._write_server(wanted, now)
        self._write_due(wanted.related_server, authority, now)
        host.restore_owner(self._paths.admin, "root")
        for file in filter(Path.is_file, tls.iterdir()):  # also those that needed no renewal
            host.set_owner(file, 0o640, "root", USER)
        return authority

    def _write_due(self, related: ServerMaterial | None, authority: str, now: dt.datetime) -> None:
        """Tell the watch when to give a hook: the next `update-status` may be an hour away."""
        texts = [read_text(self._paths.tls / "server.crt"), authority] if authority else []
        texts += [related.certificate, related.ca] if related is not None else []
        change = find_next_change("".join(texts), now)
        moments = [int(change.timestamp()) + 1] if change else []
        if related is not None and related.request and is_aging(related.certificate, now):
            moments.append(_read_asked_s(related) + ASK_AGAIN_S)
        due_s = min((moment for moment in moments if moment > now.timestamp()), default=None)
        if due_s is None:
            self._paths.server_due.unlink(missing_ok=True)
        else:
            host.write_file(self._paths.server_due, f"{due_s}\n", mode=0o600)

    def _write_followed(self, followed: Followed | None) -> None:
        """Keep the credentials for the cluster that is followed."""
        for name, content in list_followed_files(followed).items():
            path = self._paths.tls / name
            if content:
                self._write_private(path, content)
            elif str(path) not in read_text(self._paths.config):  # it would not start without
                path.unlink(missing_ok=True)

    def _write_server(self, wanted: Wanted, now: dt.datetime) -> str:
        related = wanted.related_server
        key = self._choose_key(related) if related is not None else ""
        present = self.read_related_authority()
        if related is not None and key:
            authority = join_authorities(related.ca)
            is_trusted = authority == present or wanted.trusts_related
            is_valid = not find_lapse(related.certificate, authority, now)
            if is_valid and (is_trusted or not self._is_showable(wanted, now)):
                tls = self._paths.tls
                self._write_private(tls / "server.key", key)
                self._write_public(tls / "server.crt", related.certificate)
                host.write_file(self._paths.server_authority, authority, mode=0o600)
                return authority
        if present and wanted.wants_request and self._is_showable(wanted, now):
            return present
        addresses = wanted.addresses
        extra = fill_names(wanted.settings.extra_sans, wanted.unit)
        names = list_server_names((*addresses.served, *extra), socket.gethostname())
        own = wanted.authorities.server
        chain = wanted.authorities.server_chain
        self._keep_leaf("server", own, wanted.member_name, names, now, chain)
        host.write_file(self._paths.server_authority, "", mode=0o600)
        return ""

    def replace_lapsed(self, wanted: Wanted, now: dt.datetime) -> None:
        """Keep a unit that leaves reachable: no related authority renews its certificate."""
        if self.read_related_authority() and not self._is_showable(wanted, now):
            self._write_server(replace(wanted, related_server=None), now)

    def read_related_authority(self) -> str:
        """Return the related authority of the server certificate; empty for the charm's own."""
        return read_text(self._paths.server_authority)

    def read_server_names(self) -> frozenset[str]:
        """Return the addresses and host names in the server certificate."""
        certificate = _read_certificates(self._paths.tls / "server.crt")
        return frozenset(read_names(certificate) if certificate else ())

    def _is_showable(self, wanted: Wanted, now: dt.datetime) -> bool:
        """Whether the server certificate on disk can be shown until a better one can."""
        present = _read_pair(self._paths.tls / "server.crt", self._paths.tls / "server.key")
        if present is None or not is_pair(present.certificate, present.key, is_trusted=True):
            return False
        related = self.read_related_authority()
        if related and find_flaw(present.certificate, related, wanted.addresses.client):
            return False
        reader = Reader(wanted.settings.engine, self._paths.etcd_program)
        if related and reader.find_misfit(present.certificate, serves=True):
            return False
        authority = related or wanted.authorities.server.certificate
        return not find_lapse(present.certificate, authority, now)

    def _keep_leaf(
        self,
        name: str,
        authority: KeyPair,
        common_name: str,
        names: Sequence[str],
        now: dt.datetime,
        chain: str = "",
    ) -> None:
        certificate = self._paths.tls / f"{name}.crt"
        key = self._paths.tls / f"{name}.key"
        present = _read_pair(certificate, key)
        is_fresh = present and is_usable(present, authority.certificate, common_name, names, now)
        if present and is_fresh and present.certificate.endswith(chain) and not self._renews:
            return
        pair = issue_leaf(authority, common_name, names, now, serves=True)
        self._write_private(key, pair.key)
        self._write_public(certificate, pair.certificate + chain)

    def _keep_root(self, authority: KeyPair, now: dt.datetime) -> None:
        admin = self._paths.admin
        present = _read_pair(admin / "root.crt", admin / "root.key")
        is_fresh = present and is_usable(present, authority.certificate, ROOT, (), now)
        if is_fresh and not self._renews:
            return
        pair = issue_leaf(authority, ROOT, (), now, serves=False)
        host.write_file(admin / "root.key", pair.key, mode=0o600)
        host.write_file(admin / "root.crt", pair.certificate, mode=0o600)

    def _write_public(self, path: Path, content: str | bytes) -> None:
        host.write_file(path, content, mode=0o640, group=USER)

    def _write_private(self, path: Path, content: str) -> None:
        host.write_file(path, content, mode=0o640, group=USER)

    def hash_authorities(self) -> str:
        """Return a hash over the authorities that the engine trusts."""
        digest = hashlib.sha256()
        for path in sorted(self._paths.tls.glob("*-ca.crt")):
            digest.update(path.name.encode() + b"\0" + path.read_bytes() + b"\0")
        return digest.hexdigest()

    def read_days_left(self, now: dt.datetime) -> int | None:
        """Return in how many days the first of the certificates here ends."""
        end = self.read_first_end(now)
        return (end - now).days if end else None

    def read_first_end(self, now: dt.datetime) -> dt.datetime | None:
        """Return when the first of the certificates here ends."""
        files = (*self._paths.tls.glob("*.crt"), self._paths.admin / "root.crt")
        texts = {path.name: _read_certificates(path) for path in files}
        server = texts.get("server.crt", "")
        if server and self.read_related_authority() and not is_aging(server, now):
            # Its authority may sign for hours only: as long as it is renewed there is no news.
            del texts["server.crt"]
        ends = [read_end(text) for text in texts.values() if text]
        return min(ends, default=None)


def _is_due(related: ServerMaterial, now: dt.datetime) -> bool:
    """Whether to ask again."""
    has_waited = abs(now.timestamp() - _read_asked_s(related)) >= ASK_S
    return has_waited and is_aging(related.certificate, now)


def _read_asked_s(related: ServerMaterial) -> int:
    """Return when the request was made. Earlier charms did not begin its mark with the time."""
    return int(read_request_mark(related.request).rpartition("-")[0] or "0")


def _loopback() -> tuple[str, ...]:
    return ("127.0.0.1", "localhost", socket.gethostname())


def read_text(path: Path) -> str:
    """Return a file's text, empty if there is none."""
    return path.read_text(errors="replace") if path.is_file() else ""


def _read_certificates(path: Path) -> str:
    """Return the text of a file, or "" if it is damaged. An action may run before a hook rewrites it."""
    try:
        read_end(text := read_text(path))
    except ValueError:
        return ""
    return text


def _read_pair(certificate: Path, key: Path) -> KeyPair | None:
    if not (certificate.is_file() and key.is_file()):
        return None
    return KeyPair(read_text(certificate), read_text(key))
