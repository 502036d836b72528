"""Storage in an S3 bucket. The only module that imports `minio`.

Some stores report success for an upload that failed. So an upload counts only after a comparison of what
the store has with what was sent.
"""

from __future__ import annotations

import base64
import hashlib
import io
import queue
import re
import ssl
import threading
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from datetime import datetime, timedelta, timezone
from functools import partial
from itertools import islice
from typing import Any, BinaryIO, Final, cast
from urllib.parse import unquote, urlsplit
from xml.etree.ElementTree import ParseError

import minio
import urllib3
from minio.credentials.credentials import Credentials
from minio.credentials.providers import Provider
from urllib3.util import create_urllib3_context

from kvbackup.errors import PLAIN_TERMS, BackupError, Terms
from kvbackup.storage.bucket import Bucket, Login
from kvbackup.storage.download import FALSE_BODY_BYTES, Download
from kvbackup.storage.interface import Entry, Storage
from kvbackup.storage.s3_errors import BUSY, PASSING_CODES, PASSING_STATUSES, explain_refusal
from kvbackup.storage.whole_headers import POOL_CLASSES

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
BACKOFF_S: Final = 0.5
RETRY_AFTER_MAX_S: Final = 30.0
"""A store that throttles may ask for hours, and a hook must not wait so long."""
GLANCE_S: Final = 3.0
"""How long `find_problem` waits to learn whether a bucket can be used."""
UNFINISHED: Final = timedelta(days=1)
"""No upload takes longer."""
LOOK: Final = "see whether this machine reaches it"
METADATA: Final = "x-amz-meta-"


