"""The JSON of a range's rows equals what the general encoder writes."""

import itertools
import json

import pytest

from etcdwire import messages as m
from etcdwire.texts.json_v3 import dumps, to_json


@pytest.mark.parametrize("header", [None, m.ResponseHeader(), m.ResponseHeader(1, 2, 3, 4)])
def test_rows_with_every_combination_of_fields(header):
    fields = (b"", b"[{}]"), (0, 1), (0, 1 << 62), (0, 3), (b"", bytes(range(256))), (0, -5)
    rows = list(itertools.starmap(m.KeyValue, itertools.product(*fields)))
    response = m.RangeResponse(header, rows, more=True, count=99)
    assert dumps(response) == json.dumps(to_json(response), separators=(",", ":")).encode()
