"""What clients of etcd 3.6 and newer ask the Maintenance service."""

from __future__ import annotations

import pytest

from etcdwire import messages as m
from etcdwire.errors import NO_SPACE, Code
from raftkv.api.versions import API_VERSION, CLUSTER_VERSION
from raftkv.store import limits
from tests.kit.one_member import OneMember
from tests.kit.rows import DictRows


def test_status_tells_version_quota_and_that_no_downgrade_is_under_way() -> None:
    member = OneMember()
    found = member.must("Status", m.StatusRequest(), m.StatusResponse)
    assert found.version == API_VERSION
    assert found.storageVersion == CLUSTER_VERSION
    assert found.dbSizeQuota == member.limits.quota_bytes
    assert found.downgradeInfo == m.DowngradeInfo(enabled=False)


@pytest.mark.parametrize(
    ("version", "code", "text"),
    [
        ("3.6.0", Code.FAILED_PRECONDITION, "install it on one member after the other"),
        ("3.6", Code.FAILED_PRECONDITION, "install it on one member after the other"),
        ("3.5", Code.INVALID_ARGUMENT, "invalid downgrade target version"),
        ("3.7.0", Code.INVALID_ARGUMENT, "invalid downgrade target version"),
        ("old", Code.INVALID_ARGUMENT, "wrong downgrade target version format"),
        ("", Code.INVALID_ARGUMENT, "wrong downgrade target version format"),
    ],
)
@pytest.mark.parametrize("action", [m.DowngradeAction.VALIDATE, m.DowngradeAction.ENABLE])
def test_a_downgrade_needs_no_preparation(
    action: m.DowngradeAction, version: str, code: Code, text: str
) -> None:
    answer = OneMember().call("Downgrade", m.DowngradeRequest(action, version))
    assert answer.error is not None
    assert answer.error.code == code
    assert text in answer.error.message


def test_cancelling_a_downgrade_is_a_no_op() -> None:
    request = m.DowngradeRequest(m.DowngradeAction.CANCEL)
    found = OneMember().must("Downgrade", request, m.DowngradeResponse)
    assert found.version == CLUSTER_VERSION


def test_a_write_right_after_an_alarm_ended_is_not_refused() -> None:
    """The member that is asked may hear of the end last: the log knows the order."""
    member = OneMember()

    def turn(action: m.AlarmAction) -> None:
        member.must("Alarm", m.AlarmRequest(action, 5, m.AlarmType.NOSPACE), m.AlarmResponse)

    turn(m.AlarmAction.ACTIVATE)
    put = m.PutRequest(b"a", b"1")
    assert member.call("Put", put).error == NO_SPACE
    member.before_apply = lambda: turn(m.AlarmAction.DEACTIVATE)
    assert member.must("Put", put, m.PutResponse)


def test_a_hash_goes_on_when_the_index_moves_into_the_files(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    member = OneMember()
    for number in range(9):
        member.must("Put", m.PutRequest(b"%d" % number, b"v"), m.PutResponse)
    expected = member.call("HashKV", m.HashKVRequest())
    member.deliver()
    monkeypatch.setattr(limits, "HASH_SLICE_ROWS", 2)
    answer = member.call("HashKV", m.HashKVRequest())
    member.run_later()
    assert answer.body is None
    member.machine.state.kv.rows.view = DictRows()
    member.machine.state.kv.use_lmdb_index(member.machine.state.kv.index.live_count, 0)
    while member.later:
        member.run_later()
    assert answer.body is not None
    assert answer.body == expected.body


def test_many_hashes_share_the_time_of_a_turn() -> None:
    member = OneMember()  # its turns have time for two steps
    answers = [member.call("HashKV", m.HashKVRequest()) for _ in range(10)]
    member.run_later()
    assert sum(answer.body is not None for answer in answers) == 2
    member.deliver()
    assert all(answer.body is not None for answer in answers)