class S3Storage(Storage):
    """The objects below a bucket's path."""

    def __init__(
        self,
        bucket: Bucket,
        terms: Terms = PLAIN_TERMS,
        *,
        proxy: str = "",
        session_token: str = "",
        log_in: Callable[[], Login] | None = None,
    ) -> None:
        """``log_in`` gives renewed credentials, which replace the bucket's."""
        self._bucket = bucket
        self._checked_name = re.sub(r"-(s3alias|-ol-s3)$", "-alias", bucket.name)
        """What `minio` gets to check: it refuses the aliases of access points. See `_Client`."""
        self._terms = terms
        self._proxy = proxy
        self._log_in = log_in or partial(
            Login, bucket.access_key, bucket.secret_key, session_token
        )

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
                next(client.list_objects(self._checked_name, self._name("")), None)
        except BackupError as need:
            return str(need)
        return ""

    def upload(
        self, name: str, pieces: Iterable[bytes], size_bytes: int, metadata: Mapping[str, str]
    ) -> None:
        headers: dict[str, Any] = {**dict(self._bucket.headers), **metadata}
        if self._bucket.storage_class:
            headers["x-amz-storage-class"] = self._bucket.storage_class
        sent = _SentContent(cast("BinaryIO", _PieceReader(iter(pieces))))  # only `read` is called
        with self._connect() as client:
            self._drop_unfinished(client, name.rpartition("/")[0])
            try:
                client.put_object(
                    self._checked_name,
                    self._name(name),
                    cast("BinaryIO", sent),
                    size_bytes,
                    metadata=headers,
                    part_size=PART_BYTES,
                    num_parallel_uploads=1,
                )
            except minio.S3Error as error:
                # The request that completes an upload is repeated if its answer was lost.
                is_over = error.code == "NoSuchUpload" and sent.size_bytes == size_bytes
                if is_over and self._has_stored(client, name, sent):
                    return
                raise
            if not self._has_stored(client, name, sent):
                raise BackupError(
                    f"{self._place}: it reported success, but does not have what was sent: "
                    "take the snapshot again, and see the store's own log"
                )

    def _has_stored(self, client: minio.Minio, name: str, sent: _SentContent) -> bool:
        """Whether the store has an object with exactly this content; a damaged one is removed."""
        try:
            found = client.stat_object(self._checked_name, self._name(name))
            if found.size == sent.size_bytes and found.etag == sent.make_etag():
                return True
            # With encryption by the server, and in some stores always, the tag is no checksum.
            digest = hashlib.sha256()
            for piece in self._download(client, name).read_pieces():
                digest.update(piece)
        except minio.S3Error as error:
            if error.code == "NoSuchKey":
                return False
            raise
        if digest.digest() == sent.digest.digest():
            return True
        client.remove_object(self._checked_name, self._name(name))
        return False

    def _drop_unfinished(self, client: minio.Minio, folder: str) -> None:
        """Free the parts of killed uploads: they are invisible, and they cost money."""
        began_before = datetime.now(timezone.utc) - UNFINISHED
        with suppress(Exception):  # optional, and stores answer this request in many ways
            found = client._list_multipart_uploads(  # noqa: SLF001 - there is no other way
                self._checked_name, prefix=self._name(f"{folder}/")
            )
            for upload in found.uploads:
                if upload.initiated_time and upload.initiated_time < began_before:
                    client._abort_multipart_upload(  # noqa: SLF001
                        self._checked_name, str(upload.object_name), str(upload.upload_id)
                    )

    def list_objects(self, folder: str, skipped: str = "") -> list[Entry]:
        root = self._name("")
        with self._connect() as client:
            found = self._walk(client, self._name(f"{folder}/" if folder else ""), skipped)
            return [
                Entry(
                    str(one.object_name).removeprefix(root),
                    one.size or 0,
                    _format(one.last_modified),
                )
                for one in found
            ]

    def _walk(self, client: minio.Minio, prefix: str, skipped: str) -> Iterator[Any]:
        """Give the objects below a prefix. To skip a folder, it has to ask for each level.

        A folder that was made in a store's console is an object, and is listed within itself. `minio`
        cannot ask for a folder without a name, or with a dot for it.
        """
        for entry in client.list_objects(self._checked_name, prefix, recursive=not skipped):
            name = str(entry.object_name)
            if not entry.is_dir:
                yield entry
            elif (
                skipped
                and name != prefix
                and not f"/{name}".endswith((f"/{skipped}/", "//", "/./"))
            ):
                yield from self._walk(client, name, skipped)

    def read_metadata(self, name: str) -> Mapping[str, str]:
        """Read the first bytes too: behind a proxy only they show that no header is missing."""
        with self._connect() as client:
            download = self._download_start(client, name, FALSE_BODY_BYTES + 1)
            try:
                with closing(download.read_pieces()) as pieces:
                    next(pieces, b"")
                headers: Mapping[str, str] = download.headers
            except minio.S3Error:  # it may be empty, or in cold storage
                headers = client.stat_object(self._checked_name, self._name(name)).metadata or {}
        lower = ((header.lower(), value) for header, value in headers.items())
        return {
            key.removeprefix(METADATA): value for key, value in lower if key.startswith(METADATA)
        }

    def write(self, name: str, data: bytes) -> None:
        metadata: dict[str, Any] = dict(self._bucket.headers)
        part_bytes = max(PART_BYTES, len(data))  # in one request, so that its tag is a plain MD5
        sent = _SentContent(io.BytesIO(data), part_bytes)
        with self._connect() as client:
            client.put_object(
                self._checked_name,
                self._name(name),
                cast("BinaryIO", sent),
                len(data),
                metadata=metadata,
                part_size=part_bytes,
            )
            if not self._has_stored(client, name, sent):
                raise BackupError(f"{self._place}: it reported success, but lacks what was sent")

    def read_many(self, names: Iterable[str], size_bytes: int = 0) -> Iterator[tuple[str, bytes]]:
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
        request = partial(client.get_object, self._checked_name, self._name(name))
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

    def delete(self, names: Iterable[str]) -> None:
        with self._connect() as client:
            for name in names:
                client.remove_object(self._checked_name, self._name(name))

    def read(self, name: str) -> Generator[bytes, None, None]:
        with self._connect() as client:
            yield from self._download(client, name).read_pieces()

    def _download(self, client: minio.Minio, name: str) -> Download:
        return Download(partial(client.get_object, self._checked_name, self._name(name)))

    def _name(self, name: str) -> str:
        path = self._bucket.path
        return f"{path}/{name}" if path else name

    @property
    def _place(self) -> str:
        return f"bucket {self._bucket.name} at {urlsplit(self._bucket.endpoint).netloc}"

    @contextmanager
    def _connect(self, *, is_brief: bool = False) -> Iterator[minio.Minio]:
        """Give a client; what goes wrong becomes one line with the remedy."""
        bucket, parts, place = self._bucket, urlsplit(self._bucket.endpoint), self._place
        terms, pool = self._terms, self._make_pool(is_brief=is_brief)
        try:
            client = _Client(
                parts.netloc,
                credentials=_Logins(self._log_in),
                secure=parts.scheme == "https",
                region=bucket.region or find_region(pool, bucket),
                http_client=pool,
            )
            client.bucket_name = bucket.name
            if bucket.uri_style == "path":
                client.disable_virtual_style_endpoint()  # type: ignore[no-untyped-call]
            elif bucket.uri_style == "host":
                client.enable_virtual_style_endpoint()  # type: ignore[no-untyped-call]
            yield client
        except minio.S3Error as error:
            name = (error.object_name or "").removeprefix(self._name(""))
            raise explain_refusal(
                place, name, error.code or "", error.message or "", terms
            ) from error
        except (minio.InvalidResponseError, minio.ServerError, ValueError, ParseError) as error:
            if pool.last_status in PASSING_STATUSES:  # a load balancer answers without XML
                raise BackupError(f"{place}: {BUSY} (status {pool.last_status})") from error
            misfit = f"no store of S3 is there, or {terms.settings} are wrong"
            raise BackupError(f"{place}: {misfit}: {error}") from error
        except urllib3.exceptions.HTTPError as error:
            raise BackupError(f"{place}: {_explain(error, terms)}") from error
        finally:
            pool.clear()

    def _make_pool(self, *, is_brief: bool) -> _Pool:
        connect_s, read_s = (GLANCE_S, GLANCE_S) if is_brief else (CONNECT_S, READ_S)
        options: dict[str, Any] = {
            "maxsize": HEAD_READERS,  # a connection beyond it is used for one request
            "timeout": urllib3.Timeout(connect=connect_s, read=read_s),
            "retries": _Retry(
                TRIES,
                connect=0 if is_brief else None,
                read=0 if is_brief else None,
                backoff_factor=0.1 if is_brief else BACKOFF_S,
                status_forcelist=PASSING_STATUSES,
                allowed_methods=None,  # each request may be repeated: an object is replaced by itself
                raise_on_status=False,  # the last answer says what is wrong
            ),
        }
        if self._bucket.authorities or urlsplit(self._bucket.endpoint).scheme == "https":
            options["ssl_context"] = self._make_context()
        proxy = self._proxy
        if not proxy:
            return _Pool(**options)
        login = urllib3.util.parse_url(proxy).auth
        headers = urllib3.make_headers(proxy_basic_auth=unquote(login)) if login else None
        return _ProxiedPool(proxy, proxy_headers=headers, **options)

    def _make_context(self) -> ssl.SSLContext:
        context = create_urllib3_context()
        # From Python 3.13 on, this flag rejects the CA that a plain `openssl req -x509` makes.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if not self._bucket.authorities:
            context.load_default_certs()
            return context
        # Python takes ASCII only, and the comments of a bundle name authorities in any script.
        text = self._bucket.authorities.encode("ascii", "ignore").decode()
        try:
            context.load_verify_locations(cadata=text)
        except (ssl.SSLError, ValueError) as error:
            reason = f"{self._terms.authority} is no certificate: set it again"
            raise BackupError(f"{self._place}: {reason}") from error
        return context


