"""The interface `etcd_client` on the wire, in its versions 0 and 1.

Both sides write their application databags, and name secrets by URI. Version 0 is flat and has one
request; version 1 has lists, whose entries belong together by `request-id`. The published requirer
of version 1 also reads `data`, the requests as we have seen them: it ignores an answer without it,
and fails on an answer that is not in it.

Secrets of a requirer do not reach another model. There it seals its certificate with a key that the
provider offers as a secret of its own.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from etcdwire.data_classes import frozen

REQUESTS_MAX: Final = 32
"""In one databag; a charm has one or a few. Each costs the leader a secret to read in every hook."""
VERSION_1: Final = "v1"
STATUS: Final = "status"
CERTIFICATE: Final = "mtls-cert"
KEY: Final = "encryption-secret"
ANSWER_KEYS: Final = ("endpoints", "secret-user", "secret-tls", "version", "requests", "data")


class NotUnderstood(Exception):  # noqa: N818 - says what a databag is
    """A databag is not in the form of either version."""


@frozen
class Asked:
    """One request as the databag has it."""

    request_id: str
    """Empty in version 0."""
    prefix: str
    secret: str
    """URI of the secret with the client certificate."""
    salt: str = ""
    sealed: str = ""
    """The certificate itself, from another model."""


@frozen
class Refusal:
    """Why a request is not granted, and who can do what about it."""

    code: int
    """The published libraries tell a charm of each code once. 4…: it may pass, 5…: relate again."""
    problem: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.problem}: {self.remedy}"


@frozen
class Answer:
    """The answer to one request. Without secrets it is not granted, or not yet."""

    asked: Asked
    endpoints: str = ""
    version: str = ""
    user_secret: str = ""
    tls_secret: str = ""

    def to_fields(self) -> dict[str, str]:
        """Return what both versions have in common."""
        return {
            "endpoints": self.endpoints,
            "secret-user": self.user_secret,
            "secret-tls": self.tls_secret,
            "version": self.version,
        }


def is_version_1(bag: Mapping[str, str]) -> bool:
    """Whether a requirer speaks version 1."""
    return bag.get("version") == VERSION_1


def decode_requests(bag: Mapping[str, str]) -> tuple[Asked, ...]:
    """Return what a requirer asks for; nothing as long as it has written nothing of it.

    Raises:
        NotUnderstood: says what is wrong.
    """
    version = bag.get("version", "v0")
    if version == "v0":
        texts = (bag.get(key, "") for key in ("prefix", "secret-mtls", CERTIFICATE))
        prefix, secret, sealed = texts
        return (Asked("", prefix, secret, sealed=sealed),) if prefix or secret or sealed else ()
    if version != VERSION_1:
        raise NotUnderstood(f"version {version!r} of the interface is neither v0 nor v1")
    try:
        rows = json.loads(bag.get("requests") or "[]")
    except ValueError:
        raise NotUnderstood("`requests` is not JSON") from None
    if not isinstance(rows, list) or not all(isinstance(row, dict) for row in rows):
        raise NotUnderstood("`requests` is not a list of objects")
    if len(rows) > REQUESTS_MAX:
        raise NotUnderstood(f"{len(rows)} requests are more than {REQUESTS_MAX}")
    requests = tuple(map(_decode_row, rows))
    if len({asked.request_id for asked in requests} - {""}) < len(requests):
        raise NotUnderstood("a `request-id` is missing or there twice")
    return requests


def _decode_row(row: Mapping[str, Any]) -> Asked:
    def read(name: str) -> str:
        value = row.get(name) or ""
        # JSON can spell half of a surrogate pair, which UTF-8 cannot.
        if not isinstance(value, str) or any("\ud800" <= char <= "\udfff" for char in value):
            raise NotUnderstood(f"`{name}` is not a text")
        return value

    keys = ("request-id", "resource", "secret-mtls", "salt", CERTIFICATE)
    return Asked(*map(read, keys))


def encode_answers(
    answers: Sequence[Answer], refusals: Iterable[Refusal], present: Mapping[str, str]
) -> dict[str, str]:
    """Return our databag; an empty value stands for a key that is not there.

    `present` is the bag so far. A requirer of version 1 tells its charm how the refusals differ
    from those in `data`, so these are the ones from before the last change.
    """
    content = dict.fromkeys(ANSWER_KEYS, "")
    statuses = _encode_refusals(refusals)
    content[STATUS] = json.dumps(statuses) if statuses else ""
    if not any(answer.asked.request_id for answer in answers):
        return {**content, **(answers[0].to_fields() if answers else {})}
    rows, seen = [], {}
    for answer in answers:
        asked = answer.asked
        row = {"request-id": asked.request_id, "resource": asked.prefix, "salt": asked.salt}
        rows.append({**row, **{key: text for key, text in answer.to_fields().items() if text}})
        seen[asked.request_id] = row
    former = json.loads(present.get(STATUS) or "[]")
    reported = json.loads(present.get("data") or "{}").get(STATUS, {})
    if statuses != former:
        reported = {str(row["code"]): row for row in former}
    data = {**seen, **({STATUS: reported} if reported else {})}
    return {
        **content,
        "version": VERSION_1,
        "requests": json.dumps(rows),
        "data": json.dumps(data),
    }


def _encode_refusals(refusals: Iterable[Refusal]) -> list[dict[str, object]]:
    """Return one row for each code, since requirers tell rows apart by it."""
    rows: dict[int, dict[str, object]] = {}
    for refusal in refusals:
        row = rows.setdefault(refusal.code, {"code": refusal.code, "message": refusal.problem})
        row.setdefault("resolution", refusal.remedy)
    return [rows[code] for code in sorted(rows)]


def list_answered(bag: Mapping[str, str]) -> frozenset[str]:
    """Return the requests that our own databag says are granted; the one of version 0 is empty."""
    rows = json.loads(bag.get("requests") or "[]") or [bag]
    return frozenset(row.get("request-id", "") for row in rows if row.get("secret-user"))


def decode_refusals(bag: Mapping[str, str]) -> tuple[Refusal, ...]:
    """Return what our own databag says of refusals."""
    rows = json.loads(bag.get(STATUS) or "[]")
    return tuple(Refusal(row["code"], row["message"], row["resolution"]) for row in rows)
