"""Answers to applications on `etcd-client`. Leader only.

A grant takes some hooks, each of which starts from what the one before has committed:

1. it is recorded for all units;
2. every unit lets the certificate in, and the leader makes the user and its role;
3. the application gets its answer, once every serving unit has done that.

What is refused is said in the relation's databag, where both sides read it.

Only a wake grants a secret. Juju 3.6 fails a hook that grants one by a relation that is being removed,
and no hook can tell that it is. Juju would repeat that hook for ever, before relation-broken. A wake
that fails leaves no unit in error. The next one finds its secrets and only removes them: systemd repeats
wakes that fail, and Juju runs those before the hooks of relations. If relation-broken comes first, the
secrets go with the record of their grant.
"""

from collections.abc import Iterable
from typing import Final

import ops

from etcd_charm.cluster.clients import ClientGrant, ClientRefusal
from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import ClusterView, Facts
from etcd_charm.cluster.interfaces.access import is_limited_user, list_deleted
from etcd_charm.cluster.interfaces.client_grants import (
    INCOMPLETE,
    ROLE,
    UNREADABLE,
    ClientRequest,
    Verdict,
    decide_grants,
    identify,
    list_limited_users,
    list_untrusting,
)
from etcd_charm.cluster.interfaces.client_messages import (
    KEY,
    Answer,
    decode_refusals,
    encode_answers,
    is_version_1,
    list_answered,
)
from etcd_charm.cluster.interfaces.consumers import (
    is_publishable,
    list_application_urls,
    list_client_urls,
    list_public_urls,
)
from etcd_charm.cluster.interfaces.tls import split_pem
from etcd_charm.cluster.steps import Waiting, WokenBy
from etcd_charm.reconcile.addresses import is_reached_publicly
from etcd_charm.reconcile.gather import JujuFacts
from etcd_charm.reconcile.relations import bags, credentials
from etcd_charm.reconcile.relations.client_requests import ENDPOINT
from etcd_charm.reconcile.relations.endpoints import find_peer_relation, list_relations
from etcd_charm.workload.certificates import read_common_name, read_fingerprints
from etcd_charm.workload.interfaces import Maintenance

NEXT_S: Final = 1
"""What is recorded in this hook is committed in the next, and raftkv has read its files again."""
GRANT_S: Final = 60
"""No event announces that a secret was granted."""


def list_refusals(charm: ops.CharmBase) -> tuple[ClientRefusal, ...]:
    """Return what applications are refused. Only the leader can read those databags."""
    return tuple(
        ClientRefusal(relation.app.name, refusal, relation.id)
        for relation in (list_relations(charm.model, ENDPOINT) if charm.unit.is_leader() else ())
        for refusal in decode_refusals(relation.data[charm.app])
    )


