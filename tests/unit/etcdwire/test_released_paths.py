"""Programs that import modules as released versions had them go on to work."""

from __future__ import annotations

from importlib import import_module

import pytest

RELEASED = {
    "etcdwire": """change_events change_rows change_segments data_classes errors forms frames grpc hot
        hpack http1 http2 http2_client http2_head json_v2 json_v3 key_ranges messages messages_auth
        messages_lock messages_samples messages_standby messages_usage protobuf revision_times
        saved_text usual_txn websocket""",
    "kvclient": """aio aio_connection aio_locks answers async_client auth_calls calls changes client connection errors failover forks http_pages idle_connections kept_lease key_calls lease_calls locks login maintenance_calls member_calls text thread_turns time_limits tls transactions waiting_line watches""",
}


@pytest.mark.parametrize(
    "path", [f"{package}.{name}" for package, names in RELEASED.items() for name in names.split()]
)
def test_a_released_path_is_the_same_module(path: str) -> None:
    package, _, name = path.rpartition(".")
    module = import_module(path)
    assert getattr(import_module(package), name) is module
    assert import_module(module.__name__) is module
    assert module.__spec__ is not None
    assert module.__spec__.name == module.__name__
