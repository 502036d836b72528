"""Databags of the peer relation: their keys, written and read.

Old names are kept where layer-etcd had them (`db-ingress-address`). Nothing secret is written
here: secrets are named by their identifiers. `operations` has the keys of restores, rebuilds and trials.
"""

import json
import logging
from collections.abc import Iterable, Mapping, MutableMapping
from dataclasses import asdict
from dataclasses import fields as list_fields
from typing import Final

from etcd_charm.cluster.backups.records import SnapshotRecord
from etcd_charm.cluster.clients import ClientGrant
from etcd_charm.cluster.damage import AccessRepair
from etcd_charm.cluster.facts import (
    NO_MEMBER,
    AppRecord,
    Claim,
    MemberId,
    OwnRecord,
    PeerUnit,
    Refresh,
    Rotated,
    Rotation,
    Turn,
    UnitName,
)
from etcd_charm.cluster.notices import ClusterIdChange
from etcd_charm.cluster.settings import Option
from etcd_charm.reconcile.relations import operations
from etcdwire.data_classes import frozen

logger = logging.getLogger(__name__)

CLAIM: Final = "claim"
TURN: Final = "turn"
LEADER: Final = "leader"
CLUSTER_ID: Final = "cluster-id"
FORMER_CLUSTER_ID: Final = "former-cluster-id"
"""The cluster ID before the present one, and when it ended: JSON."""
AUTHORITIES: Final = "authorities"
CONSUMERS: Final = "consumers"
FOLDER: Final = "folder"
"""What tells the application's folder in a bucket from those of others with its name."""
REVISION: Final = "revision"
"""Roughly the highest revision that clients may have seen: a restore continues above it."""
BRANCH: Final = "branch"
"""Of the cluster's history, since the last rebuild; see `kvbackup.repository.histories`."""
ROTATION: Final = "rotation"
REFRESH: Final = "refresh"
"""The rollout of an engine: a `Refresh` as JSON."""
ACCESS: Final = "access"
ACCESS_REPAIR: Final = "access-repair"
"""When the charm last restored its users and roles, and what had changed: JSON."""
LAST_ROLES: Final = "last-roles"
"""The roles that the user of each issued certificate was last seen with: JSON."""
CREATED_USERS: Final = "created-users"
"""A cluster token, and the users of issued certificates that its data has had: JSON."""
AUTH_HISTORY: Final = "auth-history"
"""An `AuthHistory` as JSON."""
DEAD_UNITS: Final = "dead-units"
"""The units whose members the charm has removed as dead, or is about to."""
SNAPSHOT: Final = "snapshot"
OPTIONS: Final = "options"
"""The last options of which none was wrong, as JSON: all units keep to them beside a wrong one."""
REVOKED: Final = "revoked"
"""Client certificates that are not welcome any more: a list of `Issued` as JSON."""
REVOKING: Final = "revoking"
"""Users whose certificate another unit issued a moment ago, and until when to look for it: JSON."""
CLIENTS: Final = "clients"
"""What applications on `etcd-client` were granted: a list of `ClientGrant` as JSON."""
CLIENTS_GONE: Final = "clients-gone"
"""Their users that are still to be deleted: a list of names as JSON."""
CLIENT_SECRETS: Final = "client-secrets"
"""Our secrets for them: identifiers by relation, request and what they hold."""
CLIENT_SECRETS_KEPT: Final = "client-secrets-kept"
"""Relations that are gone, and until when their secrets stay: JSON."""