class ClientAnswers:
    """The leader's side of `etcd-client`."""

    def __init__(self, charm: ops.CharmBase, maintenance: Maintenance, *, may_grant: bool) -> None:
        self._charm = charm
        self._maintenance = maintenance
        self._may_grant = may_grant
        self._needs_wake = False

    def serve(self, juju: JujuFacts, facts: Facts) -> Waiting | None:
        """Go on with all requests; return what the leader has to come back for."""
        relation = find_peer_relation(self._charm.model)
        view = facts.view
        if relation is None or view is None or not juju.is_leader or not is_publishable(view):
            return None
        bag = relation.data[self._charm.app]
        clients = list_relations(self._charm.model, ENDPOINT)
        live = {str(client.id) for client in clients}
        credentials.forget_client_secrets(self._charm.model, bag, live)
        for grant in juju.grants:
            if str(grant.relation_id) not in live:
                key = f"{grant.relation_id}/{grant.request_id}"
                credentials.drop_unrecorded(self._charm.model, _list_new(bag, key, "user", "tls"))
        if not (juju.client_requests or juju.grants or juju.clients_gone):
            return None
        try:
            taken = self._list_taken(juju, view)
        except Retry as obstacle:
            return Waiting(str(obstacle), WokenBy.TIMER, NEXT_S)
        verdicts = decide_grants(juju.client_requests, juju.grants, taken, juju.settings)
        is_behind = _record(bag, juju, facts, verdicts)
        for client in clients:
            own = [verdict for verdict in verdicts if verdict.request.relation_id == client.id]
            is_behind |= self._answer(bag, client, own, juju, facts)
        if is_behind:
            return Waiting("letting in applications", WokenBy.TIMER, NEXT_S)
        if self._needs_wake:
            return Waiting("granting secrets", WokenBy.TIMER, NEXT_S)
        if any(v.refusal is not None and v.refusal.code == UNREADABLE for v in verdicts):
            return Waiting("waiting for a secret to be granted", WokenBy.TIMER, GRANT_S)
        return None

    def _list_taken(self, juju: JujuFacts, view: ClusterView) -> frozenset[str]:
        """Return the users that are not ours to give; the cluster is asked about new names only.

        A user that has its own role alone was made for an application on this endpoint. It is left
        over from data that was restored, or that came from a cluster that this one followed.

        Raises:
            Retry: it does not say.
        """
        others = {entry.cn for entry in juju.issued}
        if juju.authorities is not None:
            others |= set(map(read_common_name, split_pem(juju.authorities.clients_trust)))
        known = {grant.user for grant in juju.grants} | set(juju.clients_gone)
        new = {request.user for request in juju.client_requests if request.user} - known - others
        if new:
            present = self._maintenance.read_roles(list_client_urls(view), new)
            others |= {name for name, roles in present.items() if set(roles) != {ROLE + name}}
        return frozenset(others)

    def _answer(
        self,
        bag: ops.RelationDataContent,
        relation: ops.Relation,
        verdicts: Iterable[Verdict],
        juju: JujuFacts,
        facts: Facts,
    ) -> bool:
        """Write our databag of a relation; return whether something is left for the next hook."""
        is_behind = False
        answered = list_answered(relation.data[self._charm.app])
        standing = set(map(identify, juju.grants))
        answers, refusals = [], []
        for verdict in verdicts:
            request = verdict.request
            if verdict.refusal is not None:
                refusals.append(verdict.refusal)
                if verdict.refusal.code != INCOMPLETE:  # the libraries go on asking until then
                    answers.append(Answer(request.asked))
                continue
            grant = request.to_grant()
            if not (request.asked.request_id in answered and identify(grant) in standing):
                if not _has_user(grant, juju, facts):
                    is_behind = True
                    continue
                untrusting = list_untrusting(facts, read_fingerprints(grant.certificate))
                if untrusting:
                    is_behind |= facts.unit in untrusting
                    continue
            if self._may_tell(bag, f"{relation.id}/{request.asked.request_id}", "user", "tls"):
                answers.append(self._tell(bag, relation, request, juju, facts))
        content = encode_answers(answers, refusals, relation.data[self._charm.app])
        is_incomplete = any(refusal.code == INCOMPLETE for refusal in refusals)
        if (
            is_incomplete
            and self._is_far(relation)
            and self._may_tell(bag, f"{relation.id}/", "seal")
        ):
            content[KEY] = credentials.offer_seal(self._charm, bag, relation)
        bags.write(relation.data[self._charm.app], content)
        return is_behind

    def _may_tell(self, bag: ops.RelationDataContent, key: str, *names: str) -> bool:
        """Whether secrets are granted already, or this hook may grant them; else ask for a wake."""
        new = _list_new(bag, key, *names)
        if not new or (
            self._may_grant and not credentials.drop_unrecorded(self._charm.model, new)
        ):
            return True
        self._needs_wake = True
        return False

    def _is_far(self, relation: ops.Relation) -> bool:
        """Whether the other side is in another model, where its secrets stay."""
        try:
            return relation.remote_model.uuid != self._charm.model.uuid
        except ops.ModelError:
            return False  # Juju before 3.6.2 does not say

    def _tell(
        self,
        bag: ops.RelationDataContent,
        relation: ops.Relation,
        request: ClientRequest,
        juju: JujuFacts,
        facts: Facts,
    ) -> Answer:
        assert facts.view is not None, "asked before"
        is_public = is_reached_publicly(relation, self._charm.unit, juju.addresses)
        urls = list_public_urls(facts) if is_public else list_application_urls(facts)
        is_new = is_version_1(relation.data[relation.app])
        secrets = credentials.keep_client_secrets(
            self._charm,
            bag,
            relation,
            f"{relation.id}/{request.asked.request_id}",
            {
                "user": {"username": request.user, "uris": ",".join(urls)},
                "tls": {"tls": "true" if is_new else "True", "tls-ca": juju.server_bundle},
            },
        )
        return Answer(
            request.asked,
            endpoints=",".join(url.partition("://")[2] for url in urls),
            version=facts.view.version,
            user_secret=secrets["user"],
            tls_secret=secrets["tls"],
        )


def _list_new(bag: ops.RelationDataContent, key: str, *names: str) -> set[str]:
    """Return the places of those secrets of a request that no hook has recorded."""
    return {f"{key}/{name}" for name in names} - set(bags.decode_object(bag, bags.CLIENT_SECRETS))


def _has_user(grant: ClientGrant, juju: JujuFacts, facts: Facts) -> bool:
    """Whether a grant is recorded, and its user may do what it says."""
    if grant not in juju.grants:
        return False
    users = {user.name: user for user in list_limited_users(juju.grants)}
    return is_limited_user(facts.record.access, users[grant.user])


def _record(
    bag: ops.RelationDataContent, juju: JujuFacts, facts: Facts, verdicts: Iterable[Verdict]
) -> bool:
    """Record grants, and users that are to be deleted; return whether there is news in it."""
    grants = [verdict.request.to_grant() for verdict in verdicts if verdict.refusal is None]
    present = {grant.user for grant in grants}
    former = {grant.user for grant in juju.grants} | set(juju.clients_gone)
    gone = former - present - list_deleted(facts.record.access)
    content = {
        bags.CLIENTS: bags.encode_grants(grants),
        bags.CLIENTS_GONE: bags.encode_names(gone),
    }
    is_new = any(bag.get(key, "") != text for key, text in content.items())
    bags.write(bag, content)
    return is_new
