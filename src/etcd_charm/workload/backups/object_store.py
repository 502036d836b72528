"""Snapshots in an S3 bucket. The only module that knows `minio`.

An object appears whole or not at all. What the store has is compared with what was sent before an upload
counts: some stores report success for one that failed. The object carries the checksum of the archive, which
is compared when it comes back; an encrypted one (`encryption`) tells of damage by itself.
"""

from __future__ import annotations

import hashlib
import io
import os
import queue
import ssl
import threading
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from datetime import datetime, timedelta, timezone
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import IO, Any, BinaryIO, Final, cast
from urllib.parse import unquote, urlsplit
from xml.etree.ElementTree import ParseError

import minio
import urllib3
from urllib3.util import create_urllib3_context

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.interfaces.buckets import (
    CHANGES,
    CHECKSUM,
    ENCRYPTED,
    PLACE,
    Bucket,
    is_encrypted,
    list_outdated,
)
from etcd_charm.workload.backups import encryption
from etcd_charm.workload.backups.download import FALSE_BODY_BYTES, PIECE_BYTES, Download
from etcd_charm.workload.backups.whole_headers import POOL_CLASSES
from etcd_charm.workload.engines.interface import SnapshotEntry, SnapshotStore
from etcd_charm.workload.machine.http_proxy import find_proxy

PART_BYTES: Final = 16 << 20
"""What is held in memory of an archive on its way."""
READERS: Final = 8
"""Small objects that are read at a time; the answers' way is what takes long."""
HEAD_READERS: Final = 32
"""Objects whose first bytes are read at a time: these need no memory, and a week has a thousand."""
CONNECT_S: Final = 10.0
"""Also for each piece that is sent."""
SEND_BYTES: Final = 64 << 10
READ_S: Final = 120.0
TRIES: Final = 3
PASSING_ERRORS: Final = (500, 502, 503, 504)
"""Answers of a store that is busy or restarts."""
GLANCE_S: Final = 3.0
"""How long a hook waits to learn whether a bucket can be used."""
UNFINISHED: Final = timedelta(days=1)
"""No upload takes longer."""
LOOK: Final = "see whether this machine reaches it"
MISFIT: Final = "no store of S3 is there, or the provider's options are wrong"
BAD_CHAIN: Final = "the provider's tls-ca-chain is no certificate: set it again"
REMEDIES: Final = {
    "InvalidAccessKeyId": "it does not know the access key: set the provider's access-key",
    "SignatureDoesNotMatch": "the secret key is wrong: set the provider's secret-key",
    "AccessDenied": "it denies access: allow this access key to list, read, write and delete",
    "NoSuchBucket": "there is no such bucket: create it, or set the provider's option bucket",
    "QuotaExceeded": "it is full: make room there, or raise its quota",
    "XMinioStorageFull": "its disks are full: make room there",
    "InsufficientStorage": "it is full: make room there",
    "EntityTooLarge": "it takes no file of this size: raise its limit",
    "RequestTimeTooSkewed": "its clock and this machine's differ: set them right",
    "NoSuchKey": "there is no such snapshot: see the action list-snapshots",
}


