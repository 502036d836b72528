"""Gathering facts from Juju at the start of a hook. Read-only."""

import contextlib
import datetime as dt
import os
from collections.abc import Mapping
from dataclasses import replace
from itertools import filterfalse
from pathlib import Path

import ops

from etcd_charm.cluster.backups.jobs import choose_schedule
from etcd_charm.cluster.clients import ClientGrant, UserSpec
from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import MemberId, ModelFacts, PeerUnit, UnitName, name_member
from etcd_charm.cluster.identity import Identity, KnownMember
from etcd_charm.cluster.interfaces import tls
from etcd_charm.cluster.interfaces.access import (
    ALL_KEYS,
    ROOT,
    is_on,
    is_reserved,
    knows_users,
    list_users,
    must_serve_tls,
)
from etcd_charm.cluster.interfaces.client_grants import ClientRequest, list_limited_users
from etcd_charm.cluster.interfaces.expiry import find_last_ends
from etcd_charm.cluster.settings import (
    Option,
    Problem,
    Settings,
    check_engine,
    choose_timing,
    load_settings,
)
from etcd_charm.reconcile.addresses import read_addresses
from etcd_charm.reconcile.goal_state import DYING, GoalState
from etcd_charm.reconcile.relations import bags, credentials
from etcd_charm.reconcile.relations.backups import find_relation
from etcd_charm.reconcile.relations.client_requests import read_requests
from etcd_charm.reconcile.relations.endpoints import (
    find_only_relation,
    find_peer_relation,
    list_relations,
)
from etcd_charm.reconcile.relations.following import read_followed
from etcd_charm.workload.certificates import (
    find_clock_problem,
    find_flaw,
    find_lapse,
    is_answer,
    is_pair,
    keep_certificates,
    read_end,
    read_fingerprint,
    read_fingerprints,
    rewrite_key,
)
from etcd_charm.workload.engines.config_files import bracket
from etcd_charm.workload.engines.etcd_certificates import Reader
from etcd_charm.workload.engines.interface import Addresses, Authorities, Followed, Wanted
from etcd_charm.workload.interfaces import Host
from etcd_charm.workload.machine import openssl
from etcd_charm.workload.machine.state import ModelState
from etcdwire.data_classes import frozen

CERTIFICATES = "certificates"
CONSUMER_ENDPOINTS = ("db", "proxy")
STORAGE = "data"


