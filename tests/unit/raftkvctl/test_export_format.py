"""The files of export and import."""

import io
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from etcdwire.messages import KeyValue
from raftkvctl.keys import export_format
from raftkvctl.keys.export_format import FormatError, format_row, read_records
from raftkvctl.keys.txn_text import open_saved

GOOD = '{"key": "a", "value": "1"}\n'
RESPONSE = {
    "header": {"cluster_id": 14841639068965178418, "revision": 9},
    "kvs": [
        {"key": "YQ==", "create_revision": 2, "mod_revision": 2, "version": 1, "value": "/w=="},
        {"key": "Yg==", "create_revision": 3, "mod_revision": 3, "version": 1, "lease": 7},
    ],
    "count": 1234,
}
BYTES = st.binary() | st.text().map(str.encode)


def read(data):
    return [record[:3] for record in read_records(open_saved(io.BufferedReader(io.BytesIO(data))))]


@given(st.lists(st.tuples(BYTES.filter(bool), BYTES, st.booleans()), max_size=4))
def test_a_round_trip_is_exact(rows):
    lines = [format_row(KeyValue(key, value=value, lease=lease)) for key, value, lease in rows]
    assert read(b"".join(lines)) == rows


@pytest.mark.parametrize(
    ("value", "field"),
    [
        ("Zürich\n".encode(), '"value": "Zürich\\n"'),
        ("\u2028".encode(), '"value": "\\u2028"'),
        (b"k8s\0", '"value_base64": "azhzAA=="'),
        (b"\xff", '"value_base64": "/w=="'),
    ],
)
def test_text_stays_readable(value, field):
    assert format_row(KeyValue(b"k", value=value)).decode() == f'{{"key": "k", {field}}}\n'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be"])
def test_files_are_read_as_editors_save_them(encoding):
    text = '{"key": "é", "value": "1"}\r\n\r\n {\r\n"value": "",\r\n"key": "b"}'
    assert read(text.encode(encoding)) == [("é".encode(), b"1", False), (b"b", b"", False)]


@pytest.mark.parametrize("style", [{}, {"indent": 2, "sort_keys": True}])
def test_etcdctls_json_is_read_wherever_a_buffer_ends(style, monkeypatch):
    text = 2 * json.dumps(RESPONSE, **style) + '\n{"header":{}}\n'
    for size in range(1, 120):
        monkeypatch.setattr(export_format, "READ_CHARS", size)
        assert read(text.encode()) == 2 * [(b"a", b"\xff", False), (b"b", b"", True)]


def test_etcdctls_json_is_not_read_at_once():
    source = io.StringIO(json.dumps({"kvs": RESPONSE["kvs"] * 5000}))
    next(read_records(source))
    assert source.tell() <= export_format.READ_CHARS


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        (b'{"key": "b", "value": "2"', "invalid JSON"),
        (b'{"key": "b", "value": "2', "invalid JSON"),
        (b"b=2", "invalid JSON"),
        (b"[" * 100_000, "invalid JSON"),
        (b'["b", "2"]', "expected an object"),
        (b'{"key": "b"}', 'exactly one of "value" and "value_base64"'),
        (b'{"key": "b", "vaule": "2"}', 'unknown field "vaule"'),
        (b'{"key": "b", "value": 2}', '"value" must be a string'),
        (b'{"key": "", "value": "2"}', "the key is empty"),
        (b'{"key": "b", "value_base64": "!"}', "not valid base64"),
        (b'{"key": "b", "value": "\xe9"}', "save the file as UTF-8"),
        (b'{"key": "b", "value": "2", "leased": "no"}', "true or false"),
        (b'{"kvs": [{"key": "YQ=="}], "more": true}', "without --limit"),
        (b'{"header": {}, "count": 3}', "without --count-only"),
        (b'{"header": {}, "prev_kvs": [{"key": "YQ=="}]}', 'unknown field "prev_kvs"'),
        (b'{"header": {}, "responses": []}', 'unknown field "responses"'),
        (b'{"Header": {}, "Events": []}', 'unknown field "Events"'),
        (b'{"kvs": [{"key": "YQ==", "val": "YQ=="}]}', 'unknown field "val"'),
        (b'{"key": "YQ==", "mod_revision": 2, "value": "YQ=="}', "the whole output"),
        (b'{"kvs": [1]}', "a list of objects"),
    ],
    ids=lambda value: str(value)[:40],
)
def test_a_bad_line_is_named(line, problem):
    with pytest.raises(FormatError, match=f"^line 3: .*{problem}"):
        read(b"%b\n%b\n%b" % (GOOD.encode(), line, GOOD.encode()))


def test_a_truncated_response_is_refused():
    with pytest.raises(FormatError, match="the end of the file"):
        read(b'{"kvs": [{"key": "YQ=="}')
