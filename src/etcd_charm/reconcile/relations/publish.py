"""Publishing relation data; only what has changed, because each write triggers hooks."""

import json
import logging
import secrets
import time
from collections.abc import Iterable

import ops

from charms.etcd.v0.etcd_relations import DbMessage, ProxyMessage
from etcd_charm.cluster import isolation
from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.etcd_space import lacks_room_for_copy
from etcd_charm.cluster.facts import DataState, Facts, MemberId, Refresh, Rotation
from etcd_charm.cluster.interfaces import consumers, rotation, tls
from etcd_charm.cluster.interfaces.access import is_on, is_user, list_role_changes
from etcd_charm.cluster.members import dead, refresh, standing_back
from etcd_charm.cluster.operations.rebuild import decisions as rebuild
from etcd_charm.cluster.operations.restore import decisions as restore
from etcd_charm.cluster.plan import UNUSABLE
from etcd_charm.cluster.schedule import SOON_S
from etcd_charm.cluster.settings import Settings
from etcd_charm.cluster.steps import AppWrites, Plan, Waiting, WokenBy
from etcd_charm.cluster.timing import decide_shown
from etcd_charm.reconcile.addresses import is_reached_publicly
from etcd_charm.reconcile.gather import CERTIFICATES, CONSUMER_ENDPOINTS, JujuFacts
from etcd_charm.reconcile.relations import bags, branches, credentials, operations
from etcd_charm.reconcile.relations.backups import request_bucket
from etcd_charm.reconcile.relations.client_answers import ClientAnswers
from etcd_charm.reconcile.relations.endpoints import (
    find_only_relation,
    find_peer_relation,
    list_relations,
)
from etcd_charm.reconcile.relations.monitoring import Monitoring
from etcd_charm.workload.engines.interface import Prepared
from etcd_charm.workload.interfaces import Workload

logger = logging.getLogger(__name__)