@frozen
class JujuFacts(ModelFacts):
    """What Juju says in this hook."""

    provider_problem: str
    """Why the TLS provider's answer is not usable, or that there is none yet."""
    units: Mapping[UnitName, str]
    options: Mapping[str, Option]
    """What the settings are from."""
    has_settings: bool
    """Whether the settings can be used: nothing is wrong, or it is known what was right."""
    addresses: Addresses
    storage: Path | None
    consumers: tuple[str, ...]
    """Names of the users of related applications."""
    issued: tuple[bags.Issued, ...]
    """Client certificates that the units' actions have handed out, and that are still welcome."""
    revoked: tuple[bags.Issued, ...]
    revoked_ended: tuple[bags.Issued, ...]
    """Members go on refusing them: this clock may be ahead, and no hook tells when it is set."""
    revoking: Mapping[str, int]
    """When names were revoked: what a unit issued before that is revoked once it shows it."""
    grants: tuple[ClientGrant, ...]
    """What applications on `etcd-client` were granted."""
    readable_grants: tuple[ClientGrant, ...]
    """An earlier charm, or a unit with another etcd, may have granted what this engine cannot read."""
    clients_gone: tuple[str, ...]
    """Their users that are still to be deleted."""
    client_requests: tuple[ClientRequest, ...]
    """What they ask for now. Empty but for the leader."""
    round_trip_shown_ms: int
    authorities: Authorities | None
    is_authority_related: bool
    related_server: tls.ServerMaterial | None
    related_ca: str
    server_authorities: str
    """Related authorities that units serve with or are about to, this unit's own first: PEM."""
    followed: Followed | None
    """The cluster of the option `follow`."""

    @property
    def server_bundle(self) -> str:
        """What verifies the servers of all units, the related authorities first.

        Some clients read only one certificate.
        """
        own = self.authorities.servers_trust if self.authorities else ""
        return tls.join_authorities(self.server_authorities, own)

    @property
    def server_trust(self) -> frozenset[str]:
        """Fingerprints of the authorities in that bundle."""
        return frozenset(map(read_fingerprint, tls.split_pem(self.server_bundle)))

    @property
    def clock_error(self) -> Condition | None:
        """Which clock keeps members from trusting each other."""
        if self.authorities is None:
            return None
        pairs = (self.authorities.peer, self.authorities.client, self.authorities.server)
        text = find_clock_problem((pair.certificate for pair in pairs), credentials.now())
        return Code.CLOCK_WRONG.report(text) if text else None

    @property
    def client_certificates(self) -> tuple[str, ...]:
        """Certificates to be let in, each for its own user. Without users none is."""
        if not (self.settings.has_auth and is_on(self.record.access)):
            return ()
        return tuple(sorted({grant.certificate for grant in self.readable_grants}))

    @property
    def grant_error(self) -> Condition | None:
        """Whom this member keeps out although it was granted."""
        users = ", ".join(sorted({g.user for g in self.grants if g not in self.readable_grants}))
        text = f"this unit's etcd cannot read the certificate of user {users}"
        return Code.CLIENT_REFUSED.report(text) if users else None

    @property
    def related_certificates(self) -> tuple[tuple[str, str], ...]:
        """What others have made and the engine reads now: whose each is, and PEM."""
        found = [(f"user {grant.user}", grant.certificate) for grant in self.readable_grants]
        if self.related_server is not None:
            leaf = tls.split_pem(self.related_server.certificate)[0]
            found.append(("the related authority", leaf))
        return tuple(found)

    @property
    def refused(self) -> tuple[bags.Issued, ...]:
        """Certificates that are not let in: revoked ones, and limited ones while users may not count."""
        revoked = (*self.revoked, *self.revoked_ended)
        if not self.settings.has_auth or knows_users(self.record.access):
            return revoked
        limited = (entry for entry in self.issued if entry.role not in ("", ALL_KEYS, ROOT))
        return (*revoked, *limited)

    @property
    def trusted_clients(self) -> frozenset[str]:
        """Fingerprints of these certificates."""
        return read_fingerprints("".join(self.client_certificates))

    @property
    def is_dying(self) -> bool:
        """Whether this very unit is on its way out."""
        return self.units.get(self.unit, DYING) == DYING

    @property
    def units_alive(self) -> frozenset[UnitName]:
        """The units that stay."""
        return frozenset(unit for unit, status in self.units.items() if status != DYING)

    @property
    def served_settings(self) -> Settings:
        """The options as the engine gets them at this moment."""
        return replace(self.settings, tls=must_serve_tls(self.settings, self.record.access))

    @property
    def peer_url(self) -> str:
        """Where other members reach this one."""
        return f"https://{bracket(self.addresses.peer)}:{self.settings.peer_port}"

    @property
    def client_url(self) -> str:
        """Where clients reach this member."""
        scheme = "https" if self.served_settings.tls else "http"
        return f"{scheme}://{bracket(self.addresses.client)}:{self.settings.client_port}"

    def describe_wanted(self) -> Wanted | None:
        """Return what the files are made from, or `None` while that is not known.

        There are no authorities yet, or an option is wrong and none has ever been right.
        """
        if self.authorities is None or not self.has_settings:
            return None
        return Wanted(
            unit=self.unit,
            member_name=name_member(self.unit),
            token=self.record.claim.token if self.record.claim else "",
            settings=self.served_settings,
            addresses=self.addresses,
            peer_url=self.peer_url,
            client_url=self.client_url,
            authorities=self.authorities,
            related_server=self.related_server,
            server_bundle=self.server_bundle,
            trusts_related=not self.trust_awaited,
            revoked=tuple(sorted({int(entry.serial, 16) for entry in self.refused})),
            wants_request=self.is_authority_related,
            client_certificates=self.client_certificates,
            followed=self.followed,
            peer_urls=tuple(
                (name_member(peer.unit), peer.peer_url)
                for peer in (*self.peers, *self.leavers)
                if peer.peer_url
            ),
        )

    @property
    def users(self) -> tuple[UserSpec, ...]:
        """The users that the cluster is to have."""
        by_end = sorted(self.issued, key=lambda entry: (entry.ends, entry.serial))
        issued = ((entry.cn, entry.role) for entry in by_end)
        users = list_users(self.consumers, issued, list_limited_users(self.grants))
        known, created = self.record.last_roles, self.record.created_users
        return tuple(
            replace(user, last_roles=known.get(user.name), was_created=user.name in created)
            for user in users
        )

    @property
    def user_ends_s(self) -> dict[str, int]:
        """When each user's last certificate expires. The charm renews those of `db` and `proxy`."""
        handed_out = (entry for entry in self.issued if not is_reserved(entry.cn))
        ends = [(entry.cn, dt.datetime.fromisoformat(entry.ends)) for entry in handed_out]
        ends += [(grant.user, read_end(grant.certificate)) for grant in self.grants]
        return find_last_ends((user, int(end.timestamp())) for user, end in ends)

    @property
    def users_gone(self) -> tuple[str, ...]:
        """The users whose every certificate was revoked, or whose application is gone."""
        present = {user.name for user in self.users}
        gone = {entry.cn for entry in self.revoked} | set(self.clients_gone)
        return tuple(sorted(gone - present))


