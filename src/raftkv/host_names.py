"""The addresses behind the host names in members' URLs."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from concurrent import futures
from typing import Final
from urllib.parse import urlsplit

from kvclient.connections.endpoints import Address, look_up
from kvclient.connections.lookups import Lookup

COMPARE_S: Final = 30.0
"""As long as etcd waits for the names in two URLs."""
STRAGGLER_S: Final = 1.0


def look_up_host(host: str, port: int) -> Lookup:
    """Begin to find a host's addresses. The look-up fails with an OSError."""
    try:
        return look_up(Address(host, port, is_tls=False, authority=b""))
    except ValueError:  # such as 10.0.0..2
        failed: Lookup = futures.Future()
        failed.set_exception(OSError(f"{host!r} is not a valid host name"))
        return failed


def _look_up_url(url: str) -> Lookup:
    parts = urlsplit(url)
    return look_up_host(parts.hostname or "", parts.port or 0)


def drop_slow_names(urls: Iterable[str]) -> list[str]:
    """Return the URLs, except those whose look-up takes much longer than the first that succeeds.

    So one dead name does not delay a start, and a slow name server does not hide all peers.
    """
    lookups = {url: _look_up_url(url) for url in urls}
    for lookup in futures.as_completed(lookups.values()):
        if lookup.exception() is None:
            break
    futures.wait(set(lookups.values()), STRAGGLER_S)
    return [url for url, lookup in lookups.items() if lookup.done()]


def is_listed(url: str, others: Collection[str]) -> bool:
    """Whether one of the others is this URL, perhaps with another name for its address. May block."""
    return url in others or any(_is_alias(url, other) for other in others)


def are_same_urls(some: Collection[str], others: Collection[str]) -> bool:
    """Whether two lists lead to the same addresses, like etcd's ``URLStringsEqual``. May block."""
    return (
        len(set(some)) == len(set(others))
        and all(is_listed(url, others) for url in some)
        and all(is_listed(url, some) for url in others)
    )


def _is_alias(url: str, other: str) -> bool:
    try:
        if len({(one.scheme, one.port, one.path) for one in map(urlsplit, (url, other))}) > 1:
            return False
        first, second = _look_up_url(url), _look_up_url(other)
        return not set(first.result(COMPARE_S)).isdisjoint(second.result(COMPARE_S))
    except (OSError, ValueError, futures.TimeoutError):
        return False