class ObjectStore(SnapshotStore):
    """The snapshots in one bucket."""

    def __init__(self, bucket: Bucket) -> None:
        self._bucket = bucket

    def find_problem(self) -> str:
        """Return what would keep a snapshot from the bucket, as far as one small question tells.

        The names of hosts may take their resolver's time: who asks does not wait for that either.
        """
        answers: queue.SimpleQueue[str] = queue.SimpleQueue()
        threading.Thread(target=lambda: answers.put(self._ask()), daemon=True).start()
        try:
            return answers.get(timeout=GLANCE_S)
        except queue.Empty:
            return f"{self._place}: no answer within {GLANCE_S:.0f} s: {LOOK}"

    def _ask(self) -> str:
        try:
            with self._connect(is_brief=True) as client:
                next(client.list_objects(self._bucket.name, self._name("")), None)
        except NeedsOperator as need:
            return str(need)
        return ""

    def put(self, archive: Path, folder: str, key: str = "", place: str = "") -> str:
        """Copy an archive there; return its id, which is its name below the bucket's path.

        With a key it is encrypted on its way, and its name says so. ``place`` says where in the
        history of a cluster it is; see `read_place`.

        Raises:
            NeedsOperator: it did not get there; says what to do.
        """
        snapshot_id = f"{folder}/{archive.name}{ENCRYPTED if key else ''}"
        metadata: dict[str, Any] = dict(self._bucket.headers)
        if self._bucket.storage_class:
            metadata["x-amz-storage-class"] = self._bucket.storage_class
        if place:
            metadata[PLACE] = place
        with archive.open("rb") as stream, self._connect() as client:
            content: BinaryIO = stream
            size_bytes = archive.stat().st_size
            if key:
                salt = os.urandom(encryption.SALT_BYTES)
                pieces = encryption.encrypt(_read_pieces(stream), key, salt)
                content = cast("BinaryIO", _PieceReader(pieces))  # only `read` is wanted
                size_bytes = encryption.measure(size_bytes)
            else:
                metadata[CHECKSUM] = _hash(stream)
            self._drop_unfinished(client, folder)
            sent = _SentContent(content)
            try:
                client.put_object(
                    self._bucket.name,
                    self._name(snapshot_id),
                    cast("BinaryIO", sent),
                    size_bytes,
                    metadata=metadata,
                    part_size=PART_BYTES,
                    num_parallel_uploads=1,
                )
            except minio.S3Error as error:
                # The request that completes an upload is repeated if its answer was lost.
                is_over = error.code == "NoSuchUpload" and sent.size_bytes == size_bytes
                if is_over and self._has_stored(client, snapshot_id, sent):
                    return snapshot_id
                raise
            if not self._has_stored(client, snapshot_id, sent):
                raise NeedsOperator(
                    f"{self._place}: it reported success, but does not have what was sent: "
                    "take the snapshot again, and see the store's own log"
                )
        return snapshot_id

    def _has_stored(self, client: minio.Minio, snapshot_id: str, sent: _SentContent) -> bool:
        """Whether the store has an object with exactly this content; a damaged one is removed."""
        name = self._name(snapshot_id)
        try:
            found = client.stat_object(self._bucket.name, name)
            if found.size == sent.size_bytes and found.etag == sent.make_etag():
                return True
            # With encryption by the server, and in some stores always, the tag is no checksum.
            digest = hashlib.sha256()
            for piece in self._download(client, snapshot_id).read_pieces():
                digest.update(piece)
        except minio.S3Error as error:
            if error.code == "NoSuchKey":
                return False
            raise
        if digest.digest() == sent.digest.digest():
            return True
        client.remove_object(self._bucket.name, name)
        return False

    def _drop_unfinished(self, client: minio.Minio, folder: str) -> None:
        """Free the parts of killed uploads: they are invisible, and they cost money."""
        began_before = datetime.now(timezone.utc) - UNFINISHED
        with suppress(Exception):  # optional, and stores answer this request in many ways
            found = client._list_multipart_uploads(  # noqa: SLF001 - there is no other way
                self._bucket.name, prefix=self._name(f"{folder}/")
            )
            for upload in found.uploads:
                if upload.initiated_time and upload.initiated_time < began_before:
                    client._abort_multipart_upload(  # noqa: SLF001
                        self._bucket.name, str(upload.object_name), str(upload.upload_id)
                    )

    def list_snapshots(self, folder: str = "") -> tuple[SnapshotEntry, ...]:
        prefix = self._name(f"{folder}/" if folder else "")
        with self._connect() as client:
            found = [
                entry
                for entry in self._walk(client, prefix)
                if str(entry.object_name).removesuffix(ENCRYPTED).endswith(".tar.gz")
            ]
        found.sort(key=lambda entry: Path(str(entry.object_name)).name, reverse=True)
        return tuple(
            SnapshotEntry(
                Path(str(entry.object_name).removeprefix(self._name(""))),
                entry.size or 0,
                _format(entry.last_modified),
            )
            for entry in found
        )

    def _walk(self, client: minio.Minio, prefix: str) -> Iterator[Any]:
        """All objects below a prefix, but for archived changes: there are thousands of them.

        A folder that was made in a store's console is an object, and is listed within itself. One
        without a name, or with a dot for it, has no place in an id.
        """
        for entry in client.list_objects(self._bucket.name, prefix):
            name = str(entry.object_name)
            if not entry.is_dir:
                yield entry
            elif name != prefix and not name.endswith((f"/{CHANGES}/", "//", "/./")):
                yield from self._walk(client, name)

    def read_place(self, snapshot_id: str) -> str:
        """Return what ``put`` was told of a snapshot; empty for those of earlier charms.

        It reads the first bytes: behind a proxy only they show that no header is missing.
        """
        header = f"x-amz-meta-{PLACE}"
        with self._connect() as client:
            download = self._download_start(client, snapshot_id, FALSE_BODY_BYTES + 1)
            try:
                with closing(download.read_pieces()) as pieces:
                    next(pieces, b"")
            except minio.S3Error:  # it may be empty, or in cold storage
                found = client.stat_object(self._bucket.name, self._name(snapshot_id))
                return str((found.metadata or {}).get(header, ""))
        return download.headers.get(header, "")

    def list_names(self, folder: str) -> list[str]:
        prefix = self._name(f"{folder}/")
        with self._connect() as client:
            found = client.list_objects(self._bucket.name, prefix, recursive=True)
            return [str(entry.object_name).removeprefix(prefix) for entry in found]

    def write(self, name: str, data: bytes) -> None:
        """Store a small object.

        Raises:
            NeedsOperator: it did not get there.
        """
        metadata: dict[str, Any] = dict(self._bucket.headers)
        part_bytes = max(PART_BYTES, len(data))  # in one request, so that its tag is a plain MD5
        sent = _SentContent(io.BytesIO(data), part_bytes)
        with self._connect() as client:
            client.put_object(
                self._bucket.name,
                self._name(name),
                cast("BinaryIO", sent),
                len(data),
                metadata=metadata,
                part_size=part_bytes,
            )
            if not self._has_stored(client, name, sent):
                raise NeedsOperator(f"{self._place}: it reported success, but lacks what was sent")

    def read_all(self, names: Iterable[str], size_bytes: int = 0) -> Iterator[tuple[str, bytes]]:
        """Give small objects, or the first bytes of any, in their order and some at a time.

        Raises:
            NeedsOperator: one is not there.
        """
        readers = HEAD_READERS if size_bytes else READERS
        with self._connect() as client, ThreadPoolExecutor(readers) as pool:

            def read(name: str) -> tuple[str, bytes]:
                if not size_bytes:
                    return name, b"".join(self._download(client, name).read_pieces())
                return name, self._read_start(client, name, size_bytes)

            waiting = iter(names)
            while some := list(islice(waiting, readers)):
                yield from pool.map(read, some)

    def _download_start(self, client: minio.Minio, name: str, size_bytes: int) -> Download:
        request = partial(client.get_object, self._bucket.name, self._name(name))
        return Download(lambda offset: request(offset, size_bytes - offset))

    def _read_start(self, client: minio.Minio, name: str, size_bytes: int) -> bytes:
        download = self._download_start(client, name, size_bytes)
        try:
            with closing(download.read_pieces()) as pieces:
                return _PieceReader(pieces).read(size_bytes)
        except minio.S3Error as error:
            if error.code == "InvalidRange":  # an empty object has no first bytes
                return b""
            raise

    def remove(self, names: Iterable[str]) -> None:
        with self._connect() as client:
            for name in names:
                client.remove_object(self._bucket.name, self._name(name))

    def keep_newest(self, newest_id: str, kept: int) -> None:
        ids = (str(entry.path) for entry in self.list_snapshots(newest_id.rpartition("/")[0]))
        for snapshot_id in list_outdated(ids, newest_id, kept):
            with self._connect() as client:
                client.remove_object(self._bucket.name, self._name(snapshot_id))

    def get(self, snapshot_id: str, target: IO[bytes], key: str = "") -> None:
        """Write a snapshot to an open file, decrypted if it is encrypted: a copy may have any name.

        Raises:
            NeedsOperator: it is not there, came back changed, or has another key.
        """
        digest = hashlib.sha256()
        with self._connect() as client:
            download = self._download(client, snapshot_id)
            stream, start = download.read_pieces(), b""
            try:
                while len(start) < len(encryption.MAGIC) and (piece := next(stream, b"")):
                    start += piece
                pieces: Iterable[bytes] = chain((start,), stream)
                if is_encrypted(snapshot_id) or start.startswith(encryption.MAGIC):
                    pieces = encryption.decrypt(pieces, key)
                for piece in pieces:
                    digest.update(piece)
                    target.write(piece)
            except encryption.DecryptionError as error:
                raise NeedsOperator(f"{snapshot_id} {error}") from error
            finally:
                stream.close()
        expected = download.headers.get(f"x-amz-meta-{CHECKSUM}", "")
        if expected and expected != digest.hexdigest():
            raise NeedsOperator(f"{snapshot_id} is damaged in the bucket: take another one")

    def _download(self, client: minio.Minio, name: str) -> Download:
        return Download(partial(client.get_object, self._bucket.name, self._name(name)))

    def _name(self, snapshot_id: str) -> str:
        path = self._bucket.path
        return f"{path}/{snapshot_id}" if path else snapshot_id

    @property
    def _place(self) -> str:
        return f"bucket {self._bucket.name} at {urlsplit(self._bucket.endpoint).netloc}"

    @contextmanager
    def _connect(self, *, is_brief: bool = False) -> Iterator[minio.Minio]:
        """Give a client; what goes wrong becomes one line with the remedy."""
        bucket, parts, place = self._bucket, urlsplit(self._bucket.endpoint), self._place
        pool = self._make_pool(is_brief=is_brief)
        try:
            client = minio.Minio(
                parts.netloc,
                access_key=bucket.access_key,
                secret_key=bucket.secret_key,
                secure=parts.scheme == "https",
                region=bucket.region or find_region(pool, bucket),
                http_client=pool,
            )
            if bucket.uri_style == "path":
                client.disable_virtual_style_endpoint()  # type: ignore[no-untyped-call]
            elif bucket.uri_style == "host":
                client.enable_virtual_style_endpoint()  # type: ignore[no-untyped-call]
            yield client
        except minio.S3Error as error:
            remedy = REMEDIES.get(error.code or "", f"{error.code}: {error.message}")
            if error.code == "AuthorizationHeaderMalformed":
                remedy = f"check the provider's option region: {error.message}"
            raise NeedsOperator(f"{place}: {remedy}") from error
        except (minio.InvalidResponseError, minio.ServerError, ValueError, ParseError) as error:
            raise NeedsOperator(f"{place}: {MISFIT}: {error}") from error
        except urllib3.exceptions.HTTPError as error:
            raise NeedsOperator(f"{place}: {_explain(error)}") from error
        finally:
            pool.clear()

    def _make_pool(self, *, is_brief: bool) -> urllib3.PoolManager:
        connect_s, read_s = (GLANCE_S, GLANCE_S) if is_brief else (CONNECT_S, READ_S)
        options: dict[str, Any] = {
            "maxsize": HEAD_READERS,  # a connection beyond it is used for one request
            "timeout": urllib3.Timeout(connect=connect_s, read=read_s),
            "retries": urllib3.Retry(
                TRIES,
                connect=0 if is_brief else None,
                read=0 if is_brief else None,
                backoff_factor=0.1 if is_brief else 0.5,
                status_forcelist=PASSING_ERRORS,
                allowed_methods=None,  # each request may be repeated: an object is replaced by itself
                raise_on_status=False,  # the last answer says what is wrong
            ),
        }
        if self._bucket.authorities:
            options["ssl_context"] = context = create_urllib3_context()
            # Python takes ASCII only, and the comments of a bundle name authorities in any script.
            text = self._bucket.authorities.encode("ascii", "ignore").decode()
            try:
                context.load_verify_locations(cadata=text)
            except (ssl.SSLError, ValueError) as error:
                raise NeedsOperator(f"{self._place}: {BAD_CHAIN}") from error
        proxy = find_proxy(self._bucket.endpoint)
        if not proxy:
            return _Pool(**options)
        login = urllib3.util.parse_url(proxy).auth
        headers = urllib3.make_headers(proxy_basic_auth=unquote(login)) if login else None
        return _ProxiedPool(proxy, proxy_headers=headers, **options)


