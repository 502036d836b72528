"""``make-mirror`` while it copies what there is."""

from __future__ import annotations

import time
from unittest.mock import Mock

import pytest

from etcdwire import messages as m
from kvclient import Unavailable
from raftkvctl.keys.mirror import Mirror


def test_a_read_without_an_answer_is_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time, "sleep", lambda _: None)
    source, destination, header = Mock(), Mock(), m.ResponseHeader(revision=7)
    source.call.side_effect = [
        m.RangeResponse(header=header, kvs=[m.KeyValue(key=b"a")], more=True),
        Unavailable("no answer", is_ambiguous=True),
        m.RangeResponse(header=header, kvs=[m.KeyValue(key=b"b")]),
    ]
    assert Mirror(source, destination, b"", b"").copy_base() == 7
    assert [call.args[0] for call in destination.put.call_args_list] == [b"a", b"b"]
