"""systemd's end of sd_notify(3)."""

from __future__ import annotations

import socket
import threading
import uuid
from collections.abc import Iterator
from contextlib import contextmanager

from tests.kit.servers import Process


@contextmanager
def hearing(member: Process) -> Iterator[list[str]]:
    """Collect what the member tells systemd from its next start on."""
    heard: list[str] = []
    name = uuid.uuid4().hex
    member.environment |= {"NOTIFY_SOCKET": f"@{name}", "WATCHDOG_USEC": "400000"}
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0{name}")

        def listen() -> None:
            while data := systemd.recv(4096):
                heard.append(data.decode())

        thread = threading.Thread(target=listen)
        thread.start()
        try:
            yield heard
        finally:
            systemd.sendto(b"", f"\0{name}")
            thread.join()


def list_statuses(heard: list[str]) -> list[str]:
    return [one.removeprefix("STATUS=") for one in heard if one.startswith("STATUS=")]
