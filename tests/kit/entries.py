"""Random entries of every kind, and the state that they lead to."""

from __future__ import annotations

import random
from collections.abc import Sequence

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire.changes.rows import encode_rows, rows_of
from etcdwire.hot import encode_field
from etcdwire.protobuf import encode
from raftkv.auth.state import AuthOp
from raftkv.auth.v2_state import V2AuthOp
from raftkv.replica.codecs.commands import (
    CommandKind,
    CommandV2,
    MethodV2,
    encode_alarm,
    encode_as_user,
    encode_auth,
    encode_checkpoint,
    encode_compact,
    encode_expire,
    encode_grant,
    encode_lease_expire,
    encode_revoke,
    encode_v2,
    encode_v2_auth,
    encode_v2_checked,
)
from raftkv.replica.state.machine import Machine
from raftkv.replica.state.standby import (
    FollowedLease,
    Phase,
    StandbyCommand,
    StandbyOp,
    encode_standby,
)
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.upkeep.hashes import KeyValueHash
from raftkv.values import Term

KEYS = [b"a", b"b", b"c/1", b"c/2", b"d" * 40]
PATHS = ["/x", "/x/y", "/x/z", "/w", "/_hidden", "/caf\udce9"]
NAMES = ["root", "alice", "bob"]

_STANDBY_SHARE = {
    Phase.PRIMARY: 0.01,
    Phase.COPYING: 0.3,
    Phase.FOLLOWING: 0.3,
    Phase.HANDING_OVER: 0.1,
    Phase.RETIRED: 0.1,
}
_STANDBY_STEPS = {
    Phase.PRIMARY: [StandbyOp.HAND_OVER, StandbyOp.RETIRE],
    Phase.COPYING: [*([StandbyOp.ROWS] * 5), StandbyOp.COMPLETE],
    Phase.FOLLOWING: [*([StandbyOp.ROWS] * 20), StandbyOp.PROMOTE, StandbyOp.BEGIN],
    Phase.HANDING_OVER: [StandbyOp.GO_ON, StandbyOp.RETIRE],
    Phase.RETIRED: [StandbyOp.PROMOTE, StandbyOp.BEGIN, StandbyOp.BEGIN],
}


