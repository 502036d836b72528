"""Text as people's editors save it: UTF-8 with and without a mark, UTF-16; never a guessed code page."""

from __future__ import annotations

import codecs
from typing import Final

_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),  # before UTF-16, whose mark it begins with
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)


def encoding_of(start: bytes) -> str:
    """How a text is encoded, by its first four bytes."""
    for mark, encoding in _MARKS:
        if start.startswith(mark):
            return encoding
    # Without a mark: a text begins with a character of ASCII, which has one zero byte there.
    if len(start) > 1 and 0 in start[:2] and start[:2] != b"\0\0":
        return "utf-16-le" if start[1] == 0 else "utf-16-be"
    return "utf-8"


def decode_text(data: bytes) -> str:
    """The text of a file.

    Raises:
        ValueError: it is in another encoding; says where, and what to do.
    """
    encoding = encoding_of(data[:4])
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise ValueError(
            f"line {line} holds the byte 0x{data[error.start]:02x}, which is not {encoding.upper()}: "
            "save the file as UTF-8"
        ) from None


def strip_line(line: str) -> str:
    """Remove the byte order mark and the line ending that an editor adds to a line."""
    return line.removeprefix("\ufeff").rstrip("\r\n")