class Publisher:
    """The databags, ports and secrets of one hook."""

    def __init__(self, charm: ops.CharmBase, workload: Workload) -> None:
        self._charm, self._workload = charm, workload
        self._ports: set[ops.Port] = set()

    @property
    def _peer_relation(self) -> ops.Relation | None:
        return find_peer_relation(self._charm.model)

    @property
    def _app_bag(self) -> ops.RelationDataContent | None:
        """The application's peer databag, if this unit may write it."""
        relation = self._peer_relation
        return (
            relation.data[self._charm.app] if relation and self._charm.unit.is_leader() else None
        )

    def _write_own(self, content: dict[str, str]) -> None:
        if relation := self._peer_relation:
            bags.write(relation.data[self._charm.unit], content)

    def publish(
        self,
        juju: JujuFacts,
        prepared: Prepared | None,
        facts: Facts,
        plan: Plan,
        *,
        may_grant: bool,
    ) -> list[Waiting | None]:
        """Write databags and this unit's records. Return what needs another hook."""
        self.write_app(plan.app)
        self.show_disk(facts)
        if facts.obstacle:
            return []  # the rest describes files that this hook could not write
        self.keep_issued(juju)
        if prepared is not None:
            self.record_options(juju)
        served = prepared.server_authority if prepared else ""
        authorities = tls.join_authorities(served, juju.related_ca)
        self.write_unit(juju, facts, plan, authorities)
        self.request_certificate(juju, prepared)
        self._workload.store.absence.note(absences=plan.absent_since_s)
        if outlived := rebuild.find_outlived(facts):
            self._workload.service.note_outlived(outlived)
        if facts.is_dying:
            return []  # Juju shows its relations as broken, although the applications stay
        waits = [request_bucket(self._charm, facts.now_s)]
        if standing_back.find_split(facts):
            return waits  # clients keep their endpoints until the operator chooses a cluster
        if self.write_consumers(juju, facts) and juju.is_leader:
            waits.append(Waiting("making users", WokenBy.TIMER, SOON_S))
        self.forget_consumers()
        self.close_ports(facts)
        clients = ClientAnswers(self._charm, self._workload.maintenance, may_grant=may_grant)
        return [*waits, clients.serve(juju, facts)]

    def show_workload(
        self, juju: JujuFacts, prepared: Prepared | None, facts: Facts, error: Condition | None
    ) -> tuple[Condition, ...]:
        """Show the version and the metrics. Record and return the errors that stopped nothing."""
        installed = self._workload.service.read_version(juju.settings.engine)
        self._charm.unit.set_workload_version(
            refresh.find_version_being_replaced(facts) or installed
        )
        found = [error]
        if prepared is not None:
            found += [prepared.storage_error, juju.grant_error]
            try:
                Monitoring(self._charm, self._workload.host).tell(juju, facts.removed_as_dead)
            except NeedsOperator as need:
                found.append(need.condition)
        errors = tuple(filter(None, found))
        self._workload.store.report.note(errors=errors)
        return errors

    def write_app(self, writes: AppWrites) -> None:
        """Record the leader's decisions for all units."""
        if (bag := self._app_bag) is None:
            return
        if writes.makes_authorities:
            credentials.make_authorities(self._charm.app, self._charm.model, bag)
            bag[bags.FOLDER] = secrets.token_hex(4)
        if writes.claim is not None and (writes.replaces_claim or not bag.get(bags.CLAIM)):
            bag[bags.CLAIM] = bags.encode_claim(writes.claim)
        if writes.ends_restore:
            bags.write(bag, operations.encode_restore(None, writes.restore_failure or ""))
        if writes.releases_claim:
            bag[bags.CLAIM] = ""
        if writes.cluster_id is not None:
            bags.write_cluster_id(bag, writes.cluster_id, int(time.time()))
        if isinstance(writes.rotation, Rotation):
            credentials.advance_rotation(self._charm.model, bag, writes.rotation)
        elif writes.rotation is not None:
            credentials.end_rotation(self._charm.model, bag)
        if writes.rebuild is not None or writes.ends_rebuild:
            bags.write(bag, operations.encode_rebuild(writes.rebuild, writes.rebuild_failure))
        if writes.rebuilt is not None:
            bags.write(bag, operations.encode_rebuilt(writes.rebuilt))
            branches.begin_branch(self._charm, writes.rebuilt)
        if writes.refresh is not None:
            record = writes.refresh
            text = bags.encode_refresh(record) if isinstance(record, Refresh) else ""
            bags.write(bag, {bags.REFRESH: text})
        repair, dead, round_trip_ms = writes.access_repair, writes.dead_units, writes.round_trip_ms
        plain = {
            bags.LEADER: writes.leader,
            bags.ACCESS: writes.access,
            bags.ACCESS_REPAIR: bags.encode_access_repair(repair) if repair else None,
            bags.TURN: bags.encode_turn(writes.turn) if writes.turn else None,
            bags.REVISION: None if writes.revision is None else str(writes.revision),
            bags.ROUND_TRIP: None if round_trip_ms is None else _number(round_trip_ms),
            bags.DEAD_UNITS: None if dead is None else " ".join(sorted(dead)),
        }
        bags.write(bag, {key: text for key, text in plain.items() if text is not None})

    def recover_issued(self, issued: str) -> None:
        """Record certificates of actions that were cut short, or of units that go: they are valid."""
        relation = self._peer_relation
        if relation is None or not issued:
            return
        if lost := credentials.list_unrecorded(self._charm, relation, issued):
            credentials.record_issued(self._charm, relation, lost)

    def keep_issued(self, juju: JujuFacts) -> None:
        """Take over what units have handed out: their databags go with them. Leader only."""
        if (bag := self._app_bag) is None:
            return
        content = {bags.ISSUED: credentials.encode_with_ended(bag, bags.ISSUED, juju.issued)}
        if bag.get(bags.REVOKING):
            content[bags.REVOKED] = credentials.encode_with_ended(bag, bags.REVOKED, juju.revoked)
            content[bags.REVOKING] = credentials.limit_revoking(bag) if juju.revoking else ""
        bags.write(bag, content)

    def write_users(self, facts: Facts) -> None:
        """Record the roles of certificates' users, so that a restore readmits nobody. Leader only."""
        bag, clients, users = self._app_bag, facts.clients, facts.clients.users
        if bag is not None and facts.view is not None and facts.view.standby is not None:
            bags.write(bag, {bags.CREATED_USERS: ""})  # the primary's users have replaced them
        if bag is None or clients.auth_history is None:
            return
        before = bags.decode_lists(bag, bags.LAST_ROLES)
        after = {user.name: user.last_roles for user in users if user.last_roles is not None}
        for line in list_role_changes(
            {name: before.get(name, after[name]) for name in after}, after
        ):
            logger.info("roles have changed: %s", line)
        bags.write(bag, {bags.LAST_ROLES: bags.encode_lists(after)})
        bags.write_created_users(
            bag, facts.record.claim.token if facts.record.claim else "", after
        )
        bags.write(bag, {bags.AUTH_HISTORY: bags.encode_lists(clients.auth_history)})

    def record_options(self, juju: JujuFacts) -> None:
        """Record the options in use, as the fallback for a later invalid one."""
        if (bag := self._app_bag) is not None and not juju.problems:
            bags.write(bag, {bags.OPTIONS: bags.encode_options(juju.options)})
        peers = self._peer_relation
        record = bags.decode_options(peers.data[self._charm.app]) if peers else {}
        self._workload.store.model.change(options=dict(juju.options), options_record=record)

    def withdraw_restore(self, juju: JujuFacts, reason: str) -> None:
        """Cancel this unit's pending restore. That writes only to Juju: the disk may be full."""
        local = self._workload.snapshots.read_restore().progress
        if step := restore.withdraw(juju.record.restore, juju.unit, local):
            self._write_own(operations.encode_restore_step(step, reason))
            self.write_app(AppWrites(ends_restore=True, restore_failure=reason))

    def write_unit(
        self, juju: JujuFacts, facts: Facts, plan: Plan, server_authorities: str
    ) -> None:
        """Show this unit to its peers."""
        relation = self._peer_relation
        if relation is None:
            return
        member = facts.member if facts.engine.is_running else None
        answers = isolation.list_answers(facts)
        content = {
            bags.ADDRESS: juju.addresses.client,
            bags.APPLICATIONS: juju.addresses.applications if _is_followed(facts) else "",
            bags.PUBLIC: facts.clients.public_address,
            bags.PEER_URL: juju.peer_url,
            bags.CLIENT_URL: facts.serving_url,
            bags.ROUND_TRIP: _number(decide_shown(facts, juju.round_trip_shown_ms)),
            bags.ZONE: juju.zone,
            bags.RESTART: plan.restart_wanted,
            bags.TURN_DONE: _number(plan.turn_done),
            bags.SERVER_AUTHORITIES: server_authorities,
            bags.SERVER_TRUST: " ".join(sorted(juju.server_trust)),
            bags.CLIENT_TRUST: " ".join(sorted(_list_let_in(juju, facts))),
            bags.CUT_OFF: "yes" if member is not None and member.is_cut_off else "",
            bags.UNSOUND: "yes" if member is not None and member.is_unsound else "",
            bags.NOT_STARTED: _describe_start(facts),
            bags.INTERNAL_ERROR: facts.engine.process.internal_error,
            bags.REPAIRED: _number(facts.engine.storage.repairs.last_s),
            bags.NOTICES: json.dumps(facts.engine.notices) if facts.engine.notices else "",
            bags.PAUSED: "yes" if facts.engine.is_paused else "no",
            bags.REACHED: " ".join(sorted(facts.reached)),
            bags.QUORUM_ASKED: _number(isolation.choose_question(facts)),
            bags.QUORUM_ANSWERS: json.dumps(answers) if answers else "",
            bags.STOPPED_BY_HAND: _number(dead.choose_stop_mark(facts)),
            bags.ROTATION_STEP: rotation.describe_step(facts),
            **operations.encode_upgrade(facts.engine.upgrade),
            **operations.encode_rebuild_step(rebuild.publish_step(facts)),
            **operations.encode_restore_step(
                restore.publish_step(facts), facts.engine.restore.problem
            ),
        }
        if member is not None:
            content[bags.MEMBER_ID] = f"{member.member_id:x}"
            content[bags.ROLE] = "learner" if member.is_learner else "voter"
        elif facts.engine.data in (DataState.NEW, DataState.FOREIGN):
            content |= {bags.MEMBER_ID: "", bags.ROLE: ""}  # else others would wait for its answer
        own = relation.data[self._charm.unit]
        bags.write(own, content)
        is_unlisted = facts.has_unlisted_data and not own.get(bags.MEMBER_ID)
        bags.write(own, {bags.UNLISTED_DATA: "yes" if is_unlisted else ""})

    def wake_peers(self, reason: str) -> None:
        """Change this unit's databag, which gives all other units a hook."""
        self._write_own({bags.NONCE: f"{reason} {secrets.token_hex(4)}"})

    def write_diverged(self, members: Iterable[MemberId]) -> None:
        """Name the members that differ from a majority. IDs are never reused, so they may stay."""
        self._write_own({bags.DIVERGED: " ".join(f"{member:x}" for member in sorted(members))})

    def show_disk(self, facts: Facts) -> None:
        """Tell the peers how much room this member has."""
        flags = {
            bags.BAD_DISK: facts.engine.disk.is_bad,
            bags.LOW_DISK: facts.engine.disk.is_low,
            bags.NO_ROOM_FOR_COPY: lacks_room_for_copy(facts),
        }
        self._write_own({key: "yes" if is_set else "" for key, is_set in flags.items()})

    def request_certificate(self, juju: JujuFacts, prepared: Prepared | None) -> None:
        """Ask the related authority for a server certificate, in both forms of the interface.

        A provider of the form with requests ignores the keys of the legacy form, and the other
        way round; this is the only writer of the bag, so neither clears what the other needs.
        """
        relation = find_only_relation(self._charm.model, CERTIFICATES)
        if relation is None:
            return
        name = juju.unit.replace("/", "-")
        extra = tls.fill_names(juju.settings.extra_sans, juju.unit)
        served = prepared.served if prepared else juju.addresses.served
        names = tls.list_server_names((*served, *extra), name)
        request = tls.encode_request(juju.unit, juju.addresses.client, names)
        request[tls.REQUESTS] = tls.encode_requests(prepared.requests if prepared else ())
        bags.write(relation.data[self._charm.unit], request)

    def write_consumers(self, juju: JujuFacts, facts: Facts) -> bool:
        """Tell related applications where the cluster is and how to be let in.

        An application gets no details before its user exists. Return whether one has to be made first, in the
        leader's next hook.
        """
        relation = self._peer_relation
        view = facts.view
        if relation is None or juju.authorities is None or view is None:
            return False
        if not consumers.is_publishable(view):
            return False
        has_news = False
        bag = relation.data[self._charm.app]
        ca = juju.server_bundle
        for consumer in self._list_consumers():
            if self._charm.unit.is_leader():
                credentials.keep_consumer(
                    self._charm.app, self._charm.model, bag, consumer, juju.authorities.client
                )
            pair = credentials.load_consumer(self._charm.model, bag, consumer)
            if pair is None:
                continue
            name = credentials.name_consumer(consumer)
            is_new = "client_cert" not in consumer.data[self._charm.unit]
            is_awaited = is_new and juju.settings.has_auth and not is_on(facts.record.access)
            if is_awaited or not is_user(facts.record.access, name):
                has_news = True
                continue
            peer_ca = juju.authorities.peers_trust
            content: DbMessage | ProxyMessage
            if consumer.name == "db":
                urls = ",".join(consumers.list_client_urls(view))
                if is_reached_publicly(consumer, self._charm.unit, juju.addresses):
                    urls = ",".join(consumers.list_public_urls(facts))
                content = DbMessage(urls, view.version, pair.certificate, pair.key, ca)
            else:
                pairs = ",".join(consumers.list_peer_pairs(view))
                bundle = tls.join_authorities(ca, peer_ca)
                # etcd's peer port lets no client in, so a proxy has to ask at the other one.
                is_etcd = juju.settings.engine == "etcd"
                urls = ",".join(consumers.list_client_pairs(view)) if is_etcd else ""
                content = ProxyMessage(pairs, pair.certificate, pair.key, bundle, urls)
            bags.write(consumer.data[self._charm.unit], content.to_databag())
        return has_news

    def _list_consumers(self) -> list[ops.Relation]:
        model = self._charm.model
        return [one for endpoint in CONSUMER_ENDPOINTS for one in list_relations(model, endpoint)]

    def forget_consumers(self) -> None:
        """Withdraw the certificates of applications that are not related any more."""
        if (bag := self._app_bag) is not None:
            live = frozenset(str(consumer.id) for consumer in self._list_consumers())
            credentials.forget_consumers(self._charm.model, bag, live)

    def open_ports(self, settings: Settings) -> None:
        """Open the ports of both planes.

        Raises:
            NeedsOperator: another unit of this machine has one of them.
        """
        unit = self._charm.unit
        self._ports = unit.opened_ports()
        opened = {port.port for port in self._ports}
        for option, port in (
            ("port", settings.client_port),
            ("management_port", settings.peer_port),
        ):
            if port in opened:
                continue
            try:
                unit.open_port("tcp", port)
            except ops.ModelError as error:
                reason = str(error).strip().removeprefix("ERROR ")
                raise NeedsOperator(
                    Code.PORT_TAKEN, f"choose another {option} for etcd: {reason}"
                ) from error

    def close_ports(self, facts: Facts) -> None:
        """Close the ports that were open before, once no member is reached there any more."""
        served = consumers.list_served_ports(facts)
        for port in self._ports if served else ():
            if port.protocol == "tcp" and port.port not in served:
                self._charm.unit.close_port("tcp", port.port)


def _describe_start(facts: Facts) -> str:
    if facts.engine.process.is_crashing:
        return bags.CRASHING
    return "yes" if facts.start_problem else ""


def _list_let_in(juju: JujuFacts, facts: Facts) -> frozenset[str]:
    """Return which certificates of `etcd-client` the engine lets in: etcd has to restart for it."""
    is_idle = (
        facts.engine.is_paused or bool(facts.engine.manual.stop) or facts.engine.data in UNUSABLE
    )
    is_stopped = is_idle and not facts.engine.is_running  # its start reads them
    is_followed = juju.settings.engine == "raftkv" or is_stopped or _is_followed(facts)
    return juju.trusted_clients if is_followed else juju.shown.client_trust


def _is_followed(facts: Facts) -> bool:
    """Whether the engine was started with what its files say."""
    return facts.engine.started_with == facts.wanted


def _number(value: int) -> str:
    return str(value) if value else ""
