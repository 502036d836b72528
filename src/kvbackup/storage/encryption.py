"""Encryption of snapshots and segments, as a stream.

The format, version 1:

    magic       8 bytes   b"etcdsnap"
    version     1 byte    1
    salt        16 bytes  random, another one in each file
    check       16 bytes  tells another key from damage
    chunks      64 KiB of the content and a tag of 16 bytes each; the last one may be shorter

Each chunk is sealed with AES-256-GCM. Its nonce is its number (11 bytes, big-endian, from 0) and a
byte that is 1 for the last chunk alone: what was cut off, put in another order or appended does
not open. The header is associated data of every chunk.

Version 2 is for many small files: they share a salt, so that the secret is derived once, and behind
the check each has a mark of 16 random bytes. Its key is the HMAC-SHA256 of the mark.

Key (32 bytes) and check come from the secret and the salt by scrypt with N=2^15, r=8, p=3. A secret
may be a phrase, which whoever has the file could guess: scrypt makes each guess cost 32 MiB and a
fraction of a second, where HKDF would cost nothing.
"""

import hmac
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import chain
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

MAGIC: Final = b"etcdsnap\x01"
"""With the version."""
MAGIC_MARKED: Final = b"etcdsnap\x02"
MARK_BYTES: Final = 16
SALT_BYTES: Final = 16
CHECK_BYTES: Final = 16
HEADER_BYTES: Final = len(MAGIC) + SALT_BYTES + CHECK_BYTES
KEY_BYTES: Final = 32
SCRYPT_N: Final = 1 << 15
CHUNK_BYTES: Final = 64 << 10
TAG_BYTES: Final = 16
COUNTER_BYTES: Final = 11


class DecryptionError(Exception):
    """A file is damaged. The message continues its name."""


class WrongKeyError(DecryptionError):
    """A file was encrypted with another key."""


def encrypt(
    pieces: Iterable[bytes], secret: str, salt: bytes, mark: bytes = b""
) -> Iterator[bytes]:
    """Yield the encrypted file. No two files may have the same salt, or with marks the same mark."""
    key, check = (_derive_shared if mark else _derive)(secret, salt)
    header = (MAGIC_MARKED if mark else MAGIC) + salt + check + mark
    if mark:
        key = hmac.digest(key, mark, "sha256")
    yield header
    cipher = AESGCM(key)
    for number, (chunk, is_last) in enumerate(_cut(pieces, CHUNK_BYTES)):
        yield cipher.encrypt(_make_nonce(number, is_last=is_last), chunk, header)


def decrypt(pieces: Iterable[bytes], secret: str) -> Iterator[bytes]:
    """Yield the content. It is whole only when the stream has come to its end.

    Raises:
        DecryptionError: the key is another one, or the file is not as it was written.
    """
    stream = iter(pieces)
    start = b""
    while len(start) < HEADER_BYTES + MARK_BYTES and (piece := next(stream, b"")):
        start += piece
    size = HEADER_BYTES + MARK_BYTES * start.startswith(MAGIC_MARKED)
    header, rest = start[:size], start[size:]
    if len(header) < size or not header.startswith((MAGIC, MAGIC_MARKED)):
        raise DecryptionError("is damaged, or encrypted by a newer release: take another one")
    salt, mark = header[len(MAGIC) : HEADER_BYTES - CHECK_BYTES], header[HEADER_BYTES:]
    key, check = (_derive_shared if mark else _derive)(secret, salt)
    if mark:
        key = hmac.digest(key, mark, "sha256")
    if not hmac.compare_digest(check, header[HEADER_BYTES - CHECK_BYTES : HEADER_BYTES]):
        raise WrongKeyError("is encrypted with another key")
    cipher = AESGCM(key)
    chunks = _cut(chain((rest,), stream), CHUNK_BYTES + TAG_BYTES)
    for number, (chunk, is_last) in enumerate(chunks):
        try:
            yield cipher.decrypt(_make_nonce(number, is_last=is_last), chunk, header)
        except InvalidTag as error:
            raise DecryptionError("is damaged: take another one") from error


def has_another_key(start: bytes, secret: str) -> bool:
    """Whether the header of a file says that this is not its secret."""
    if not (salt := read_salt(start)):
        return False
    _, check = _derive_shared(secret, salt)
    return not hmac.compare_digest(check, start[HEADER_BYTES - CHECK_BYTES : HEADER_BYTES])


def read_salt(start: bytes) -> bytes:
    """Return the salt in a file's header; empty if it has no header."""
    has_header = len(start) >= HEADER_BYTES and start.startswith((MAGIC, MAGIC_MARKED))
    return start[len(MAGIC) : HEADER_BYTES - CHECK_BYTES] if has_header else b""


def measure(size_bytes: int) -> int:
    """Return how long a file of this size is when it is encrypted."""
    chunks = max(1, -(-size_bytes // CHUNK_BYTES))
    return HEADER_BYTES + size_bytes + chunks * TAG_BYTES


def _derive(secret: str, salt: bytes) -> tuple[bytes, bytes]:
    length = KEY_BYTES + CHECK_BYTES
    derived = Scrypt(salt=salt, length=length, n=SCRYPT_N, r=8, p=3).derive(secret.encode())
    return derived[:KEY_BYTES], derived[KEY_BYTES:]


@lru_cache(maxsize=64)
def _derive_shared(secret: str, salt: bytes) -> tuple[bytes, bytes]:
    return _derive(secret, salt)


def _make_nonce(number: int, *, is_last: bool) -> bytes:
    return number.to_bytes(COUNTER_BYTES, "big") + bytes([is_last])


def _cut(pieces: Iterable[bytes], size: int) -> Iterator[tuple[bytes, bool]]:
    """Yield chunks of one size, and of each whether it is the last: that one may be shorter."""
    held = bytearray()
    for piece in pieces:
        held += piece
        while len(held) > size:
            yield bytes(held[:size]), False
            del held[:size]
    yield bytes(held), True
