"""Lines of the audit log are found again by the keys that they are about."""

from __future__ import annotations

import json
import random

import pytest

from etcdwire import messages as m
from etcdwire import messages_lock as ml
from etcdwire.key_ranges import prefix_end
from etcdwire.protobuf import encode
from raftkv.api.audit.lines import LEASE_EXPIRE, AuditedRequest, AuditFilter, AuditLines, Sender
from raftkv.api.audit.search import count_shortened, find_changes

SENDER = Sender("alice", "10.0.0.9:49624")
MADE = AuditLines(AuditFilter(reads=True))


def line(method: str, message: m.Message, answer: m.Message | None = None) -> str:
    path = f"/etcdserverpb.KV/{method}".encode()
    request = AuditedRequest(path, encode(message), SENDER, 1.0)
    request.answer = encode(answer) if answer is not None else b""
    return MADE.line(request)


def put(key: bytes) -> str:
    return line("Put", m.PutRequest(key, b"secret"))


def delete(key: bytes, end: bytes = b"") -> str:
    return line("DeleteRange", m.DeleteRangeRequest(key, end))


def txn(*keys: bytes) -> str:
    operations = [m.RequestOp(request_put=m.PutRequest(key)) for key in keys]
    responses = [m.ResponseOp(response_put=m.PutResponse()) for _ in keys]
    request = m.TxnRequest(success=operations)
    return line("Txn", request, m.TxnResponse(succeeded=True, responses=responses))


def http(path: str) -> str:
    return MADE.line(AuditedRequest(path.encode(), b"", SENDER, 1.0))


def leased(*keys: bytes) -> str:
    request = AuditedRequest(LEASE_EXPIRE, b"17", SENDER, 1.0)
    request.deleted = keys
    return MADE.line(request)


LINES = {
    "put": put(b"app/config"),
    "longer": put(b"app/config2"),
    "deleted prefix": delete(b"app/", b"app0"),
    "everything": delete(b"a", b"\0"),
    "before": delete(b"a", b"app/"),
    "transaction": txn(b"other", b"app/config"),
    "lease": leased(b"other", b"app/config"),
    "read": line("Range", m.RangeRequest(b"app/config")),
    "quotes": put(b'say "app/config"'),
    "two bytes": put("ü".encode()),
    "bytes": put(b"\xff\xfe"),
    "bytes below": delete(b"\xff", b"\0"),
    "path": http("PUT /v2/keys/app/config"),
    "path with a slash": http("PUT /v2/keys/app/config/"),
    "folder": http("DELETE /v2/keys/app"),
    "key with a number": http("POST /v2/keys/queue/"),
    "folder that ended": http("EXPIRE /v2/keys/queue"),
    "path read": http("GET /v2/keys/app/config"),
    "half a line": '{"time":"2026-12-18T14:03:20.367Z","key":"app/config',
}
TEXT = "\n".join(text.strip() for text in LINES.values()).encode()


@pytest.mark.parametrize(
    ("wanted", "names"),
    [
        (
            (b"app/config", b""),
            {"put", "deleted prefix", "everything", "transaction", "lease"},
        ),
        (
            (b"app/", b"app0"),
            {"put", "longer", "deleted prefix", "everything", "transaction", "lease"},
        ),
        ((b'say "app/config"', b""), {"quotes", "everything"}),
        (("ü".encode()[:1], b"\xc4"), {"two bytes", "everything"}),
        ((b"\xff\xfe", b""), {"bytes", "bytes below", "everything"}),
        ((b"/app/config", b""), {"path", "path with a slash", "folder"}),
        ((b"/queue/00000000000000000005", b""), {"key with a number", "folder that ended"}),
        ((b"/queue/owner", b""), {"folder that ended"}),
        ((b"nobody", b""), {"everything"}),
        ((b"\0", b"\0"), LINES.keys() - {"read", "path read", "half a line"}),
    ],
)
def test_changes_of_a_key_are_found(wanted: tuple[bytes, bytes], names: set[str]) -> None:
    found = {text.decode() for text in find_changes(TEXT, wanted)}
    assert {name for name, text in LINES.items() if text.strip() in found} == names


