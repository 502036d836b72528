"""A call in a batch ends as it would alone: the same answer, state, counts and audit lines."""

import enum
import marshal
import random
from types import SimpleNamespace

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire.errors import PERMISSION_DENIED, Code, RequestError
from etcdwire.protobuf import encode
from etcdwire.usual_txn import read_usual_txn
from raftkv.api.access import Caller
from raftkv.api.dispatch import Client
from raftkv.api.services import UNARY_BY_PATH
from raftkv.api.v3.kv import KVService
from raftkv.api.v3.reads import RangeReader
from raftkv.auth import policy
from raftkv.auth.rights import Rights
from raftkv.auth.state import AuthOp
from raftkv.server.workers import frames as f
from raftkv.server.workers.gathered import GatheredCalls
from tests.kit.one_member import OneMember
from tests.unit.raftkv.api.test_auth import LaggingMember, change, lagging, secured

Shape = enum.Enum("Shape", "PUT TXN READ LOCAL_READ")
USERS = ("root", "u", "nobody", "")
METHODS = {Shape.PUT: b"Put", Shape.TXN: b"Txn", Shape.READ: b"Range", Shape.LOCAL_READ: b"Range"}
REVOCATION = AuthOp.USER_REVOKE_ROLE, ma.AuthUserRevokeRoleRequest("u", "r")


class Sink:
    def __init__(self, *, reads):
        self.reads = reads
        self.noted = []

    def note(self, request):
        self.noted.append((request.path, request.message, request.sender.user, request.error))


def find_client(connection, _slot):
    """Each user has one connection."""
    return Client(connection, USERS[connection], "there"), {}


def make_txn(guarded, read, written, deleted):
    return m.TxnRequest(
        [m.Compare(m.CompareResult.GREATER, m.CompareTarget.VERSION, guarded, version=0)],
        [
            m.RequestOp(request_range=m.RangeRequest(read)),
            m.RequestOp(request_put=m.PutRequest(written, b"v")),
        ],
        [m.RequestOp(request_delete_range=m.DeleteRangeRequest(deleted))],
    )


def make_message(shape, key):
    if shape is Shape.TXN:
        return encode(make_txn(b"k", key, b"k", b"k2"))
    is_local = shape is Shape.LOCAL_READ
    return encode(
        m.PutRequest(key, b"v")
        if shape is Shape.PUT
        else m.RangeRequest(key, serializable=is_local)
    )


def serve_together(host, shape, calls):
    """Send the calls in one frame, as a worker does, and return their responses and errors."""
    output, values, answers = [], [], {}
    link = SimpleNamespace(output=output, send=output.append, touch=lambda: None)
    for number, (user, message) in enumerate(calls):
        txn = read_usual_txn(message) if shape is Shape.TXN else None
        values += USERS.index(user), 0, number, message, txn
    gathered = GatheredCalls(host.api.dispatcher, link, find_client)
    gathered.take(f.GATHERED[b"/etcdserverpb.KV/" + METHODS[shape]], marshal.dumps(values))
    gathered.flush()
    for frame in output:
        kind, _, _, request, _ = f.HEADER.unpack_from(frame)
        found = f.load_values(frame[f.HEADER.size :])
        if kind == f.REFUSAL:
            found = 0, request, RequestError(Code(found[0]), found[1])
        assert not answers.keys() & found[1::3]
        answers.update(zip(found[1::3], found[2::3], strict=True))
    return [answers[number] for number in range(len(calls))]


def serve_alone(host, shape, user, message):
    method = UNARY_BY_PATH[b"/etcdserverpb.KV/" + METHODS[shape]]
    answer = host.call_bytes(method, message, Caller("", user))
    return answer.error or answer.body


def is_allowed(rights, txn):
    try:
        policy.check_txn(rights, txn)
    except RequestError:
        return False
    return True


@pytest.mark.parametrize("shape", Shape)
@pytest.mark.parametrize("make", [OneMember, secured])
@pytest.mark.parametrize("trait", ["plain", "full", "audited", "audited with reads", "timed"])
def test_each_call_ends_as_it_would_alone(shape, make, trait):
    together, alone = make(), make()
    counter = together.metrics.methods[b"/etcdserverpb.KV/" + METHODS[shape]]
    for host in (together, alone):
        serve_alone(host, Shape.PUT, "root", make_message(Shape.PUT, b"k"))
        host.is_full = trait == "full"
        host.api.auditor.sink = Sink(reads="reads" in trait) if "audited" in trait else None
    counter.to_time = 2 if trait == "timed" else 0
    calls = [(user, make_message(shape, key)) for user in USERS for key in (b"k", b"l")]
    answers = serve_together(together, shape, calls)
    assert answers == [serve_alone(alone, shape, *call) for call in calls]
    assert counter.started == counter.ok + sum(counter.failed.values()) == len(calls)
    assert counter.ok == sum(isinstance(answer, bytes) for answer in answers)
    if together.api.auditor.sink:
        assert sorted(together.api.auditor.sink.noted) == sorted(alone.api.auditor.sink.noted)
    assert len(counter.durations) == (2 if trait == "timed" else 0)


@pytest.mark.parametrize("shape", [Shape.PUT, Shape.TXN])
def test_revocation_voids_a_proposed_batch(shape):
    host = secured()
    host.before_apply = lambda: change(host, *REVOCATION)
    calls = [("u", make_message(shape, b"k")), ("root", make_message(shape, b"l"))]
    denied, served = serve_together(host, shape, calls)
    assert denied == PERMISSION_DENIED
    assert isinstance(served, bytes)
    assert host.machine.state.kv.latest(b"k") is None


def test_read_uses_the_permissions_after_its_barrier():
    losing, calls = secured(LaggingMember), [("u", make_message(Shape.READ, b"k"))]
    losing.news = REVOCATION
    assert serve_together(losing, Shape.READ, calls) == [PERMISSION_DENIED]
    assert isinstance(serve_together(lagging(), Shape.READ, calls)[0], bytes)


def test_both_txn_decoders_need_the_same_permissions():
    chance, keys, verdicts = random.Random(1), [b"a", b"a\0", b"b", b"c", b"d"], set()
    for _ in range(500):
        ends = [b"", b"\0", *keys]
        granted = [
            ma.Permission(chance.randrange(3), chance.choice(keys), chance.choice(ends))
            for _ in range(6)
        ]
        rights, request = Rights(granted, is_root=False), make_txn(*chance.choices(keys, k=4))
        verdict = is_allowed(rights, request)
        assert is_allowed(rights, read_usual_txn(encode(request))) == verdict
        verdicts.add(verdict)
    assert verdicts == {False, True}


@pytest.mark.parametrize("shape", Shape)
def test_a_bug_that_hits_a_whole_batch_fails_each_call_and_is_counted(shape, monkeypatch):
    def crash(*_):
        raise KeyError

    monkeypatch.setattr(KVService, "_write", crash)
    monkeypatch.setattr(RangeReader, "read_linearizable", crash)
    monkeypatch.setattr(RangeReader, "read_serializable", crash)
    host = OneMember()
    answers = serve_together(host, shape, [("", make_message(shape, b"k"))] * 2)
    assert [answer.code for answer in answers] == [Code.INTERNAL] * 2
    counter = host.api.dispatcher.counters[b"/etcdserverpb.KV/" + METHODS[shape]]
    assert counter.failed == {Code.INTERNAL: 2}
