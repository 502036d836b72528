"""Clients whose name server is slow."""

import asyncio
import socket
import threading

import pytest

from kvclient import Unavailable
from kvclient.connections import lookups
from kvclient.connections.aio_connection import AsyncConnection
from kvclient.connections.endpoints import dial, look_up, parse_endpoint
from tests.kit.waiting import wait_for

URL = "http://slow.test:1"
ADDRESS = parse_endpoint(URL)


class Resolver:
    """Answers one question for each permit."""

    def __init__(self):
        self.permits = threading.Semaphore(0)
        self.asked = []
        self.address = "127.0.0.1"

    def __call__(self, host, port, *, flags, **_):
        if not flags:
            self.asked.append(threading.current_thread())
            self.permits.acquire()
        if flags or not self.address:
            raise socket.gaierror(socket.EAI_NONAME, f"{host} is unknown")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (self.address, port))]

    def answer(self, address):
        wait_for(lambda: self.asked, 10, "a question")
        self.address = address
        self.permits.release()
        self.asked.pop().join()


@pytest.fixture
def resolver(monkeypatch):
    fake = Resolver()
    monkeypatch.setattr(socket, "getaddrinfo", fake)
    monkeypatch.setattr(lookups, "SLOW_S", 0)
    yield fake
    fake.answer("")


def test_attempts_of_both_clients_share_one_lookup(resolver):
    for _ in range(3):
        with pytest.raises(OSError, match="name server"):
            dial(ADDRESS, 0.001)
        with pytest.raises(Unavailable):
            asyncio.run(AsyncConnection.dial(URL, None, 0.001))
    wait_for(lambda: resolver.asked, 10, "a question")
    assert len(resolver.asked) == 1


def test_a_late_answer_serves_the_next_attempt_and_is_refreshed(resolver):
    assert not look_up(ADDRESS).done()
    for address in ("127.0.0.1", "127.0.0.2"):
        resolver.answer(address)
        assert look_up(ADDRESS).result(0) == [(socket.AF_INET, (address, 1))]
    resolver.answer("")
    assert not look_up(ADDRESS).done()


@pytest.mark.parametrize(("limit", "seconds"), [("SLOW_S", 1000), ("KEPT_S", -1)])
def test_a_quick_or_old_answer_is_not_used_again(resolver, monkeypatch, limit, seconds):
    monkeypatch.setattr(lookups, limit, seconds)
    look_up(ADDRESS)
    resolver.answer("127.0.0.1")
    assert not look_up(ADDRESS).done()