ADDRESS: Final = "db-ingress-address"
APPLICATIONS: Final = "applications-address"
"""Where applications on `etcd-client` reach this unit, if that is another address."""
PUBLIC: Final = "public-address"
"""Where clients outside the model reach this unit, once its certificate names that address."""
PEER_URL: Final = "peer-url"
CLIENT_URL: Final = "client-url"
MEMBER_ID: Final = "member-id"
ROLE: Final = "role"
RESTART: Final = "restart-wanted"
TURN_DONE: Final = "turn-done"
SERVER_AUTHORITIES: Final = "server-authorities"
"""Related authorities whose certificate this unit serves with, or is about to: PEM."""
SERVER_TRUST: Final = "server-trust"
"""Fingerprints of the authorities by which this unit, and whom it tells, know servers."""
CLIENT_TRUST: Final = "client-trust"
"""Fingerprints of the certificates of `etcd-client` that this unit's engine lets in."""
ROUND_TRIP: Final = "round-trip-ms"
ZONE: Final = "zone"
"""In a unit's bag what it measured, in the application's the slowest of all."""
ISSUED: Final = "issued"
"""Client certificates that this unit's action handed out: a list of `Issued` as JSON.

In the application's bag those of all units, also of those that are gone."""
ROTATED: Final = "rotated"
"""The last authority that was replaced, and when."""
BEFORE_SERVER_ROTATION: Final = "before-server-rotation"
"""Serial numbers of the client certificates that were handed out with the previous server CA."""
ROTATION_STEP: Final = "rotation-step"
REBUILD_REVISION: Final = "rebuild-revision"
"""A rebuild, and the revision that this unit's member had applied when it was stopped for it."""
BAD_DISK: Final = "bad-disk"
"""`yes` while the disk of this unit's data takes no more."""
LOW_DISK: Final = "low-disk"
"""`yes` while that disk is nearly full."""
NO_ROOM_FOR_COPY: Final = "no-room-for-copy"
"""`yes` while that disk has too little room to defragment an etcd."""
CUT_OFF: Final = "cut-off"
"""`yes` while this unit's member is. Nobody reads it: a change gives the other units a hook."""
UNSOUND: Final = "unsound"
"""The same while its log sync stalls."""
NOT_STARTED: Final = "not-started"
"""`yes` while this unit's member takes long to start, or `CRASHING`."""
CRASHING: Final = "crashing"
INTERNAL_ERROR: Final = "internal-error"
"""The request that this unit's member answers with an internal error."""
UNLISTED_DATA: Final = "unlisted-data"
"""`yes` while this unit has data that came with its storage, and has not seen its member yet."""
REPAIRED: Final = "repaired"
"""When this unit last replaced its data, as Unix time."""
NOTICES: Final = "notices"
"""This unit's `Notices` as JSON."""
DIVERGED: Final = "diverged"
"""IDs of the members that differed from a majority when this unit last ran `check-consistency`."""
PAUSED: Final = "paused"
"""`yes` or `no`."""
QUORUM_ASKED: Final = "quorum-asked"
QUORUM_ANSWERS: Final = "quorum-answers"
"""See `cluster.isolation`: a Unix time, and those of other units as JSON."""
STOPPED_BY_HAND: Final = "stopped-by-hand"
"""When a person stopped this unit's member, as Unix time."""
REACHED: Final = "reached"
NONCE: Final = "nonce"
"""Names the last change of the cluster that this unit made: its new value gives all others a hook."""


def decode_claim(bag: Mapping[str, str]) -> Claim | None:
    """Return the claim in an application databag."""
    fields = decode_object(bag, CLAIM)
    if not fields:
        return None
    return Claim(UnitName(fields["unit"]), fields["token"], fields.get("engine", "raftkv"))


def encode_claim(claim: Claim) -> str:
    """Return a claim as the databag holds it."""
    fields = {"unit": claim.unit, "token": claim.token, "engine": claim.engine}
    return json.dumps(fields)


def decode_turn(bag: Mapping[str, str]) -> Turn | None:
    """Return the granted turn in an application databag."""
    fields = decode_object(bag, TURN)
    return Turn(UnitName(fields["unit"]), int(fields["number"])) if fields else None


def encode_turn(turn: Turn) -> str:
    """Return a turn as the databag holds it."""
    return json.dumps({"unit": turn.unit, "number": str(turn.number)})


def decode_refresh(bag: Mapping[str, str]) -> Refresh | None:
    """Return the rollout of an engine. A later charm may publish more fields."""
    known = {field.name for field in list_fields(Refresh)}
    found = json.loads(bag.get(REFRESH) or "{}")
    return Refresh(**{name: found[name] for name in found.keys() & known}) if found else None


def encode_refresh(refresh: Refresh) -> str:
    """Return a rollout as the databag holds it."""
    return json.dumps(asdict(refresh))


def decode_rotation(bag: Mapping[str, str]) -> Rotation | None:
    """Return the rotation under way in an application databag."""
    fields = decode_object(bag, ROTATION)
    return Rotation(fields["id"], fields["plane"], fields["phase"]) if fields else None


def encode_rotation(rotation: Rotation) -> str:
    """Return a rotation as the databag holds it."""
    fields = {"id": rotation.rotation_id, "plane": rotation.plane, "phase": rotation.phase}
    return json.dumps(fields)


def decode_rotated(bag: Mapping[str, str]) -> Rotated | None:
    """Return the last authority that was replaced."""
    fields = decode_object(bag, ROTATED)
    return Rotated(fields["plane"], int(fields["ended"])) if fields else None


def encode_rotated(rotated: Rotated) -> str:
    """Return that as the databag holds it."""
    return json.dumps({"plane": rotated.plane, "ended": str(rotated.ended_s)})


def decode_access_repair(bag: Mapping[str, str]) -> AccessRepair | None:
    """Return the last repair of users and roles."""
    fields = decode_object(bag, ACCESS_REPAIR)
    return AccessRepair(int(fields["at"]), fields["drift"]) if fields else None


def encode_access_repair(repair: AccessRepair) -> str:
    """Return that as the databag holds it."""
    return json.dumps({"at": str(repair.at_s), "drift": repair.drift})


