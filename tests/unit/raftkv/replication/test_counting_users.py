"""A standby asks no etcd for its auth status while that could end members of 3.4."""

from unittest.mock import Mock

import pytest

from etcdwire import messages as m
from etcdwire.errors import Code
from kvclient import AuthStatus, RequestError
from raftkv.replication.users import count_changes


def make_etcd(version, refusal):
    """A client of a member with this version, which answers a valid downgrade unless it refuses."""

    def call(path, request, _, **__):
        if path.endswith(b"/Status"):
            return m.StatusResponse(version=version)
        if not path.endswith(b"/Downgrade"):
            raise RequestError(Code.UNIMPLEMENTED, "unknown service")
        assert request == m.DowngradeRequest(m.DowngradeAction.VALIDATE, "3.4")
        if refusal is not None:
            raise RequestError(refusal, "refused")
        return m.DowngradeResponse(version="3.5.0")

    return Mock(call=call, auth_status=Mock(return_value=AuthStatus(True, 7)))


@pytest.mark.parametrize(
    ("version", "refusal"),
    [
        ("3.5.21", Code.INVALID_ARGUMENT),
        ("3.5.21", Code.FAILED_PRECONDITION),
        ("3.5.21", Code.UNIMPLEMENTED),
        ("3.4.23", None),  # a proxy may give the next call to a member of 3.5
    ],
)
def test_a_cluster_that_may_have_members_of_3_4_is_not_asked(version, refusal):
    client = make_etcd(version, refusal)
    assert count_changes(client) is None
    assert not client.auth_status.called


@pytest.mark.parametrize(
    ("version", "refusal"),
    [("3.5.21", None), ("3.6.4", Code.INVALID_ARGUMENT), ("3.7.4", Code.INVALID_ARGUMENT)],
)
def test_a_cluster_that_has_none_counts_its_changes(version, refusal):
    assert count_changes(make_etcd(version, refusal)) == (7, True)


def test_another_refusal_hides_no_change_of_a_password():
    with pytest.raises(RequestError):
        count_changes(make_etcd("3.5.21", Code.RESOURCE_EXHAUSTED))
