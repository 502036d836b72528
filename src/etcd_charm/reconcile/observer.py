"""Reading the facts of a hook from Juju, this machine and the cluster.

Nothing here changes a file, a databag or the cluster. Probes that measure trends read the samples of
earlier hooks, which `Hook.observe` takes from the facts and records.
"""

import secrets
import time
from dataclasses import replace

import ops

from etcd_charm.cluster import status
from etcd_charm.cluster.clients import ClientFacts
from etcd_charm.cluster.facts import ClusterView, EngineFacts, Facts, UnitName, name_member
from etcd_charm.cluster.interfaces import access_drift
from etcd_charm.cluster.members import dead
from etcd_charm.cluster.members.moving import list_moves
from etcd_charm.cluster.operations.restore.decisions import may_serve
from etcd_charm.cluster.recovery import Records
from etcd_charm.reconcile.gather import (
    JujuFacts,
    gather,
    read_diverged,
    read_known_member,
    read_storage,
)
from etcd_charm.reconcile.goal_state import MAINTENANCE, GoalState
from etcd_charm.reconcile.relations.backups import look_at_bucket
from etcd_charm.reconcile.relations.credentials import list_unrecorded
from etcd_charm.reconcile.relations.endpoints import find_peer_relation
from etcd_charm.workload.interfaces import Workload

TOKEN_BYTES = 8
LISTEN_S = 1.0
"""The least time for which the Raft leader has to hear nothing from a member."""


class Observer:
    """The one source of facts for hooks, actions and teardown."""

    def __init__(self, charm: ops.CharmBase, workload: Workload, goal_state: GoalState) -> None:
        self._charm, self._workload, self.goal_state = charm, workload, goal_state

    def read_juju(self, *, needs_goal_state: bool = True) -> JujuFacts:
        """Return what the Juju model says."""
        charm, host, state = self._charm, self._workload.host, self._workload.store.model.load()
        return gather(charm, self.goal_state, host, state, needs_goal_state=needs_goal_state)

    def read_records(self, issued: str) -> Records:
        """Compare the charm's records, and the certificates `issued` here, with the data and the databags."""
        charm = self._charm
        known, peers = read_known_member(charm), find_peer_relation(charm.model)
        records = self._workload.service.read_records(known, read_storage(charm.model))
        is_lost = issued and peers and list_unrecorded(charm, peers, issued)
        return replace(records, unrecorded_certificates=issued if is_lost else "")

    def read_backups(self, facts: Facts) -> Facts:
        """Add the state of the bucket and the archiver."""
        return look_at_bucket(self._charm, self._workload.archive, facts)

    def read_facts(self, juju: JujuFacts) -> Facts:
        """Probe the engine and the cluster, and join the results with what Juju says."""
        token = juju.record.claim.token if juju.record.claim else ""
        engine = self._workload.service.inspect(token, juju.storage)
        view, public = self._probe_cluster(juju, engine), juju.addresses.public
        facts = Facts(
            unit=juju.unit,
            settings=juju.settings,
            problems=juju.problems,
            is_leader=juju.is_leader,
            zone=juju.zone,
            has_peer_relation=juju.has_peer_relation,
            trust_awaited=juju.trust_awaited,
            peers=juju.peers,
            leavers=juju.leavers,
            record=juju.record,
            shown=juju.shown,
            clients=ClientFacts(
                users=juju.users,
                users_gone=juju.users_gone,
                user_ends_s=juju.user_ends_s,
                grants=juju.grants,
                applications_address=juju.addresses.applications,
                public_address=public if public in engine.certificates.server_names else "",
            ),
            clock_error=juju.clock_error,
            provider_note=status.describe_provider(juju.provider_problem, engine),
            is_dying=juju.is_dying,
            units_alive=juju.units_alive,
            units_known=frozenset(juju.units),
            units_in_maintenance=frozenset(u for u in juju.units if juju.units[u] == MAINTENANCE),
            peer_url=juju.peer_url,
            client_url=juju.client_url,
            has_authorities=juju.authorities is not None,
            is_to_follow=juju.followed is not None,
            engine=engine,
            view=view,
            diverged=read_diverged(self._charm),
            absent_since_s=self._workload.store.absence.load().absences,
            now_s=int(time.time()),
            fresh_token=make_token(),
        )
        if view is None and engine.is_running and facts.operation is None:
            urls = [facts.serving_url, *(peer.client_url for peer in juju.peers if peer.member_id)]
            facts = replace(facts, untimely_urls=self._workload.api.list_untimely(urls))
        if moves := list_moves(facts):
            facts = replace(facts, reached=self._workload.api.list_reachable(sorted(moves)))
        others = (*juju.peers, *juju.leavers)  # a leaver votes until it is gone
        full = {*facts.bad_disks, *(peer.unit for peer in others if peer.has_bad_disk)}
        if view and full:
            facts = replace(facts, view=view.mark_full(set(map(name_member, full))))
        return self._add_silence(self.add_access(facts) if facts.is_leader else facts)

    def add_access(self, facts: Facts) -> Facts:
        """Add how the cluster's users, roles and authentication differ from the charm's record."""
        expected, view = access_drift.find_expected(facts), facts.view
        if expected and view and (state := self._workload.api.read_auth(view, expected)):
            return replace(facts, clients=access_drift.compare(facts, expected, state))
        return facts

    def _probe_cluster(self, juju: JujuFacts, engine: EngineFacts) -> ClusterView | None:
        if not may_serve(juju.record.restore, juju.unit, engine.restore):
            return None
        members = (one for one in (*juju.peers, *juju.leavers) if one.member_id)
        others = {one.client_url: one.member_id for one in members if one.client_url}
        own_url = (engine.client_url or juju.client_url) if engine.is_running else ""
        return self._workload.service.probe_cluster(own_url, others)

    def _add_silence(self, facts: Facts) -> Facts:
        """Add since when neither this unit nor the Raft leader has reached a member."""
        suspects, view = dead.list_suspects(facts), facts.view
        listen_s = max(LISTEN_S, 2 * facts.settings.heartbeat_ms / 1000)
        lost = (
            self._workload.api.list_disconnected(view, listen_s)
            if suspects and view
            else frozenset()
        )
        silent = [unit for unit, member in suspects.items() if member.member_id in lost]
        last, marks = self._workload.store.absence.load(), dead.list_stop_marks(facts)
        known = {
            u: s
            for u, s in last.silent_since_s.items()
            if marks.get(UnitName(u)) == last.stop_marks.get(u)
        }
        since_s = dead.track_silence(known, last.silence_seen_s, silent, facts.now_s)
        return replace(facts, silent_since_s=since_s)


def make_token() -> str:
    """Return a new cluster token. Operators type it, so it must not look like a number."""
    return f"t{secrets.token_hex(TOKEN_BYTES)}"
