"""An address behind which one server takes the place of another, in the middle of a client's work."""

from __future__ import annotations

import contextlib
import re
import select
import socket
import threading
from collections.abc import Callable
from functools import partial

from tests.kit.servers import free_ports

CHUNK_BYTES = 64 << 10


class Switchboard(threading.Thread):
    """Passes connections on to a URL on loopback; a context manager."""

    def __init__(self, target: str) -> None:
        super().__init__(daemon=True)
        self._listening = socket.create_server(("127.0.0.1", free_ports(1)[0]))
        self.url = f"http://127.0.0.1:{self._listening.getsockname()[1]}"
        self._target = target
        self._plan: tuple[str, Callable[[bytes], bool]] | None = None
        self._ends: dict[socket.socket, socket.socket] = {}
        self._callers: set[socket.socket] = set()
        self._is_over = False
        self._holds: Callable[[bytes], bool] = lambda _: False
        self._held: set[socket.socket] = set()
        self._rewrite: Callable[[bytes], bytes] = lambda answer: answer

    def __enter__(self) -> Switchboard:  # noqa: PYI034 - Self needs Python 3.11
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over = True
        self.join()
        self._hang_up(*self._callers)
        self._listening.close()

    def switch(self, target: str, when: Callable[[bytes], bool] = lambda _: True) -> None:
        """Break all connections in place of passing on certain bytes of a client; then use another URL."""
        self._plan = target, when

    def balance(self, target: str) -> None:
        """Lead new connections to another URL; those that stand go on."""
        self._target = target

    def hold(self, when: Callable[[bytes], bool]) -> None:
        """Pass on certain bytes of a client, but no answer over their connection until ``release``."""
        self._holds = when

    def claim_version(self, version: str) -> None:
        """Let an etcd 3.4 seem to have another version, of as many characters."""
        self._rewrite = partial(re.sub, rb"(?<=\x12\x06)3\.4\.\d\d", version.encode())

    def release(self) -> None:
        self._holds, self._held = lambda _: False, set()

    def run(self) -> None:
        while not self._is_over:
            ends = self._ends.keys() - self._held
            for ready in select.select([self._listening, *ends], [], [], 0.05)[0]:
                if ready is self._listening:
                    self._accept()
                elif ready in self._ends:
                    self._pass(ready)

    def _accept(self) -> None:
        caller, _ = self._listening.accept()
        try:
            server = socket.create_connection(("127.0.0.1", int(self._target.rpartition(":")[2])))
        except OSError:
            caller.close()
            return
        self._ends |= {caller: server, server: caller}
        self._callers.add(caller)

    def _pass(self, end: socket.socket) -> None:
        with contextlib.suppress(OSError):
            data, plan = end.recv(CHUNK_BYTES), self._plan
            if data and plan and end in self._callers and plan[1](data):
                self._hang_up(*self._callers)
                self._target, self._plan = plan[0], None
                return
            if end in self._callers and self._holds(data):
                self._held.add(self._ends[end])
            if data:
                self._ends[end].sendall(data if end in self._callers else self._rewrite(data))
                return
        self._hang_up(end)

    def _hang_up(self, *ends: socket.socket) -> None:
        for end in ends:
            for one in (self._ends[end], end):
                del self._ends[one]
                self._callers.discard(one)
                one.close()
