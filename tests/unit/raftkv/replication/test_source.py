"""What a standby asks of its primary."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from etcdwire.messages import WatchRequest
from etcdwire.protobuf import decode
from kvclient import Unavailable
from raftkv.replication.settings import FollowSettings
from raftkv.replication.source import Source, _read_password


class Compacted(Source):
    """Notes the keys of each watch, and sends nothing."""

    def __init__(self) -> None:
        super().__init__(FollowSettings(("http://p",)))
        self.watched: set[tuple[bytes, bytes]] = set()

    def has_compacted(self, revision: int) -> bool:
        return True

    def _dial(self) -> Any:
        return SimpleNamespace(
            endpoint="", open=self.note, messages=lambda *_, **__: (), close=lambda: None
        )

    def note(self, _: bytes, body: bytes, **__: object) -> tuple[None, None]:
        request = decode(WatchRequest, body).create_request
        assert request is not None
        self.watched.add((request.key, request.range_end))
        return None, None


def test_no_proxy_can_merge_a_search_for_compactions_with_another_watch() -> None:
    source = Compacted()
    for _ in range(2):
        source.find_compacted(5)
    assert len(source.watched - {(b"\0", b"\0")}) == 2


def test_no_attempt_after_a_hang_uses_a_connection_from_before() -> None:
    """A firewall that has forgotten one has forgotten all, and each would cost ten seconds."""
    done: list[str] = []
    source: Any = Compacted()
    names = ("close", "next_endpoint", "log_in_again")
    source.client = SimpleNamespace(**{name: partial(done.append, name) for name in names})
    source.recover(Unavailable("no answer"))
    assert done.index("close") < done.index("log_in_again")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("ending", ["", "\n", "\r\n"])
def test_a_password_file_is_read_as_editors_save_it(tmp_path, encoding, ending):
    file = tmp_path / "password"
    file.write_bytes(f"sésame {ending}".encode(encoding))
    assert _read_password(str(file)) == "sésame "
