"""Encrypted files: they come back as they went, or not at all."""

from functools import cache

import pytest

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.workload.backups.snapshots import unpack_content
from kvbackup.storage import encryption
from kvbackup.storage.encryption import (
    CHUNK_BYTES,
    HEADER_BYTES,
    MAGIC,
    TAG_BYTES,
    DecryptionError,
    decrypt,
    encrypt,
    measure,
)

SECRET = "a phrase of some length"
SALT = bytes(range(16))
SEALED_BYTES = CHUNK_BYTES + TAG_BYTES
CONTENT = bytes(number % 251 for number in range(3 * CHUNK_BYTES))


@pytest.fixture(autouse=True)
def _derive_fast(monkeypatch):
    monkeypatch.setattr(encryption, "SCRYPT_N", 2)


@cache
def seal(size: int) -> bytes:
    return b"".join(encrypt([CONTENT[:size]], SECRET, SALT))


def cut(data: bytes, size: int) -> list[bytes]:
    return [data[start : start + size] for start in range(0, len(data), size)]


def chunks_of(sealed: bytes) -> tuple[bytes, list[bytes]]:
    return sealed[:HEADER_BYTES], cut(sealed[HEADER_BYTES:], SEALED_BYTES)


@pytest.mark.parametrize("chunks", [0, 1, 2])
@pytest.mark.parametrize("more", [-1, 0, 1])
def test_every_length_around_a_chunk_comes_back(chunks, more):
    size = max(0, chunks * CHUNK_BYTES + more)
    sealed = seal(size)
    assert len(sealed) == measure(size)
    assert b"".join(decrypt([sealed], SECRET)) == CONTENT[:size]


@pytest.mark.parametrize("piece_bytes", [7, HEADER_BYTES, SEALED_BYTES, 100_000])
def test_pieces_of_any_size_make_the_same_file(piece_bytes):
    sealed = seal(len(CONTENT))
    assert b"".join(encrypt(cut(CONTENT, piece_bytes), SECRET, SALT)) == sealed
    assert b"".join(decrypt(cut(sealed, piece_bytes), SECRET)) == CONTENT


def test_nothing_is_held_back_but_a_chunk():
    """Whatever the file's length, memory is constant."""
    taken = 0

    def read():
        nonlocal taken
        for piece in cut(CONTENT, 1000):
            taken += len(piece)
            yield piece

    given = 0
    for piece in encrypt(read(), SECRET, SALT):
        assert taken - given <= 2 * CHUNK_BYTES
        given += len(piece)


@pytest.mark.parametrize(
    "place", [len(MAGIC), HEADER_BYTES - 1, HEADER_BYTES, HEADER_BYTES + SEALED_BYTES, -1]
)
def test_a_flipped_bit_is_noticed(place):
    damaged = bytearray(seal(len(CONTENT)))
    damaged[place] ^= 1
    with pytest.raises(DecryptionError):
        list(decrypt([bytes(damaged)], SECRET))


@pytest.mark.parametrize(
    "size",
    [
        0,
        HEADER_BYTES - 1,
        HEADER_BYTES,
        HEADER_BYTES + TAG_BYTES - 1,
        HEADER_BYTES + SEALED_BYTES,
        HEADER_BYTES + 2 * SEALED_BYTES,
        measure(len(CONTENT)) - 1,
    ],
)
def test_a_file_that_was_cut_off_is_noticed(size):
    with pytest.raises(DecryptionError, match="is damaged"):
        list(decrypt([seal(len(CONTENT))[:size]], SECRET))


@pytest.mark.parametrize("order", [(1, 0, 2), (0, 2), (1, 2), (0, 0, 1, 2), (0, 1, 2, 2)])
def test_chunks_that_moved_went_or_came_twice_are_noticed(order):
    header, chunks = chunks_of(seal(len(CONTENT)))
    with pytest.raises(DecryptionError, match="is damaged"):
        list(decrypt([header, *(chunks[number] for number in order)], SECRET))


def test_another_key_is_told_from_damage_before_anything_comes():
    with pytest.raises(DecryptionError, match="another key"):
        next(decrypt([seal(5)], SECRET + "."))


def test_each_salt_makes_another_file():
    other = b"".join(encrypt([CONTENT[:500]], SECRET, SALT[::-1]))
    assert other[-500:] != seal(500)[-500:]


def test_the_format_stays(monkeypatch):
    """Whoever changes it gives it another version and still reads this one."""
    monkeypatch.undo()
    header = f"65746364736e617001{SALT.hex()}cf7d786152eb683bdc9ac0b3d9be1004"
    sealed = bytes.fromhex(f"{header}5458d2866038e38181c082238cf21c9e33cd97f4")
    assert b"".join(encrypt([b"kept"], SECRET, SALT)) == sealed
    assert b"".join(decrypt([sealed], SECRET)) == b"kept"


def test_an_encrypted_file_that_somebody_fetched_is_no_snapshot(tmp_path):
    path = tmp_path / "etcd-snapshot-1.tar.gz.enc"
    path.write_bytes(seal(5))
    with pytest.raises(NeedsOperator, match="is encrypted: name the one in the bucket, with id="):
        unpack_content(path, tmp_path)
