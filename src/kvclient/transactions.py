"""Transactions from small pieces: ``client.txn(when=[value("a") == "1"], then=[put("a", "2")])``.

The pieces are etcd's own messages, so they go wherever those are taken: into a lock's
``guarded_txn``, say.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, NoReturn

from etcdwire import messages as m
from etcdwire.data_classes import immutable
from kvclient.methods.calls import Question
from kvclient.text import Text, as_bytes, prefix_range

Result = int | bytes | list[tuple[bytes, bytes]] | m.TxnResponse | None
"""What the client's call of the same name returns: ``put`` the revision, ``get`` the value or None,
``get_prefix`` pairs, ``delete`` how many there were."""


@immutable
class TxnResult:
    """What a transaction did; true when all of its comparisons held."""

    succeeded: bool
    revision: int
    results: tuple[Result, ...]
    """One for each operation that was carried out."""

    def __bool__(self) -> bool:
        return self.succeeded


# --- operations -----------------------------------------------------------------------------


def put(key: Text, value: Text, *, lease: int = 0) -> m.RequestOp:
    """Write a key, and attach it to a lease if one is given."""
    return m.RequestOp(request_put=m.PutRequest(as_bytes(key), as_bytes(value), lease))


def get(key: Text) -> m.RequestOp:
    """Read a key."""
    return m.RequestOp(request_range=m.RangeRequest(as_bytes(key)))


def get_prefix(prefix: Text) -> m.RequestOp:
    """Read all keys below a prefix."""
    return m.RequestOp(request_range=m.RangeRequest(*prefix_range(prefix)))


def delete(key: Text, range_end: Text = b"") -> m.RequestOp:
    """Delete a key or a range."""
    request = m.DeleteRangeRequest(as_bytes(key), as_bytes(range_end))
    return m.RequestOp(request_delete_range=request)


def delete_prefix(prefix: Text) -> m.RequestOp:
    """Delete all keys below a prefix."""
    return delete(*prefix_range(prefix))


# --- comparisons ----------------------------------------------------------------------------


class Comparison(m.Compare):
    """A condition that the cluster looks at, in the same step in which it writes."""

    __slots__ = ()

    def __bool__(self) -> NoReturn:
        """Python asks for it in ``a < value(k) < b``, which would keep one half only.

        Raises:
            TypeError: always.
        """
        raise TypeError("only the cluster can tell: list each comparison by itself")


class _Compared:
    """Something about a key, to be compared with ``==``, ``!=``, ``<`` or ``>``."""

    def __init__(self, key: Text, target: m.CompareTarget, field: str) -> None:
        self._key = as_bytes(key)
        self._target = target
        self._field = field

    def _compare(self, result: m.CompareResult, other: object) -> Comparison:
        wanted: Any = other
        if self._target is m.CompareTarget.VALUE:
            wanted = as_bytes(wanted)
        elif not isinstance(other, int):
            raise TypeError(f"{self._field} is a number, not {other!r}")
        return Comparison(result, self._target, self._key, **{self._field: wanted})

    def __eq__(self, other: object) -> Comparison:  # type: ignore[override]  # that is its purpose
        return self._compare(m.CompareResult.EQUAL, other)

    def __ne__(self, other: object) -> Comparison:  # type: ignore[override]
        return self._compare(m.CompareResult.NOT_EQUAL, other)

    def __lt__(self, other: Text | int) -> Comparison:
        return self._compare(m.CompareResult.LESS, other)

    def __gt__(self, other: Text | int) -> Comparison:
        return self._compare(m.CompareResult.GREATER, other)

    def __le__(self, other: object) -> NoReturn:
        raise TypeError("the cluster compares only with ==, !=, < and >: for >= 1, write > 0")

    __ge__ = __le__
    __hash__: Final = None  # type: ignore[assignment]


def value(key: Text) -> _Compared:
    """The value of a key; no comparison holds for one that does not exist."""
    return _Compared(key, m.CompareTarget.VALUE, "value")


def version(key: Text) -> _Compared:
    """How often a key was written since it was made: 0 when it does not exist."""
    return _Compared(key, m.CompareTarget.VERSION, "version")


def create_revision(key: Text) -> _Compared:
    """The revision that made a key: 0 when it does not exist."""
    return _Compared(key, m.CompareTarget.CREATE, "create_revision")


def mod_revision(key: Text) -> _Compared:
    """The revision that wrote a key last: 0 when it does not exist."""
    return _Compared(key, m.CompareTarget.MOD, "mod_revision")


def lease(key: Text) -> _Compared:
    """The lease that a key hangs on: 0 for none."""
    return _Compared(key, m.CompareTarget.LEASE, "lease")


# --- both ways ------------------------------------------------------------------------------


def txn_request(
    when: Iterable[m.Compare], then: Iterable[m.RequestOp], otherwise: Iterable[m.RequestOp]
) -> m.TxnRequest:
    """What is sent.

    Raises:
        TypeError: something else than a comparison or an operation is among them.
    """
    for name, listed in (("when", when), ("then", then), ("otherwise", otherwise)):
        if isinstance(listed, m.Compare | m.RequestOp):
            raise TypeError(f"`{name}` takes a list: {name}=[...]")
    request = m.TxnRequest(list(when), list(then), list(otherwise))
    for one in request.compare:
        if not isinstance(one, m.Compare):
            raise TypeError(f'`when` takes comparisons like value("k") == "v", not {one!r}')
    for operation in (*request.success, *request.failure):
        if not isinstance(operation, m.RequestOp):
            raise TypeError(f'operations are made like put("k", "v"), not {operation!r}')
    return request


def ask_txn(
    request: m.TxnRequest | None,
    when: Iterable[m.Compare],
    then: Iterable[m.RequestOp],
    otherwise: Iterable[m.RequestOp],
) -> Question[m.TxnResponse | TxnResult]:
    """The call, for either way to say what is wanted.

    Raises:
        TypeError: it is said in neither way.
    """
    if request is not None and not isinstance(request, m.TxnRequest):
        raise TypeError(f"name what you give: txn(when=[...], then=[...]), not txn({request!r})")
    made = request or txn_request(when, then, otherwise)

    def read(answer: m.TxnResponse) -> m.TxnResponse | TxnResult:
        return answer if request is not None else txn_result(made, answer)

    return Question(b"/etcdserverpb.KV/Txn", made, m.TxnResponse, read, is_write=True)


def txn_result(request: m.TxnRequest, answer: m.TxnResponse) -> TxnResult:
    """What came of it."""
    asked = request.success if answer.succeeded else request.failure
    revision = answer.header.revision if answer.header is not None else 0
    pairs = zip(asked, answer.responses, strict=True)
    results = tuple(_result(one, response, revision) for one, response in pairs)
    return TxnResult(answer.succeeded, revision, results)


def _result(asked: m.RequestOp, answer: m.ResponseOp, revision: int) -> Result:
    if answer.response_put is not None:
        return revision
    if answer.response_delete_range is not None:
        return answer.response_delete_range.deleted
    if answer.response_range is None:
        return answer.response_txn
    rows = answer.response_range.kvs
    if asked.request_range is not None and asked.request_range.range_end:
        return [(row.key, row.value) for row in rows]
    return rows[0].value if rows else None