class Entries:
    """Draws batches of commands, most of them possible."""

    def __init__(
        self, chance: random.Random, *, is_standby: bool = False, keys: Sequence[bytes] = KEYS
    ) -> None:
        """``is_standby``: the cluster also follows another one at times."""
        self._names = keys
        self._chance = chance
        self._is_standby = is_standby
        self._now_ms = 1_700_000_000_000

    def next(self, machine: Machine, term: Term) -> list[bytes]:
        return [self._command(machine, term) for _ in range(self._chance.choice([1, 1, 2, 5]))]

    def _command(self, machine: Machine, term: Term) -> bytes:
        chance = self._chance
        if self._is_standby and chance.random() < _STANDBY_SHARE[machine.state.standby.phase]:
            return self._follow(machine)
        draw = chance.random()
        if draw < 0.45:
            command = self._keys(machine)
            if machine.state.auth.enabled and chance.random() < 0.8:
                revision = machine.state.auth.revision - chance.choice([0, 0, 0, 1])
                command = encode_as_user(chance.choice(NAMES), revision, command)
            return command
        if draw < 0.65:
            command = self._tree()
            if machine.state.v2_auth.enabled and chance.random() < 0.8:
                command = encode_v2_checked(machine.state.v2_auth.revision, command)
            return command
        if draw < 0.80:
            return self._lease(term)
        if draw < 0.97:
            return self._users()
        return encode_alarm(
            CommandKind.MEMBER_ALARM,
            1,
            chance.choice([m.AlarmType.NOSPACE, m.AlarmType.CORRUPT]),
            is_raised=chance.random() < 0.2,
        )

    def _follow(self, machine: Machine) -> bytes:
        """A step that may come next, or another one."""
        chance, state, kv = self._chance, machine.state.standby, machine.state.kv
        op = chance.choice(_STANDBY_STEPS[Phase(state.phase)])
        command = StandbyCommand(op, state.number, is_forced=chance.random() < 0.8)
        if op in (StandbyOp.ROWS, StandbyOp.COMPLETE):
            is_copy = state.phase == Phase.COPYING
            command.after = state.loaded_count if is_copy else kv.revision
            events = [
                m.Event(
                    chance.random() < 0.2,
                    m.KeyValue(
                        chance.choice(self._names),
                        kv.revision + number // 2,
                        kv.revision + number // 2,
                        1,
                        b"v",
                        chance.choice([0, 3]),
                    ),
                )
                for number in range(2, chance.randrange(2, 9))
            ]
            command.rows = encode_rows(rows_of(events))
            command.compact_revision = max(kv.revision - chance.randrange(30), 0)
            command.leases = [FollowedLease(chance.randrange(1, 5), chance.randrange(1, 99))]
            command.ended = [chance.randrange(1, 5)]
        return encode_standby(command)

    def _keys(self, machine: Machine) -> bytes:
        chance = self._chance
        key, value = chance.choice(self._names), chance.randbytes(chance.choice([0, 3, 100]))
        draw = chance.random()
        if draw < 0.45:
            put = m.PutRequest(key, value, lease=chance.choice([0, 0, 1, 2, 9, -3]))
            return bytes((CommandKind.PUT,)) + encode(put)
        if draw < 0.5:
            return self._replace(key, value)
        if draw < 0.7:
            return bytes((CommandKind.DELETE_RANGE,)) + encode(
                m.DeleteRangeRequest(key, chance.choice([b"", b"\0", b"d"]))
            )
        if draw < 0.95:
            compare = self._guard(machine, key)
            request = m.TxnRequest(
                [compare],
                [
                    m.RequestOp(request_put=m.PutRequest(key, value)),
                    m.RequestOp(request_range=m.RangeRequest(b"a", b"z")),
                    m.RequestOp(request_range=m.RangeRequest(key)),
                ],
                [m.RequestOp(request_delete_range=m.DeleteRangeRequest(key))],
            )
            return bytes((CommandKind.TXN,)) + encode(request) + self._twofold()
        return encode_compact(max(machine.state.kv.revision - chance.randrange(30), 0))

    def _replace(self, key: bytes, value: bytes) -> bytes:
        """Delete all keys from one on and put some of them: a key changes twice in one revision.

        Or keep the value or the lease that a key has.
        """
        chance = self._chance
        if chance.random() < 0.5:
            put = m.PutRequest(key, ignore_value=True, lease=chance.choice([0, 1, 2]))
            if chance.random() < 0.5:
                put = m.PutRequest(key, value, ignore_lease=True)
            return bytes((CommandKind.PUT,)) + encode(put)
        puts = [m.PutRequest(key, value, lease=chance.choice([0, 1, -3]))]
        puts += [m.PutRequest(other) for other in chance.sample(self._names, 2) if other != key]
        operations = [m.RequestOp(request_put=put) for put in puts]
        delete = m.DeleteRangeRequest(chance.choice(self._names), b"\0")
        operations.insert(chance.choice([0, 0, 1]), m.RequestOp(request_delete_range=delete))
        return bytes((CommandKind.TXN,)) + encode(m.TxnRequest(success=operations))

    def _twofold(self) -> bytes:
        """Now and then one more operation: it says two things, of which the last counts."""
        if self._chance.random() < 0.8:
            return b""
        operations = [
            encode(m.RequestOp(request_range=m.RangeRequest(b"a"))),
            encode(m.RequestOp(request_put=m.PutRequest(b"both", b"v"))),
        ]
        self._chance.shuffle(operations)
        return encode_field(b"\x12", b"".join(operations))

    def _guard(self, machine: Machine, key: bytes) -> m.Compare:
        chance = self._chance
        result = chance.choice(list(m.CompareResult))
        revision = machine.state.kv.revision - chance.randrange(5)
        return chance.choice(
            [
                m.Compare(result, m.CompareTarget.VERSION, key, version=chance.randrange(4)),
                m.Compare(result, m.CompareTarget.MOD, key, mod_revision=revision),
                m.Compare(result, m.CompareTarget.CREATE, key, create_revision=revision),
                m.Compare(result, m.CompareTarget.MOD, b"a", mod_revision=revision, range_end=key),
                m.Compare(result, m.CompareTarget.LEASE, key, lease=0),
                m.Compare(result, m.CompareTarget.VALUE, key, value=b"v"),
            ]
        )

    def _tree(self) -> bytes:
        chance = self._chance
        self._now_ms += chance.randrange(2000)
        if chance.random() < 0.15:
            return encode_expire(self._now_ms)
        return encode_v2(
            CommandV2(
                chance.choice(list(MethodV2)),
                chance.choice(PATHS),
                chance.choice(["", "v", "näme"]),
                chance.choice(["", "v"]),
                chance.choice([0, 0, 5]),
                chance.choice([0, 0, self._now_ms + 3000]),
                self._now_ms,
                is_dir=chance.random() < 0.2,
                recursive=chance.random() < 0.3,
                refresh=chance.random() < 0.1,
            )
        )

    def _lease(self, term: Term) -> bytes:
        chance = self._chance
        lease_id = chance.choice([1, 2, -3])
        said_in = int(term) - chance.choice([0, 0, 1])
        return chance.choice(
            [
                encode_grant(lease_id, chance.randrange(1, 100)),
                encode_revoke(lease_id),
                encode_lease_expire(said_in, [lease_id, -3]),
                encode_checkpoint(said_in, [(lease_id, 5)]),
            ]
        )

    def _users(self) -> bytes:
        chance = self._chance
        name = chance.choice(NAMES)
        if chance.random() < 0.2:
            user = {"user": name, "password": "x", "roles": ["root"]}
            op = chance.choice([V2AuthOp.PUT_USER, V2AuthOp.ENABLE, V2AuthOp.DISABLE])
            body = str(user).replace("'", '"').encode() if op is V2AuthOp.PUT_USER else b"{}"
            return encode_v2_auth(op, body)
        permission = ma.Permission(ma.PermissionType.READWRITE, b"a", b"d")
        requests = {
            AuthOp.USER_ADD: ma.AuthUserAddRequest(name, ""),
            AuthOp.USER_DELETE: ma.AuthUserNameRequest(name),
            AuthOp.ROLE_ADD: ma.AuthRoleAddRequest(name),
            AuthOp.USER_GRANT_ROLE: ma.AuthUserGrantRoleRequest(name, name),
            AuthOp.USER_REVOKE_ROLE: ma.AuthUserRevokeRoleRequest(name, "bob"),
            AuthOp.ROLE_GRANT_PERMISSION: ma.AuthRoleGrantPermissionRequest(name, permission),
            AuthOp.ENABLE: ma.Nothing(),
            AuthOp.DISABLE: ma.Nothing(),
        }
        op = chance.choice(list(requests))
        return encode_auth(op, encode(requests[op]))


