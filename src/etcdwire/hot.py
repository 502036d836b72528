"""Hand-written codecs of the messages on the hot path; the tables in ``messages`` do the rest.

Same wire format, a fifth of the time: a put is decoded in half a microsecond. Anything unusual
(unknown fields, wrong wire types) falls back to the tables, so that there is one truth.
"""

from __future__ import annotations

from typing import Final

from etcdwire import limits
from etcdwire.messages import Compare, PutRequest, RangeRequest, RequestOp, TxnRequest
from etcdwire.protobuf import (
    DEPTH_MAX,
    decode,
    decode_request,
    decode_varint,
    encode_varint,
    to_signed,
)

TXN_BYTES_MAX: Final = limits.TXN_BYTES_MAX
"""The released name."""
_SMALL = [bytes((i,)) for i in range(128)]


def decode_put(data: bytes) -> PutRequest:
    """Decode a PutRequest; the usual shape is key (1), value (2), each below 16 KiB, and lease (3)."""
    try:
        if data[0] == 0x0A:
            length = data[1]
            at = 2
            if length > 127:
                high = data[2]
                if high > 127:
                    return decode_request(PutRequest, data)
                length = length & 127 | high << 7
                at = 3
            stop = at + length
            key = data[at:stop]
            if stop == len(data):
                return PutRequest(key)
            if data[stop] == 0x12:
                length = data[stop + 1]
                at = stop + 2
                if length > 127:
                    high = data[at]
                    if high > 127:
                        return decode_request(PutRequest, data)
                    length = length & 127 | high << 7
                    at += 1
                stop = at + length
                if stop == len(data):
                    return PutRequest(key, data[at:])
                if data[stop] == 0x18:
                    lease, end = decode_varint(data, stop + 1)
                    if end == len(data):
                        return PutRequest(key, data[at:stop], to_signed(lease))
    except IndexError:
        pass  # short or damaged: the tables decide
    return decode_request(PutRequest, data)


def split_put(data: bytes, at: int) -> tuple[bytes, bytes, bytes] | None:
    """(key, the key's field, the value's bytes behind their tag) of a PutRequest that begins ``at``.

    Only for the usual shape: a key below 128 bytes and a value, and nothing else; else None.
    """
    try:
        if data[at] != 0x0A or data[at + 1] > 127:
            return None
        value_at = at + 2 + data[at + 1]
        if data[value_at] != 0x12:
            return None
        size, begin = data[value_at + 1], value_at + 2
        if size > 127:
            high = data[begin]
            if not 0 < high < 128:
                return None  # a zero here would be another way to write the same number
            size = size & 127 | high << 7
            begin += 1
    except IndexError:
        return None
    if begin + size != len(data) or not size:
        return None
    return data[at + 2 : value_at], data[at:value_at], data[value_at + 1 :]


def decode_range(data: bytes) -> RangeRequest:
    """Decode a RangeRequest; the usual shape is one short key, perhaps serializable."""
    if len(data) > 2 and data[0] == 0x0A and data[1] < 128:
        stop = 2 + data[1]
        if stop == len(data):
            return RangeRequest(data[2:])
        if data[stop:] == b"\x38\x01":
            return RangeRequest(data[2:stop], serializable=True)
        if data[stop:] == b"\x18\x01":  # as Kubernetes reads one key
            return RangeRequest(data[2:stop], limit=1)
    return decode_request(RangeRequest, data)


def decode_txn(data: bytes, *, has_reads: bool = True, depth_max: int = DEPTH_MAX) -> TxnRequest:
    """Decode a transaction; the usual shape is guards (1), then (2) and else (3), all short.

    Without reads, those of a single key as it is now are left out: they change nothing.
    """
    if len(data) > limits.TXN_BYTES_MAX:
        return decode(TxnRequest, data, depth_max)
    guards: list[Compare] = []
    then: list[RequestOp] = []
    otherwise: list[RequestOp] = []
    at, end = 0, len(data)
    try:
        while at < end:
            tag = data[at]
            size = data[at + 1]
            at += 2
            if size > 127:
                size = size & 127 | data[at] << 7  # too large for this message if more follow
                at += 1
            stop = at + size
            if stop > end:
                break
            if tag == 0x0A:
                guards.append(_decode_guard(data[at:stop]))
            elif tag in (0x12, 0x1A):
                if has_reads or data[at] != 0x0A or not _is_one_key(data, at, stop):
                    operation = _decode_operation(data[at:stop], depth_max - 1)
                    (then if tag == 0x12 else otherwise).append(operation)
            else:
                break
            at = stop
        else:
            return TxnRequest(guards, then, otherwise)
    except IndexError:
        pass  # short or damaged: the tables decide
    return decode(TxnRequest, data, depth_max)


def _is_one_key(data: bytes, at: int, stop: int) -> bool:
    """Whether an operation is a range that says a short key and nothing else."""
    size = stop - at
    return 4 < size < 130 and data[at + 1 : at + 4] == b"%c\x0a%c" % (size - 2, size - 4)


