"""The content of one object, from a store whose connections may break."""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import closing
from typing import Final

from urllib3 import BaseHTTPResponse, HTTPHeaderDict
from urllib3.exceptions import HTTPError

PIECE_BYTES: Final = 1 << 20
FRUITLESS_TRIES: Final = 3
"""So many answers in a row may break before their first byte."""


class Download:
    """Resumes where an answer broke off; `urllib3` retries only until it has the headers."""

    def __init__(self, request: Callable[[int], BaseHTTPResponse]) -> None:
        """``request`` asks for the object from an offset."""
        self._request = request
        self.headers = HTTPHeaderDict()
        """Those of the first answer, once that has come."""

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
                    # `read` would lose the start of a piece to a reset or a timeout.
                    while piece := answer.read1(PIECE_BYTES, decode_content=False):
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