def hash_of(kv: KeyValueStore) -> int:
    """The hash of all keys and revisions."""
    work = KeyValueHash(kv, 0)
    while not work.step():
        pass
    return work.value


def state_of(machine: Machine) -> dict[str, object]:
    """All that members have in common."""
    tree, v2 = machine.state.tree, machine.state.v2_auth
    return {
        "hash": hash_of(machine.state.kv),
        "keys": machine.state.kv.index.live_count,
        "chain": machine.chain,
        "revision": machine.state.kv.revision,
        "compact revision": machine.state.kv.compact_revision,
        "v2 index": tree.index,
        "v2": repr(tree.get("/", recursive=True, is_sorted=True, now_ms=0)),
        "standby": machine.state.standby,
        "users": sorted(machine.state.auth.rows()),
        "v2 users": (v2.enabled, v2.revision, v2.users, v2.roles),
        "alarms": sorted(machine.state.alarms.active),
        "leases": sorted(
            (one.lease_id, one.granted_s, one.remaining_s, one.is_ending, sorted(one.keys))
            for one in machine.state.lessor.leases.values()
        ),
    }


def whole_state_of(machine: Machine) -> dict[str, object]:
    """Also the v2 events that clients may still ask for, which only real flushing keeps."""
    events = [
        event._replace(deleted_paths=tuple(sorted(event.deleted_paths)))
        for event in machine.local.history_v2._events
    ]
    return {**state_of(machine), "v2 events": events}
