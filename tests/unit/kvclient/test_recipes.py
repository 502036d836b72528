"""The client's recipes for locks and elections, asked of a member's API."""

from __future__ import annotations

from typing import TypeVar

from etcdwire import messages as m
from etcdwire.protobuf import decode
from kvclient.coordination.recipes import enter_queue
from kvclient.methods.calls import Steps
from tests.kit.one_member import OneMember

T = TypeVar("T")


def take(member: OneMember, steps: Steps[T]) -> T:
    """Answer each question."""
    answer = None
    while True:
        try:
            question = steps.send(answer)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]
        method = question.path.decode().rpartition("/")[2]
        answer = question.read(member.must(method, question.request, question.response))


def value_of(member: OneMember, key: bytes) -> bytes:
    row = member.machine.state.kv.latest(key)
    assert row is not None
    return decode(m.KeyValue, row).value


def test_a_lock_keeps_what_its_holder_wrote_and_a_candidate_has_its_new_value() -> None:
    member = OneMember()
    member.must("LeaseGrant", m.LeaseGrantRequest(100, 1), m.LeaseGrantResponse)
    revision = take(member, enter_queue(b"l/1", None, 1))
    member.must("Put", m.PutRequest(b"l/1", b"host 7", 1), m.PutResponse)
    assert take(member, enter_queue(b"l/1", None, 1)) == revision
    assert value_of(member, b"l/1") == b"host 7"
    assert take(member, enter_queue(b"l/1", b"host 8", 1)) == revision
    assert value_of(member, b"l/1") == b"host 8"
