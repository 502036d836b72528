"""Reading changes nothing, and logged steps restore lost records. The workload is the real one."""

import errno
import re
import tempfile
from dataclasses import replace
from types import SimpleNamespace

from etcd_charm.reconcile.relations import backups, bags
from etcd_charm.workload import member_metrics
from etcd_charm.workload.backups import archive
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.state import StateStore
from kvbackup.storage.bucket import Bucket
from tests.simulation.charm.test_upgrades import deploy
from tests.unit.etcd_charm.cluster.test_status import SLOW_SYNCS

__all__ = ["deploy"]

ISSUED = bags.encode_issued(
    [bags.Issued(serial="a1", cn="alice", role="", ends="2099-01-01T00:00:00+00:00")]
)


def read_everything(charm, root):
    peers = charm.model.get_relation("cluster")
    files = {path: (path.lstat().st_ino, path.lstat().st_ctime_ns) for path in root.rglob("*")}
    return files, dict(peers.data[charm.app]), dict(peers.data[charm.unit])


def list_steps(agent):
    return re.findall(r"step: (\w+)", "\n".join(line.message for line in agent.context.juju_log))


def test_reading_changes_no_file_and_no_databag(deploy, monkeypatch):
    model = deploy(1)
    (agent,) = model.agents.values()
    paths, page = agent.machine.paths, SLOW_SYNCS + b"\nraftkv_live_data_bytes 5\n"
    bucket = Bucket(endpoint="https://s3.invalid", name="b", access_key="a", secret_key="s")
    with (
        agent.context(agent.context.on.update_status(), model.build_state(agent)) as frame,
        monkeypatch.context() as patch,
    ):
        patch.setattr(member_metrics, "fetch", lambda *_: page)
        patch.setattr(backups, "read_bucket", lambda _: bucket)
        patch.setattr(archive, "_open_s3", lambda _: SimpleNamespace(find_problem=str))
        observer = frame.charm._reconciler.observer
        for lost in (paths.var / "member-owner", paths.local / "cluster-token", paths.memory):
            lost.unlink()
            before = read_everything(frame.charm, paths.root)
            assert observer.read_records(ISSUED).unrecorded_certificates
            juju = replace(observer.read_juju(), storage=paths.root)
            facts = observer.read_backups(observer.read_facts(juju))
            assert read_everything(frame.charm, paths.root) == before
        hook = frame.charm._reconciler.hook
        hook.observe_backups(hook.observe(juju))
        state = StateStore(paths.memory).load()
        assert facts.engine.counters.sync_counts == state["sync_counts"] != ()
        assert all(state[name] for name in ("live_sizes", "last_known_endpoints", "bucket_asked"))


def test_one_hook_restores_all_lost_records_once_the_disk_has_room(deploy, monkeypatch):
    def refuse(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    model = deploy(1)
    (agent,) = model.agents.values()
    paths, token = agent.machine.paths, agent.machine.paths.local / "cluster-token"
    content = token.read_text()
    token.unlink()
    paths.memory.unlink()
    StateStore(paths.memory).certificates.change(issued=ISSUED)
    agent.context.juju_log.clear()
    with monkeypatch.context() as patch:
        patch.setattr(tempfile, "mkstemp", refuse)
        patch.setattr(host, "has_account", lambda _: False)
        model.run_hook(agent, "update_status")
    assert set(list_steps(agent)) == {
        "CreateAccount",
        "RewriteState",
        "RecordIssued",
        "KeepAccess",
    }
    assert agent.status.message.startswith("disk full")
    assert "alice" in model.app_bag[bags.ISSUED]
    assert agent.actor.is_running
    agent.context.juju_log.clear()
    model.run_hook(agent, "update_status")
    assert list_steps(agent)[:2] == ["RewriteState", "RewriteToken"]
    assert token.read_text() == content
    assert StateStore(paths.memory).addresses.load().last_known_endpoints
