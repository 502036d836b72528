"""Watches, ranges and hashes just before, at and behind a compacted revision: as the newest etcd."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import decode, encode
from kvclient import Client, RequestError
from tests.conformance.api.test_api import NEWEST, skip_if_other
from tests.kit.servers import Cluster

ENGINES = ["raftkv", NEWEST]
WATCH = b"/etcdserverpb.Watch/Watch"
COMPACTED = "etcdserver: mvcc: required revision has been compacted"
HASH = 4145577344
"""Of revision 6."""
EXPECTED = {
    4: {"watch": "compacted at 5", "range": COMPACTED, "hash": COMPACTED},
    5: {
        "watch": [
            8,
            "5 DELETE gone",
            "6 PUT kept before 1",
            "7 PUT gone",
            "8 DELETE old before 1",
        ],
        "range": {"kept": "1", "old": "1"},
    },
    6: {
        "watch": [8, "6 PUT kept before 1", "7 PUT gone", "8 DELETE old before 1"],
        "range": {"kept": "2", "old": "1"},
    },
}


def watch(client: Client, first: int) -> Any:
    """The first answer to a watch of everything: the header's revision and the events."""
    connection = client.dial()
    create = m.WatchCreateRequest(b"\0", b"\0", first, prev_kv=True)
    body = encode(m.WatchRequest(create_request=create))
    _, stream = connection.open(WATCH, body, end=False, timeout_s=10)
    answers: Iterator[m.WatchResponse] = (
        decode(m.WatchResponse, answer) for answer in connection.messages(stream, 10)
    )
    assert next(answers).created
    answer = next(answers)
    connection.close()
    if answer.canceled:
        return f"compacted at {answer.compact_revision}"
    assert answer.header is not None
    found: list[Any] = [answer.header.revision]
    for event in answer.events:
        assert event.kv is not None
        before = f" before {event.prev_kv.value.decode()}" if event.prev_kv else ""
        kind = m.EventType(event.type).name
        found.append(f"{event.kv.mod_revision} {kind} {event.kv.key.decode()}{before}")
    return found


def look(client: Client, revision: int) -> dict[str, Any]:
    """What all readers see at a revision; the hash only where etcd has none it kept."""
    found: dict[str, Any] = {"watch": watch(client, revision)}
    try:
        answer = client.range(m.RangeRequest(b"\0", b"\0", revision=revision))
        found["range"] = {kv.key.decode(): kv.value.decode() for kv in answer.kvs}
    except RequestError as error:
        found["range"] = error.message
    if revision == 4:
        with pytest.raises(RequestError) as refused:
            client.hash_kv(revision)
        found["hash"] = refused.value.message
    return found


@pytest.mark.parametrize("engine", ENGINES)
def test_around_a_compaction(engine: str, tmp_path: Path) -> None:
    skip_if_other(engine)
    with Cluster(engine, tmp_path) as cluster:
        with cluster.client() as client:
            client.put("kept", "1")
            client.put("gone", "1")
            client.put("old", "1")
            client.delete("gone")
            client.put("kept", "2")
            client.put("gone", "2")
            client.delete("old")
            request = m.CompactionRequest(5, physical=True)
            client.call(b"/etcdserverpb.KV/Compact", request, m.CompactionResponse)
            assert {revision: look(client, revision) for revision in EXPECTED} == EXPECTED
            assert client.hash_kv(6).hash == HASH
        cluster.members[0].stop()
        cluster.start_members()
        with cluster.client() as client:
            assert {revision: look(client, revision) for revision in EXPECTED} == EXPECTED
            assert client.hash_kv(6).hash == HASH
