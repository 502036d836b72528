"""A call in a batch ends as it would alone: the same answer, state, counts and audit lines."""

import random
from types import SimpleNamespace

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire.errors import PERMISSION_DENIED
from etcdwire.hot import encode_field
from etcdwire.protobuf import encode
from etcdwire.usual_txn import read_usual_txn
from raftkv.api.audit.lines import request_of_put
from raftkv.api.batches import Shape, call_batch
from raftkv.api.dispatch import Dispatcher
from raftkv.api.services import UNARY_BY_PATH
from raftkv.auth import policy
from raftkv.auth.rights import Rights
from raftkv.auth.state import AuthOp
from tests.kit.one_member import Answer, OneMember
from tests.unit.raftkv.api.test_auth import LaggingMember, change, lagging, secured

USERS = ("root", "u", "nobody", "")
METHODS = {Shape.PUT: b"Put", Shape.TXN: b"Txn", Shape.READ: b"Range", Shape.LOCAL_READ: b"Range"}
REVOCATION = AuthOp.USER_REVOKE_ROLE, ma.AuthUserRevokeRoleRequest("u", "r")


class Sink:
    def __init__(self, *, reads):
        self.reads = reads
        self.noted = []

    def note(self, request):
        self.noted.append((request.path, request.message, request.sender.user, request.error))

    def note_put(self, put):
        self.note(request_of_put(put, 0))


class Carrier:
    """One connection for each user."""

    def __init__(self, host):
        self.host = host
        self.answers = {}
        self.alone_count = 0

    def find_client(self, connection, _slot):
        client = SimpleNamespace(common_name=USERS[connection], remote="there")
        return Dispatcher(self.host, client, connection), {}

    def answer(self, _connection, request, revision, body):
        assert request not in self.answers
        self.answers[request] = self.host.headers.encode(revision, self.host.term) + body

    def answer_whole(self, _connection, request, message):
        self.alone_count += 1
        self.answers[request] = message

    def answer_reads(self, revision, rows):
        for connection, request, row in zip(*[iter(rows)] * 3, strict=True):
            found = encode_field(b"\x12", row) + b"\x20\x01" if row else b""
            self.answer(connection, request, revision, found)

    def refuse(self, _connection, request, error):
        assert request not in self.answers
        self.answers[request] = error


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
    carrier = Carrier(host)
    items = [
        (
            USERS.index(user),
            0,
            number,
            message,
            read_usual_txn(message) if shape is Shape.TXN else None,
        )
        for number, (user, message) in enumerate(calls)
    ]
    call_batch(host, carrier, shape, items)
    return [carrier.answers[number] for number in range(len(calls))], carrier.alone_count


def serve_alone(host, shape, user, message):
    answer = Answer()
    dispatcher, metadata = Carrier(host).find_client(USERS.index(user), 0)
    dispatcher.call(
        UNARY_BY_PATH[b"/etcdserverpb.KV/" + METHODS[shape]], metadata, answer, message
    )
    return answer.error or answer.body


@pytest.mark.parametrize("shape", Shape)
@pytest.mark.parametrize("make", [OneMember, secured])
@pytest.mark.parametrize("trait", ["plain", "full", "audited", "audited with reads", "timed"])
def test_each_call_ends_as_it_would_alone(shape, make, trait):
    together, alone = make(), make()
    counter = together.metrics.methods[b"/etcdserverpb.KV/" + METHODS[shape]]
    for host in (together, alone):
        serve_alone(host, Shape.PUT, "root", make_message(Shape.PUT, b"k"))
        host.is_full = trait == "full"
        host.audit = Sink(reads="reads" in trait) if "audited" in trait else None
    counter.to_time = 2 if trait == "timed" else 0
    calls = [(user, make_message(shape, key)) for user in USERS for key in (b"k", b"l")]
    answers, alone_count = serve_together(together, shape, calls)
    assert answers == [serve_alone(alone, shape, *call) for call in calls]
    assert counter.started == counter.ok + sum(counter.failed.values()) == len(calls)
    assert counter.ok == sum(isinstance(answer, bytes) for answer in answers)
    if together.audit:
        assert sorted(together.audit.noted) == sorted(alone.audit.noted)
    else:
        assert alone_count == len(counter.durations) == (2 if trait == "timed" else 0)


@pytest.mark.parametrize("shape", [Shape.PUT, Shape.TXN])
def test_a_right_that_ends_before_the_batch_is_applied_writes_nothing(shape):
    host = secured()
    host.before_apply = lambda: change(host, *REVOCATION)
    calls = [("u", make_message(shape, b"k")), ("root", make_message(shape, b"l"))]
    (denied, served), _ = serve_together(host, shape, calls)
    assert denied == PERMISSION_DENIED
    assert isinstance(served, bytes)
    assert host.machine.kv.latest(b"k") is None


def test_a_read_is_judged_by_the_rights_behind_its_round():
    losing, calls = secured(LaggingMember), [("u", make_message(Shape.READ, b"k"))]
    losing.news = REVOCATION
    assert serve_together(losing, Shape.READ, calls)[0] == [PERMISSION_DENIED]
    assert isinstance(serve_together(lagging(), Shape.READ, calls)[0][0], bytes)


def test_a_usual_transaction_needs_the_rights_of_any_other():
    chance, keys, verdicts = random.Random(1), [b"a", b"a\0", b"b", b"c", b"d"], set()
    for _ in range(500):
        ends = [b"", b"\0", *keys]
        granted = [
            ma.Permission(chance.randrange(3), chance.choice(keys), chance.choice(ends))
            for _ in range(6)
        ]
        rights, request = Rights(granted, is_root=False), make_txn(*chance.choices(keys, k=4))
        is_allowed = policy.may_run_usual_txn(rights, read_usual_txn(encode(request)))
        verdicts.add(is_allowed)
        if is_allowed:
            policy.check_txn(rights, request)
        else:
            with pytest.raises(type(PERMISSION_DENIED)):
                policy.check_txn(rights, request)
    assert verdicts == {False, True}
