"""What etcd 3.4 keeps in which bucket, and how our rows become that.

| bucket | key | value |
| --- | --- | --- |
| ``key`` | main u64 ``_`` sub u64, ``t`` behind a deletion | mvccpb.KeyValue |
| ``meta`` | ``consistent_index`` | Raft index u64 |
| | ``scheduledCompactRev``, ``finishedCompactRev`` | main u64 ``_`` sub u64 |
| ``members`` | member id in hex | JSON; ours has the field ``raftkv`` too |
| ``members_removed`` | member id in hex | ``removed`` |
| ``cluster`` | ``clusterVersion`` | text |
| ``lease`` | lease id i64 | leasepb.Lease |
| ``auth`` | ``authEnabled`` | one byte |
| | ``authRevision`` | u64 |
| ``authUsers``, ``authRoles`` | name | authpb.User, authpb.Role |
| ``raftkv`` | ``format``, ``lease_format``, ``v2_index``, ``revision`` | u64; ours |
| ``raftkv_v2`` | node id u64 | one node of the v2 tree; ours |
| ``raftkv_v2_auth`` | as in the backend | v2's own users and roles; ours |

All numbers are big-endian. etcd's deletions hold the key alone; ours also the revision.

An etcd that was restored from our snapshot never reads our buckets, but has them in all its own
snapshots. Their v2 is then that of a former cluster, and is not restored.

``etcdutl snapshot restore --bump-revision`` writes an empty row at the revision that it raises the
store to. etcd takes it for one of the empty key, which no request can name, and so do we: ``HashKV``
covers it.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Iterable, Iterator
from typing import Any, Final

from etcdwire import messages_auth as m
from etcdwire.changes.rows import Row, key_of
from etcdwire.data_classes import changeable
from etcdwire.hot import encode_field, encode_key_value, encode_tombstone
from etcdwire.protobuf import DecodeError, Message, decode, encode, of
from raftkv.auth.state import AuthState
from raftkv.bbolt.reader import Database
from raftkv.lease.lessor import TTL_MAX_S, Lessor
from raftkv.store.mvcc import REVISION_END, SUB_BITS
from raftkv.values import Membership

KEY: Final = b"key"
META: Final = b"meta"
MEMBERS: Final = b"members"
MEMBERS_REMOVED: Final = b"members_removed"
CLUSTER: Final = b"cluster"
OWN: Final = b"raftkv"
OWN_V2: Final = b"raftkv_v2"
OWN_V2_AUTH: Final = b"raftkv_v2_auth"

LEASE: Final = b"lease"
AUTH: Final = b"auth"
AUTH_USERS: Final = b"authUsers"
AUTH_ROLES: Final = b"authRoles"
AUTH_ENABLED: Final = b"authEnabled"
AUTH_REVISION: Final = b"authRevision"

CONSISTENT_INDEX: Final = b"consistent_index"
SCHEDULED_COMPACTION: Final = b"scheduledCompactRev"
FINISHED_COMPACTION: Final = b"finishedCompactRev"
CLUSTER_VERSION: Final = b"clusterVersion"
OWN_FORMAT: Final = b"format"
OWN_FORMAT_VERSION: Final = 1
OWN_LEASE_FORMAT: Final = b"lease_format"
LEASE_FORMAT_VERSION: Final = 2
"""Absent in 1, which has the remaining time in etcd's field. It has its own number, as former releases
refuse a higher ``format``: these can read 2, and give each lease its whole time."""
OWN_REVISION: Final = b"revision"
OWN_V2_INDEX: Final = b"v2_index"

_REVISION: Final = struct.Struct(">QcQ")
_U64: Final = struct.Struct(">Q")
_TOMBSTONE: Final = b"t"
_ENDING_S: Final = 1
"""Left to a lease that has expired and lost some of its keys; etcd is to end it, too."""
_OWN_MEMBER: Final = b',"raftkv":true}'
"""The end of our rows of ``members``: a field that etcd skips, and omits when it writes the row."""
_SUB_MASK: Final = (1 << SUB_BITS) - 1
REVISION_BYTES: Final = _REVISION.size


@changeable
class LeaseRow(Message):
    """``leasepb.Lease``: a remaining time of 0 means all of it.

    An etcd without checkpoints, which is the default, never clears ``RemainingTTL``. Each renewal then
    gives only that time, and promises all. So we note ours in a field that etcd skips.
    """

    ID: int = of(1, "int64")
    TTL: int = of(2, "int64")
    RemainingTTL: int = of(3, "int64")
    noted_s: int = of(100, "int64")
    """Ours: the remaining time."""


class ForeignRowError(ValueError):
    """A row that no etcd writes, or that we cannot hold; says which."""


def is_of_etcd(database: Database) -> bool:
    """Whether an etcd has run on it, or may have.

    A commit alone does not tell: ``etcdutl hashkv`` makes one in the file that it reads. But an etcd
    writes its row of ``members`` at each start. Rows of former releases look like that, too.
    """
    if not database.has_commits:
        return False
    return {row.endswith(_OWN_MEMBER) for _, row in database.rows(MEMBERS)} != {True}


def encode_revision(main: int, sub: int = 0) -> bytes:
    """A revision as a key."""
    return _REVISION.pack(main, b"_", sub)


def main_of(revision: bytes) -> int:
    """The revision in a key of ``encode_revision``, or in a number; 0 where there is none."""
    return int.from_bytes(revision[:8], "big")


def export_rows(rows: Iterable[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    """Our rows (row id u64, KeyValue) as those of etcd's bucket ``key``."""
    pack, number, shift = _REVISION.pack, int.from_bytes, SUB_BITS + 1
    for raw, row in rows:
        row_id = number(raw, "big")
        key = pack(row_id >> shift, b"_", row_id >> 1 & _SUB_MASK)
        if row_id & 1:
            yield key + _TOMBSTONE, _key_alone(row)
        else:
            yield key, row if row[1] else b""  # ``is_of_no_key``, without its call


