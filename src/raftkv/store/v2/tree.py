"""The v2 store: a tree of directories and values with one index for all changes. Pure.

Each change raises ``index`` by one and yields an ``EventV2``. Times are arguments: a TTL is an
absolute time in milliseconds, expiry happens when a replicated command says what time it is.
Behaviour: etcd 3.4's v2 store, compared with the running program.

Nodes are written to the backend by number, never by path: ``writes`` names what changed since the
owner last took it. Of two nodes the later one has the higher number.
"""

from __future__ import annotations

import heapq
import struct
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from etcdwire.texts.json_v2 import NodeTexts, NodeView
from raftkv.store import limits
from raftkv.store.v2 import errors as e

FIRST_INDEX: Final = 3
"""A fresh one-member etcd 3.4 answers 3 before the first write."""
_ROW: Final = struct.Struct(">BQQQI")


class EventV2(NamedTuple):
    """The outcome of one operation."""

    action: str
    node: NodeView
    previous: NodeView | None
    store_index: int
    """The tree's index after it."""
    refresh: bool = False
    """Silent to waiting clients."""
    deleted_paths: tuple[str, ...] = ()
    """For a removed directory: everything that vanished with it."""

    @property
    def is_created(self) -> bool:
        """Whether HTTP answers 201."""
        return self.action == "create" or (self.action == "set" and self.previous is None)


_new: Final = tuple.__new__
"""The constructor of a named tuple takes as long again."""


class _Node:
    __slots__ = (
        "children",
        "created",
        "expires_ms",
        "modified",
        "name",
        "number",
        "parent",
        "value",
    )

    def __init__(self, name: str, parent: _Node | None, number: int, created: int) -> None:
        self.name = name
        self.parent = parent
        self.number = number
        self.created = self.modified = created
        self.expires_ms = 0
        self.value = ""
        self.children: dict[str, _Node] | None = None

    def path(self) -> str:
        names: list[str] = []
        node: _Node | None = self
        while node is not None and node.parent is not None:
            names.append(node.name)
            node = node.parent
        return "/" + "/".join(reversed(names))