def gather(
    charm: ops.CharmBase,
    goal_state: GoalState,
    host: Host,
    state: ModelState,
    *,
    needs_goal_state: bool,
) -> JujuFacts:
    """Read all that a decision needs from Juju. The machine has a word in the options.

    Raises:
        Retry: while Juju knows no address of this unit, or etcd does not judge a certificate.
    """
    relation, bag, own = _read_bags(charm)
    addresses = read_addresses(charm.model, own, goal_state.read_public_address())
    chosen = _choose_options(charm, bag or {}, host, state, addresses)
    related, ca, flaw = _read_related(charm, addresses.client, chosen.reader)
    record = bags.decode_record(bag or {})
    revoking = credentials.list_revoking(bag or {})
    issued, revoked = credentials.read_issued(charm, relation, revoking)
    units = goal_state.read_units() if needs_goal_state else _guess_units(charm, goal_state)
    peers, leavers = _read_peers(relation, units), _read_leavers(charm, units, goal_state)
    return JujuFacts(
        unit=UnitName(charm.unit.name),
        is_leader=charm.unit.is_leader(),
        units=units,
        settings=choose_timing(chosen.settings, record.round_trip_ms),
        record=record,
        shown=bags.decode_own(own),
        options=chosen.options,
        problems=chosen.problems,
        has_settings=chosen.is_usable,
        addresses=addresses,
        storage=read_storage(charm.model),
        has_peer_relation=relation is not None,
        consumers=_list_consumers(charm, bag or {}),
        issued=issued,
        revoked=revoked,
        revoked_ended=credentials.list_revoked_ended(charm, relation, revoking),
        revoking=revoking,
        grants=chosen.grants,
        readable_grants=chosen.list_readable_grants(),
        clients_gone=bags.decode_names(bag.get(bags.CLIENTS_GONE, "") if bag else ""),
        client_requests=read_requests(charm.model, chosen.reader),
        zone=os.environ.get("JUJU_AVAILABILITY_ZONE", ""),
        round_trip_shown_ms=int(own.get(bags.ROUND_TRIP) or "0"),
        peers=peers,
        leavers=leavers,
        authorities=credentials.load_authorities(charm.model, bag) if bag else None,
        is_authority_related=find_only_relation(charm.model, CERTIFICATES) is not None,
        related_server=related,
        related_ca=ca,
        server_authorities=_join_authorities(own, ca, (*peers, *leavers)),
        trust_awaited=_units_missing_ca(ca, (*peers, *leavers)),
        provider_problem=flaw,
        followed=chosen.followed,
    )


def read_known_member(charm: ops.CharmBase) -> KnownMember | None:
    """Return this unit's member as the databags describe it; `None` before there is a cluster."""
    _, bag, own = _read_bags(charm)
    record, shown = bags.decode_record(bag or {}), bags.decode_own(own)
    if (claim := record.claim) is None:
        return None
    identity = Identity(int(record.cluster_id or "0", 16), shown.member_id)
    return KnownMember(identity, claim.token, claim.engine, shown.serving_url, shown.is_paused)


def read_diverged(charm: ops.CharmBase) -> frozenset[MemberId]:
    """Return the members that any unit has found to differ from a majority."""
    peers = find_peer_relation(charm.model)
    shown = [peers.data[unit] for unit in (charm.unit, *peers.units)] if peers else []
    ids = (word for bag in shown for word in bag.get(bags.DIVERGED, "").split())
    return frozenset(MemberId(int(word, 16)) for word in ids)


