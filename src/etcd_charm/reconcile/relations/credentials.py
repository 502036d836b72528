"""Juju secrets: the charm's own authorities, and one client certificate per related application.

All are owned by the application: the Juju leader makes them, every unit reads them, and their
identifiers stand in the peer relation's application databag. A secret and its identifier are
committed by the same hook, so whoever reads the identifier can read the secret.
"""

import contextlib
import datetime as dt
import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

import ops

from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import Rotated, Rotation
from etcd_charm.cluster.interfaces import tls
from etcd_charm.cluster.interfaces.access import ALL_KEYS
from etcd_charm.reconcile.relations import bags
from etcd_charm.workload.certificates import (
    KeyPair,
    cross_sign,
    is_usable,
    issue_leaf,
    make_authority,
    make_seal,
    read_common_name,
    read_end,
    read_serial,
)
from etcd_charm.workload.engines.interface import Authorities

PLANES = ("peer", "client", "server")
CERTIFICATE = "certificate"
PRIVATE_KEY = "private-key"
TRUSTED = "trusted"
CHAIN = "chain"
NEXT_CERTIFICATE = "next-certificate"
NEXT_KEY = "next-private-key"
NEXT_CHAIN = "next-chain"

REVOKING_S = 120
"""A revocation by name is recorded as its time plus this: earlier charms heed it until then."""
LATE_S = 3600
"""Longer than another unit's databag takes. Juju shows a stale one while other hooks are queued."""
DAY_S = 24 * 3600
CLIENT_SECRETS_KEPT_S = 30 * 24 * 3600
"""Longer than the machine of a related unit is switched off."""
ENDED_KEPT = 100
"""Records of ended certificates in each list. A number, because a wrong clock would pass any time."""

Bag = ops.RelationDataContent


def now() -> dt.datetime:
    """Return the time of day, for the validity of certificates."""
    return dt.datetime.now(dt.timezone.utc)


def make_authorities(app: ops.Application, model: ops.Model, bag: Bag) -> None:
    """Make the authorities that are missing. Leader only."""
    known = bags.decode_object(bag, bags.AUTHORITIES)
    missing = [plane for plane in PLANES if plane not in known]
    for plane in missing:
        label = f"{plane}-authority"
        secret_id = _find_labelled(model, label)
        if not secret_id:
            pair = make_authority(f"{app.name} {plane} authority", now())
            secret_id = _id_of(app.add_secret(_encode(pair), label=label))
        known[plane] = secret_id
    if missing:
        bag[bags.AUTHORITIES] = json.dumps(known, sort_keys=True)


def load_authorities(model: ops.Model, bag: ops.RelationDataContent) -> Authorities | None:
    """Return the authorities, or `None` while the leader has not made them."""
    known = bags.decode_object(bag, bags.AUTHORITIES)
    if not all(plane in known for plane in PLANES):
        return None
    contents = {plane: _read(model, known[plane]) for plane in PLANES}
    peer, client, server = (_decode(contents[plane]) for plane in PLANES)
    return Authorities(
        peer=peer,
        client=client,
        server=server,
        peer_trust=contents["peer"].get(TRUSTED, ""),
        client_trust=contents["client"].get(TRUSTED, ""),
        server_trust=contents["server"].get(TRUSTED, ""),
        server_chain=contents["server"].get(CHAIN, ""),
    )


def begin_rotation(app: ops.Application, model: ops.Model, bag: Bag, rotation: Rotation) -> None:
    """Make the next authority of a plane and have everybody trust it. Leader only."""
    plane = rotation.plane
    secret_id = bags.decode_object(bag, bags.AUTHORITIES)[plane]
    content = _read(model, secret_id)
    old = _decode(content)
    new = make_authority(f"{app.name} {plane} authority {rotation.rotation_id}", now(), old)
    trusted = tls.join_authorities(content.get(TRUSTED, old.certificate), new.certificate)
    changed = {
        **_encode(old),
        TRUSTED: trusted,
        NEXT_CERTIFICATE: new.certificate,
        NEXT_KEY: new.key,
    }
    if plane == "server":
        changed[NEXT_CHAIN] = cross_sign(old, new)
        if content.get(CHAIN):
            changed[CHAIN] = content[CHAIN]
    model.get_secret(id=secret_id).set_content(changed)
    bag[bags.ROTATION] = bags.encode_rotation(rotation)


