"""A client that stops reading its snapshot does not keep a copy of the store for ever."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdwire.messages import ResponseHeader
from raftkv.api.access import Caller
from raftkv.api.v3.snapshot import PENDING_BYTES, UNREAD, UNREAD_MAX_S, SnapshotStream


@pytest.mark.parametrize(
    ("pause_s", "errors"), [(UNREAD_MAX_S - 1, []), (UNREAD_MAX_S + 1, [UNREAD])]
)
def test_only_a_long_pause_ends_a_snapshot(pause_s, errors):
    file = Mock(size_bytes=2, next_chunk=Mock(side_effect=[b"a", b"b", None]))
    now_s, timers, sent_s = 0.0, [], []
    service = Mock(headers=Mock(make=ResponseHeader))
    service.backend.export_snapshot = lambda deliver: deliver(file)
    service.machine.state.auth.enabled = False
    service.consensus.read = lambda waiter: waiter.ready()
    service.scheduler.call_later = lambda *timer: timers.append(timer)
    stream = SimpleNamespace(
        is_open=True,
        send=lambda _: sent_s.append(now_s),
        pending_bytes=lambda: PENDING_BYTES + 1 if sent_s and now_s < sent_s[-1] + pause_s else 0,
        finish=Mock(),
    )
    SnapshotStream(service, stream, Caller()).receive(b"")
    while timers:
        delay_s, call = timers.pop()
        now_s += delay_s
        call()
    assert [error.message for error in stream.finish.call_args.args] == errors
    file.close.assert_called_once()