def _read_bags(
    charm: ops.CharmBase,
) -> tuple[ops.Relation | None, ops.RelationDataContent | None, Mapping[str, str]]:
    """Return the peer relation, the application's databag, and this unit's own."""
    relation = find_peer_relation(charm.model)
    if relation is None:
        return None, None, {}
    return relation, relation.data[charm.app], relation.data[charm.unit]


def _join_authorities(own: Mapping[str, str], ca: str, peers: tuple[PeerUnit, ...]) -> str:
    """Return the related authorities that units serve with, this unit's own first."""
    shown = (peer.server_authorities for peer in peers)
    return keep_certificates(
        tls.join_authorities(own.get(bags.SERVER_AUTHORITIES, ""), ca, *shown)
    )


@frozen
class _Options:
    """The options in use, the engine and the cluster that they name, and what is wrong."""

    options: Mapping[str, Option]
    settings: Settings
    reader: Reader
    followed: Followed | None
    problems: tuple[Problem, ...]
    is_usable: bool
    grants: tuple[ClientGrant, ...]

    def list_readable_grants(self) -> tuple[ClientGrant, ...]:
        return tuple(one for one in self.grants if not self.reader.find_misfit(one.certificate))


def _choose_options(
    charm: ops.CharmBase,
    bag: Mapping[str, str],
    host: Host,
    state: ModelState,
    addresses: Addresses,
) -> _Options:
    """Return the present options, or beside a wrong one the last that were right.

    Those are this machine's own, unless the Juju leader has recorded others since. A leader whose
    machine cannot follow an option, or that does not run, records none.
    """
    present = _read_options(charm, charm.config, bag, host, addresses)
    if present.is_usable:
        return present
    record = bags.decode_options(bag)
    is_own_newer = state.options_record == record
    candidates = (state.options, record) if is_own_newer else (record, state.options)
    for former in filter(None, candidates):
        kept = _read_options(charm, former, bag, host, addresses, is_former=True)
        if kept.is_usable:
            return replace(kept, problems=present.problems)
    return present


def _read_options(
    charm: ops.CharmBase,
    options: Mapping[str, Option],
    bag: Mapping[str, str],
    host: Host,
    addresses: Addresses,
    *,
    is_former: bool = False,
) -> _Options:
    settings, problems = load_settings(options)
    claim = bags.decode_claim(bag)
    problems += check_engine(settings, claim.engine if claim else "")
    followed, flaws = read_followed(charm, settings, options)
    if flaws and is_former:
        # Former options name the same secret, and only the machine has its former content.
        followed, flaws = host.read_followed(), ()
    problems += flaws
    if not problems:
        problems = host.check_options(charm.unit.name, settings, addresses)
    grants = bags.decode_grants(bag.get(bags.CLIENTS, ""))
    granted = "".join(one.certificate for one in grants)
    settings = choose_schedule(settings, has_bucket=find_relation(charm.model) is not None)
    reader = Reader(settings.engine, host.etcd_program, granted)
    return _Options(
        dict(options), settings, reader, followed, problems, is_usable=not problems, grants=grants
    )


def _guess_units(charm: ops.CharmBase, goal_state: GoalState) -> Mapping[UnitName, str]:
    """Fall back on the peer relation where goal-state fails, as it can for good (juju/juju#23212).

    That relation does not tell which units are joining or leaving, so no change may rest on this.
    """
    with contextlib.suppress(Retry):
        return goal_state.read_units()
    relation = find_peer_relation(charm.model)
    units = (charm.unit, *(relation.units if relation else ()))
    return {UnitName(unit.name): "unknown" for unit in units}


def _read_peers(
    relation: ops.Relation | None, known: Mapping[UnitName, str]
) -> tuple[PeerUnit, ...]:
    """Return what the other units show.

    Juju 4.0 leaves removed units in the peer relation for ever: only those that it still names
    as units count.
    """
    if relation is None:
        return ()
    units = sorted(relation.units, key=lambda unit: unit.name)
    return tuple(
        bags.decode_peer(unit.name, relation.data[unit]) for unit in units if unit.name in known
    )