def advance_rotation(model: ops.Model, bag: Bag, rotation: Rotation) -> None:
    """Sign leaves with the new authority from now on; the old one stays trusted. Leader only."""
    secret_id = bags.decode_object(bag, bags.AUTHORITIES)[rotation.plane]
    content = _read(model, secret_id)
    if NEXT_KEY in content:
        changed = {
            CERTIFICATE: content[NEXT_CERTIFICATE],
            PRIVATE_KEY: content[NEXT_KEY],
            TRUSTED: content[TRUSTED],
        }
        if NEXT_CHAIN in content:
            changed[CHAIN] = content[NEXT_CHAIN]
        model.get_secret(id=secret_id).set_content(changed)
    bag[bags.ROTATION] = bags.encode_rotation(rotation)


def end_rotation(model: ops.Model, bag: Bag) -> None:
    """End a rotation; the old authority of members and servers is dropped. Leader only.

    That of clients stays: certificates that were handed out are signed by it.
    """
    rotation = bags.decode_rotation(bag)
    bag[bags.ROTATION] = ""
    if rotation is None:
        return
    bag[bags.ROTATED] = bags.encode_rotated(Rotated(rotation.plane, int(now().timestamp())))
    if rotation.plane != "client":
        drop_former(model, bag, rotation.plane)


def drop_former(model: ops.Model, bag: Bag, plane: str) -> bool:
    """Trust the present authority of a plane only; return whether there was another."""
    secret_id = bags.decode_object(bag, bags.AUTHORITIES)[plane]
    content = _read(model, secret_id)
    if TRUSTED not in content:
        return False
    kept = {name: content[name] for name in (CERTIFICATE, PRIVATE_KEY, CHAIN) if name in content}
    model.get_secret(id=secret_id).set_content(kept)
    return True


def name_consumer(relation: ops.Relation) -> str:
    """Return the common name of a related application's certificate: the name of its user."""
    return tls.bound_name(f"{relation.name}-{relation.app.name}-{relation.id}")


def keep_consumer(
    app: ops.Application,
    model: ops.Model,
    bag: ops.RelationDataContent,
    relation: ops.Relation,
    authority: KeyPair,
) -> None:
    """Make or renew the client certificate of a related application. Leader only.

    The former one is good until it ends, so it is remembered, to be revoked with the present one.
    """
    known = bags.decode_object(bag, bags.CONSUMERS)
    key = str(relation.id)
    if key not in known:
        label = f"consumer-{key}"
        secret_id = _find_labelled(model, label)
        if not secret_id:
            pair = _issue_for_consumer(authority, relation)
            secret_id = _id_of(app.add_secret(_encode(pair), label=label))
        bag[bags.CONSUMERS] = json.dumps({**known, key: secret_id}, sort_keys=True)
        return
    former = _load(model, known[key])
    if not is_usable(former, authority.certificate, name_consumer(relation), (), now()):
        pair = _issue_for_consumer(authority, relation)
        model.get_secret(id=known[key]).set_content(_encode(pair))
        issued = bags.decode_issued(bag.get(bags.ISSUED, ""))
        entry = describe_issued(former.certificate, ALL_KEYS)
        bag[bags.ISSUED] = bags.encode_issued((*issued, entry))


def _issue_for_consumer(authority: KeyPair, relation: ops.Relation) -> KeyPair:
    """Keys on `db` are RSA, the only kind that Canonical Kubernetes' `k8s certs-status` reads."""
    name = name_consumer(relation)
    return issue_leaf(authority, name, (), now(), serves=False, is_rsa=relation.name == "db")


def load_consumer(
    model: ops.Model, bag: ops.RelationDataContent, relation: ops.Relation
) -> KeyPair | None:
    """Return the client certificate of a related application, or `None` if not made yet."""
    secret_id = bags.decode_object(bag, bags.CONSUMERS).get(str(relation.id))
    return _load(model, secret_id) if secret_id else None