class _Pool(urllib3.PoolManager):
    """Sends a body in pieces: a socket's timeout is for all that it is given at once."""

    def __init__(self, *given: Any, **options: Any) -> None:
        super().__init__(*given, **options)
        self.pool_classes_by_scheme = POOL_CLASSES

    def urlopen(
        self, method: str, url: str, *given: Any, **options: Any
    ) -> urllib3.BaseHTTPResponse:
        """See ``urllib3.PoolManager``. A list of pieces can be sent again."""
        body = options.get("body")
        if isinstance(body, bytes) and len(body) > SEND_BYTES:
            view = memoryview(body)
            options["body"] = [
                view[at : at + SEND_BYTES] for at in range(0, len(body), SEND_BYTES)
            ]
        return super().urlopen(method, url, *given, **options)


class _ProxiedPool(_Pool, urllib3.ProxyManager):
    """The same through a proxy."""


class _SentContent:
    """What is read from a stream to be sent, with the checksums that tell whether it arrived."""

    def __init__(self, stream: BinaryIO, part_bytes: int = PART_BYTES) -> None:
        self._stream = stream
        self._part_bytes = part_bytes
        self.size_bytes = 0
        self.digest = hashlib.sha256()
        self._parts: list[Any] = []
        """A hash for each part of an upload."""

    def read(self, size: int) -> bytes:
        """Return so many bytes, fewer only at the end."""
        piece = self._stream.read(size)
        self.digest.update(piece)
        start = 0
        while start < len(piece):
            room = self._part_bytes - self.size_bytes % self._part_bytes
            if room == self._part_bytes:
                self._parts.append(hashlib.md5(usedforsecurity=False))
            taken = piece[start : start + room]
            self._parts[-1].update(taken)
            self.size_bytes += len(taken)
            start += len(taken)
        return piece

    def make_etag(self) -> str:
        """Return the tag that S3 gives to this content: of one part its MD5, else one of all MD5s."""
        if len(self._parts) == 1:
            return str(self._parts[0].hexdigest())
        all_parts = b"".join(part.digest() for part in self._parts)
        return f"{hashlib.md5(all_parts, usedforsecurity=False).hexdigest()}-{len(self._parts)}"


