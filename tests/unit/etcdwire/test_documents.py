"""Bodies of JSON documents that come in pieces, and gRPC's timeouts."""

from __future__ import annotations

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from etcdwire import messages as m
from etcdwire.http.grpc import parse_timeout
from etcdwire.messages_auth import AuthUserAddRequest
from etcdwire.protobuf import encode
from etcdwire.texts.json_v2 import format_time
from etcdwire.texts.json_v3 import DocumentSplitter, JsonError, from_json, loads, read_document
from tests.kit.sweeps import SWEEP

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
    max_leaves=8,
)


@settings(max_examples=20 * SWEEP)
@given(
    st.lists(st.dictionaries(st.text(), VALUES), max_size=4),
    st.integers(1, 40),
    st.booleans(),
)
def test_documents_are_found_wherever_the_cuts_are(
    documents: list[dict[str, object]],
    step: int,
    is_ascii: bool,
) -> None:
    body = "\n ".join(json.dumps(one, ensure_ascii=is_ascii) for one in documents)
    data = body.encode("utf-8", "surrogatepass")
    splitter = DocumentSplitter(1 << 20)
    found: list[bytes] = []
    for at in range(0, len(data), step):
        found += splitter.feed(data[at : at + step])
    assert [json.loads(one.decode("utf-8", "surrogatepass")) for one in found] == documents
    assert splitter.is_between


@pytest.mark.parametrize("body", [b"[", b"}", b"null", b'{"a":1} x', b'{"a":1}}'])
def test_what_is_no_object_is_refused(body: bytes) -> None:
    with pytest.raises(JsonError):
        DocumentSplitter(100).feed(body)


def test_a_document_without_end_is_refused_at_the_limit() -> None:
    splitter = DocumentSplitter(100)
    assert splitter.feed(b'{"key": "') == []
    assert not splitter.is_between
    with pytest.raises(JsonError, match="more than 100 bytes"):
        splitter.feed(b"a" * 100)


@pytest.mark.parametrize(
    ("raw", "seconds"),
    [(b"5S", 5.0), (b"1500m", 1.5), (b"2M", 120.0), (b"1H", 3600.0), (b"10u", 1e-5), (b"0n", 0.0),
     (b"99999999n", 0.099999999), (b"", None), (b"S", None), (b"5", None), (b"-1S", None),
     (b"1.5S", None), (b"123456789S", None), (b"5s", None)],
)  # fmt: skip
def test_time_outs(raw: bytes, seconds: float | None) -> None:
    found = parse_timeout(raw)
    assert found == (None if seconds is None else pytest.approx(seconds))


def test_base64_with_the_line_ends_that_the_command_makes() -> None:
    text = "YWJj\nZA==\r\n"
    assert from_json(m.PutRequest, {"key": text}).key == b"abcd"
    with pytest.raises(JsonError, match="illegal base64 data at input byte 4"):
        from_json(m.PutRequest, {"key": "YWJj ZA=="})


@pytest.mark.parametrize(
    ("text", "name"),
    [
        (rb'{"name":"a"} and more', "a"),
        (b"null", ""),
        (rb'{"name":"\ud800"}', "\ufffd"),
        (rb'{"name":"\udC00x"}{', "\ufffdx"),
        (rb'{"name":"\ud83d\ude00"}', "\U0001f600"),
        (rb'{"name":"\\ud800"}', r"\ud800"),
        (b'{"name":"a\xff"}', "a\ufffd"),
        (b'{"name":"\xed\xa0\x80"}', "\ufffd" * 3),
    ],
)
def test_the_first_document_counts_and_its_texts_can_be_sent(text: bytes, name: str) -> None:
    message = loads(AuthUserAddRequest, text)
    assert message.name == name
    assert name.encode() in encode(message)


def test_half_a_character_in_a_name_is_mended_too() -> None:
    assert read_document(rb'[{"\ud800": null}]') == [{"\ufffd": None}]
    with pytest.raises(JsonError):
        read_document(b'{"name":')


def test_a_time_that_no_calendar_has_is_shown_as_the_last_one() -> None:
    assert format_time(10**18) == "9999-12-31T23:59:59Z"
    assert format_time(1_500) == "1970-01-01T00:00:01.5Z"


def test_two_members_of_a_oneof_are_refused() -> None:
    """As by etcd: JSON has no order that would say which one counts."""
    both = b'{"success":[{"requestRange":{"key":"YQ=="},"requestPut":{"key":"Yg=="}}]}'
    with pytest.raises(JsonError, match=r"requestPut.*already set"):
        loads(m.TxnRequest, both)
