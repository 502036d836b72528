"""The branch of the cluster's history, in the peer relation; see `kvbackup.repository.histories`."""

import time

import ops

from etcd_charm.cluster.operations.rebuild.state import Rebuild
from etcd_charm.reconcile.relations import bags
from etcd_charm.reconcile.relations.endpoints import find_peer_relation
from kvbackup.repository.catalogue import UNKNOWN, Present
from kvbackup.repository.histories import make_branch


def read_branch(charm: ops.CharmBase) -> str:
    """Return the branch that changes and snapshots belong to now."""
    peers = find_peer_relation(charm.model)
    return peers.data[charm.app].get(bags.BRANCH, "") if peers else ""


def read_present(charm: ops.CharmBase) -> Present:
    """Return which history the cluster has now. Not every etcd raises revisions in a restore."""
    peers = find_peer_relation(charm.model)
    if peers is None:
        return UNKNOWN
    claim = bags.decode_claim(bag := peers.data[charm.app])
    reuses = claim is not None and claim.engine == "etcd"
    return Present(read_branch(charm), bag.get(bags.CLUSTER_ID, ""), reuses_revisions=reuses)


def show_revision(charm: ops.CharmBase, rebuild_id: str, revision: int) -> None:
    """Say how far this unit's member is before it stops for a rebuild; 0 if it does not tell."""
    peers = find_peer_relation(charm.model)
    if peers is not None:
        peers.data[charm.unit][bags.REBUILD_REVISION] = f"{rebuild_id} {revision}"


def begin_branch(charm: ops.CharmBase, rebuilt: Rebuild | None = None) -> None:
    """Record the next branch; after a rebuild it shares what the survivor had. Leader only."""
    peers = find_peer_relation(charm.model)
    if peers is not None:
        shared = _read_revision(peers, charm.unit, rebuilt) if rebuilt else 0
        branch = make_branch(read_branch(charm), int(time.time()), shared)
        peers.data[charm.app][bags.BRANCH] = branch


def _read_revision(peers: ops.Relation, own: ops.Unit, rebuilt: Rebuild) -> int:
    survivor = next((unit for unit in (own, *peers.units) if unit.name == rebuilt.unit), None)
    shown = peers.data[survivor].get(bags.REBUILD_REVISION, "") if survivor else ""
    rebuild_id, _, revision = shown.partition(" ")
    return int(revision) if rebuild_id == rebuilt.rebuild_id else 0
