"""Reading the past of an etcd such as 3.4.16, which refuses every transaction beyond its quota."""

import pytest

from etcdwire import messages as m
from etcdwire.errors import NO_SPACE
from etcdwire.protobuf import encode
from kvbackup.revert.live_history import read_rows
from kvclient import RequestError
from kvclient.archive import ArchiveError
from kvclient.archive.collector import Collector
from kvclient.archive.following import _CheckedCursor
from kvclient.archive.proxies import has_namespace


class FullBehindProxy:
    """A client of a proxy with a namespace."""

    is_full = True
    share_s = 1.0

    def call(self, _path, _request, kind, **_):
        if kind is m.TxnResponse and self.is_full:
            raise RequestError(NO_SPACE.code, NO_SPACE.message)
        return kind(members=[m.Member()]) if kind is m.MemberListResponse else kind()

    def range(self, request):
        return m.RangeResponse(kvs=[m.KeyValue(request.key, mod_revision=request.revision)])


def test_former_values_are_read_one_by_one():
    rows = read_rows(FullBehindProxy(), [b"a", b"b"], 7)
    assert {key: row.mod_revision for key, row in rows.items()} == {b"a": 7, b"b": 7}


def test_a_start_is_refused_with_the_remedy():
    with pytest.raises(RequestError, match="name the members"):
        has_namespace(FullBehindProxy())


def test_an_archiver_goes_on_and_checks_later():
    client = FullBehindProxy()
    cursor = _CheckedCursor(Collector(2), client)
    answer = encode(m.WatchResponse(m.ResponseHeader(cluster_id=1)))
    cursor.request()
    cursor.take(answer)
    client.is_full = False
    with pytest.raises(ArchiveError, match="has a namespace"):
        cursor.take(answer)
