"""A large response has the same JSON as a small one would."""

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import encode
from etcdwire.texts.json_v3 import dumps
from raftkv.api.large_json import translate

ROWS = [m.KeyValue(b"%d" % number, value=bytes(1000)) for number in range(100)]
HEADER = m.ResponseHeader(revision=7)


@pytest.mark.parametrize(
    "response",
    [
        m.WatchResponse(HEADER, 3, fragment=True, events=[m.Event(kv=row) for row in ROWS]),
        m.DeleteRangeResponse(HEADER, len(ROWS), ROWS),
    ],
)
def test_slices_join_to_the_same_text(response):
    reports = []
    text = translate(type(response), encode(response), lambda: reports.append(1))
    assert text == dumps(response)
    assert len(reports) == 4
