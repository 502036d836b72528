"""The content of one object, from a store whose connections may break."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from functools import partial
from typing import Final

from urllib3 import BaseHTTPResponse, HTTPHeaderDict
from urllib3.exceptions import HTTPError, ProtocolError

from kvbackup.storage.interface import PIECE_BYTES

FRUITLESS_TRIES: Final = 3
"""So many answers in a row may break before their first byte."""
FALSE_BODY_BYTES: Final = 10
"""The proxy Squid adds two line ends to headers that broke off, and passes what is left over on as the
body. That includes a status line that is too short to be recognised."""


class Download:
    """Resumes where an answer broke off; `urllib3` retries only until it has the headers."""

    def __init__(self, request: Callable[[int], BaseHTTPResponse]) -> None:
        """``request`` asks for the object from an offset."""
        self._request = request
        self.headers = HTTPHeaderDict()
        """Those of the answer with the first piece; they are whole once that has come."""

    def read_pieces(self) -> Generator[bytes, None, None]:
        """Give the bytes as they are stored, whatever their `Content-Encoding`.

        Raises:
            HTTPError: the connection keeps breaking, or the rest is not to be had.
        """
        offset = fruitless = 0
        answer = self._request(0)
        while True:
            if not offset:
                self.headers = answer.headers
            fruitless += 1
            try:
                with closing(answer):
                    for piece in _read_body(answer):
                        offset, fruitless = offset + len(piece), 0
                        yield piece
            except HTTPError:
                if fruitless == FRUITLESS_TRIES:
                    raise
                answer = self._request(offset)
                if offset and not self._is_rest(answer, offset):
                    answer.close()
                    raise
            else:
                return

    def _is_rest(self, answer: BaseHTTPResponse, offset: int) -> bool:
        """A proxy may ignore a range, and the object may have been replaced."""
        tag = self.headers.get("ETag")
        is_same = tag is not None and answer.headers.get("ETag") == tag
        return is_same and answer.headers.get("Content-Range", "").startswith(f"bytes {offset}-")


def _read_body(answer: BaseHTTPResponse) -> Iterator[bytes]:
    """Give the pieces of a body, once it is sure that no proxy has made it up."""
    # `read` would lose the start of a piece to a reset or a timeout.
    read = partial(answer.read1, PIECE_BYTES, decode_content=False)
    start = b""
    while piece := read():
        start += piece
        if len(start) > FALSE_BODY_BYTES or not b"HTTP/1".startswith(start.rstrip(b"\r\n")):
            yield start
            yield from iter(read, b"")
            return
    if answer.headers.get("Content-Length") != str(len(start)):
        raise ProtocolError("the connection ended before the body began")
    if start:
        yield start