class TreeV2:
    """The whole v2 key space of one member."""

    def __init__(self) -> None:
        self._root = _Node("", None, 0, 0)
        self._root.children = {}
        self._last_number = 0
        self._expiry: list[tuple[int, int, _Node]] = []
        """A heap of (when, number, node): also former times, and nodes that are gone."""
        self._expiry_max = limits.EXPIRY_TIMES_MIN
        """With more of them those that count no more are thrown away."""
        self.index = FIRST_INDEX
        self.writes: dict[int, bytes | None] = {}
        self.texts = NodeTexts()
        """For answers."""

    # --- reads ------------------------------------------------------------------------------

    def get(self, path: str, now_ms: int, *, recursive: bool, is_sorted: bool) -> EventV2:
        """One node, with its children when it is a directory.

        Raises:
            V2Error: not found.
        """
        node = self._find(path)
        view = self._list(node, path, now_ms, recursive=recursive, is_sorted=is_sorted)
        return EventV2("get", view, None, self.index)

    def show(self, path: str) -> bytes | None:
        """A value that never expires, as answers show it; None for all other nodes.

        Raises:
            V2Error: not found.
        """
        node = self._find(path)
        if node.children is not None or node.expires_ms:
            return None
        text = self.texts.kept.get(node.modified)
        return self.texts.encode(self._view(node, path, 0)) if text is None else text

    # --- writes -----------------------------------------------------------------------------

    def set(
        self,
        path: str,
        value: str,
        expires_ms: int,
        now_ms: int,
        *,
        is_dir: bool,
        refresh: bool = False,
    ) -> EventV2:
        """Create or replace a value (or create a directory).

        ``refresh`` replaces what must exist by the same value and tells no watcher.

        Raises:
            V2Error: a directory is in the way, or a file is on the path; nothing to refresh.
        """
        if refresh:
            value = self._find(path).value
        event = self._create("set", path, value, expires_ms, now_ms, is_dir=is_dir, replace=True)
        return event._replace(refresh=True) if refresh else event

    def replace(self, path: bytes, value: bytes) -> EventV2 | None:
        """What ``set`` does to a value that is there and never expires; None where it is another case."""
        key = path.decode("utf-8", "surrogateescape")
        node = self._root
        for name in key[1:].split("/"):
            found = node.children.get(name) if node.children is not None else None
            if found is None:
                return None
            node = found
        if node.children is not None or node.expires_ms:
            return None
        old = (key, node.value, False, 0, 0, node.modified, node.created, None)
        self.index = node.created = node.modified = index = self.index + 1
        node.value = text = value.decode("utf-8", "surrogateescape")
        self.writes[node.number] = _ROW.pack(0, index, index, 0, len(path)) + path + value
        new = (key, text, False, 0, 0, index, index, None)
        return _new(EventV2, ("set", _new(NodeView, new), _new(NodeView, old), index, False, ()))

    def create(
        self,
        path: str,
        value: str,
        expires_ms: int,
        now_ms: int,
        *,
        is_dir: bool,
        unique: bool = False,
    ) -> EventV2:
        """Create what must not exist; ``unique`` makes an in-order key inside ``path``.

        Raises:
            V2Error: it exists, or a file is on the path.
        """
        if unique:
            path = f"{path.rstrip('/')}/{self.index + 1:020d}"
        return self._create(
            "create", path, value, expires_ms, now_ms, is_dir=is_dir, replace=False
        )

    def update(
        self,
        path: str,
        value: str,
        expires_ms: int,
        now_ms: int,
        *,
        refresh: bool = False,
    ) -> EventV2:
        """Change what must exist; ``refresh`` keeps the value and tells no watcher.

        Raises:
            V2Error: not found, or a value given for a directory.
        """
        self._refuse_root(path)
        node = self._find(path)
        if node.children is not None and value:
            raise e.V2Error(e.NOT_A_FILE, path, self.index)
        previous = self._view(node, path, now_ms)
        self.index += 1
        if node.children is None:
            node.modified = self.index
            if not refresh:
                node.value = value
        self._set_expiry(node, expires_ms)
        self._touch(node, path)
        view = self._view(node, path, now_ms)._replace(modified=self.index)
        return EventV2("update", view, previous, self.index, refresh)

    def compare_and_swap(
        self,
        path: str,
        previous_value: str,
        previous_index: int,
        value: str,
        expires_ms: int,
        now_ms: int,
        *,
        refresh: bool = False,
    ) -> EventV2:
        """Change a value only when it still is what the caller saw.

        Raises:
            V2Error: not found, a directory, or different.
        """
        self._refuse_root(path)
        node = self._find(path)
        self._compare(node, path, previous_value, previous_index)
        previous = self._view(node, path, now_ms)
        self.index += 1
        node.modified = self.index
        if not refresh:
            node.value = value
        self._set_expiry(node, expires_ms)
        self._touch(node, path)
        view = self._view(node, path, now_ms)
        return EventV2("compareAndSwap", view, previous, self.index, refresh)

    def delete(self, path: str, now_ms: int, *, is_dir: bool, recursive: bool) -> EventV2:
        """Delete a value, an empty directory, or (``recursive``) anything.

        Raises:
            V2Error: not found, a directory not asked for, or one that is not empty.
        """
        self._refuse_root(path)
        node = self._find(path)
        if node.children is not None:
            if not is_dir and not recursive:
                raise e.V2Error(e.NOT_A_FILE, path, self.index)
            if node.children and not recursive:
                raise e.V2Error(e.DIRECTORY_NOT_EMPTY, path, self.index)
        return self._delete_node("delete", node, path, now_ms)

    def compare_and_delete(
        self,
        path: str,
        previous_value: str,
        previous_index: int,
        now_ms: int,
    ) -> EventV2:
        """Delete a value only when it still is what the caller saw.

        Raises:
            V2Error: not found, a directory, or different.
        """
        self._refuse_root(path)
        node = self._find(path)
        self._compare(node, path, previous_value, previous_index)
        return self._delete_node("compareAndDelete", node, path, now_ms)

    def expire(self, now_ms: int) -> list[EventV2]:
        """Remove everything whose time has come, in order of time; each is an event."""
        events: list[EventV2] = []
        while self._expiry and self._expiry[0][0] <= now_ms:
            expires_ms, _, node = heapq.heappop(self._expiry)
            if node.expires_ms == expires_ms and self._is_attached(node):
                events.append(self._delete_node("expire", node, node.path(), now_ms))
        return events

    @property
    def next_expiry_ms(self) -> int:
        """When ``expire`` has work again; 0 for never."""
        while self._expiry:
            expires_ms, _, node = self._expiry[0]
            if node.expires_ms == expires_ms and self._is_attached(node):
                return expires_ms
            heapq.heappop(self._expiry)
        return 0

    def find_slice_end_ms(self, now_ms: int) -> int:
        """The time to ``expire`` by next: this one, or an earlier one if very many are over."""
        times = self._expiry
        following = [(times[0][0], 0)] if times else []  # by their places in that heap
        count, end_ms = 0, now_ms
        while following and following[0][0] <= now_ms:
            if count == limits.EXPIRED_PER_ENTRY:
                return end_ms
            end_ms, place = heapq.heappop(following)
            count += 1
            for below in range(2 * place + 1, min(2 * place + 3, len(times))):
                heapq.heappush(following, (times[below][0], below))
        return now_ms

    # --- persistence ------------------------------------------------------------------------

    @classmethod
    def load(cls, rows: Iterable[tuple[int, bytes]], index: int) -> TreeV2:
        """Rebuild the tree from its rows."""
        tree = cls()
        tree.index = max(index, FIRST_INDEX)
        found: list[tuple[str, int, bytes]] = []
        for number, row in rows:
            flags, created, modified, expires_ms, path_bytes = _ROW.unpack_from(row)
            stop = _ROW.size + path_bytes
            path = row[_ROW.size : stop].decode("utf-8", "surrogateescape")
            found.append((path, number, row))
            tree._last_number = max(tree._last_number, number)
        for path, number, row in sorted(found):
            flags, created, modified, expires_ms, path_bytes = _ROW.unpack_from(row)
            parent_path, _, name = path.rpartition("/")
            parent = tree._find(parent_path or "/")
            node = _Node(name, parent, number, created)
            node.modified = modified
            if flags & 1:
                node.children = {}
            else:
                node.value = row[_ROW.size + path_bytes :].decode("utf-8", "surrogateescape")
            if parent.children is not None:
                parent.children[name] = node
            if expires_ms:
                node.expires_ms = expires_ms
                heapq.heappush(tree._expiry, (expires_ms, number, node))
        return tree

    def dissolve(self) -> None:
        """Free the nodes of a tree that nobody needs any more."""
        for _ in self._take_apart(self._root, ""):
            pass

    def _touch(self, node: _Node, path: str) -> None:
        name = path.encode("utf-8", "surrogateescape")
        is_dir = node.children is not None
        head = _ROW.pack(is_dir, node.created, node.modified, node.expires_ms, len(name))
        self.writes[node.number] = head + name + node.value.encode("utf-8", "surrogateescape")

    # --- inside -----------------------------------------------------------------------------

    def _refuse_root(self, path: str) -> None:
        if path == "/":
            raise e.V2Error(e.ROOT_READ_ONLY, "/", self.index)

    def _find(self, path: str) -> _Node:
        node = self._root
        if path == "/":
            return node
        names = path[1:].split("/")
        for depth, name in enumerate(names):
            if node.children is None:
                raise e.V2Error(e.NOT_A_DIRECTORY, "/" + "/".join(names[:depth]), self.index)
            child = node.children.get(name)
            if child is None:
                raise e.V2Error(e.KEY_NOT_FOUND, "/" + "/".join(names[: depth + 1]), self.index)
            node = child
        return node

    def _make_parents(self, names: list[str]) -> _Node:
        """Walk to a directory, creating what is missing once the way is known to be free."""
        node = self._root
        for depth, name in enumerate(names):
            if node.children is None:
                raise e.V2Error(e.NOT_A_DIRECTORY, "/" + "/".join(names[:depth]), self.index)
            child = node.children.get(name)
            if child is None:
                path = "/".join(["", *names[:depth]])
                for missing in names[depth:]:
                    child = self._new_node(missing, node, self.index + 1)
                    child.children = {}
                    path = f"{path}/{missing}"
                    self._touch(child, path)
                    node = child
                return node
            node = child
        if node.children is None:
            raise e.V2Error(e.NOT_A_DIRECTORY, "/" + "/".join(names), self.index)
        return node

    def _new_node(self, name: str, parent: _Node, created: int) -> _Node:
        self._last_number += 1
        node = _Node(name, parent, self._last_number, created)
        if parent.children is not None:
            parent.children[name] = node
        return node

    def _create(
        self,
        action: str,
        path: str,
        value: str,
        expires_ms: int,
        now_ms: int,
        *,
        is_dir: bool,
        replace: bool,
    ) -> EventV2:
        self._refuse_root(path)
        names = path[1:].split("/")
        parent = self._make_parents(names[:-1])
        children = parent.children or {}
        existing = children.get(names[-1])
        previous = None
        if existing is not None:
            if not replace:
                raise e.V2Error(e.KEY_EXISTS, path, self.index)
            if existing.children is not None:
                raise e.V2Error(e.NOT_A_FILE, path, self.index)
            previous = self._view(existing, path, now_ms)
        self.index += 1
        if existing is not None:
            node = existing
            node.created = node.modified = self.index
        else:
            node = self._new_node(names[-1], parent, self.index)
        if is_dir:
            node.children = {}
            node.value = ""
        else:
            node.value = value
        self._set_expiry(node, expires_ms)
        self._touch(node, path)
        return EventV2(action, self._view(node, path, now_ms), previous, self.index)

    def _delete_node(self, action: str, node: _Node, path: str, now_ms: int) -> EventV2:
        previous = self._view(node, path, now_ms)
        self.index += 1
        vanished: list[str] = []
        for inner, inner_path in self._take_apart(node, path):
            self.writes[inner.number] = None
            if inner is not node:
                vanished.append(inner_path)
        if node.parent is not None and node.parent.children is not None:
            del node.parent.children[node.name]
        is_dir = node.children is not None
        view = NodeView(path, None, is_dir, 0, 0, self.index, node.created)
        return EventV2(action, view, previous, self.index, deleted_paths=tuple(vanished))

    def _take_apart(self, node: _Node, path: str) -> Iterator[tuple[_Node, str]]:
        """A node and all below it. Directories are emptied: no collector would free them (ADR 17)."""
        stack = [(node, path)]
        while stack:
            node, path = stack.pop()
            yield node, path
            if node.children:
                stack.extend((child, f"{path}/{name}") for name, child in node.children.items())
                node.children.clear()

    def _compare(self, node: _Node, path: str, previous_value: str, previous_index: int) -> None:
        if node.children is not None:
            raise e.V2Error(e.NOT_A_FILE, path, self.index)
        value_differs = bool(previous_value) and node.value != previous_value
        index_differs = bool(previous_index) and node.modified != previous_index
        if not value_differs and not index_differs:
            return
        causes = []
        if value_differs:
            causes.append(f"[{previous_value} != {node.value}]")
        if index_differs:
            causes.append(f"[{previous_index} != {node.modified}]")
        raise e.V2Error(e.COMPARE_FAILED, " ".join(causes), self.index)

    def _set_expiry(self, node: _Node, expires_ms: int) -> None:
        node.expires_ms = expires_ms
        if expires_ms:
            heapq.heappush(self._expiry, (expires_ms, node.number, node))
            if len(self._expiry) > self._expiry_max:
                self._forget_former_times()

    def _forget_former_times(self) -> None:
        """Who keeps a key alive leaves one with each request, perhaps for days."""
        times = {time[1]: time for time in self._expiry if time[0] == time[2].expires_ms}
        self._expiry = [time for time in times.values() if self._is_attached(time[2])]
        heapq.heapify(self._expiry)
        self._expiry_max = max(2 * len(self._expiry), limits.EXPIRY_TIMES_MIN)

    def _is_attached(self, node: _Node) -> bool:
        while node.parent is not None:
            if node.parent.children is None or node.parent.children.get(node.name) is not node:
                return False
            node = node.parent
        return True

    def _view(self, node: _Node, path: str, now_ms: int) -> NodeView:
        expires_ms = node.expires_ms
        ttl_s = -(-(expires_ms - now_ms) // 1000) if expires_ms else 0
        is_dir = node.children is not None
        return NodeView(
            path,
            None if is_dir else node.value,
            is_dir,
            expires_ms,
            ttl_s,
            node.modified,
            node.created,
        )

    def _list(
        self,
        node: _Node,
        path: str,
        now_ms: int,
        *,
        recursive: bool,
        is_sorted: bool,
    ) -> NodeView:
        """A node with its visible children; deeper ones when recursive, however deep."""
        view = self._view(node, path, now_ms)
        if node.children is None:
            return view
        open_directories = [(view, _visible(node, path, is_sorted=is_sorted), list[NodeView]())]
        while True:
            view, rest, listed = open_directories[-1]
            for child, child_path in rest:
                shown = self._view(child, child_path, now_ms)
                if recursive and child.children is not None:
                    inner = _visible(child, child_path, is_sorted=is_sorted)
                    open_directories.append((shown, inner, []))
                    break
                listed.append(shown)
            else:
                open_directories.pop()
                view = view._replace(nodes=tuple(listed))
                if not open_directories:
                    return view
                open_directories[-1][2].append(view)


def _visible(node: _Node, path: str, *, is_sorted: bool) -> Iterator[tuple[_Node, str]]:
    """The children of a directory, with their paths, without hidden ones."""
    children = node.children or {}
    prefix = "" if path == "/" else path
    names = sorted(children) if is_sorted else children
    return iter([(children[name], f"{prefix}/{name}") for name in names if name[:1] != "_"])