class _PieceReader:
    """A stream of pieces as a file to read from."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._rest = b""

    def read(self, size: int) -> bytes:
        """Return so many bytes, fewer only at the end."""
        found = bytearray()
        while len(found) < size and (piece := self._rest or next(self._pieces, b"")):
            room = size - len(found)
            found += piece[:room]
            self._rest = piece[room:]
        return bytes(found)


def _read_pieces(stream: IO[bytes]) -> Iterator[bytes]:
    return iter(lambda: stream.read(PIECE_BYTES), b"")


def _hash(stream: IO[bytes]) -> str:
    """Return the checksum of a file, which is then at its beginning again."""
    digest = hashlib.sha256()
    for piece in _read_pieces(stream):
        digest.update(piece)
    stream.seek(0)
    return digest.hexdigest()


def find_region(pool: urllib3.PoolManager, bucket: Bucket) -> str | None:
    """Return the region of a bucket whose provider names none.

    Most stores take any. Amazon's does not, and tells everybody: to ask for the bucket's location takes a
    right of its own (``s3:GetBucketLocation``), which a key for backups need not have.
    """
    host = urlsplit(bucket.endpoint).hostname or ""
    if not host.endswith((".amazonaws.com", ".amazonaws.com.cn")):
        return "us-east-1"
    return ask_region(pool, bucket)


def ask_region(pool: urllib3.PoolManager, bucket: Bucket) -> str | None:
    """Return what the answer to any caller says; nothing where it says none."""
    url = f"{bucket.endpoint.rstrip('/')}/{bucket.name}"
    answer = pool.request("HEAD", url, redirect=False)
    return answer.headers.get("x-amz-bucket-region")


def _explain(error: urllib3.exceptions.HTTPError) -> str:
    text = str(getattr(error, "reason", None) or error)
    if "certificate has expired" in text:
        return "its certificate, or its authority's, has ended: renew it there"
    if "CERTIFICATE_VERIFY_FAILED" in text:
        return "its certificate is not trusted: set the provider's tls-ca-chain"
    return f"no answer: {LOOK} ({text})"


def _format(moment: datetime | None) -> str:
    return f"{moment:%Y-%m-%d %H:%M:%S} UTC" if moment else ""
