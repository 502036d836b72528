"""The state machine: applies commands to the replicated state, and notifies the local state.

A result depends only on the command and the replicated state. v3 commands return ``(revision, response
without header)``, and v2 commands an ``EventV2``. Errors are deterministic too, so they are returned.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from itertools import chain, groupby
from typing import Final
from zlib import crc32

from etcdwire.errors import (
    AUTH_NOT_ENABLED,
    AUTH_OLD_REVISION,
    CORRUPT,
    LEASE_NOT_FOUND,
    NO_SPACE,
    PERMISSION_DENIED,
    USER_EMPTY,
    RequestError,
)
from etcdwire.hot import decode_put, split_put
from etcdwire.messages import DeleteRangeRequest
from etcdwire.protobuf import decode
from etcdwire.usual_txn import read_usual_txn
from raftkv.auth.rights import Rights
from raftkv.auth.state import REQUESTS, AuthOp
from raftkv.auth.v2_state import Answer, V2AuthError, V2AuthOp
from raftkv.lease.lessor import Expired, Revoked
from raftkv.replica.codecs.commands import (
    CLIENT_KINDS,
    CommandKind,
    CommandV2,
    MethodV2,
    decode_alarm,
    decode_as_user,
    decode_checkpoint,
    decode_compact,
    decode_expire,
    decode_grant,
    decode_lease_expire,
    decode_logged_txn,
    decode_login,
    decode_revoke,
    decode_v2,
    decode_v2_checked,
    split_set,
)
from raftkv.replica.members.levels import CHAIN_OVER_ALL, FIRST_LEVEL, REFRESH_BY_SET
from raftkv.replica.state.local import LocalState
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import Phase, has_broken_off, refuse_command
from raftkv.replica.state.standby_commands import apply_standby
from raftkv.replica.state.unflushed import Unflushed
from raftkv.store.interfaces import NoRows
from raftkv.store.mvcc import Change, KeyValueStore, main_revision
from raftkv.store.txn import apply_delete, apply_put, apply_txn, has_puts, leases_of
from raftkv.store.v2.errors import RAFT_INTERNAL, V2Error
from raftkv.store.v2.tree import EventV2
from raftkv.values import Index, Term

_KEY_SPACE_KINDS: Final = frozenset(
    {
        CommandKind.PUT,
        CommandKind.DELETE_RANGE,
        CommandKind.TXN,
        CommandKind.COMPACT,
        CommandKind.LEASE_GRANT,
        CommandKind.LEASE_REVOKE,
    }
)
_PUT: Final = int(CommandKind.PUT)
_V2: Final = int(CommandKind.V2)
_TXN: Final = int(CommandKind.TXN)
_AS_USER: Final = int(CommandKind.AS_USER)
_V2_CHECKED: Final = int(CommandKind.V2_CHECKED)
_PRIMARY: Final = Phase.PRIMARY
"""Reading these from the enumeration takes as long as decoding a put does."""
_LEASE_USERS: Final = frozenset({CommandKind.PUT, CommandKind.TXN, CommandKind.LEASE_REVOKE})
_LEASE_KINDS: Final = frozenset(
    {
        CommandKind.LEASE_GRANT,
        CommandKind.LEASE_REVOKE,
        CommandKind.LEASE_EXPIRE,
        CommandKind.LEASE_CHECKPOINT,
    }
)
_V2_KINDS: Final = frozenset({CommandKind.V2, CommandKind.V2_AUTH})
_ACTIONS: Final = {
    MethodV2.SET: "sets",
    MethodV2.CREATE: "create",
    MethodV2.CREATE_UNIQUE: "create",
    MethodV2.UPDATE: "update",
    MethodV2.COMPARE_AND_SWAP: "compareAndSwap",
    MethodV2.DELETE: "delete",
    MethodV2.COMPARE_AND_DELETE: "compareAndDelete",
}
"""As ``/v2/stats/store`` names them."""
_SHRINKING: Final = frozenset({MethodV2.DELETE, MethodV2.COMPARE_AND_DELETE})


class Machine:
    """Implements ``StateMachine``. Code that only reads gets ``state`` or ``local`` instead."""

    def __init__(self, state: ReplicatedState) -> None:
        self.state = state
        self.local = LocalState(state)
        self.unflushed = Unflushed(state)
        self.lessor = state.lessor
        self.chain = 0
        self.chain_origin = 0
        self.level = FIRST_LEVEL
        self._index = Index(0)
        self._term = Term(0)
        self._is_answered = True
        state.kv.leases = state.lessor
        state.update_guards()

    def replace(self, other: Machine) -> None:
        """Continue from an installed snapshot. The caller makes the watchers catch up."""
        state, local, new = self.state, self.local, other.state
        local.history_v2.go_on(other.local.history_v2, state.tree.index)
        is_other_history = has_broken_off(state.standby, new.standby)
        if is_other_history:
            local.must_end_watches = True
        if is_other_history or new.auth.revision != state.auth.revision:
            local.tokens.clear()  # a user may be gone, or have a new password
        state.tree.dissolve()
        state.tree, state.auth, state.v2_auth = new.tree, new.auth, new.v2_auth
        state.alarms, state.lessor, state.standby = new.alarms, new.lessor, new.standby
        self.chain, self.chain_origin = other.chain, other.chain_origin
        self._use_store(new.kv, is_anew=False)
        state.update_guards()

    def _use_store(self, kv: KeyValueStore, *, is_anew: bool) -> None:
        """Replace the v3 store, and drop everything that refers to its revisions."""
        self.lessor = self.state.lessor
        kv.leases, kv.host = self.lessor, self.local.store_host
        kv.host.refusal = None
        self.state.kv = kv
        self.local.feed, self.local.scrub = None, (Index(0), 0)
        self.unflushed.rows, self.unflushed.is_anew = [], is_anew

    def apply(
        self,
        index: Index,
        term: Term,
        commands: Sequence[bytes],
        is_answered: bool,  # noqa: FBT001 - see StateMachine.apply
        /,
    ) -> Sequence[object]:
        """Apply one batch (see ``StateMachine.apply``)."""
        self._index, self._term, self._is_answered = index, term, is_answered
        self.local.store_host.refusal = None  # all members must take the same path
        apply = self._apply_guarded if self.state.is_guarded else self._apply_one
        return [apply(command) for command in commands]

    def _apply_guarded(self, command: bytes) -> object:
        """Apply one command while auth is on or an alarm.

        The proposer checked the caller's rights at an auth revision. That state is the same on
        every member, so the check still holds exactly while the revision is the same; otherwise
        nothing is done and the proposer checks again.
        """
        if self.state.standby.phase != _PRIMARY:
            refused = refuse_command(self.state.standby, command, self.state.tree.index)
            if refused is not None:
                return refused
        kind = command[0]
        v2_auth = self.state.v2_auth
        if kind == _V2_CHECKED:
            revision, command = decode_v2_checked(command)
            kind = command[0]
            if not v2_auth.enabled or revision != v2_auth.revision:
                return AUTH_OLD_REVISION
        elif v2_auth.enabled and _inner_kind(command) in _V2_KINDS:
            return AUTH_OLD_REVISION  # proposed before v2 asked for users
        elif kind == _AS_USER:
            name, revision, command = decode_as_user(command)
            kind = command[0]
            if self.state.auth.enabled:
                if revision != self.state.auth.revision:
                    return AUTH_OLD_REVISION
                if self.lessor.leases and kind in _LEASE_USERS:
                    rights = self.state.auth.rights_of(name)
                    if rights is None or not self._may_use_leases(rights, kind, command):
                        return PERMISSION_DENIED
        elif kind in CLIENT_KINDS and self.state.auth.enabled:
            return USER_EMPTY  # proposed before auth was on
        if self.state.alarms.active:
            refusal = self._find_alarm(kind, command)
            if refusal is not None:
                return refusal
        return self._apply_one(command)

    def _may_use_leases(self, rights: Rights, kind: int, command: bytes) -> bool:
        """Whether the caller may write every key of the leases that a command ties to or ends.

        Else it could end a lease, or keep it from ending, under keys that are not its own. This
        depends on the keys of this moment, so it is not checked before.
        """
        if rights.is_root or (kind == _PUT and split_put(command, 1) is not None):
            return True
        if kind == _PUT:
            lease_ids = {decode_put(command[1:]).lease}
        elif kind == _TXN and (usual := read_usual_txn(command[1:])) is not None:
            _guards, success, failure, _has_puts = usual
            lease_ids = {lease for _, _, _, lease in success + failure}
        elif kind == _TXN:
            lease_ids = leases_of(decode_logged_txn(command))
        else:
            lease_ids = {decode_revoke(command)}
        leases = self.lessor.leases
        return all(rights.may_write_each(leases[one].keys) for one in lease_ids if one in leases)

    def _find_alarm(self, kind: int, command: bytes) -> object:
        """Why an alarm forbids a command; None when it does not."""
        if self.state.alarms.is_corrupt and kind in _KEY_SPACE_KINDS:
            return CORRUPT
        if not self.state.alarms.is_full:
            return None
        if kind in (CommandKind.PUT, CommandKind.LEASE_GRANT):
            return NO_SPACE
        if kind == CommandKind.TXN and has_puts(decode_logged_txn(command)):
            return NO_SPACE
        if kind == CommandKind.V2 and decode_v2(command).method not in _SHRINKING:
            return V2Error(RAFT_INTERNAL, NO_SPACE.message, self.state.tree.index)
        return None

    def _apply_one(self, command: bytes) -> object:
        kind = command[0]
        try:
            if kind == _PUT:
                return self._apply_put(command)
            if kind == _V2:
                return self._apply_v2(command)
            if kind == _TXN:
                return self._apply_txn(command)
            if kind == CommandKind.DELETE_RANGE:
                self.state.kv.begin()
                body = apply_delete(self.state.kv, decode(DeleteRangeRequest, command[1:]))
                revision = self.state.kv.commit()
                self._publish(revision)
                return revision, body
            if kind in (CommandKind.COMPACT, CommandKind.MEMBER_COMPACT):
                self.state.kv.compact(decode_compact(command))
                return self.state.kv.revision, b""
            if kind == CommandKind.V2_EXPIRE:
                expired = self.state.tree.expire(decode_expire(command))
                for event in expired:
                    self.local.history_v2.notify(event)
                    self._chain_v2(event)
                    self.local.count_v2("expire", is_success=True)
                return expired
            if kind == CommandKind.AS_USER:  # auth was switched off meanwhile
                return self._apply_one(decode_as_user(command)[2])
            if kind == CommandKind.V2_CHECKED:
                return self._apply_one(decode_v2_checked(command)[1])
            if kind == CommandKind.V2_AUTH:
                return self._apply_v2_auth(command)
            if kind == CommandKind.AUTH:
                return self._apply_auth(AuthOp(command[1]), command[2:])
            if kind == CommandKind.AUTHENTICATE:
                return self._apply_login(command)
            if kind in (CommandKind.ALARM, CommandKind.MEMBER_ALARM):
                return self._apply_alarm(command)
            if kind == CommandKind.SCRUB:
                self.local.scrub = (self._index, self.state.kv.revision)
                return None
            if kind in _LEASE_KINDS:
                return self._apply_lease(kind, command)
            if kind == CommandKind.STANDBY:
                self._chain_other(command[:64], self.state.kv.revision)
                return apply_standby(self, self._index, command[1:])
        except (RequestError, V2Error, V2AuthError) as error:
            return error.with_traceback(None)  # a result outlives the frames that it came through
        raise ValueError(f"unknown command kind {kind}: a newer version wrote it")

    def _apply_put(self, command: bytes) -> tuple[int, bytes]:
        kv = self.state.kv
        usual = split_put(command, 1)
        if usual is None:
            kv.begin()
            try:
                body = apply_put(kv, decode_put(command[1:]))
            finally:
                revision = kv.commit()
            self._publish(revision)
            return revision, body
        key, key_field, value = usual  # faster than a call with a star
        change = kv.put_and_commit(key, key_field, value)
        self.chain = crc32(change.row, self.chain)
        self.unflushed.rows.append(change)
        if self.local.hub.watchers_count or self.local.feed is not None:
            self._announce((change,), kv.revision)
        return kv.revision, b""

    def _apply_txn(self, command: bytes) -> tuple[int, bytes]:
        is_answered = self._is_answered
        cached = self.local.decoded_txns.pop(command, None) if is_answered else None
        txn = cached or read_usual_txn(command[1:])
        txn = txn or decode_logged_txn(command, has_reads=is_answered)
        result = apply_txn(self.state.kv, txn, is_answered=is_answered)
        if self.state.kv.changes:
            self._publish(result[0])
        return result

    def _publish(self, revision: int) -> None:
        changes = self.state.kv.changes
        if changes:
            for change in self._visit(changes):
                self.chain = crc32(change.row, self.chain)
            self.unflushed.rows.extend(changes)
            self.state.kv.changes = []
            if not self.local.hub.watchers_count and self.local.feed is None:
                return
            if main_revision(changes[0].row_id) == revision:
                self._announce(changes, revision)
            else:  # one request, too large for one revision
                for part, found in groupby(self._visit(changes), _revision_of):
                    self._announce(list(found), part)

    def _visit(self, changes: Sequence[Change]) -> Iterable[Change]:
        """Iterate, and report progress if there are many."""
        if len(changes) == 1:
            return changes
        return chain.from_iterable(self.local.store_host.split(changes))

    def _announce(self, changes: Sequence[Change], revision: int) -> None:
        self.local.hub.notify(self._visit(changes), revision)
        if self.local.feed is not None and not self.local.feed.add(changes, revision):
            self.local.feed = None

    def _apply_v2(self, data: bytes) -> EventV2:
        usual = split_set(data)
        event = self.state.tree.replace(*usual) if usual is not None else None
        action = "sets"
        if event is None:
            command = decode_v2(data)
            action = _ACTIONS[command.method]
            try:
                event = self._change_tree(command)
            except V2Error:
                self.local.count_v2(action, is_success=False)
                raise
        self.local.count_v2(action, is_success=True)
        self.local.history_v2.notify(event)
        self._chain_v2(event)
        return event

    def _change_tree(self, c: CommandV2) -> EventV2:
        tree = self.state.tree
        method = c.method
        if method is MethodV2.SET:
            refresh = c.refresh and self.level >= REFRESH_BY_SET
            return tree.set(
                c.path, c.value, c.expires_ms, c.now_ms, is_dir=c.is_dir, refresh=refresh
            )
        if method is MethodV2.CREATE or method is MethodV2.CREATE_UNIQUE:
            return tree.create(
                c.path,
                c.value,
                c.expires_ms,
                c.now_ms,
                is_dir=c.is_dir,
                unique=method is MethodV2.CREATE_UNIQUE,
            )
        if method is MethodV2.UPDATE:
            return tree.update(c.path, c.value, c.expires_ms, c.now_ms, refresh=c.refresh)
        if method is MethodV2.COMPARE_AND_SWAP:
            return tree.compare_and_swap(
                c.path,
                c.previous_value,
                c.previous_index,
                c.value,
                c.expires_ms,
                c.now_ms,
                refresh=c.refresh,
            )
        if method is MethodV2.DELETE:
            return tree.delete(c.path, c.now_ms, is_dir=c.is_dir, recursive=c.recursive)
        return tree.compare_and_delete(c.path, c.previous_value, c.previous_index, c.now_ms)

    def _chain_v2(self, event: EventV2) -> None:
        node = event.node
        text = f"{event.store_index} {event.action} {node.key} {node.value}"
        self.chain = crc32(text.encode(errors="surrogatepass"), self.chain)

    def _chain_other(self, command: bytes, size: int) -> None:
        """Chain a command that writes no row of a key, and how much there is after it."""
        if self.level >= CHAIN_OVER_ALL:
            self.chain = crc32(size.to_bytes(8, "big"), crc32(command, self.chain))

    def _apply_auth(self, op: AuthOp, data: bytes) -> tuple[int, bytes]:
        request = decode(REQUESTS[op], data)
        self.state.auth.apply(op, request)
        self._chain_other(data, self.state.auth.revision)
        self.state.update_guards()
        if op is AuthOp.DISABLE:
            self.local.tokens.clear()
        elif op in (AuthOp.USER_DELETE, AuthOp.USER_CHANGE_PASSWORD):
            self.local.tokens.forget_user(request.name)  # type: ignore[attr-defined]
        return self.state.kv.revision, b""

    def _apply_v2_auth(self, data: bytes) -> Answer:
        answer = self.state.v2_auth.apply(V2AuthOp(data[1]), json.loads(data[2:]))
        self._chain_other(data, self.state.v2_auth.revision)
        self.state.update_guards()
        return answer

    def _apply_login(self, data: bytes) -> object:
        name, revision, prefix = decode_login(data)
        if not self.state.auth.enabled:
            return AUTH_NOT_ENABLED
        user = self.state.auth.users.get(name)
        if user is None or user.credential_revision != revision:
            return AUTH_OLD_REVISION
        token = f"{prefix}.{self._index}"
        self.local.tokens.assign(token, name)
        return token

    def _apply_alarm(self, data: bytes) -> tuple[int, bytes]:
        """(revision, whether there is an alarm to report, as one byte)."""
        is_raised, member, kind = decode_alarm(data)
        if is_raised:
            self.state.alarms.activate(member, kind)
            concerned = True
        else:
            concerned = self.state.alarms.deactivate(member, kind)
        self._chain_other(data, len(self.state.alarms.active))
        self.state.update_guards()
        return self.state.kv.revision, b"\1" if concerned else b""

    def _apply_lease(self, kind: int, data: bytes) -> tuple[int, bytes] | Revoked | Expired | None:
        """The result of an expiry is what it did, or None if it is void."""
        lessor = self.lessor
        result: tuple[int, bytes] | Revoked | Expired | None = (self.state.kv.revision, b"")
        if kind == CommandKind.LEASE_GRANT:
            lessor.grant(*decode_grant(data))
        elif kind == CommandKind.LEASE_REVOKE:
            lease = lessor.leases.get(decode_revoke(data))
            if lease is None:
                raise LEASE_NOT_FOUND.copy()
            keys = sorted(lease.keys)
            self._delete_keys(keys)
            lessor.remove(lease)
            result = Revoked(self.state.kv.revision, b"", keys)
        elif kind == CommandKind.LEASE_EXPIRE:
            term, lease_ids = decode_lease_expire(data)
            is_void = lessor.is_void(term, self._term)
            result = None if is_void else lessor.expire(lease_ids, self._delete_keys)
        else:
            term, left = decode_checkpoint(data)
            if not lessor.is_void(term, self._term):
                for lease_id, left_s in left:
                    lessor.checkpoint(lease_id, left_s)
        self._chain_other(data, len(lessor.leases))
        return result

    @property
    def known_ms(self) -> int:
        """A time that the clock of v2 TTLs has passed; 0 if no key will expire."""
        return self.local.history_v2.known_ms if self.state.tree.next_expiry_ms else 0

    def forget_keys(self) -> None:
        """Start an empty key space without leases, and end the watches of the old one."""
        self.local.must_end_watches = True
        self.local.detached_watchers += self.local.hub.take_all(self.state.kv.revision)
        for lease in list(self.lessor.leases.values()):
            self.lessor.remove(lease)
        self._use_store(KeyValueStore(NoRows()), is_anew=True)

    def replay(self, rows: Iterable[tuple[int, bytes]]) -> None:
        """Add a primary's rows of one revision, or of a part of one."""
        self.state.kv.replay(rows)
        self._publish(self.state.kv.revision)

    def _delete_keys(self, keys: list[bytes]) -> None:
        """Delete keys as one revision."""
        self.state.kv.begin()
        self.state.kv.delete_keys(keys)
        self._publish(self.state.kv.commit())


def _revision_of(change: Change) -> int:
    return main_revision(change.row_id)


def _inner_kind(command: bytes) -> int:
    kind = command[0]
    return decode_as_user(command)[2][0] if kind == CommandKind.AS_USER else kind
