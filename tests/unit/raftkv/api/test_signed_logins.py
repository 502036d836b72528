"""A signed token lasts as long as the password that it was given for, whatever is restored."""

from __future__ import annotations

import base64
import hmac
import itertools
import json
import math
import random

import pytest

from etcdwire import messages_auth as m
from raftkv.api.logins import JwtLogins
from raftkv.auth.jwt import JwtTokens
from raftkv.auth.state import AuthOp
from raftkv.snapshot.etcd_form import AUTH, AUTH_ROLES, AUTH_USERS, export_auth, import_auth
from tests.kit.one_member import OneMember

SECRET = b"s" * 32
NAMES = ("ann", "bob")


def logins_of(host: OneMember) -> JwtLogins:
    return JwtLogins(
        lambda: host.machine.state.auth, JwtTokens("HS256", b"", SECRET, 60), lambda: 0.0
    )


class History:
    """Random changes of users, with logins, snapshots and restores in between."""

    def __init__(self, seed: int) -> None:
        self._chance = random.Random(seed)
        self._host = OneMember()
        self._logins = logins_of(self._host)
        self._unique = map(str, itertools.count())
        self._snapshots = [export_auth(self._host.machine.state.auth)]
        self._tokens: dict[str, tuple[str, bytes]] = {}
        """For which user and password each was given."""
        self._since_restore: set[str] = set()

    def step(self) -> None:
        steps = (self._log_in, self._set_password, self._delete, self._add_role, self._save)
        self._chance.choice((*steps, *steps, self._restore))(self._chance.choice(NAMES))
        users = self._host.machine.state.auth.users
        for token, (name, password) in self._tokens.items():
            if name not in users or users[name].password != password:
                assert self._logins.user_of(token) is None
            elif token in self._since_restore:
                assert self._logins.user_of(token) == name

    def _log_in(self, name: str) -> None:
        user = self._host.machine.state.auth.users.get(name)
        if user is not None:
            answers: list[object] = []
            self._logins.issue(name, user.credential_revision, answers.append)
            self._tokens[str(answers[0])] = name, user.password
            self._since_restore.add(str(answers[0]))

    def _set_password(self, name: str) -> None:
        auth, hashed = self._host.machine.state.auth, next(self._unique)
        if name in auth.users:
            request = m.AuthUserChangePasswordRequest(name, hashedPassword=hashed)
            auth.apply(AuthOp.USER_CHANGE_PASSWORD, request)
        else:
            auth.apply(AuthOp.USER_ADD, m.AuthUserAddRequest(name, hashedPassword=hashed))

    def _delete(self, name: str) -> None:
        if name in self._host.machine.state.auth.users:
            self._host.machine.state.auth.apply(AuthOp.USER_DELETE, m.AuthUserNameRequest(name))

    def _add_role(self, _: str) -> None:
        self._host.machine.state.auth.apply(
            AuthOp.ROLE_ADD, m.AuthRoleAddRequest(next(self._unique))
        )

    def _save(self, _: str) -> None:
        self._snapshots.append(export_auth(self._host.machine.state.auth))

    def _restore(self, _: str) -> None:
        buckets = self._chance.choice(self._snapshots)
        users, roles = ([row for _, row in buckets[name]] for name in (AUTH_USERS, AUTH_ROLES))
        self._host.machine.state.auth = import_auth(dict(buckets[AUTH]), users, roles)
        self._since_restore.clear()


@pytest.mark.parametrize("seed", range(10))
def test_a_token_is_good_for_its_password_only(seed: int) -> None:
    history = History(seed)
    for _ in range(150):
        history.step()


def encode(data: bytes) -> bytes:
    return base64.urlsafe_b64encode(data).rstrip(b"=")


def sign_elsewhere(claims: dict[str, object]) -> str:
    text = b".".join(encode(json.dumps(part).encode()) for part in ({"alg": "HS256"}, claims))
    return (text + b"." + encode(hmac.digest(SECRET, text, "sha256"))).decode()


def test_a_token_with_the_claims_of_etcd_goes_by_its_revision() -> None:
    """Earlier versions sign such tokens, too."""
    host = OneMember()
    auth = host.machine.state.auth
    auth.apply(AuthOp.USER_ADD, m.AuthUserAddRequest("ann", hashedPassword="old"))
    token = sign_elsewhere({"username": "ann", "revision": auth.revision, "exp": 60})
    assert logins_of(host).user_of(token) == "ann"
    auth.apply(AuthOp.USER_CHANGE_PASSWORD, m.AuthUserChangePasswordRequest("ann"))
    assert logins_of(host).user_of(token) is None


def test_a_token_is_not_good_before_its_time() -> None:
    token = sign_elsewhere({"username": "ann", "revision": 2, "nbf": 30, "exp": 60.5})
    tokens = JwtTokens("HS256", b"", SECRET, 60)
    verdicts = [tokens.verify(token, now_s) is not None for now_s in (29.9, 30, 60.4, 60.5)]
    assert verdicts == [False, True, True, False]


@pytest.mark.parametrize("claim", ["username", "revision", "nbf", "exp"])
def test_a_claim_of_a_wrong_type_makes_a_token_void(claim: str) -> None:
    """As in etcd."""
    usual = {"username": "7", "revision": 2, "nbf": 0, "exp": 60}
    tokens = JwtTokens("HS256", b"", SECRET, 60)
    assert tokens.verify(sign_elsewhere(usual), 1.0) is not None
    other = 7 if claim == "username" else str(usual[claim])
    for odd in (other, None, True, [], {}, math.nan, math.inf, -math.inf, 10**400):
        assert tokens.verify(sign_elsewhere({**usual, claim: odd}), 1.0) is None, odd
