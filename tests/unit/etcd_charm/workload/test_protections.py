"""Protections that SECURITY.md claims for the charm's certificates and files."""

import datetime as dt
import os
import shutil
import stat
from dataclasses import replace

import jinja2
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from etcd_charm.cluster.interfaces.tls import ServerMaterial
from etcd_charm.workload.certificates import issue_leaf, make_authority
from etcd_charm.workload.engines import config_files
from etcd_charm.workload.engines.raftkv import RaftkvEngine
from etcd_charm.workload.key_files import KeyFiles
from etcd_charm.workload.machine import host
from tests.unit.etcd_charm.workload.test_workload_files import authorities, make_wanted, paths

__all__ = ["authorities", "paths"]

NOW = dt.datetime.now(dt.timezone.utc)


@pytest.mark.parametrize("serves", [False, True])
@pytest.mark.parametrize("is_rsa", [False, True])
def test_an_issued_certificate_has_a_strong_key_and_cannot_sign(authorities, serves, is_rsa):
    pair = issue_leaf(authorities.client, "bob", (), NOW, serves=serves, is_rsa=is_rsa)
    issuer, leaf = (
        x509.load_pem_x509_certificate(one.certificate.encode())
        for one in (authorities.client, pair)
    )
    assert isinstance(issuer.public_key().curve, ec.SECP256R1)
    key = leaf.public_key()
    assert key.key_size == 2048 if is_rsa else isinstance(key.curve, ec.SECP256R1)
    constraints = leaf.extensions.get_extension_for_class(x509.BasicConstraints)
    assert (constraints.critical, constraints.value.ca) == (True, False)


def test_members_trust_a_tls_provider_for_neither_clients_nor_peers(paths, authorities):
    provider = make_authority("provider", NOW)
    leaf = issue_leaf(provider, "etcd0", ["10.0.0.1"], NOW, serves=True)
    related = ServerMaterial(leaf.certificate, leaf.key, provider.certificate)
    wanted = make_wanted(authorities, related_server=related)
    assert KeyFiles(paths).write(wanted, NOW) == provider.certificate
    assert (paths.tls / "client-ca.crt").read_text() == authorities.client.certificate
    assert (paths.tls / "peer-ca.crt").read_text() == authorities.peer.certificate


def test_an_undefined_variable_in_a_template_is_an_error(paths, authorities, tmp_path):
    changed = replace(paths, charm=tmp_path / "charm")
    shutil.copytree(paths.templates, changed.templates)
    (changed.templates / "etcd.conf.yml.j2").write_text("trusted-ca-file: {{ misspelt }}")
    with pytest.raises(jinja2.UndefinedError, match="misspelt"):
        config_files.render_files(
            changed, RaftkvEngine(paths), make_wanted(authorities), tmp_path, config_files.STEADY
        )


def test_a_key_file_is_private_before_it_has_content(paths, tmp_path, monkeypatch):
    modes, fdopen = [], os.fdopen

    def note_mode(handle, *arguments):
        modes.append(stat.S_IMODE(os.fstat(handle).st_mode))
        return fdopen(handle, *arguments)

    (tmp_path / "key").write_text("a former key, which everybody can read")
    monkeypatch.setattr(os, "fdopen", note_mode)
    host.write_file(tmp_path / "key", "key", mode=0o600)
    assert modes == [0o600] == [stat.S_IMODE((tmp_path / "key").stat().st_mode)]
