"""``--peer-urls-file``: where members are now, when the member list has their former addresses."""

from __future__ import annotations

import dataclasses
import logging
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from etcdwire.texts.saved_text import decode_text
from raftkv.api.interfaces import Executor
from raftkv.member_ids import parse_peer_urls
from raftkv.values import Member

BYTES_MAX: Final = 1 << 16
"""A larger file is another one, named by mistake."""
UrlsByName = Mapping[str, tuple[str, ...]]
_LOG: Final = logging.getLogger("raftkv.peers")


def parse_lines(text: str) -> tuple[UrlsByName, list[str]]:
    """Return the URLs of the valid lines, and what is wrong with the others."""
    found: dict[str, tuple[str, ...]] = {}
    problems = []
    for number, whole in enumerate(text.splitlines(), 1):
        line = whole.partition("#")[0].strip()
        if not line:
            continue
        name, _, url = (part.strip() for part in line.partition("="))
        if not name or "://" not in url:  # not shown: the wrong file may hold a secret
            problems.append(f"line {number} has no name or no URL")
            continue
        try:
            found[name] = parse_peer_urls({*found.get(name, ()), url})
        except ValueError as error:
            problems.append(f"line {number}: {error}")
    return found, problems


def add_urls(member: Member, urls: UrlsByName) -> Member:
    """Return the member with the file's URLs before its listed ones."""
    both = dict.fromkeys((*urls.get(member.name, ()), *member.peer_urls))
    return dataclasses.replace(member, peer_urls=tuple(both))


class PeerUrlsFile:
    """The file's latest contents. A mistake in it never stops a member."""

    def __init__(self, path: str) -> None:
        """Read the file; an empty path means that there is none."""
        self.urls: UrlsByName = {}
        self._path = path
        self._problems: list[str] = []
        self._is_reading = False
        if path:
            self.urls = self._read()

    def poll(self, thread: Executor, on_change: Callable[[], None]) -> None:
        """Read the file again, off the event loop."""

        def use(urls: UrlsByName) -> None:
            self._is_reading = False
            if urls != self.urls:
                self.urls = urls
                _LOG.info("--peer-urls-file %s has changed", self._path)
                on_change()

        if self._path and not self._is_reading:
            self._is_reading = True
            thread.submit(self._read, use)

    def _read(self) -> UrlsByName:
        try:
            urls, problems = parse_lines(self._read_text())
            problems = [f"{one}; write it like m1=https://10.0.0.1:2380" for one in problems[:3]]
        except (OSError, ValueError) as error:
            urls, problems = self.urls, [f"{error}; the former URLs stay in use"]
        if problems != self._problems:
            self._problems = problems
            for problem in problems:
                _LOG.warning("--peer-urls-file %s: %s", self._path, problem)
        return urls

    def _read_text(self) -> str:
        try:
            with Path(self._path).open("rb") as file:
                data = file.read(BYTES_MAX + 1)
        except FileNotFoundError:
            return ""
        if len(data) > BYTES_MAX:
            raise ValueError(f"it is larger than {BYTES_MAX} bytes: check the path")
        return decode_text(data)