def forget_consumers(model: ops.Model, bag: Bag, live_relations: frozenset[str]) -> None:
    """Revoke the certificates of applications that are not related any more. Leader only.

    A secret may be gone already: Juju can refuse the databags of a hook that has removed it.
    """
    known = bags.decode_object(bag, bags.CONSUMERS)
    revoked = list(bags.decode_issued(bag.get(bags.REVOKED, "")))
    issued = bags.decode_issued(bag.get(bags.ISSUED, ""))
    gone = sorted(set(known) - live_relations)
    for key in gone:
        with contextlib.suppress(ops.SecretNotFoundError):
            secret = model.get_secret(id=known[key])
            present = describe_issued(secret.get_content(refresh=True)[CERTIFICATE])
            revoked += [present, *(entry for entry in issued if entry.cn == present.cn)]
            secret.remove_all_revisions()
        del known[key]
    if gone:
        bag[bags.CONSUMERS] = json.dumps(known, sort_keys=True)
        bag[bags.REVOKED] = bags.encode_issued(revoked)


def keep_client_secrets(
    charm: ops.CharmBase,
    bag: Bag,
    relation: ops.Relation,
    key: str,
    contents: Mapping[str, dict[str, str]],
) -> dict[str, str]:
    """Make or renew the secrets for an application; return their URIs. Leader only."""
    known = bags.decode_object(bag, bags.CLIENT_SECRETS)
    uris = {}
    for name, content in contents.items():
        place = f"{key}/{name}"
        if place in known:
            secret = charm.model.get_secret(id=known[place])
            if secret.get_content(refresh=True) != content:
                secret.set_content(content)
        else:
            secret = charm.app.add_secret(content, label=f"client-{place}")
            secret.grant(relation)
            known[place] = _id_of(secret)
        uris[name] = known[place]
    bags.write(bag, {bags.CLIENT_SECRETS: json.dumps(known, sort_keys=True)})
    return uris


def drop_unrecorded(model: ops.Model, places: Iterable[str]) -> bool:
    """Remove secrets that a failed hook has made for an application; return whether there were any."""
    found = [uri for place in places if (uri := _find_labelled(model, f"client-{place}"))]
    for uri in found:
        model.get_secret(id=uri).remove_all_revisions()
    return bool(found)


def offer_seal(charm: ops.CharmBase, bag: Bag, relation: ops.Relation) -> str:
    """Return the URI of a key for an application in another model; made once. Leader only."""
    place = f"{relation.id}//seal"
    known = bags.decode_object(bag, bags.CLIENT_SECRETS)
    if place in known:
        return known[place]
    content = {"encryption-key": make_seal()}
    return keep_client_secrets(charm, bag, relation, f"{relation.id}/", {"seal": content})["seal"]


def forget_client_secrets(model: ops.Model, bag: Bag, live: Collection[str]) -> None:
    """Remove the secrets of relations that have long been gone. Leader only.

    The other side may run its last hooks later, and nothing tells when. The published library fails on
    an answer whose secret is gone, and the unit then never leaves the relation. They let nobody in.
    """
    known = bags.decode_object(bag, bags.CLIENT_SECRETS)
    recorded = bags.decode_object(bag, bags.CLIENT_SECRETS_KEPT)
    present = int(now().timestamp())
    kept = {}
    for place in sorted(known):
        relation_id = place.partition("/")[0]
        if relation_id in live:
            continue
        until = recorded.get(relation_id, str(present + CLIENT_SECRETS_KEPT_S))
        if int(until) > present:
            kept[relation_id] = until
            continue
        with contextlib.suppress(ops.SecretNotFoundError):
            model.get_secret(id=known.pop(place)).remove_all_revisions()
    for key, content in ((bags.CLIENT_SECRETS, known), (bags.CLIENT_SECRETS_KEPT, kept)):
        bags.write(bag, {key: json.dumps(content, sort_keys=True) if content else ""})


def remove_revision(secret: ops.Secret, revision: int) -> None:
    """Delete a revision that no unit reads any more, with the private key in it. Leader only.

    Juju 3.6 also asks this for a secret that was removed as a whole (juju#20794); removing that
    again would fail the hook for ever. And where revision 1 is to go, it deletes 10 to 19 as well
    (juju#20782), so an old revision stays once there may be such.
    """
    try:
        latest = secret.get_info().revision
    except ops.ModelError:
        return
    if revision < latest < revision * 10:
        secret.remove_revision(revision)