@pytest.mark.parametrize("seed", range(50))
def test_whatever_overlaps_is_found(seed: int) -> None:
    """Beside a plain search through all keys that there could be."""
    chance = random.Random(seed)
    keys = [bytes([a, b]) for a in b'a"\xff' for b in b"a\\z"]
    deletions = [(chance.choice(keys), chance.choice([b"", b"\0", *keys])) for _ in range(12)]
    text = "".join(delete(*one) for one in deletions).encode()
    key = chance.choice(keys)
    for wanted in ((key, b""), (key[:1], prefix_end(key[:1]))):
        concerned = {one for one in keys if covers(wanted, one)}
        expected = [
            delete(*one).strip().encode()
            for one in deletions
            if any(covers(one, key) for key in concerned)
        ]
        assert set(expected) <= set(find_changes(text, wanted))


@pytest.mark.parametrize("seed", range(50))
def test_a_key_that_an_earlier_release_left_out_is_counted(seed: int) -> None:
    chance = random.Random(seed)
    marks = (b"", b"\xff", b'{"method":"', b',"range_end', b'],"keys":99', b"\n")
    keys = [b"%d%s" % (at, chance.choice(marks)) for at in range(chance.choice((19, 20, 21, 100)))]
    whole = chance.choice((txn, leased))(*keys)
    record = json.loads(whole)
    del record["changes"][20:]
    text = f"{put(b'k')}{json.dumps(record, separators=(',', ':'))}\n".encode()
    for key in keys:
        wanted = key, b""
        assert len(find_changes(text, wanted)) + count_shortened(text, wanted, 1000) == 1
        assert not count_shortened(text, wanted, 2000)
        assert not count_shortened(whole.encode(), wanted, 0)
    assert count_shortened(text, (b"\0", b"\0"), 0) == 0, "the line is shown"


def test_a_deleted_range_accounts_for_any_number_of_keys() -> None:
    operations = [m.RequestOp(request_delete_range=m.DeleteRangeRequest(b"a", b"b"))] * 20
    responses = [m.ResponseOp(response_delete_range=m.DeleteRangeResponse(deleted=5))] * 20
    answer = m.TxnResponse(succeeded=True, responses=responses)
    text = line("Txn", m.TxnRequest(success=operations), answer).encode()
    assert not count_shortened(text, (b"k", b""), 0)


def covers(one: tuple[bytes, bytes], key: bytes) -> bool:
    start, end = one
    return key == start if not end else key >= start and (end == b"\0" or key < end)


LEADER = ml.LeaderKey(b"jobs", b"jobs/17", 5, 17)


@pytest.mark.parametrize(
    ("path", "request_", "answer"),
    [
        ("v3lockpb.Lock/Lock", ml.LockRequest(b"jobs", 17), ml.LockResponse(key=b"jobs/17")),
        ("v3lockpb.Lock/Lock", ml.LockRequest(b"jobs", 17), None),
        ("v3lockpb.Lock/Unlock", ml.UnlockRequest(b"jobs/17"), None),
        ("v3electionpb.Election/Campaign", ml.CampaignRequest(b"jobs", 17, b"secret"),
         ml.CampaignResponse(leader=LEADER)),
        ("v3electionpb.Election/Proclaim", ml.ProclaimRequest(LEADER, b"secret"), None),
        ("v3electionpb.Election/Resign", ml.ResignRequest(LEADER), None),
    ],
)  # fmt: skip
def test_locks_and_elections_change_keys(
    path: str, request_: m.Message, answer: m.Message | None
) -> None:
    noted = AuditedRequest(f"/{path}".encode(), encode(request_), SENDER, 1.0)
    noted.answer = encode(answer) if answer is not None else b""
    text = MADE.line(noted).encode()
    assert find_changes(text, (b"jobs/17", b""))
    assert find_changes(text, (b"jobs/", b"jobs0"))
    assert not find_changes(text, (b"jobs", b""))
    wanted = AuditLines(AuditFilter(excluded_prefixes=(b"jobs/",)))
    assert not wanted.line(noted)
