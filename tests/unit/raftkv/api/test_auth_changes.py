"""Many changes of users and roles at the same time are all carried out."""

from __future__ import annotations

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire.errors import NO_LEADER, PERMISSION_DENIED, TIMEOUT, TOO_MANY_REQUESTS, ApiError
from raftkv.api.access import ATTEMPTS_MAX
from raftkv.api.v3.auth_changes import WAITING_MAX
from raftkv.api.waiters import ResultWaiter
from raftkv.auth.state import AuthOp
from raftkv.replica.effects import Rejected, Rejection
from tests.kit.one_member import Answer, OneMember
from tests.unit.raftkv.api.test_auth import ROOT, USER, change, secured

MANY = 5 * ATTEMPTS_MAX


class Batching(OneMember):
    """Applies what was proposed together, once it is told to."""

    batch: list[tuple[bytes, ResultWaiter]] | None = None

    def propose(self, command: bytes, waiter: ResultWaiter) -> None:
        if self.batch is None:
            super().propose(command, waiter)
        else:
            self.batch.append((command, waiter))

    def commit(self) -> int:
        batch, self.batch = self.batch or [], []
        for waiter, result in [(waiter, self.apply(command)) for command, waiter in batch]:
            waiter.applied(result)
        self.run_later()
        return len(batch)

    def commit_all(self) -> int:
        """Returns how many commands the log got."""
        commands = 0
        while self.batch or self.later:
            commands += self.commit()
        return commands

    def reject(self, reason: Rejection) -> None:
        ((_, waiter),), self.batch = self.batch or [], []
        waiter.rejected(Rejected([waiter], reason))

    def add_roles(self, count: int) -> list[Answer]:
        return [self.call("RoleAdd", ma.AuthRoleAddRequest(f"r{n}"), ROOT) for n in range(count)]


def make_member() -> Batching:
    member = secured(Batching)
    member.batch = []
    return member


def test_each_change_is_proposed_once() -> None:
    member = make_member()
    answers = member.add_roles(MANY)
    assert member.commit_all() == MANY
    assert all(answer.body for answer in answers)
    assert len(member.machine.state.auth.roles) == MANY + 1


def test_each_password_is_hashed_once() -> None:
    member = make_member()
    member.holds_aside = True
    answers = [member.call("UserAdd", ma.AuthUserAddRequest(f"u{n}", "p"), ROOT) for n in range(3)]
    for _ in answers:
        member.aside.pop(0)()
        member.commit_all()
    assert all(answer.body for answer in answers)


def test_change_is_retried_after_changes_from_other_members() -> None:
    member = make_member()
    (answer,) = member.add_roles(1)
    for n in range(MANY):
        change(member, AuthOp.ROLE_ADD, ma.AuthRoleAddRequest(f"other{n}"))
        member.commit()
    member.commit()
    assert answer.body


def test_a_write_does_not_wait_for_all_changes() -> None:
    member = make_member()
    member.add_roles(MANY)
    put = member.call("Put", m.PutRequest(b"k"), USER)
    member.commit()
    member.commit()
    assert put.body


def test_queued_change_of_a_former_root_is_refused() -> None:
    member = make_member()
    change(member, AuthOp.USER_GRANT_ROLE, ma.AuthUserGrantRoleRequest("u", "root"))
    member.call("UserRevokeRole", ma.AuthUserRevokeRoleRequest("u", "root"), ROOT)
    refused = member.call("RoleAdd", ma.AuthRoleAddRequest("late"), USER)
    (after,) = member.add_roles(1)
    member.commit_all()
    assert refused.error == PERMISSION_DENIED
    assert after.body
    assert "late" not in member.machine.state.auth.roles


def test_queued_change_survives_disabling_auth() -> None:
    member = make_member()
    member.call("AuthDisable", ma.Nothing(), ROOT)
    (after,) = member.add_roles(1)
    member.commit_all()
    assert after.body


def test_cancelled_change_is_skipped() -> None:
    member = make_member()
    give_up = member.add_roles(3)[1].closed
    assert give_up is not None
    give_up()
    member.commit_all()
    assert set(member.machine.state.auth.roles) == {"r", "r0", "r2"}


@pytest.mark.parametrize(
    ("reason", "error"),
    [
        (Rejection.NO_LEADER, NO_LEADER),
        (Rejection.LEADER_CHANGED, TIMEOUT),
        (Rejection.OVERLOADED, TOO_MANY_REQUESTS),
    ],
)
def test_rejected_change_fails_the_whole_queue(reason: Rejection, error: ApiError) -> None:
    member = make_member()
    answers = member.add_roles(3)
    member.reject(reason)
    assert [answer.error for answer in answers] == [error] * 3
    assert member.commit_all() == 0
    (later,) = member.add_roles(1)
    member.commit_all()
    assert later.body


def test_full_queue_refuses_changes() -> None:
    answers = make_member().add_roles(WAITING_MAX + 1)
    assert [answer.error for answer in answers[-2:]] == [None, TOO_MANY_REQUESTS]