def describe_issued(certificate: str, role: str = "") -> bags.Issued:
    """Return what is remembered of a certificate that was handed out."""
    ends = read_end(certificate).isoformat(timespec="seconds")
    serial = f"{read_serial(certificate):x}"
    return bags.Issued(read_common_name(certificate), serial, ends, role)


def list_unrecorded(charm: ops.CharmBase, peers: ops.Relation, issued: str) -> list[bags.Issued]:
    """Return those certificates of a list that neither the application nor this unit records."""
    places = ((charm.app, bags.ISSUED), (charm.app, bags.REVOKED), (charm.unit, bags.ISSUED))
    lists = (bags.decode_issued(peers.data[owner].get(key, "")) for owner, key in places)
    known = {entry.serial for entries in lists for entry in entries}
    return [entry for entry in drop_ended(bags.decode_issued(issued)) if entry.serial not in known]


def add_issued(known: Iterable[bags.Issued], new: Iterable[bags.Issued]) -> list[bags.Issued]:
    """Return all certificates; a new one gives its role to those of its name, as it does to the user.

    So no record needs a time of issue, a field that earlier charms would fail on. Several new ones, whose
    order nobody knows, keep their own roles, and the one that ends last counts.
    """
    added = sorted(new, key=lambda entry: (entry.ends, entry.serial))
    roles = {entry.cn: entry.role for entry in added}
    return [replace(entry, role=roles.get(entry.cn, entry.role)) for entry in known] + added


def read_issued(
    charm: ops.CharmBase, peers: ops.Relation | None, revoking: Mapping[str, int]
) -> tuple[tuple[bags.Issued, ...], tuple[bags.Issued, ...]]:
    """Return the client certificates that are welcome, and those that are revoked.

    What only a unit shows is newer than what the Juju leader has taken over.
    """
    if peers is None:
        return (), ()
    revoked = bags.decode_issued(peers.data[charm.app].get(bags.REVOKED, ""))
    seen = {entry.serial for entry in revoked}
    known: list[bags.Issued] = []
    units = sorted({charm.unit, *peers.units}, key=lambda unit: unit.name)
    owners: list[ops.Unit | ops.Application] = [charm.app, *units]
    for owner in owners:
        shown = drop_ended(bags.decode_issued(peers.data[owner].get(bags.ISSUED, "")))
        new = [entry for entry in shown if entry.serial not in seen]
        late = tuple(entry for entry in new if precedes_revocation(entry, revoking))
        known = add_issued(known, (entry for entry in new if entry not in late))
        revoked += late
        seen.update(entry.serial for entry in shown)
    return tuple(known), drop_ended(revoked)


def precedes_revocation(entry: bags.Issued, revoking: Mapping[str, int]) -> bool:
    """Whether a recent certificate was issued before its name was revoked.

    It is valid for whole days, so it ends at the time of day at which it was issued.
    """
    if entry.cn not in revoking:
        return False
    ends_s = dt.datetime.fromisoformat(entry.ends).timestamp()
    return 0 < (revoking[entry.cn] - ends_s) % DAY_S < DAY_S / 2


def issue_for_user(authority: KeyPair, name: str, days: int) -> KeyPair:
    """Return a client certificate for whole days, even if its authority ends earlier than asked."""
    left = max((read_end(authority.certificate) - now()).days, 1)
    return issue_leaf(authority, name, (), now(), serves=False, days=min(days, left))


def record_issued(charm: ops.CharmBase, peers: ops.Relation, new: Collection[bags.Issued]) -> None:
    """Show the other units what was handed out, so that it can be taken back.

    Earlier certificates of these names are shown again with the new role, or they might pass for later.
    """
    bag = peers.data[charm.app if charm.unit.is_leader() else charm.unit]
    names = {entry.cn for entry in new}
    earlier = (entry for entry in read_issued(charm, peers, {})[0] if entry.cn in names)
    own = drop_ended(bags.decode_issued(bag.get(bags.ISSUED, "")))
    known = {entry.serial: entry for entry in (*own, *earlier)}
    bag[bags.ISSUED] = encode_with_ended(bag, bags.ISSUED, add_issued(known.values(), new))


