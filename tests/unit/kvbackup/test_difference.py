"""The way back from one state to an earlier one, for any two states."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from etcdwire import messages as m
from kvbackup.revert.difference import Change, build_txn, compare, find_overtaken, split

STATES = st.dictionaries(st.binary(min_size=1, max_size=2), st.integers(1, 5), max_size=12)
"""Keys and the revisions that wrote them last."""


def rows_of(state: dict[bytes, int]) -> dict[bytes, m.KeyValue]:
    return {
        key: m.KeyValue(key, mod_revision=state[key], value=b"v" * state[key], lease=state[key])
        for key in sorted(state)
    }


def run_txn(request: m.TxnRequest, state: dict[bytes, int]) -> m.TxnResponse:
    """What a server does, on keys whose value says which revision wrote them."""
    if any(state.get(one.key, 0) != one.mod_revision for one in request.compare):
        asked = [one.request_range for one in request.failure]
        found = [
            [m.KeyValue(q.key, mod_revision=state[q.key])] if q.key in state else []
            for q in asked
            if q
        ]
        return m.TxnResponse(
            responses=[m.ResponseOp(response_range=m.RangeResponse(kvs=rows)) for rows in found]
        )
    for one in request.success:
        if one.request_put is not None:
            assert one.request_put.lease == len(one.request_put.value)
            state[one.request_put.key] = len(one.request_put.value)
        elif one.request_delete_range is not None:
            del state[one.request_delete_range.key]
    return m.TxnResponse(succeeded=True)


@given(STATES, STATES, st.integers(1, 20))
def test_what_differs_written_back_gives_the_old_state(
    old: dict[bytes, int], new: dict[bytes, int], bytes_max: int
) -> None:
    rows = rows_of(old)
    changes = list(compare(rows.values(), rows_of(new).values()))
    assert [one.key for one in changes] == sorted(
        key for key in old.keys() | new.keys() if old.get(key) != new.get(key)
    )
    for part in split(changes, rows, bytes_max):
        assert run_txn(build_txn(part, rows), new).succeeded
    assert new == old


@given(STATES, STATES, STATES)
def test_a_transaction_that_others_overtook_writes_nothing_and_names_them(
    old: dict[bytes, int], new: dict[bytes, int], others: dict[bytes, int]
) -> None:
    rows = rows_of(old)
    changes = list(compare(rows.values(), rows_of(new).values()))
    present = new | {key: revision + 5 for key, revision in others.items()}
    before = dict(present)
    answer = run_txn(build_txn(changes, rows), present)
    overtaken = {one.key for one in changes} & others.keys()
    assert answer.succeeded == (not overtaken)
    if overtaken:
        assert present == before
        assert find_overtaken(changes, answer) == overtaken


@given(st.lists(st.integers(0, 30), max_size=20), st.integers(1, 60))
def test_parts_keep_order_and_size(sizes: list[int], bytes_max: int) -> None:
    rows = {b"%02d" % i: m.KeyValue(b"%02d" % i, value=b"x" * n) for i, n in enumerate(sizes)}
    changes = [Change(key, 1, 2) for key in rows]
    parts = list(split(changes, rows, bytes_max))
    assert [one for part in parts for one in part] == changes
    for part in parts:
        size = sum(3 * len(one.key) + len(rows[one.key].value) for one in part)
        assert len(part) == 1 or size <= bytes_max
