"""Detects damage in tar files. Python's libraries report it in half a dozen ways, or not at all."""

import gzip
import lzma
import tarfile
import zipfile
import zlib
from typing import Final

UNREADABLE: Final = (
    EOFError,
    UnicodeDecodeError,
    gzip.BadGzipFile,
    lzma.LZMAError,
    tarfile.TarError,
    zipfile.BadZipFile,
    zlib.error,
)
CHUNK_BYTES: Final = 1 << 20


def list_files(archive: tarfile.TarFile) -> list[tarfile.TarInfo]:
    """Return the files of an archive, which is read to its end first.

    `tarfile` takes a truncated or damaged header for the end, and stops before the checksum of the
    compression. It would leave files out, or hand out damaged content.

    Raises:
        tarfile.ReadError: no end-of-archive marker follows the files.
    """
    files = [member for member in archive if member.isfile()]
    stream = archive.fileobj
    assert stream is not None, "the archive is open"
    stream.seek(archive.offset)
    if stream.read(tarfile.BLOCKSIZE) != bytes(tarfile.BLOCKSIZE):
        raise tarfile.ReadError(f"no valid header at byte {archive.offset}")
    try:
        while stream.read(CHUNK_BYTES):
            pass
    except gzip.BadGzipFile as error:
        if not str(error).startswith("Not a gzipped file"):  # other bytes behind a good checksum
            raise
    return files


def describe_damage(error: Exception) -> str:
    """Return what one of ``UNREADABLE`` means, as the rest of a sentence that names the file."""
    reason = (str(error).strip() or type(error).__name__).splitlines()[0].rstrip(":")
    return f"is damaged or incomplete ({reason})"
