"""Everything that the charm creates on a machine is in `table`, and a new account finds no secret."""

import json
import re
import secrets
from pathlib import Path

import jubilant
import pytest

from kvbackup.storage.bucket import Bucket
from kvbackup.storage.s3 import S3Storage
from kvclient import Client
from tests.integration.etcd.conftest import open_model
from tests.integration.etcd.privileges import table
from tests.integration.etcd.privileges.shell import SCORES, add_machine, read_score, run
from tests.integration.etcd.programs import find_program, make_charm
from tests.integration.etcd.stories import Keys, reaches
from tests.integration.etcd.test_buckets import wait_for_app
from tests.integration.etcd.test_unattended_bucket import relate_bucket
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.long]

UNIT, FOLDER, INBOX = "etcd/0", "/run/recorder", "/run/recorder-inbox"
PRIVATE_KEY = r"PRIVATE KEY-----(\s|\\n)+[A-Za-z0-9+/]{60}"
HOLDERS = re.compile(
    r".*/(data|aside-\w+)/member/.*|/etc/etcd/(tls|charm)/\w+\.key|/var/lib/etcd-charm/archive/.*"
    r"|/home/ubuntu/(etcd-snapshots/.*|etcd-data-before-restore-.*|etcd_client_credentials.*)"
)
"""Where root may find a secret. Logs, the charm's state and the support bundle are not among them."""


class Recorder:
    """`recorder.py` on a blank machine."""

    def __init__(self, juju, folder):
        self._juju, self._folder, self.machine = juju, folder, add_machine(juju)
        juju.scp(Path(__file__).with_name("recorder.py"), f"{self.machine}:recorder.py")
        self.run(f"""
            useradd --user-group stranger; mkdir -m 700 {FOLDER}; mv ~ubuntu/recorder.py {FOLDER}
            install -d -m 700 -o ubuntu {INBOX}
            printf %s 'nothing[ ]yet' >{FOLDER}/secrets
            systemd-run --unit=recorder python3 -I {FOLDER}/recorder.py {FOLDER} stranger""")
        self.wait("ready")
        self.look_for()

    def look_for(self, *texts):
        """They go in a file, because sudo logs its command line."""
        (self._folder / "secrets").write_text("|".join((PRIVATE_KEY, *map(re.escape, texts))))
        self._juju.scp(self._folder / "secrets", f"{self.machine}:{INBOX}/secrets")
        self.run(f"mv {INBOX}/secrets {FOLDER}/secrets")

    def run(self, script):
        return run(self._juju, self.machine, script)

    def wait(self, name):
        look = f"test -e {FOLDER}/{name} || systemctl is-active recorder || journalctl -u recorder"
        wait_for(lambda: self.run(look) != "active", 60, f"the recorder is {name}")
        assert self.run(look) == ""

    def finish(self):
        self.run(f"touch {FOLDER}/finish")
        self.wait("finished")
        return [json.loads(line) for line in self.run(f"cat {FOLDER}/seen").splitlines()]


def wait_idle(juju):
    juju.wait(
        lambda now: jubilant.all_active(now, "etcd") and jubilant.all_agents_idle(now), successes=1
    )


def kill_a_drill(juju, recorder):
    recorder.run(f"touch {FOLDER}/kill")
    with pytest.raises(jubilant.TaskError):
        juju.run(UNIT, "restore-drill")
    recorder.wait("killed")
    look = "grep -l 'member[.]yml' /proc/[0-9]*/cmdline || true"
    wait_for(lambda: not recorder.run(look), 5, "the temporary member ends with its hook")


def upgrade(juju, recorder, engine, folder):
    look = "readlink /opt/*/current"
    before = recorder.run(look)
    if engine == "etcd":  # a byte more makes another build
        (folder / "next").write_bytes(find_program("etcd").read_bytes() + b"\0")
        juju.cli("attach-resource", "etcd", f"etcd={folder / 'next'}")
    else:
        juju.refresh("etcd", path=make_charm(folder, "sound"))
    wait_for(lambda: recorder.run(look) != before, 120, "the next build is the current one")
    wait_idle(juju)