def _read_leavers(
    charm: ops.CharmBase, known: Mapping[UnitName, str], goal_state: GoalState
) -> tuple[PeerUnit, ...]:
    """Return what the units show that leave and are out of the peer relation already.

    A unit that boots meanwhile never sees them as peers, yet one may have the only copy of the
    data.
    """
    relation = find_peer_relation(charm.model)
    if relation is None:
        return ()
    present = {unit.name for unit in relation.units} | {charm.unit.name}
    leaving = sorted(name for name, status in known.items() if status == DYING)
    return tuple(
        bags.decode_peer(name, goal_state.read_leaver(relation.id, name))
        for name in leaving
        if name not in present
    )


def _units_missing_ca(authority: str, peers: tuple[PeerUnit, ...]) -> tuple[UnitName, ...]:
    """Return the units of members that do not trust the related authority yet.

    One that leaves never will, and could not have its member removed by servers that it cannot verify.
    """
    trusts = ((peer.unit, peer.server_trust) for peer in peers if peer.member_id)
    return tls.list_distrusting(read_fingerprints(authority), trusts)


def read_storage(model: ops.Model) -> Path | None:
    """Return the mount point of the attached storage, if there is one.

    Storage that was added a moment ago is listed before it is there: `storage-get` then fails.
    """
    for storage in model.storages[STORAGE]:
        with contextlib.suppress(ops.ModelError):
            return Path(storage.location)
    return None


def _bags_of_authority(charm: ops.CharmBase) -> list[Mapping[str, str]]:
    relation = find_only_relation(charm.model, CERTIFICATES)
    if relation is None:
        return []
    return [relation.data[unit] for unit in sorted(relation.units, key=lambda unit: unit.name)]


def _list_consumers(charm: ops.CharmBase, bag: Mapping[str, str]) -> tuple[str, ...]:
    """Return the names of the users of applications that have a certificate."""
    made = bags.decode_object(bag, bags.CONSUMERS)
    relations = [
        relation
        for endpoint in CONSUMER_ENDPOINTS
        for relation in list_relations(charm.model, endpoint)
        if str(relation.id) in made
    ]
    return tuple(sorted(credentials.name_consumer(relation) for relation in relations))


def _read_answer(
    charm: ops.CharmBase, address: str, reader: Reader
) -> tuple[tls.ServerMaterial | None, str]:
    """Return the related authority's answer to this unit, or why there is none to be used."""
    relation = find_only_relation(charm.model, CERTIFICATES)
    shown = relation.data[charm.unit].get(tls.REQUESTS, "") if relation else ""
    answer, refusal = None, ""
    if relation is not None and (requests := tls.decode_requests(shown)):
        bag = relation.data[relation.app]
        answer, refusal = tls.decode_signed(requests, bag), tls.decode_refusal(requests, bag)
    if answer is None:
        answer = tls.decode_answer(charm.unit.name, _bags_of_authority(charm))
    if answer is None:
        silence = "it has not answered yet" if relation is not None else ""
        return None, f"it refused: {refusal}" if refusal else silence
    chain, ca = keep_certificates(answer.certificate), keep_certificates(answer.ca)
    answer = replace(answer, certificate=chain, key=rewrite_key(answer.key), ca=ca)
    flaw = find_flaw(answer.certificate, answer.ca, address)
    flaw = flaw or openssl.find_refusal(answer.certificate, answer.ca)
    flaw = flaw or reader.find_misfit(answer.certificate, serves=True)
    if flaw:
        return None, flaw
    if answer.key and not is_pair(answer.certificate, answer.key):
        return None, "its key is another certificate's"
    if answer.request and not is_answer(answer.certificate, answer.request):
        return None, "it is for another key than the request"
    # It was verified without the weak ones, such as a root that an older root has signed with SHA-1.
    leaf, *between = tls.split_pem(chain)
    answer = replace(answer, certificate=leaf + "".join(filterfalse(openssl.is_weak, between)))
    # One that has ended stays the answer: it tells that another one is to be asked for.
    lapse = find_lapse(answer.certificate, answer.ca, credentials.now())
    return answer, f"it refused: {refusal}" if refusal else lapse


def _read_related(
    charm: ops.CharmBase, address: str, reader: Reader
) -> tuple[tls.ServerMaterial | None, str, str]:
    """Return the related authority's answer, its own certificates, and what is wrong."""
    answer, flaw = _read_answer(charm, address, reader)
    texts = (keep_certificates(bag.get("ca", "")) for bag in _bags_of_authority(charm))
    return answer, answer.ca if answer else next(filter(None, texts), ""), flaw
