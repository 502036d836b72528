"""The replicated state machine: v3 store, v2 tree, users, and those who watch.

``apply`` looks at the command and the state, at nothing else. Results: v3 commands give
``(revision, response without header)``, v2 commands an ``EventV2``; an error is a value here
(``RequestError``, ``V2Error``), because it is the deterministic outcome of an entry.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Final
from zlib import crc32

from etcdwire.data_classes import changeable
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
from etcdwire.messages import DeleteRangeRequest, TxnRequest
from etcdwire.protobuf import decode
from etcdwire.usual_txn import UsualTxn, read_usual_txn
from raftkv.auth.rights import Rights
from raftkv.auth.state import REQUESTS, AuthOp, AuthState
from raftkv.auth.tokens import SimpleTokens
from raftkv.auth.v2_state import Answer, V2Auth, V2AuthError, V2AuthOp
from raftkv.backend.schema import Table
from raftkv.lease.lessor import Expired, Lessor, Revoked
from raftkv.replica import limits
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
from raftkv.replica.state.standby import (
    COPY_INCOMPLETE,
    Phase,
    StandbyState,
    apply_standby,
    has_broken_off,
    refuse_command,
)
from raftkv.store.interfaces import NoRows
from raftkv.store.mvcc import Change, KeyValueStore, main_revision
from raftkv.store.txn import apply_delete, apply_put, apply_txn, has_puts, leases_of
from raftkv.store.upkeep.alarms import Alarms
from raftkv.store.v2.errors import RAFT_INTERNAL, V2Error
from raftkv.store.v2.tree import EventV2, TreeV2
from raftkv.values import Index, Term
from raftkv.watch.feed import Feed
from raftkv.watch.history_v2 import HistoryV2
from raftkv.watch.hub import Watcher, WatchHub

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
_NO_SCRUB: Final = (Index(0), 0)


@changeable
class Unflushed:
    """The changes that ``server.disks.writing.flushing.Flushing.flush`` has yet to write to the backend."""

    rows: list[Change]
    v2: dict[int, bytes | None]
    others: list[tuple[Table, bytes, bytes | None]]
    is_anew: bool = False
    """Whether all rows of keys that were flushed before go."""


class Machine:
    """One member's replicated state."""

    def __init__(
        self,
        kv: KeyValueStore,
        tree: TreeV2,
        auth: AuthState | None = None,
        alarms: Alarms | None = None,
        lessor: Lessor | None = None,
        v2_auth: V2Auth | None = None,
        standby: StandbyState | None = None,
    ) -> None:
        self.kv = kv
        self.tree = tree
        self.auth = auth or AuthState()
        self.v2_auth = v2_auth or V2Auth()
        self.alarms = alarms or Alarms()
        self.lessor = lessor or Lessor()
        kv.leases = self.lessor
        self.is_guarded = False
        """Whether commands have to be looked at: auth is on, an alarm, or it is a standby."""
        self.standby = standby or StandbyState()
        self.is_emptied = False
        """Whether the keys of before were forgotten since the last flush."""
        self.stranded: list[Watcher] | None = None
        """Not None when all watches have to end: the owner ends them, and those of before."""
        self.tokens = SimpleTokens()
        self.hub = WatchHub(self._row)
        self.feed: Feed | None = None
        """For who takes all changes; None while nobody does."""
        self.history_v2 = HistoryV2(tree.index)
        self._rows: list[Change] = []
        """Until ``server.disks.writing.flushing.Flushing.flush`` takes them with ``take_unflushed``."""
        self.chain = 0
        self.chain_origin = 0
        self.level = FIRST_LEVEL
        """See ``StateMachine``."""
        self.counts_v2: dict[tuple[str, bool], int] = {}
        """How often this member carried out a v2 action, by action and success."""
        self.scrub = _NO_SCRUB
        """Index and revision of the last wish to read all rows again. It ends with these rows: the
        owner may look many entries later, when another history has the same revision.
        """
        self._index = Index(0)
        self._term = Term(0)
        self._is_answered = True
        self._expected: dict[bytes, TxnRequest | UsualTxn] = {}
        """See ``expect``."""
        self.note_standby()

    def _note_guards(self) -> None:
        self.lessor.is_held = self.alarms.is_stopped
        self.is_guarded = (
            self.auth.enabled
            or bool(self.alarms.active)
            or self.v2_auth.enabled
            or self.standby.phase != Phase.PRIMARY
            or self.kv.refusal is not None
        )

    def note_standby(self) -> None:
        """Follow ``standby``: what may be read, and whether leases expire."""
        phase = self.standby.phase
        self.kv.refusal = COPY_INCOMPLETE if phase == Phase.COPYING else None
        self.lessor.is_frozen = phase != Phase.PRIMARY
        self._note_guards()

    def await_copy(self) -> None:
        """Answer no reads for now: the keys of another cluster are to come.

        Only this member knows, so whatever is applied ends it: all have to find the same.
        """
        self.kv.refusal = COPY_INCOMPLETE
        self._note_guards()

    def _row(self, row_id: int) -> bytes:
        return self.kv.rows.get(row_id)

    def replace(self, other: Machine) -> None:
        """Go on from an installed snapshot; watchers stay and are caught up by their owner.

        Unless the entries that it spares this member include a copy of another cluster.
        """
        self.history_v2.go_on(other.history_v2, self.tree.index)
        self.kv, self.feed, self.scrub = other.kv, None, _NO_SCRUB
        self.tree.dissolve()
        self.tree = other.tree
        # Its hub refers back to it, and that cycle would keep it alive: see ADR 17.
        other.hub = WatchHub(other.kv.rows.get)
        is_other_history = has_broken_off(self.standby, other.standby)
        if is_other_history:
            self.stranded = self.stranded or []
        if is_other_history or other.auth.revision != self.auth.revision:
            self.tokens.clear()  # some are perhaps of who has another password by now, or is gone
        self.auth = other.auth
        self.v2_auth = other.v2_auth
        self.alarms = other.alarms
        self.lessor = other.lessor
        self.chain = other.chain
        self.chain_origin = other.chain_origin
        self.standby = other.standby
        self.is_emptied = False
        self.note_standby()
        self._rows = []

    def expect(self, command: bytes, request: TxnRequest | UsualTxn) -> None:
        """Keep a transaction of this member's client: it was decoded to be checked, and is needed
        again when it is committed. It is not to be changed.
        """
        if len(self._expected) >= limits.EXPECTED_MAX:
            self._expected.clear()  # of some nothing was heard again
        self._expected[command] = request

    def take_unflushed(self, *, with_v2: bool = True) -> Unflushed:
        """Hand over everything since the last call; without v2's nodes these stay for the next one."""
        others = [(Table.AUTH, key, row) for key, row in self.auth.writes.items()]
        others += [(Table.AUTH, key, row) for key, row in self.v2_auth.writes.items()]
        others += [(Table.ALARMS, key, row) for key, row in self.alarms.writes.items()]
        others += [
            (Table.LEASES, lease_id.to_bytes(8, "big", signed=True), row)
            for lease_id, row in self.lessor.writes.items()
        ]
        taken = Unflushed(self._rows, {}, others, self.is_emptied)
        if with_v2:
            taken.v2, self.tree.writes = self.tree.writes, {}
        self._rows = []
        self.is_emptied = False
        self.auth.writes = {}
        self.v2_auth.writes = {}
        self.alarms.writes = {}
        self.lessor.writes = {}
        return taken

    def count_unflushed(self, *, deletions: bool) -> int:
        """Rows of v3 that a flush would write, of one kind."""
        return sum(bool(change.row_id & 1) == deletions for change in self._rows)

    @property
    def unflushed_revisions(self) -> int:
        """How many rows of revisions a flush would write."""
        return len(self._rows)

    @property
    def unflushed_count(self) -> int:
        """How many rows of keys, of both kinds, a flush would write."""
        return len(self._rows) + len(self.tree.writes)

    @property
    def has_unflushed(self) -> bool:
        """Whether a flush would write rows."""
        return bool(self.tree.writes) or self._has_others_unflushed

    @property
    def has_only_v2_unflushed(self) -> bool:
        """Whether it would write nodes of v2 and nothing else."""
        return bool(self.tree.writes) and not self._has_others_unflushed

    @property
    def _has_others_unflushed(self) -> bool:
        return bool(
            self._rows
            or self.auth.writes
            or self.v2_auth.writes
            or self.alarms.writes
            or self.lessor.writes
        )

    def apply(
        self,
        index: Index,
        term: Term,
        commands: Sequence[bytes],
        local: bool,  # noqa: FBT001 - see StateMachine.apply
        /,
    ) -> Sequence[object]:
        """Apply one batch (see ``StateMachine.apply``)."""
        self._index = index
        self._is_answered = local
        self._term = term
        if self.kv.refusal is not None:
            self.note_standby()  # see ``await_copy``: first, as all have to choose the same way
        apply = self._apply_guarded if self.is_guarded else self._apply_one
        return [apply(command) for command in commands]

    def _apply_guarded(self, command: bytes) -> object:
        """Apply one command while auth is on or an alarm.

        The proposer checked the caller's rights at an auth revision. That state is the same on
        every member, so the check still holds exactly while the revision is the same; otherwise
        nothing is done and the proposer checks again.
        """
        if self.standby.phase != _PRIMARY:
            refused = refuse_command(self.standby, command, self.tree.index)
            if refused is not None:
                return refused
        kind = command[0]
        v2_auth = self.v2_auth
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
            if self.auth.enabled:
                if revision != self.auth.revision:
                    return AUTH_OLD_REVISION
                if self.lessor.leases and kind in _LEASE_USERS:
                    rights = self.auth.rights_of(name)
                    if rights is None or not self._may_use_leases(rights, kind, command):
                        return PERMISSION_DENIED
        elif kind in CLIENT_KINDS and self.auth.enabled:
            return USER_EMPTY  # proposed before auth was on
        if self.alarms.active:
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
            lease_ids = {lease for _, _, _, lease in usual[1] + usual[2]}
        elif kind == _TXN:
            lease_ids = leases_of(decode_logged_txn(command))
        else:
            lease_ids = {decode_revoke(command)}
        leases = self.lessor.leases
        return all(rights.may_write_each(leases[one].keys) for one in lease_ids if one in leases)

    def _find_alarm(self, kind: int, command: bytes) -> object:
        """Why an alarm forbids a command; None when it does not."""
        if self.alarms.is_corrupt and kind in _KEY_SPACE_KINDS:
            return CORRUPT
        if not self.alarms.is_full:
            return None
        if kind in (CommandKind.PUT, CommandKind.LEASE_GRANT):
            return NO_SPACE
        if kind == CommandKind.TXN and has_puts(decode_logged_txn(command)):
            return NO_SPACE
        if kind == CommandKind.V2 and decode_v2(command).method not in _SHRINKING:
            return V2Error(RAFT_INTERNAL, NO_SPACE.message, self.tree.index)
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
                self.kv.begin()
                body = apply_delete(self.kv, decode(DeleteRangeRequest, command[1:]))
                revision = self.kv.commit()
                self._publish(revision)
                return revision, body
            if kind in (CommandKind.COMPACT, CommandKind.MEMBER_COMPACT):
                self.kv.compact(decode_compact(command))
                return self.kv.revision, b""
            if kind == CommandKind.V2_EXPIRE:
                expired = self.tree.expire(decode_expire(command))
                for event in expired:
                    self.history_v2.notify(event)
                    self._chain_v2(event)
                    self.count_v2("expire", is_success=True)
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
                self.scrub = (self._index, self.kv.revision)
                return None
            if kind in _LEASE_KINDS:
                return self._apply_lease(kind, command)
            if kind == CommandKind.STANDBY:
                self._chain_other(command[:64], self.kv.revision)
                return apply_standby(self, self._index, command[1:])
        except (RequestError, V2Error, V2AuthError) as error:
            return error.with_traceback(None)  # a result outlives the frames that it came through
        raise ValueError(f"unknown command kind {kind}: a newer version wrote it")

    def _apply_put(self, command: bytes) -> tuple[int, bytes]:
        kv = self.kv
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
        self._rows.append(change)
        if self.hub.watchers_count or self.feed is not None:
            self._announce((change,), kv.revision)
        return kv.revision, b""

    def _apply_txn(self, command: bytes) -> tuple[int, bytes]:
        is_answered = self._is_answered
        expected = self._expected.pop(command, None) if is_answered else None
        txn = expected or read_usual_txn(command[1:])
        txn = txn or decode_logged_txn(command, has_reads=is_answered)
        result = apply_txn(self.kv, txn, is_answered=is_answered)
        if self.kv.changes:
            self._publish(result[0])
        return result

    def _publish(self, revision: int) -> None:
        changes = self.kv.changes
        if changes:
            for change in changes:
                self.chain = crc32(change.row, self.chain)
            self._rows.extend(changes)
            self.kv.changes = []
            if not self.hub.watchers_count and self.feed is None:
                return
            if main_revision(changes[0].row_id) == revision:
                self._announce(changes, revision)
            else:  # one request, too large for one revision
                for part, found in groupby(changes, lambda change: main_revision(change.row_id)):
                    self._announce(list(found), part)

    def _announce(self, changes: Sequence[Change], revision: int) -> None:
        self.hub.notify(changes, revision)
        if self.feed is not None and not self.feed.add(changes, revision):
            self.feed = None

    def count_v2(self, action: str, *, is_success: bool) -> None:
        """Note a v2 action."""
        counted = (action, is_success)
        self.counts_v2[counted] = self.counts_v2.get(counted, 0) + 1

    def _apply_v2(self, data: bytes) -> EventV2:
        usual = split_set(data)
        event = self.tree.replace(*usual) if usual is not None else None
        action = "sets"
        if event is None:
            command = decode_v2(data)
            action = _ACTIONS[command.method]
            try:
                event = self._change_tree(command)
            except V2Error:
                self.count_v2(action, is_success=False)
                raise
        self.count_v2(action, is_success=True)
        self.history_v2.notify(event)
        self._chain_v2(event)
        return event

    def _change_tree(self, c: CommandV2) -> EventV2:
        tree = self.tree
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
        self.auth.apply(op, request)
        self._chain_other(data, self.auth.revision)
        self._note_guards()
        if op is AuthOp.DISABLE:
            self.tokens.clear()
        elif op in (AuthOp.USER_DELETE, AuthOp.USER_CHANGE_PASSWORD):
            self.tokens.forget_user(request.name)  # type: ignore[attr-defined]
        return self.kv.revision, b""

    def _apply_v2_auth(self, data: bytes) -> Answer:
        answer = self.v2_auth.apply(V2AuthOp(data[1]), json.loads(data[2:]))
        self._chain_other(data, self.v2_auth.revision)
        self._note_guards()
        return answer

    def _apply_login(self, data: bytes) -> object:
        name, revision, prefix = decode_login(data)
        if not self.auth.enabled:
            return AUTH_NOT_ENABLED
        user = self.auth.users.get(name)
        if user is None or user.credential_revision != revision:
            return AUTH_OLD_REVISION
        token = f"{prefix}.{self._index}"
        self.tokens.assign(token, name)
        return token

    def _apply_alarm(self, data: bytes) -> tuple[int, bytes]:
        """(revision, whether there is an alarm to report, as one byte)."""
        is_raised, member, kind = decode_alarm(data)
        if is_raised:
            self.alarms.activate(member, kind)
            concerned = True
        else:
            concerned = self.alarms.deactivate(member, kind)
        self._chain_other(data, len(self.alarms.active))
        self._note_guards()
        return self.kv.revision, b"\1" if concerned else b""

    def _apply_lease(self, kind: int, data: bytes) -> tuple[int, bytes] | Revoked | Expired | None:
        """The result of an expiry is what it did, or None if it is void."""
        lessor = self.lessor
        result: tuple[int, bytes] | Revoked | Expired | None = (self.kv.revision, b"")
        if kind == CommandKind.LEASE_GRANT:
            lessor.grant(*decode_grant(data))
        elif kind == CommandKind.LEASE_REVOKE:
            lease = lessor.leases.get(decode_revoke(data))
            if lease is None:
                raise LEASE_NOT_FOUND.copy()
            keys = sorted(lease.keys)
            self._delete_keys(keys)
            lessor.remove(lease)
            result = Revoked(self.kv.revision, b"", keys)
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
        """A time that has passed, by the clock that keys of version 2 end by; 0 if none will end."""
        return self.history_v2.known_ms if self.tree.next_expiry_ms else 0

    # --- as a standby (see ``standby``) -----------------------------------------------------

    def forget_keys(self) -> None:
        """Begin an empty key space, without leases; nobody may watch the new one as the old."""
        self.stranded = [*(self.stranded or ()), *self.hub.take_all(self.kv.revision)]
        self.end_leases(list(self.lessor.leases), is_forced=True)
        self.kv, self.feed, self.scrub = KeyValueStore(NoRows()), None, _NO_SCRUB
        self.kv.leases = self.lessor
        self._rows = []
        self.is_emptied = True

    def repeat(self, rows: Iterable[tuple[int, bytes]]) -> None:
        """Add the rows of one revision, or of a part of one."""
        self.kv.replay(rows)
        self._publish(self.kv.revision)

    def end_leases(self, lease_ids: Iterable[int], *, is_forced: bool = False) -> None:
        """Forget leases that have no keys: the primary deletes those first."""
        for lease_id in lease_ids:
            lease = self.lessor.leases.get(lease_id)
            if lease is not None and (is_forced or not lease.keys):
                self.lessor.remove(lease)

    def use_users(self, rows: list[tuple[bytes, bytes]]) -> None:
        """Take over users and roles, given as the backend holds them."""
        before = dict(self.auth.rows())
        if before == dict(rows):
            return
        unflushed = self.auth.writes
        self.auth = AuthState.load(rows)
        self.auth.writes = {**dict.fromkeys((*unflushed, *before)), **dict(rows)}
        self.tokens.clear()

    def _delete_keys(self, keys: list[bytes]) -> None:
        """Delete keys as one revision."""
        self.kv.begin()
        self.kv.delete_keys(keys)
        self._publish(self.kv.commit())


def _inner_kind(command: bytes) -> int:
    kind = command[0]
    return decode_as_user(command)[2][0] if kind == CommandKind.AS_USER else kind
