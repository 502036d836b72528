"""A member that founds a cluster alone listens for members that know it."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from threading import Thread

import pytest

from raftkv.member_ids import cluster_id_of
from raftkv.server.peers.introductions import MAGIC
from raftkv.server.settings import flags
from raftkv.server.settings.config import Config, check
from raftkv.server.settings.flags import ConfigError
from raftkv.server.sockets.listeners import bind_all
from raftkv.server.startup.history_check import check_not_called
from raftkv.server.trust.contexts import PEER_SERVER_NAME, load_contexts
from tests.kit.authority import Authority
from tests.kit.servers import free_ports


def configure(tls_folder: Path | None = None, host: str = "first.example") -> Config:
    scheme, port = "https" if tls_folder else "http", free_ports(1)[0]
    arguments = [
        f"--listen-peer-urls={scheme}://127.0.0.1:{port}",
        f"--initial-advertise-peer-urls={scheme}://{host}:{port}",
    ]
    if tls_folder:
        authority = Authority(tls_folder, "peers")
        certificate, key = authority.issue("default")
        arguments += [
            f"--peer-cert-file={certificate}",
            f"--peer-key-file={key}",
            f"--peer-trusted-ca-file={authority.path}",
        ]
    return check(flags.read(arguments, {}))


def introduce(config: Config, **other: str) -> bytes:
    founders = config.founding_members()
    line = {"cluster": f"{cluster_id_of(founders):x}", "to": f"{founders[0].member_id:x}"}
    return MAGIC + json.dumps({**line, "from": "b0b", **other}).encode() + b"\n"


@contextmanager
def saying(config: Config, words: bytes) -> Iterator[None]:
    """A caller that is connected already."""
    context = load_contexts(config).dial
    with ExitStack() as stack:
        raw = stack.enter_context(
            socket.create_connection(("127.0.0.1", config.listen_peer[0].port))
        )

        def say() -> None:
            caller = context.wrap_socket(raw, server_hostname=PEER_SERVER_NAME) if context else raw
            stack.enter_context(caller).sendall(words)

        thread = Thread(target=say)
        thread.start()
        stack.callback(thread.join)
        yield


def found(config: Config, *calls: bytes) -> None:
    bound = bind_all(config, ("peer",))
    with ExitStack() as stack:
        stack.enter_context(bound[0].socket).listen()
        for words in calls:
            stack.enter_context(saying(config, words))
        check_not_called(config, bound, load_contexts(config).members)


@pytest.mark.parametrize("has_tls", [False, True])
def test_a_founder_that_is_called_has_run_before(tmp_path: Path, has_tls: bool) -> None:
    config = configure(tmp_path if has_tls else None)
    with pytest.raises(ConfigError, match="already been bootstrapped: member b0b"):
        found(config, b"GET /members HTTP/1.1\r\n\r\n", introduce(config))


def test_so_has_one_whose_cluster_was_restored_and_has_another_id() -> None:
    config = configure()
    with pytest.raises(ConfigError, match="already been bootstrapped"):
        found(config, introduce(config, cluster="1"))


def test_silent_callers_hide_no_member() -> None:
    config = configure()
    with pytest.raises(ConfigError, match="already been bootstrapped"):
        found(config, b"", b"", b"", b"", introduce(config))


def test_other_callers_prove_nothing() -> None:
    config = configure()
    found(config, introduce(config, to="1"), MAGIC + b"[\n", b"")


def test_a_founder_that_no_other_machine_reaches_does_not_wait() -> None:
    config = configure(host="localhost")
    found(config, introduce(config))