class _Logins(Provider):
    """Asks for credentials before each request: an upload may outlast them."""

    def __init__(self, log_in: Callable[[], Login]) -> None:
        self._log_in = log_in

    def retrieve(self) -> Credentials:
        return Credentials(*self._log_in())


class _Client(minio.Minio):
    """Adds checksums, repeats what only an error's code shows to be passing, and names objects."""

    bucket_name: str
    """Every request goes to this bucket."""

    def _url_open(  # type: ignore[override]  # `minio` passes the rest by name
        self, method: str, region: str, **request: Any
    ) -> urllib3.BaseHTTPResponse:
        request["bucket_name"] = self.bucket_name
        headers = dict(request.pop("headers", None) or {})
        if method == "PUT":  # Object Lock demands it, and `minio` sends it only over https
            digest = hashlib.md5(request.get("body") or b"", usedforsecurity=False).digest()
            headers["Content-MD5"] = base64.b64encode(digest).decode()
        attempt = 0
        while True:
            try:
                return super()._url_open(method, region, headers=dict(headers), **request)
            except minio.S3Error as error:
                is_repeated = error.response.status in PASSING_STATUSES  # by the pool
                if error.code not in PASSING_CODES or is_repeated or attempt >= TRIES:
                    raise minio.S3Error(
                        response=error.response, code=error.code, message=error.message,
                        resource=None, request_id=None, host_id=None,
                        object_name=request.get("object_name"),
                    ) from error  # fmt: skip
            time.sleep(BACKOFF_S * 2**attempt)
            attempt += 1


class _Retry(urllib3.Retry):
    def parse_retry_after(self, retry_after: str) -> float:
        return min(super().parse_retry_after(retry_after), RETRY_AFTER_MAX_S)


class _Pool(urllib3.PoolManager):
    """Sends a body in pieces: a socket's timeout is for all that it is given at once."""

    def __init__(self, *given: Any, **options: Any) -> None:
        super().__init__(*given, **options)
        self.pool_classes_by_scheme = POOL_CLASSES
        self.last_status = 0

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
        answer = super().urlopen(method, url, *given, **options)
        self.last_status = answer.status
        if answer.headers.get("Content-Type", "").startswith("text/xml"):
            answer.headers["Content-Type"] = "application/xml"  # `minio` reads no other error
        return answer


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


def find_region(pool: urllib3.PoolManager, bucket: Bucket) -> str | None:
    """Return the region of a bucket whose settings name none.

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


def _explain(error: urllib3.exceptions.HTTPError, terms: Terms) -> str:
    text = str(getattr(error, "reason", None) or error)
    if "certificate has expired" in text:
        return "its certificate, or its authority's, has ended: renew it there"
    if "CERTIFICATE_VERIFY_FAILED" in text:
        reason = re.sub(r".*certificate verify failed: | \(_ssl\.c.*", "", text)
        if "mismatch" in reason:
            return f"its certificate is for another name: check {terms.settings} ({reason})"
        return f"its certificate is not trusted: set {terms.authority} ({reason})"
    return f"no answer: {LOOK} ({text})"


def _format(moment: datetime | None) -> str:
    return f"{moment:%Y-%m-%d %H:%M:%S} UTC" if moment else ""
