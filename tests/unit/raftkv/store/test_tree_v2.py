"""The v2 tree: what the conformance cases cannot see (expiry, reloading)."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from etcdwire.texts.json_v2 import NodeTexts, NodeView
from raftkv.replica.codecs.commands import (
    CommandV2,
    MethodV2,
    decode_v2,
    encode_set,
    encode_v2,
    split_set,
)
from raftkv.store import limits
from raftkv.store.v2.errors import KEY_NOT_FOUND, V2Error
from raftkv.store.v2.tree import TreeV2


def flat(node: NodeView) -> dict[str, tuple[object, ...]]:
    out: dict[str, tuple[object, ...]] = {}
    stack = [node]
    while stack:
        current = stack.pop()
        out[current.key] = current[1:7]
        stack.extend(current.nodes or ())
    return out


def listed(tree: TreeV2) -> dict[str, tuple[object, ...]]:
    return flat(tree.get("/", 0, recursive=True, is_sorted=True).node)


def test_expiry_is_an_event_in_order_of_time() -> None:
    tree = TreeV2()
    tree.set("/b", "2", 2000, 0, is_dir=False)
    tree.set("/a", "1", 1000, 0, is_dir=False)
    tree.set("/c", "3", 3000, 0, is_dir=False)
    assert tree.next_expiry_ms == 1000
    assert tree.expire(999) == []
    events = tree.expire(2500)
    assert [(e.action, e.node.key, e.store_index) for e in events] == [
        ("expire", "/a", 7),
        ("expire", "/b", 8),
    ]
    assert events[0].previous is not None
    assert events[0].previous.value == "1"
    with pytest.raises(V2Error) as caught:
        tree.get("/a", 0, recursive=False, is_sorted=False)
    assert caught.value.number == KEY_NOT_FOUND
    assert tree.next_expiry_ms == 3000


def test_a_renewed_ttl_voids_the_old_one() -> None:
    tree = TreeV2()
    tree.set("/a", "1", 1000, 0, is_dir=False)
    tree.update("/a", "", 5000, 0, refresh=True)
    assert tree.expire(2000) == []
    tree.set("/a", "1", 0, 0, is_dir=False)
    assert tree.expire(9000) == []


def test_an_expiring_directory_takes_all_below_with_it() -> None:
    tree = TreeV2()
    tree.set("/d", "", 1000, 0, is_dir=True)
    tree.set("/d/x/y", "1", 0, 0, is_dir=False)
    (event,) = tree.expire(1000)
    assert event.node.key == "/d"
    assert set(event.deleted_paths) == {"/d/x", "/d/x/y"}


def test_a_failed_write_leaves_nothing_behind() -> None:
    tree = TreeV2()
    tree.set("/f", "1", 0, 0, is_dir=False)
    tree.writes.clear()
    before = (tree.index, listed(tree))
    with pytest.raises(V2Error):
        tree.set("/f/new/deep", "x", 0, 0, is_dir=False)
    assert (tree.index, listed(tree)) == before
    assert not tree.writes


PATHS = st.sampled_from(["/a", "/a/b", "/a/b/c", "/d", "/_h", "/a/x"])
STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("set"), PATHS, st.text(max_size=4), st.integers(0, 3)),
        st.tuples(st.just("mkdir"), PATHS, st.just(""), st.integers(0, 3)),
        st.tuples(st.just("rm"), PATHS, st.just(""), st.just(0)),
        st.tuples(st.just("expire"), PATHS, st.just(""), st.integers(0, 3)),
    ),
    max_size=30,
)


def set_as_a_command_does(
    tree: TreeV2, rows: dict[int, bytes], path: str, value: str, expires_ms: int
) -> None:
    """The short way where it is open: to the same event, tree and rows as the long one."""
    if not expires_ms:
        twin = TreeV2.load(rows.items(), tree.index)
        event = tree.replace(path.encode(), value.encode())
        if event is not None:
            assert twin.set(path, value, 0, 0, is_dir=False) == event
            assert (listed(twin), twin.writes) == (listed(tree), tree.writes)
            return
    tree.set(path, value, expires_ms, 0, is_dir=False)


@settings(max_examples=150, deadline=None)
@given(STEPS)
def test_reloading_the_written_rows_gives_the_same_tree(
    steps: list[tuple[str, str, str, int]],
) -> None:
    tree, rows = TreeV2(), {}
    for kind, path, value, time in steps:
        try:
            if kind == "set":
                set_as_a_command_does(tree, rows, path, value, time * 1000)
            elif kind == "mkdir":
                tree.create(path, "", time * 1000, 0, is_dir=True)
            elif kind == "rm":
                tree.delete(path, 0, is_dir=True, recursive=True)
            else:
                tree.expire(time * 1000)
        except V2Error:
            pass
        for number, row in tree.writes.items():
            if row is None:
                rows.pop(number, None)
            else:
                rows[number] = row
        tree.writes.clear()
    again = TreeV2.load(rows.items(), tree.index)
    assert listed(again) == listed(tree)
    assert again.next_expiry_ms == tree.next_expiry_ms
    assert [e.node for e in again.expire(10_000)] == [e.node for e in tree.expire(10_000)]


def test_a_set_that_refreshes_keeps_the_value_and_is_silent() -> None:
    tree = TreeV2()
    tree.set("/a", "1", 5000, 0, is_dir=False)
    event = tree.set("/a", "", 9000, 0, is_dir=False, refresh=True)
    assert (event.action, event.node.value, event.refresh) == ("set", "1", True)
    assert tree.get("/a", 0, recursive=False, is_sorted=False).node.value == "1"
    with pytest.raises(V2Error, match="Key not found"):
        tree.set("/b", "", 9000, 0, is_dir=False, refresh=True)


TEXTS = st.text(st.characters(exclude_categories=()), max_size=6)


@given(TEXTS, TEXTS.filter(bool), st.integers(0, 1 << 62))
def test_the_usual_set_is_the_same_command_as_before(value: str, name: str, now_ms: int) -> None:
    path = "/" + name.encode("utf-8", "replace").decode()
    raw = value.encode("utf-8", "surrogatepass")
    text = raw.decode("utf-8", "surrogateescape")
    command = CommandV2(MethodV2.SET, path, text, now_ms=now_ms)
    data = encode_set(path.encode(), raw, now_ms)
    assert data == encode_v2(command)
    assert decode_v2(data) == command
    assert split_set(data) == (path.encode(), raw)


@pytest.mark.parametrize(
    "other",
    [
        CommandV2(MethodV2.CREATE, "/a", "1"),
        CommandV2(MethodV2.SET, "/a", "1", expires_ms=5),
        CommandV2(MethodV2.SET, "/a", is_dir=True),
        CommandV2(MethodV2.SET, "/a", refresh=True),
        CommandV2(MethodV2.SET, "/a", "1", "0"),
        CommandV2(MethodV2.COMPARE_AND_SWAP, "/a", "1", "0"),
        CommandV2(MethodV2.DELETE, "/a"),
    ],
)
def test_other_commands_go_the_long_way(other: CommandV2) -> None:
    assert split_set(encode_v2(other)) is None


def test_a_text_that_is_kept_belongs_to_one_value_and_no_time() -> None:
    tree, texts = TreeV2(), NodeTexts()

    def shown(now_ms: int) -> bytes:
        event = tree.get("/a", now_ms, recursive=False, is_sorted=False)
        return texts.encode_event(event.action, event.node, None)

    tree.set("/a", "<1>", 0, 0, is_dir=False)
    first = shown(0)
    assert b'"value":"\\u003c1\\u003e"' in first
    assert shown(0) == first
    tree.update("/a", "2", 9000, 0)
    assert b'"value":"2"' in shown(0)
    assert b'"ttl":9' in shown(0)
    assert b'"ttl":4' in shown(5000)


def test_only_a_value_that_stays_is_shown_without_a_look_at_the_clock() -> None:
    tree = TreeV2()
    tree.set("/d/a", "1", 0, 0, is_dir=False)
    tree.set("/d/short", "1", 9000, 0, is_dir=False)
    for value in ("1", "2"):
        tree.replace(b"/d/a", value.encode())
        event = tree.get("/d/a", 0, recursive=False, is_sorted=False)
        assert tree.show("/d/a") == NodeTexts().encode(event.node)
    assert tree.show("/d") is None
    assert tree.show("/d/short") is None
    with pytest.raises(V2Error) as caught:
        tree.show("/d/b/c")
    assert (caught.value.number, caught.value.cause) == (KEY_NOT_FOUND, "/d/b")


def test_directories_may_be_nested_deeper_than_functions() -> None:
    tree, depth = TreeV2(), 2000
    path = "/a" * depth
    tree.set(path, "deep", 0, 0, is_dir=False)
    rows = [(number, row) for number, row in tree.writes.items() if row is not None]
    for each in (tree, TreeV2.load(rows, tree.index)):
        shown = each.get("/", 0, recursive=True, is_sorted=True).node
        text = NodeTexts().encode(shown)
        assert text.count(b'"dir":true') == depth
        assert text.endswith(
            b'"createdIndex":4}'
            + b"]%b" % b',"modifiedIndex":4,"createdIndex":4}' * (depth - 1)
            + b"]}"
        )
        (event,) = [each.delete("/a", 0, is_dir=True, recursive=True)]
        assert len(event.deleted_paths) == depth - 1


@given(st.recursive(st.just({}), lambda inner: st.dictionaries(st.sampled_from("abc"), inner)))
@settings(max_examples=50)
def test_lists_are_nested_as_the_directories_are(names: dict[str, Any]) -> None:
    tree = TreeV2()

    def fill(path: str, inner: dict[str, Any]) -> None:
        for name, below in inner.items():
            tree.set(f"{path}/{name}", "" if below else "v", 0, 0, is_dir=bool(below))
            fill(f"{path}/{name}", below)

    def shape(node: dict[str, Any]) -> dict[str, Any]:
        return {inner["key"][-1]: shape(inner) for inner in node.get("nodes", ())}

    fill("", names)
    shown = tree.get("/", 0, recursive=True, is_sorted=False).node
    assert shape(json.loads(NodeTexts().encode(shown))) == names


def test_former_times_of_expiry_take_no_memory() -> None:
    """A service that keeps its key alive each second, and keys that are deleted long before their time."""
    tree = TreeV2()
    day_ms = 86_400_000
    tree.set("/dies", "x", day_ms // 2, 0, is_dir=False)
    tree.set("/kept", "x", day_ms, 0, is_dir=False)
    for now_ms in range(0, 5_000_000, 1000):
        tree.update("/kept", "", now_ms + day_ms, now_ms, refresh=True)
        tree.set("/lock", "x", now_ms + day_ms, now_ms, is_dir=False)
        tree.delete("/lock", now_ms, is_dir=False, recursive=False)
    assert len(tree._expiry) <= limits.EXPIRY_TIMES_MIN
    assert tree.next_expiry_ms == day_ms // 2
    assert [event.node.key for event in tree.expire(day_ms)] == ["/dies"]
    assert tree.next_expiry_ms == now_ms + day_ms
    assert [event.node.key for event in tree.expire(2 * day_ms)] == ["/kept"]


@given(
    writes=st.lists(st.tuples(st.sampled_from("abcdefghijkl"), st.integers(0, 30)), max_size=60),
    now_ms=st.integers(1, 30),
    most=st.integers(1, 5),
)
def test_slices_end_the_same_keys_in_the_same_order(
    writes: list[tuple[str, int]], now_ms: int, most: int
) -> None:
    """Only keys that end in one millisecond make a slice larger."""
    whole, sliced = TreeV2(), TreeV2()
    for name, expires_ms in writes:
        for tree in (whole, sliced):
            tree.set(f"/{name}", "x", expires_ms, 0, is_dir=False)
    ended = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(limits, "EXPIRED_PER_ENTRY", most)
        while 0 < sliced.next_expiry_ms <= now_ms:
            end_ms = sliced.find_slice_end_ms(now_ms)
            events = sliced.expire(end_ms)
            times_ms = [event.previous.expires_ms for event in events if event.previous]
            assert times_ms
            assert sum(one < end_ms for one in times_ms) <= most
            ended += [event.node for event in events]
    assert ended == [event.node for event in whole.expire(now_ms)]