def _key_alone(row: bytes) -> bytes:
    """The first field of a KeyValue, which is its key, and nothing else."""
    return encode_field(b"\x0a", key_of(row))


def import_row(key: bytes, value: bytes) -> tuple[bytes, bytes]:
    """``read_row``, with the number as the backend's key."""
    number, row = read_row(key, value)
    return number.to_bytes(8, "big"), row


def read_row(key: bytes, value: bytes) -> Row:
    """One row of etcd's bucket ``key`` as ours.

    Raises:
        ForeignRowError: no revision, or more changes in one revision than we can number.
    """
    is_deletion = len(key) != REVISION_BYTES
    if is_deletion and key[REVISION_BYTES:] != _TOMBSTONE:
        raise ForeignRowError(f"{key.hex()} is no revision")
    main, separator, sub = _REVISION.unpack_from(key)
    if separator != b"_" or not 0 < main < REVISION_END:
        raise ForeignRowError(f"{key.hex()} is no revision")
    if sub > _SUB_MASK:
        raise ForeignRowError(f"revision {main} has more than {_SUB_MASK + 1} changes")
    if not value and not is_deletion:
        value = encode_key_value(b"", main, main, 1, b"", 0)
    elif len(value) < 3 or value[0] != 0x0A:
        raise ForeignRowError(f"the row of revision {main}.{sub} is no key with a value")
    row_id = (main << SUB_BITS | sub) << 1 | is_deletion
    if is_deletion:
        value = encode_tombstone(key_of(value), main)
    return row_id, value


def export_members(membership: Membership) -> tuple[list[tuple[bytes, bytes]], ...]:
    """(rows of ``members``, rows of ``members_removed``)."""
    rows = []
    for member_id, member in membership.members.items():
        data: dict[str, Any] = {"id": member_id, "peerURLs": list(member.peer_urls)}
        if member.is_learner:
            data["isLearner"] = True
        if member.name:
            data["name"] = member.name
        if member.client_urls:
            data["clientURLs"] = list(member.client_urls)
        row = json.dumps(data, separators=(",", ":")).encode()
        rows.append((b"%x" % member_id, row.removesuffix(b"}") + _OWN_MEMBER))
    removed = [(b"%x" % member_id, b"removed") for member_id in membership.removed]
    return sorted(rows), sorted(removed)


def export_auth(state: AuthState) -> dict[bytes, list[tuple[bytes, bytes]]]:
    """The buckets of users and roles. What is ours in a user's row stays here."""
    users = [
        (user.name, encode(m.User(user.name, user.password, user.roles, user.options)))
        for user in state.users.values()
    ]
    flags = [(AUTH_ENABLED, bytes([state.enabled])), (AUTH_REVISION, _U64.pack(state.revision))]
    return {
        AUTH: flags,
        AUTH_ROLES: sorted((role.name, encode(role)) for role in state.roles.values()),
        AUTH_USERS: sorted(users),
    }


def export_leases(lessor: Lessor) -> list[tuple[bytes, bytes]]:
    """The rows of ``lease``; one that is ending becomes one with a second to live."""
    rows = []
    for lease_id, lease in lessor.leases.items():
        row = LeaseRow(lease_id, lease.granted_s)
        if lease.is_ending:
            row.RemainingTTL = _ENDING_S
        elif lease.remaining_s != lease.granted_s:
            row.noted_s = lease.remaining_s
        rows.append((lease_id.to_bytes(8, "big", signed=True), encode(row)))
    return sorted(rows)


