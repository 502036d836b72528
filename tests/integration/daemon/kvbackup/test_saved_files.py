"""Files that people write for us work as Windows editors save them: with a BOM and CRLF."""

import codecs
import io

from kvclient import Client, ClientTLS
from raftkvctl.__main__ import run
from tests.kit.authority import Authority
from tests.kit.servers import PATIENT_S, Cluster


def test_certificates_keys_and_passwords(tmp_path, monkeypatch):
    authority = Authority(tmp_path, "ca")
    certificate, key = authority.issue("server")
    client_files = authority.issue("client")
    for file in (authority.path, certificate, key, *client_files):
        file.write_bytes(codecs.BOM_UTF8 + file.read_bytes().replace(b"\n", b"\r\n"))
    flags = [
        f"--trusted-ca-file={authority.path}",
        f"--auth-token=jwt,priv-key={key},pub-key={certificate},sign-method=ES256",
        "--bcrypt-cost=4",
    ]
    with Cluster("raftkv", tmp_path, flags=flags, certificate=(certificate, key)) as cluster:
        (member,) = cluster.members
        monkeypatch.setattr("sys.stdin", io.StringIO("\ufeffsecret\r\n"))
        assert run(["--endpoints", member.client_url, "user", "add", "root"]) == 0
        with cluster.client() as client:
            client.role_add("root")
            client.user_grant_role("root", "root")
            client.auth_enable()
        tls = ClientTLS(*map(str, (authority.path, *client_files)))
        login = {"username": "root", "password": "secret", "timeout_s": PATIENT_S}
        with Client(member.secure_url, tls=tls, **login) as client:
            assert client.put("k", "v")
