"""What a member does not take along when a snapshot takes the place of its state."""

from __future__ import annotations

from etcdwire import messages_auth as ma
from etcdwire.protobuf import encode
from raftkv.auth.state import AuthOp, AuthState
from raftkv.replica.codecs.commands import encode_auth
from raftkv.replica.state.machine import Machine
from raftkv.values import Index, Term
from tests.kit.one_member import new_machine


def with_user(password: bytes) -> Machine:
    machine = new_machine()
    change(
        machine, AuthOp.USER_ADD, ma.AuthUserAddRequest("alice", hashedPassword=password.decode())
    )
    return machine


def change(machine: Machine, op: AuthOp, request: object) -> None:
    machine.apply(Index(1), Term(1), [encode_auth(op, encode(request))], True)  # type: ignore[arg-type]


def copy_of(machine: Machine) -> Machine:
    other = new_machine()
    other.state.auth = AuthState.load(machine.state.auth.rows())
    return other


def test_tokens_end_with_a_password_that_changed_meanwhile() -> None:
    machine = with_user(b"old")
    machine.local.tokens.assign("token", "alice")
    machine.replace(copy_of(machine))
    assert machine.local.tokens.user_of("token", 0) == "alice", "nothing has changed"
    newer = copy_of(machine)
    change(
        newer,
        AuthOp.USER_CHANGE_PASSWORD,
        ma.AuthUserChangePasswordRequest("alice", hashedPassword="new"),
    )
    machine.replace(newer)
    assert machine.local.tokens.user_of("token", 0) is None
