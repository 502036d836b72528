"""The KV service, tested without a member."""

from etcdwire import messages as m
from etcdwire.errors import EMPTY_KEY, FUTURE_REVISION, TIMEOUT
from etcdwire.protobuf import decode, encode
from tests.kit.kv_service import make_kv_service
from tests.kit.one_member import Answer, new_machine


def submit(handler, *requests):
    batch = [(Answer(), encode(request), None) for request in requests]
    handler(batch, Answer.fail)
    return [call for call, _, _ in batch]


def test_valid_puts_of_a_batch_share_one_proposal():
    machine, proposals = new_machine(), []
    kv = make_kv_service(machine, propose_all=lambda *given: proposals.append(given))
    first, invalid, last = submit(kv.put, *map(m.PutRequest, (b"a", b"", b"b")))
    assert (first.body, invalid.error) == (None, EMPTY_KEY)
    ((commands, waiters),) = proposals
    for waiter, result in zip(waiters, machine.apply(1, 1, commands, True), strict=True):
        waiter.applied(result)
    assert [decode(m.PutResponse, one.body).header.revision for one in (first, last)] == [2, 3]


def test_only_linearizable_ranges_wait_and_share_one_read_round():
    rounds = []
    kv = make_kv_service(new_machine(), read=rounds.append)
    future, linearizable, serializable = submit(
        kv.range,
        m.RangeRequest(b"a", revision=9),
        m.RangeRequest(b"a"),
        m.RangeRequest(b"a", serializable=True),
    )
    assert serializable.body
    assert (future.error, linearizable.body) == (None, None)
    (waiter,) = rounds
    waiter.ready()
    assert (future.error, linearizable.body) == (FUTURE_REVISION, serializable.body)


def test_failed_proposal_fails_its_calls():
    def fail(*_):
        raise TIMEOUT.copy()

    kv = make_kv_service(new_machine(), propose_all=fail)
    calls = submit(kv.put, *map(m.PutRequest, (b"a", b"", b"b")))
    assert [call.error for call in calls] == [TIMEOUT, EMPTY_KEY, TIMEOUT]