def revoke_user(bag: Bag, name: str) -> None:
    """Revoke what another unit issued to a user and has not shown here yet. Leader only."""
    known = bags.decode_object(bag, bags.REVOKING)
    until = str(int(now().timestamp()) + REVOKING_S)
    bag[bags.REVOKING] = json.dumps({**known, name: until}, sort_keys=True)


def limit_revoking(bag: Mapping[str, str]) -> str:
    """Return the record of those users, without the extra time of a clock that was ahead."""
    latest = int(now().timestamp()) + REVOKING_S
    known = bags.decode_object(bag, bags.REVOKING)
    limited = {name: str(min(int(until), latest)) for name, until in known.items()}
    return json.dumps(limited, sort_keys=True)


def list_revoking(bag: Mapping[str, str]) -> dict[str, int]:
    """Return when names were revoked, as long as earlier certificates may still become known."""
    known = bags.decode_object(bag, bags.REVOKING)
    times = {name: int(until) - REVOKING_S for name, until in known.items()}
    return {name: at_s for name, at_s in times.items() if now().timestamp() < at_s + LATE_S}


def drop_ended(entries: tuple[bags.Issued, ...]) -> tuple[bags.Issued, ...]:
    """Return the certificates that have not ended by themselves."""
    present = now().isoformat(timespec="seconds")
    return tuple(entry for entry in entries if entry.ends > present)


def list_ended(bag: Mapping[str, str], key: str) -> list[bags.Issued]:
    """Return the certificates of a list that have ended by this machine's clock, the last first."""
    entries = bags.decode_issued(bag.get(key, ""))
    ended = set(entries) - set(drop_ended(entries))
    return sorted(ended, key=lambda entry: (entry.ends, entry.serial), reverse=True)


def list_revoked_ended(
    charm: ops.CharmBase, peers: ops.Relation | None, revoking: Collection[str]
) -> tuple[bags.Issued, ...]:
    """Return the revoked certificates that have ended by this machine's clock."""
    if peers is None:
        return ()
    owners: list[ops.Unit | ops.Application] = [charm.app, charm.unit, *peers.units]
    issued = (entry for owner in owners for entry in list_ended(peers.data[owner], bags.ISSUED))
    revoked = list_ended(peers.data[charm.app], bags.REVOKED)[:ENDED_KEPT]
    return (*revoked, *(entry for entry in issued if entry.cn in revoking))


def encode_with_ended(bag: Mapping[str, str], key: str, entries: Iterable[bags.Issued]) -> str:
    """Return the new content of a list, which keeps the certificates that ended last.

    This machine's clock may be ahead. Members then still accept them, so they must stay revocable,
    or revoked.
    """
    known = {entry.serial: entry for entry in entries}
    ended = [entry for entry in list_ended(bag, key) if entry.serial not in known]
    return bags.encode_issued(add_issued(ended[:ENDED_KEPT], known.values()))


def _find_labelled(model: ops.Model, label: str) -> str:
    """Return the identifier of a secret of this application, empty if there is none.

    Some versions of Juju keep the secrets of a hook whose databags they then refuse: added again,
    the label would be taken in every later hook.
    """
    try:
        return model.get_secret(label=label).get_info().id
    except ops.ModelError:
        return ""  # if there is one after all, adding it tells


def _encode(pair: KeyPair) -> dict[str, str]:
    return {CERTIFICATE: pair.certificate, PRIVATE_KEY: pair.key}


def _load(model: ops.Model, secret_id: str) -> KeyPair:
    return _decode(_read(model, secret_id))


def _read(model: ops.Model, secret_id: str) -> dict[str, str]:
    try:
        content = model.get_secret(id=secret_id).get_content(refresh=True)
    except ops.ModelError as error:
        raise Retry("a secret of this application cannot be read yet") from error
    return {name: _end_line(text) for name, text in content.items()}


def _decode(content: Mapping[str, str]) -> KeyPair:
    return KeyPair(content[CERTIFICATE], content[PRIVATE_KEY])


def _end_line(text: str) -> str:
    """Undo the stripping that some versions of Juju do to secret values."""
    return text.strip() + "\n"


def _id_of(secret: ops.Secret) -> str:
    assert secret.id is not None, "a secret that was just added has an identifier"
    return secret.id