def _find_payload(data: bytes, at: int) -> tuple[int, int]:
    """(begin, end) of a field's bytes; the end is too large where its length has three bytes."""
    size = data[at + 1]
    if size < 128:
        return at + 2, at + 2 + size
    high = data[at + 2]
    return at + 3, at + 3 + (size & 127 | high << 7)


def _decode_operation(data: bytes, depth_max: int) -> RequestOp:
    start, stop = _find_payload(data, 0)
    if stop == len(data):
        if data[0] == 0x12:
            return RequestOp(request_put=decode_put(data[start:]))
        if data[0] == 0x0A:
            return RequestOp(request_range=decode_range(data[start:]))
    return decode(RequestOp, data, depth_max)


_COMPARED: Final = {0x20: "version", 0x28: "create_revision", 0x30: "mod_revision", 0x40: "lease"}
"""Tags of a guard's numbers."""


def _decode_guard(data: bytes) -> Compare:
    """The usual guard: result (1), target (2), key (3), and the number to compare with."""
    at = result = target = 0
    if data[at] == 0x08:
        result = data[at + 1]
        at += 2
    if data[at] == 0x10:
        target = data[at + 1]
        at += 2
    if data[at] == 0x1A and result < 128 and target < 128:
        start, stop = _find_payload(data, at)
        name = _COMPARED.get(data[stop])
        if name is not None:
            number, end = decode_varint(data, stop + 1)
            if end == len(data):
                guard = Compare(result, target, data[start:stop])
                setattr(guard, name, to_signed(number))
                return guard
    return decode(Compare, data)


def encode_key_value(
    key: bytes,
    create_revision: int,
    mod_revision: int,
    version: int,
    value: bytes,
    lease: int,
) -> bytes:
    """Encode a mvccpb.KeyValue: the row of the backend, of answers and of watch events alike."""
    size = len(key)
    length = len(value)
    modified = encode_varint(mod_revision)
    return b"".join(
        (
            b"\x0a",
            _SMALL[size] if size < 128 else encode_varint(size),
            key,
            b"\x10",
            modified if create_revision == mod_revision else encode_varint(create_revision),
            b"\x18",
            modified,
            b"\x20",
            _SMALL[version] if version < 128 else encode_varint(version),
            b"\x2a" if length else b"",
            encode_varint(length) if length else b"",
            value,
            b"\x30" + encode_varint(lease) if lease else b"",
        ),
    )


def join_key_value(
    key_field: bytes, create_revision: int, mod_revision: int, version: int, value: bytes
) -> bytes:
    """``encode_key_value`` for what ``split_put`` returned."""
    modified = encode_varint(mod_revision)
    return b"".join(
        (
            key_field,
            b"\x10",
            modified if create_revision == mod_revision else encode_varint(create_revision),
            b"\x18",
            modified,
            b"\x20",
            _SMALL[version] if version < 128 else encode_varint(version),
            b"\x2a",
            value,
        ),
    )


def encode_tombstone(key: bytes, mod_revision: int) -> bytes:
    """Encode the KeyValue of a deletion: only the key and the revision of the deletion."""
    return b"".join(
        (b"\x0a", encode_varint(len(key)), key, b"\x18", encode_varint(mod_revision)),
    )


def encode_tombstones(keys: list[bytes], mod_revision: int) -> list[bytes]:
    """The same for the keys that one revision deletes."""
    tail = b"\x18" + encode_varint(mod_revision)
    heads = {size: b"\x0a" + encode_varint(size) for size in set(map(len, keys))}
    return [heads[len(key)] + key + tail for key in keys]


def encode_field(tag: bytes, payload: bytes) -> bytes:
    """One length-delimited field."""
    size = len(payload)
    return tag + (_SMALL[size] if size < 128 else encode_varint(size)) + payload


class HeaderEncoder:
    """Encodes ResponseHeader as field 1 of any answer; the ids' part is made once.

    Layout: 0x0A length { 08 cluster_id | 10 member_id | 18 revision | 20 raft_term }.
    """

    __slots__ = ("_cached", "_ids", "_revision", "_term", "_term_field")

    def __init__(self, cluster_id: int, member_id: int) -> None:
        self._ids = b"\x08" + encode_varint(cluster_id) + b"\x10" + encode_varint(member_id)
        self._revision = self._term = -1
        self._cached = self._term_field = b""

    def encode(self, revision: int, raft_term: int) -> bytes:
        """The header at this revision and term."""
        if raft_term != self._term:
            self._term = raft_term
            self._term_field = b"\x20" + encode_varint(raft_term) if raft_term else b""
        elif revision == self._revision:
            return self._cached
        field = b"\x18" + encode_varint(revision) if revision else b""
        body = self._ids + field + self._term_field
        self._revision, self._cached = revision, b"\x0a" + _SMALL[len(body)] + body
        return self._cached
