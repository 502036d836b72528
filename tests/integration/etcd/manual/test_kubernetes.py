"""A real kube-apiserver on the deployed charm, set up as the manual says."""

import json
import re
import secrets
import shutil
import subprocess
from contextlib import contextmanager

import pytest
import yaml

from tests.integration.etcd.conftest import ROOT
from tests.integration.etcd.manual.reader import inject, wait_idle
from tests.kit.authority import Authority
from tests.kit.pages import read_blocks
from tests.kit.servers import free_ports
from tests.kit.waiting import wait_for

PAGE = "docs/how-to/etcd-for-kubernetes.md"
pytestmark = [
    pytest.mark.integration,
    pytest.mark.weekly,
    *(
        pytest.mark.skipif(shutil.which(program) is None, reason=f"{program} is not in PATH")
        for program in ("kube-apiserver", "kubectl")
    ),
]


class ControlPlane:
    """An API server on loopback, and kubectl as its administrator."""

    def __init__(self, directory, endpoints):
        """``directory`` holds the client credentials from the charm."""
        (configuration,) = read_blocks(PAGE, "yaml")
        external = yaml.safe_load(configuration)["etcd"]["external"]
        files = (external[name].rpartition("/")[2] for name in ("caFile", "certFile", "keyFile"))
        values = [",".join(endpoints), *(directory / name for name in files)]
        names = re.findall(r"`(--etcd-(?:servers|\w+file))`", (ROOT / PAGE).read_text())
        authority, token = Authority(directory, "kubernetes"), secrets.token_hex()
        certificate, key = authority.issue("apiserver")
        (directory / "tokens").write_text(f"{token},admin,1,system:masters\n")
        (port,) = free_ports(1)
        self._log = directory / "apiserver.log"
        self._server = [
            "kube-apiserver", *(f"{name}={value}" for name, value in zip(names, values, strict=True)),
            "--bind-address=127.0.0.1", f"--secure-port={port}",
            "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none",
            f"--tls-cert-file={certificate}", f"--tls-private-key-file={key}",
            f"--token-auth-file={directory / 'tokens'}", "--service-cluster-ip-range=10.96.0.0/24",
            "--service-account-issuer=test", f"--service-account-key-file={certificate}",
            f"--service-account-signing-key-file={key}",
        ]  # fmt: skip
        self.command = [
            "kubectl", "--kubeconfig=/dev/null", f"--cache-dir={directory / 'cache'}",
            f"--server=https://127.0.0.1:{port}", f"--certificate-authority={authority.path}",
            f"--token={token}",
        ]  # fmt: skip

    @contextmanager
    def running(self):
        with self._log.open("a") as log, subprocess.Popen(self._server, stderr=log) as server:
            try:
                wait_for(
                    lambda: server.poll() is not None or self.ask("get --raw=/readyz") == "ok",
                    60,
                    "the API server is ready",
                )
                assert server.poll() is None, self._log.read_text()[-2000:]
                yield
            finally:
                server.kill()

    def ask(self, words):
        done = subprocess.run(
            [*self.command, *words.split()], capture_output=True, text=True, check=False
        )
        return done.stdout + done.stderr

    def create(self, name):
        """A request that was under way at a crash may have succeeded."""
        command, done = f"create configmap {name}", re.compile("created|already exists")
        wait_for(lambda: done.search(self.ask(command)), 30, f"{name} is created")

    def list_names(self):
        items = json.loads(self.ask("get configmaps -o json"))["items"]
        return [item["metadata"]["name"] for item in items]


def find_raft_leader(juju):
    members = json.loads(juju.run("etcd/leader", "members").results["members"])
    (name,) = (member["name"] for member in members if member["role"] == "leader")
    return name.replace("etcd", "etcd/")


def test_kubernetes_outlives_a_leader_crash_and_a_restore(juju, keys, tmp_path):
    kubernetes = ControlPlane(tmp_path, keys.endpoints)
    (check,) = re.findall(r"`kubectl (.+?)` prints `ok`", (ROOT / PAGE).read_text())
    watch = [
        *kubernetes.command,
        "get",
        "configmaps",
        "--watch",
        "-o=name",
        "--request-timeout=5m",
    ]
    with kubernetes.running():
        assert kubernetes.ask(check) == "ok"
        kubernetes.create("before-crash")
        with subprocess.Popen(watch, stdout=subprocess.PIPE, text=True) as watching:
            try:
                assert watching.stdout.readline() == "configmap/before-crash\n"
                leader = find_raft_leader(juju)
                inject(juju, "crash", leader)
                kubernetes.create("during-crash")
                assert watching.stdout.readline() == "configmap/during-crash\n"
            finally:
                watching.kill()
        inject(juju, "start", leader)
        wait_idle(juju)
        path = juju.run("etcd/leader", "snapshot").results["snapshot"]["path"]
        kubernetes.create("lost")

    juju.run("etcd/leader", "restore", {"path": path})
    wait_idle(juju)
    with kubernetes.running():
        assert kubernetes.ask(check) == "ok"
        kubernetes.create("restored")
        assert kubernetes.list_names() == ["before-crash", "during-crash", "restored"]