def see_archiver_wake(juju, recorder, server):
    """An archiver that finds no snapshot asks for a hook, from inside its sandbox."""
    storage = S3Storage(Bucket("backups", server.access_key, server.secret_key, server.url))
    storage.delete(one.name for one in storage.list_objects("") if ".tar.gz" in one.name)
    cursor = recorder.run("""
        systemctl stop etcd-watch 'etcd-wake-*'
        journalctl -n 0 --show-cursor | sed -n 's/^-- cursor: //p'
        systemctl restart etcd-archive""")
    look = f"journalctl --after-cursor='{cursor}' -u 'etcd-wake-*.timer' -o cat || true"
    wait_for(lambda: "Started" in recorder.run(look), 30, "the archiver sets a timer")
    wait_for(lambda: recorder.run("systemctl show -P MainPID etcd-watch") != "0", 30, "a hook")


@pytest.mark.parametrize(
    ("engine", "has_tls"),
    [
        ("raftkv", True),
        pytest.param("raftkv", False, marks=pytest.mark.weekly),
        pytest.param("etcd", True, marks=pytest.mark.weekly),
    ],
)
def test_all_that_a_unit_creates_is_listed_and_keeps_its_secrets(engine, has_tls, tmp_path):
    mark, names = secrets.token_hex(), ("etcd", "etcdctl") if engine == "etcd" else ()
    config = {"engine": engine, "tls": has_tls, "audit-log": "off" if names else "all"}
    resources = {name: str(find_program(name)) for name in names}
    with open_model("ipv4") as juju:
        recorder = Recorder(juju, tmp_path)
        options = {"config": config, "resources": resources, "to": recorder.machine}
        with relate_bucket(juju, tmp_path, **options) as server:
            recorder.look_for(mark, server.secret_key)
            wait_for_app(juju, "etcd", "active", "verified snapshot")
            keys = Keys(juju, tmp_path)
            urls = [url if has_tls else url.replace("https:", "http:") for url in keys.endpoints]
            with Client(urls, tls=keys.tls) as client:
                client.put("marked", mark)
                path = juju.run(UNIT, "snapshot").results["snapshot"]["path"]
                last = client.put("replayed", mark)
            wait_for(lambda: reaches(juju, UNIT, last), 60, "the change is in the bucket")
            kill_a_drill(juju, recorder)
            assert juju.run(UNIT, "restore-drill").results["result"] == "passed"
            juju.run(UNIT, "restore", {"path": path, "allow-revision-rollback": True})
            upgrade(juju, recorder, engine, tmp_path)
            for copied in (path, juju.run(UNIT, "debug").results["path"]):
                juju.scp(f"{UNIT}:{copied}", tmp_path / "copy")
            with Client(urls, tls=keys.tls) as client:
                assert client.get("marked") == mark.encode()
            see_archiver_wake(juju, recorder, server)
            member = "etcd-member" if names else "raftkvd"
            for service in (member, "etcd-archive", "etcd-watch"):
                assert read_score(juju, UNIT, service) <= SCORES[service]
            pid = f"$(systemctl show -P MainPID {member})"
            assert "Read-only" in recorder.run(f"nsenter -m -t {pid} touch /etc/new 2>&1 || true")
            check(recorder.finish(), has_tls=has_tls)


def check(findings, *, has_tls):
    def select(*kinds):
        return [one for one in findings if one[0] in kinds]

    holders = [name for _, name in select("holder")]
    wrong = select("leak") + [name for name in holders if not HOLDERS.fullmatch(name)]
    created = select("process", "socket", "file")
    wrong += [one for one in created if not table.is_listed(one, has_tls=has_tls)]
    assert not wrong, "\n".join(map(str, wrong))
    # The recorder and its search work.
    for part in ("/data/member/", "/etcd-snapshots/", "/tls/peer.key", "/order.json"):
        assert any(part in name for name in holders), part
    for folder in ("/tmp/etcd-proof-", "/var/lib/etcd-charm/.snapshot-"):
        commands = [one[2] for one in select("process") if one[1] == "hook" and folder in one[2]]
        assert any(one[1] in commands for one in select("socket")), folder
