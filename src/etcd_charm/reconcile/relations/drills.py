"""The record of restore drills, in the peer relation."""

import json
from dataclasses import asdict
from typing import Final

import ops

from etcd_charm.cluster.backups.records import DrillOutcome, DrillRecord, DrillResult
from etcd_charm.reconcile.relations import bags
from etcd_charm.reconcile.relations.endpoints import find_peer_relation

KEY: Final = "restore-drill"


def read_drill(charm: ops.CharmBase) -> DrillRecord | None:
    peers = find_peer_relation(charm.model)
    text = peers.data[charm.app].get(KEY) if peers else None
    if not text:
        return None
    found = json.loads(text)
    last = found["outcome"]
    outcome = DrillOutcome(
        DrillResult(last["result"]),
        last["detail"],
        last["restore_s"],
        last.get("needs_snapshot", False),
    )
    return DrillRecord(
        found["next_s"], found["pass_due_s"], found["taken_s"], outcome, found["restore_s"]
    )


def write_drill(charm: ops.CharmBase, record: DrillRecord | None) -> None:
    """Record a drill, or forget all. Leader only."""
    if peers := find_peer_relation(charm.model):
        text = json.dumps(asdict(record), default=lambda result: result.value) if record else ""
        bags.write(peers.data[charm.app], {KEY: text})