def read_leases(database: Database) -> Iterator[tuple[bytes, bytes]]:
    """The rows of ``lease``, as ``export_leases`` writes them.

    An etcd carries our note along while it renews the lease, so there it is stale.

    Raises:
        ForeignRowError: a row that is no lease, or one of a newer format.
    """
    stored = dict(database.rows(OWN)).get(OWN_LEASE_FORMAT)
    version = 1 if stored is None else decode_number(stored, "the format of the leases")
    if version > LEASE_FORMAT_VERSION:
        raise ForeignRowError(f"written by a newer version (format {version} of the leases)")
    is_stale = is_of_etcd(database)
    for key, value in database.rows(LEASE):
        row = _decode_lease(value)
        if is_stale:
            row.noted_s = 0
        elif version == 1 and row.RemainingTTL > _ENDING_S:
            row.noted_s, row.RemainingTTL = row.RemainingTTL, 0
        yield key, encode(row)


def name_lease_format() -> tuple[bytes, bytes]:
    """The row of ``raftkv`` that goes with the rows of ``export_leases`` and ``read_leases``."""
    return OWN_LEASE_FORMAT, _U64.pack(LEASE_FORMAT_VERSION)


def _decode_lease(value: bytes) -> LeaseRow:
    try:
        return decode(LeaseRow, value)
    except DecodeError as error:
        raise ForeignRowError(f"a lease cannot be read: {error}") from None


def import_leases(values: Iterable[bytes]) -> Lessor:
    """Leases from the values of their bucket.

    Raises:
        ForeignRowError: a row that is no lease.
    """
    lessor = Lessor()
    for value in values:
        row = _decode_lease(value)
        if not row.ID or not 0 < row.TTL <= TTL_MAX_S or row.ID in lessor.leases:
            raise ForeignRowError(f"{row.ID} with a time of {row.TTL} s is no lease")
        lessor.grant(row.ID, row.TTL)
        if (remaining_s := row.noted_s or row.RemainingTTL) > 0:
            lessor.checkpoint(row.ID, remaining_s)
    return lessor


def read_auth(database: Database) -> AuthState:
    """Users and roles of a snapshot.

    Raises:
        ForeignRowError: a row that is no user or no role.
    """
    return import_auth(
        dict(database.rows(AUTH)),
        (row for _, row in database.rows(AUTH_USERS)),
        (row for _, row in read_roles(database)),
    )


def read_roles(database: Database) -> Iterator[tuple[bytes, bytes]]:
    """The rows of ``authRoles``; those of an etcd lose their permissions without a first key.

    Such a permission grants nothing in etcd. Here it grants its range, as former versions took it so.

    Raises:
        ForeignRowError: a row that is no role.
    """
    is_ours = not is_of_etcd(database)
    for name, row in database.rows(AUTH_ROLES):
        try:
            role = decode(m.Role, row)
        except DecodeError as error:
            raise ForeignRowError(f"a user or role cannot be read: {error}") from None
        kept = [one for one in role.keyPermission if one.key or is_ours]
        yield name, row if kept == role.keyPermission else encode(m.Role(role.name, kept))


def import_auth(
    flags: dict[bytes, bytes], users: Iterable[bytes], roles: Iterable[bytes]
) -> AuthState:
    """Users and roles from the values of their buckets.

    When a password was last changed stands in none of them. So it counts as the last change of all: a
    signed token of before may be of a former password.

    Raises:
        ForeignRowError: a row that is no user or no role.
    """
    state = AuthState()
    try:
        for row in users:
            user = decode(m.User, row)
            state.users[user.name.decode()] = user
        for row in roles:
            role = decode(m.Role, row)
            state.roles[role.name.decode()] = role
    except (DecodeError, UnicodeDecodeError) as error:
        raise ForeignRowError(f"a user or role cannot be read: {error}") from None
    state.enabled = flags.get(AUTH_ENABLED) == b"\x01"
    if AUTH_REVISION in flags:
        state.revision = decode_number(flags[AUTH_REVISION], "the auth revision")
    for user in state.users.values():
        user.credential_revision = state.revision
    return state


def decode_number(raw: bytes, what: str) -> int:
    """Eight bytes, big-endian.

    Raises:
        ForeignRowError: not eight bytes.
    """
    if len(raw) != 8:
        raise ForeignRowError(f"{what} has {len(raw)} bytes, not 8")
    return int.from_bytes(raw, "big")