def decode_lists(bag: Mapping[str, str], key: str) -> dict[str, tuple[str, ...]]:
    """Return the lists of names that a key holds as a JSON object."""
    return {name: tuple(names) for name, names in json.loads(bag.get(key) or "{}").items()}


def encode_lists(lists: Mapping[str, tuple[str, ...]]) -> str:
    """Return that as the databag holds it, in the same order."""
    return json.dumps(lists) if lists else ""


@frozen
class Issued:
    """A client certificate, without its key."""

    cn: str
    serial: str
    """Hexadecimal."""
    ends: str
    """UTC, as ISO 8601: texts that sort by time."""
    role: str = ""


def decode_issued(text: str) -> tuple[Issued, ...]:
    """Return a list of certificates from a databag."""
    return tuple(Issued(**row) for row in json.loads(text or "[]"))


def encode_issued(entries: Iterable[Issued]) -> str:
    """Return a list of certificates as a databag holds it, sorted; empty for none."""
    rows = [asdict(entry) for entry in sorted(entries, key=lambda entry: entry.serial)]
    return json.dumps(rows) if rows else ""


def decode_grants(text: str) -> tuple[ClientGrant, ...]:
    """Return what applications on `etcd-client` were granted."""
    return tuple(ClientGrant(**row) for row in json.loads(text or "[]"))


def encode_grants(grants: Iterable[ClientGrant]) -> str:
    """Return that as the databag holds it, sorted; empty for none."""
    rows = [
        asdict(grant)
        for grant in sorted(grants, key=lambda grant: (grant.relation_id, grant.request_id))
    ]
    return json.dumps(rows) if rows else ""


def decode_snapshot(bag: Mapping[str, str]) -> SnapshotRecord | None:
    """Return how the last scheduled snapshot went."""
    fields = decode_object(bag, SNAPSHOT)
    if not fields:
        return None
    verified = fields.get("verified", "0" if fields["problem"] else fields["taken"])
    return SnapshotRecord(
        fields["unit"],
        int(fields["taken"]),
        fields["problem"],
        int(verified),
        int(fields.get("finished", "0")),
        tuple(map(int, fields.get("triggered", "").split())),
        fields.get("compared") != "false",
    )


def encode_snapshot(record: SnapshotRecord) -> str:
    """Return that as the databag holds it."""
    fields = {
        "unit": record.unit,
        "taken": str(record.taken_s),
        "problem": record.problem,
        "verified": str(record.verified_s),
        "finished": str(record.finished_s),
        "triggered": " ".join(map(str, record.triggered_s)),
        "compared": json.dumps(record.is_compared),
    }
    return json.dumps(fields)


def decode_names(text: str) -> tuple[str, ...]:
    """Return names from a databag."""
    return tuple(json.loads(text or "[]"))


def encode_names(names: Iterable[str]) -> str:
    """Return names as a databag holds them; empty for none."""
    listed = sorted(names)
    return json.dumps(listed) if listed else ""


def write(bag: MutableMapping[str, str], content: Mapping[str, str]) -> None:
    """Write what differs. An empty value deletes the key."""
    for key, value in content.items():
        if bag.get(key, "") != value:
            bag[key] = value


def write_created_users(bag: MutableMapping[str, str], token: str, names: Iterable[str]) -> None:
    """Record which users of issued certificates the data with this token has had."""
    users = tuple(sorted(names))
    write(bag, {CREATED_USERS: encode_lists({token: users} if users else {})})


def write_cluster_id(bag: MutableMapping[str, str], cluster_id: str, now_s: int) -> None:
    """Record the cluster's ID, or "" while the next one is not known. Every change is reported."""
    former = bag.get(CLUSTER_ID, "")
    if former == cluster_id:
        return
    bag[CLUSTER_ID] = cluster_id
    if former:
        bag[FORMER_CLUSTER_ID] = json.dumps({"id": former, "at": str(now_s)})
    if cluster_id and (change := decode_id_change(bag)):
        logger.warning("the cluster ID is now %s, and was %s", cluster_id, change.former)


def decode_id_change(bag: Mapping[str, str]) -> ClusterIdChange | None:
    """Return the last change of the cluster ID."""
    fields = decode_object(bag, FORMER_CLUSTER_ID)
    return ClusterIdChange(fields["id"], int(fields["at"])) if fields else None


def decode_object(bag: Mapping[str, str], key: str) -> dict[str, str]:
    """Return an object of texts that a key holds as JSON; an absent key is an empty object."""
    text = bag.get(key, "")
    return dict(json.loads(text)) if text else {}


def decode_options(bag: Mapping[str, str]) -> dict[str, Option]:
    """Return the last options of which none was wrong; empty where no leader has recorded them."""
    return dict(json.loads(bag.get(OPTIONS) or "{}"))


