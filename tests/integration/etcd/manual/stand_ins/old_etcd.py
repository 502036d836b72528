"""Stands in for one unit of Charmhub's charm: a real etcd behind the same actions and relations."""

import json
import shutil
import subprocess
from pathlib import Path

import ops

HOME = Path("/srv")
CREDENTIALS = HOME / "etcd_credentials"


def run(script: str) -> None:
    subprocess.run(["sh", "-ec", script], cwd=HOME, check=True)


class OldEtcd(ops.CharmBase):
    def __init__(self, framework: ops.Framework) -> None:
        super().__init__(framework)
        framework.observe(self.on.certificates_relation_changed, self._reconcile)
        framework.observe(self.on.db_relation_joined, self._reconcile)
        framework.observe(self.on.snapshot_action, self._snapshot)
        framework.observe(self.on.restore_action, self._restore)
        framework.observe(self.on.package_client_credentials_action, self._package)

    @property
    def _address(self) -> str:
        return str(self.model.get_binding("db").network.ingress_address)

    def _reconcile(self, _event: ops.EventBase) -> None:
        provider = self.model.get_relation("certificates")
        if provider is None or not provider.units:
            return
        request = {"common_name": self._address, "sans": json.dumps([self._address])}
        provider.data[self.unit].update(request, unit_name="old")
        answer = provider.data[next(iter(provider.units))]
        if "old.server.cert" not in answer:
            return
        if not CREDENTIALS.exists():
            CREDENTIALS.mkdir()
            (CREDENTIALS / "ca.crt").write_text(answer["ca"])
            for suffix, key in (("crt", "cert"), ("key", "key")):
                (CREDENTIALS / f"client.{suffix}").write_text(answer[f"client.{key}"])
                (HOME / f"server.{suffix}").write_text(answer[f"old.server.{key}"])
            for name in ("etcd", "etcdctl"):
                shutil.copy(self.model.resources.fetch(name), HOME / name).chmod(0o755)
            self._start()
        for relation in self.model.relations["db"]:
            relation.data[self.unit].update(
                connection_string=f"https://{self._address}:2379",
                client_ca=answer["ca"],
                client_cert=answer["client.cert"],
                client_key=answer["client.key"],
            )
        self.unit.status = ops.ActiveStatus()

    def _start(self) -> None:
        url = f"https://{self._address}:2379"
        run(
            f"systemd-run --collect --same-dir --unit old-etcd -p Type=notify {HOME}/etcd "
            f"--enable-v2 --listen-client-urls {url} --advertise-client-urls {url} "
            "--cert-file server.crt --key-file server.key "
            f"--client-cert-auth --trusted-ca-file {CREDENTIALS}/ca.crt"
        )

    def _snapshot(self, event: ops.ActionEvent) -> None:
        path = "/home/ubuntu/snapshot.tar.gz"
        run(f"cp default.etcd/member/snap/db .; tar czf {path} ./db; rm db")
        event.set_results({"snapshot": {"path": path}})

    def _restore(self, _event: ops.ActionEvent) -> None:
        run(f"tar xf {self.model.resources.fetch('snapshot')}; systemctl stop old-etcd")
        run("rm -r default.etcd; ./etcdctl snapshot restore db --skip-hash-check")
        self._start()

    def _package(self, _event: ops.ActionEvent) -> None:
        run(f"tar czf /home/ubuntu/{CREDENTIALS.name}.tar.gz {CREDENTIALS.name}")


if __name__ == "__main__":
    ops.main(OldEtcd)
