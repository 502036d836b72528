"""Options and actions that few operators use, on one unit of each engine."""

import pytest

from kvclient import Client, KvClientError
from tests.integration.etcd.conftest import ETCD, open_model
from tests.integration.etcd.programs import find_program
from tests.integration.etcd.stories import Keys, wait_healthy

pytestmark = [pytest.mark.integration, pytest.mark.weekly]

OPTIONS = {
    "early-compaction": False,
    "quota": "16M",
    "snapshot_count": "100",
    "auto-compaction-mode": "revision",
    "auto-compaction-retention": "100000",
    "certificate-extra-sans": "{unit}.example.org, 10.9.9.9",
    "certificate-expiry-warning-days": 365,
    "leader-zone": "north",
    "archive-age": 0,
    "memory-limit": "512M",
    "metrics-port": 81,
    "auth-enabled": False,
}
NOTES = "healthy with 1 member, certificate ends in 364 d, no unit in leader-zone north"
LOOK = (
    "cat /etc/systemd/system/*.service; curl -sS http://127.0.0.1:81/health; "
    "openssl x509 -noout -ext subjectAltName -in /etc/etcd/tls/server.crt"
)


@pytest.mark.parametrize("engine", ["raftkv", "etcd"])
def test_they_reach_the_engine_and_the_status_follows_an_alarm(engine, tmp_path):
    resources = None
    if engine == "etcd":
        resources = {name: str(find_program(name)) for name in ("etcd", "etcdctl")}
    with open_model() as juju:

        def wait_status(text: str, timeout_s: float | None = None) -> None:
            juju.wait(lambda now: text in str(now.apps["etcd"].units), timeout=timeout_s)

        juju.model_config({"update-status-hook-interval": "60m"})
        juju.deploy(ETCD, "etcd", config={"engine": engine}, resources=resources)
        wait_healthy(juju, 1)
        keys = Keys(juju, tmp_path)
        keys.put("kept", "for ever")
        juju.config("etcd", OPTIONS)
        wait_status(NOTES)
        seen = juju.exec(LOOK, unit="etcd/0").stdout
        for text in ("MemoryMax=536870912", '"health":"true"', "etcd-0.example.org", "10.9.9.9"):
            assert text in seen

        def fill() -> None:
            """Larger values leave etcd so many free pages that the charm ends the alarm itself."""
            with Client(keys.endpoints, tls=keys.tls, timeout_s=10.0) as client:
                for _ in range(1000):
                    client.put(b"large", bytes(40_000))

        with pytest.raises(KvClientError, match="space exceeded"):
            fill()
        wait_status("alarm NOSPACE", 120)
        assert juju.run("etcd/0", "alarm-list").results["count"] == "1"
        juju.run("etcd/0", "compact", {"physical": True})
        juju.run("etcd/0", "defrag")
        juju.run("etcd/0", "alarm-disarm")
        keys.put("more", "again")
        wait_status(NOTES)
        assert keys.get("kept") == "for ever"