def encode_options(options: Mapping[str, Option]) -> str:
    """Return options as the databag holds them, sorted."""
    return json.dumps(dict(options), sort_keys=True)


def decode_record(bag: Mapping[str, str]) -> AppRecord:
    """Return what the application's databag records."""
    claim = decode_claim(bag)
    return AppRecord(
        claim=claim,
        created_users=frozenset(
            decode_lists(bag, CREATED_USERS).get(claim.token if claim else "", ())
        ),
        cluster_id=bag.get(CLUSTER_ID, ""),
        cluster_id_change=decode_id_change(bag),
        leader=bag.get(LEADER, ""),
        restore=operations.decode_restore(bag),
        restore_failure=bag.get(operations.RESTORE_FAILURE, ""),
        revision=int(bag.get(REVISION) or "0"),
        rebuild=operations.decode_rebuild(bag),
        rebuild_failure=operations.decode_rebuild_failure(bag),
        rebuilt=operations.decode_rebuild(bag, operations.REBUILT),
        rotation=decode_rotation(bag),
        rotated=decode_rotated(bag),
        snapshot=decode_snapshot(bag),
        access=bag.get(ACCESS, ""),
        access_repair=decode_access_repair(bag),
        last_roles=decode_lists(bag, LAST_ROLES),
        auth_history=decode_lists(bag, AUTH_HISTORY),
        dead_units=frozenset(map(UnitName, bag.get(DEAD_UNITS, "").split())),
        round_trip_ms=int(bag.get(ROUND_TRIP) or "0"),
        refresh=decode_refresh(bag),
        turn=decode_turn(bag),
    )


def decode_own(bag: Mapping[str, str]) -> OwnRecord:
    """Return what this unit's own databag shows."""
    return OwnRecord(
        member_id=MemberId(int(bag.get(MEMBER_ID) or "0", 16)),
        serving_url=bag.get(CLIENT_URL, ""),
        is_paused=bag.get(PAUSED) == "yes",
        restore_step=operations.decode_restore_step(bag),
        rotation_step=bag.get(ROTATION_STEP, ""),
        client_trust=frozenset(bag.get(CLIENT_TRUST, "").split()),
        turn_done=int(bag.get(TURN_DONE) or "0"),
        quorum_asked_s=int(bag.get(QUORUM_ASKED) or "0"),
        stopped_by_hand_s=int(bag.get(STOPPED_BY_HAND) or "0"),
    )


def decode_peer(unit: str, bag: Mapping[str, str]) -> PeerUnit:
    """Return what another unit shows."""
    member = bag.get(MEMBER_ID, "")
    return PeerUnit(
        unit=UnitName(unit),
        peer_url=bag.get(PEER_URL, ""),
        client_url=bag.get(CLIENT_URL, ""),
        member_id=MemberId(int(member, 16)) if member else NO_MEMBER,
        restart_wanted=bag.get(RESTART, ""),
        turn_done=int(bag.get(TURN_DONE) or "0"),
        quorum_asked_s=int(bag.get(QUORUM_ASKED) or "0"),
        stopped_by_hand_s=int(bag.get(STOPPED_BY_HAND) or "0"),
        server_authorities=bag.get(SERVER_AUTHORITIES, ""),
        server_trust=frozenset(bag.get(SERVER_TRUST, "").split()),
        applications_address=bag.get(APPLICATIONS, ""),
        public_address=bag.get(PUBLIC, ""),
        client_trust=frozenset(bag.get(CLIENT_TRUST, "").split()),
        rebuild_step=operations.decode_rebuild_step(bag),
        restore_problem=bag.get(operations.RESTORE_PROBLEM, ""),
        rotation_step=bag.get(ROTATION_STEP, ""),
        restore_step=operations.decode_restore_step(bag),
        has_bad_disk=bool(bag.get(BAD_DISK)),
        is_paused=bag[PAUSED] == "yes" if PAUSED in bag else None,
        repaired_s=int(bag.get(REPAIRED) or "0"),
        notices=json.loads(bag.get(NOTICES) or "{}"),
        has_low_disk=bool(bag.get(LOW_DISK)),
        lacks_room_for_copy=bool(bag.get(NO_ROOM_FOR_COPY)),
        has_not_started=bool(bag.get(NOT_STARTED)),
        is_crashing=bag.get(NOT_STARTED) == CRASHING,
        internal_error=bag.get(INTERNAL_ERROR, ""),
        upgrade=operations.decode_upgrade(bag),
        has_unlisted_data=bool(bag.get(UNLISTED_DATA)),
        reached=frozenset(bag.get(REACHED, "").split()),
        round_trip_ms=int(bag.get(ROUND_TRIP) or "0"),
        zone=bag.get(ZONE, ""),
        quorum_answers=json.loads(bag.get(QUORUM_ANSWERS) or "{}"),
    )
