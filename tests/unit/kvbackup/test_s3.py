"""What a store that refuses is turned into: one line that says what to do."""

import base64
import datetime as dt
import gzip
import hashlib
import io
import os
import socket
import ssl
import subprocess
import threading
from contextlib import contextmanager
from dataclasses import replace
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer

import pytest
import urllib3

from etcd_charm.cluster.interfaces.buckets import TERMS
from etcd_charm.reconcile.relations.credentials import now
from etcd_charm.workload.backups.archive import GOOD_HOLDS_S
from etcd_charm.workload.certificates import issue_leaf, make_authority
from etcd_charm.workload.local import open_workload
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import StateStore
from kvbackup.errors import BackupError
from kvbackup.repository.layout import Kind
from kvbackup.repository.repository import Repository
from kvbackup.storage import encryption, s3
from kvbackup.storage.bucket import Bucket
from tests.kit.servers import free_ports

KEY = "a key of 16 or more"


def open_s3(bucket, proxy=""):
    return s3.S3Storage(bucket, TERMS, proxy=proxy)


def put_file(store, path, folder, key="", place="", kind=Kind.MANUAL):
    with path.open("rb") as stream:
        return Repository(store, folder, key).add_snapshot(path.name, stream, kind, place)


def get_file(store, snapshot_id, target, key=""):
    Repository(store, "", key, TERMS).fetch_snapshot(snapshot_id, target)


@contextmanager
def refusing(status: int, code: str, context: ssl.SSLContext | None = None):
    """A store that answers each request with this error; gives its address."""

    class Refusal(Answers):
        def do_PUT(self):
            self.take()
            self.do_GET()

        def do_GET(self):
            self.refuse(status, code)

    with serving(Refusal, context) as endpoint:
        yield endpoint


@contextmanager
def keeping(**headers: str):
    """A store that keeps what it is given; gives its address and its objects."""
    objects = {}

    class Keeper(Answers):
        def do_PUT(self):
            objects[self.path] = self.take()
            self.answer(200, b"", ETag='"1"')

        def do_GET(self):
            if self.path in objects:
                self.answer(200, objects[self.path], ETag='"1"', **headers)
            else:
                self.refuse(404, "NoSuchKey")

        def do_HEAD(self):
            self.do_GET()

    with serving(Keeper) as endpoint:
        yield endpoint, objects


class Answers(BaseHTTPRequestHandler):
    def take(self) -> bytes:
        return self.rfile.read(int(self.headers.get("Content-Length", 0)))

    def answer(self, status: int, body: bytes, **headers: str) -> None:
        self.send_response(status)
        for name, value in {"Content-Type": "application/xml", **headers}.items():
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def refuse(self, status: int, code: str) -> None:
        text = f"<Error><Code>{code}</Code><Message>no</Message></Error>"
        self.answer(status, text.encode())

    def log_message(self, *_):
        pass


class Quiet(HTTPServer):
    def handle_error(self, *_):
        """A client that trusts nobody breaks off."""


@contextmanager
def serving(answers: type[Answers], context: ssl.SSLContext | None = None):
    with Quiet(("127.0.0.1", 0), answers) as server:
        if context is not None:
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            yield f"{'https' if context else 'http'}://127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


def put(endpoint: str, archive, **options: str) -> str:
    bucket = Bucket("backups", "a", "s", endpoint, **options)
    store = open_workload(Paths(charm=archive.parent, root=archive.parent)).archive.open_store(
        bucket
    )
    with pytest.raises(BackupError) as problem:
        put_file(store, archive, "prod-etcd")
    return str(problem.value)


@pytest.fixture(autouse=True)
def _once(monkeypatch):
    monkeypatch.setattr(s3, "TRIES", 0)


@pytest.fixture
def archive(tmp_path):
    path = tmp_path / "etcd-snapshot-1.tar.gz"
    path.write_bytes(b"data")
    return path


@pytest.mark.parametrize(
    ("status", "code", "remedy"),
    [
        (403, "InvalidAccessKeyId", "set the provider's access-key"),
        (403, "SignatureDoesNotMatch", "set the provider's secret-key"),
        (403, "AccessDenied", "allow this access key"),
        (404, "NoSuchBucket", "create it, or set the provider's option bucket"),
        (403, "QuotaExceeded", "make room there"),
        (400, "AuthorizationHeaderMalformed", "check the provider's option region: no"),
        (403, "InvalidObjectState", "prod-etcd/etcd-snapshot-1.tar.gz is in cold storage"),
        (301, "PermanentRedirect", "check the provider's option region"),
        (400, "InvalidToken", "log in again"),
        (403, "UserSuspended", "the account is disabled"),
        (503, "SlowDown", "try again later"),
        (400, "SomethingElse", "SomethingElse: no"),
    ],
)
def test_each_refusal_has_its_remedy(archive, status, code, remedy):
    with refusing(status, code) as endpoint:
        text = put(endpoint, archive)
    assert text.startswith("bucket backups at 127.0.0.1:")
    assert remedy in text


def test_a_refusal_may_come_as_text_xml():
    """rclone sends it so."""

    class Rclone(Answers):
        def do_GET(self):
            body = b"<Error><Code>SignatureDoesNotMatch</Code></Error>"
            self.answer(403, body, **{"Content-Type": "text/xml; charset=utf-8"})

    with serving(Rclone) as endpoint:
        assert "the secret key is wrong" in find_problem(endpoint)


def find_problem(endpoint: str) -> str:
    return open_s3(Bucket("backups", "a", "s", endpoint)).find_problem()


def test_one_question_tells_whether_a_bucket_can_be_used():
    with refusing(403, "InvalidAccessKeyId") as endpoint:
        assert "set the provider's access-key" in find_problem(endpoint)
    assert "see whether this machine reaches it" in find_problem(endpoint)
    with serving(EmptyBucket) as endpoint:
        assert find_problem(endpoint) == ""


def test_a_chain_that_is_no_certificate_is_said():
    pem = "-----BEGIN CERTIFICATE-----\nMA==\n-----END CERTIFICATE-----\n"
    with serving(EmptyBucket) as endpoint:
        bucket = Bucket("backups", "a", "s", endpoint, authorities=pem)
        assert "tls-ca-chain is no certificate" in open_s3(bucket).find_problem()


@pytest.mark.parametrize("start", ["# Issuer: Zürich\n", "\ufeff"])
def test_a_chain_may_have_text_in_any_script(start):
    pem = start + make_authority("s3", now()).certificate
    with serving(EmptyBucket) as endpoint:
        bucket = Bucket("backups", "a", "s", endpoint, authorities=pem)
        assert open_s3(bucket).find_problem() == ""


class EmptyBucket(Answers):
    def do_GET(self):
        self.answer(200, b"<ListBucketResult><Name>backups</Name></ListBucketResult>")


class SomePage(Answers):
    def do_GET(self):
        self.answer(200, b"<html><p>Welcome</html>", **{"Content-Type": "text/html"})


def test_a_server_of_something_else_is_said():
    with serving(SomePage) as endpoint:
        assert "no store of S3 is there" in find_problem(endpoint)


def test_a_store_that_is_silent_holds_nobody_up(monkeypatch):
    monkeypatch.setattr(s3, "GLANCE_S", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as server:
        endpoint = f"http://127.0.0.1:{server.getsockname()[1]}"
        assert "see whether this machine reaches it" in find_problem(endpoint)


def test_a_bucket_is_asked_anew_when_it_has_changed_or_some_minutes_later(tmp_path):
    asked = []

    class Counting(EmptyBucket):
        def do_GET(self):
            asked.append(self.path)
            if "right" in self.headers["Authorization"]:
                super().do_GET()
            else:
                self.refuse(403, "InvalidAccessKeyId")

    paths = Paths(charm=tmp_path, root=tmp_path)
    memory, workload = StateStore(paths.memory), open_workload(paths).archive
    with serving(Counting) as endpoint:
        bucket = Bucket("backups", "wrong", "s", endpoint)
        assert "access-key" in workload.check_bucket(bucket)
        assert "access-key" in workload.check_bucket(bucket)
        assert len(asked) == 1
        bucket = replace(bucket, access_key="right")
        assert workload.check_bucket(bucket) == workload.check_bucket(bucket) == ""
        assert len(asked) == 2
        workload.record_bucket_check()
        memory.bucket.change(bucket_asked_s=memory.bucket.load().bucket_asked_s - GOOD_HOLDS_S)
        assert workload.check_bucket(bucket) == ""
        assert len(asked) == 3
    assert paths.memory.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("is_known", "age_days", "remedy"),
    [(False, 0, "set the provider's tls-ca-chain"), (True, 400, "renew it there")],
)
def test_a_server_that_is_not_to_be_trusted(archive, tmp_path, is_known, age_days, remedy):
    made = dt.datetime.now(dt.timezone.utc) - dt.timedelta(days=age_days)
    authority = make_authority("store", made)
    leaf = issue_leaf(authority, "backups", ("127.0.0.1",), made, serves=True)
    (tmp_path / "store.pem").write_text(leaf.key + leaf.certificate)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "store.pem")
    with refusing(404, "NoSuchBucket", context) as endpoint:
        known = authority.certificate if is_known else ""
        assert remedy in put(endpoint, archive, authorities=known)


def test_a_store_that_does_not_answer(archive):
    (port,) = free_ports(1)
    text = put(f"http://127.0.0.1:{port}", archive)
    assert "no answer: see whether this machine reaches it" in text


def test_a_snapshot_that_is_not_there():
    with refusing(404, "NoSuchKey") as endpoint:
        store = open_s3(Bucket("backups", "a", "s", endpoint))
        with pytest.raises(BackupError, match="see the action list-snapshots"):
            get_file(store, "prod-etcd/nothing", io.BytesIO())


@pytest.mark.long
def test_what_is_encrypted_lies_there_unreadable_and_comes_back(archive):
    content = os.urandom(encryption.CHUNK_BYTES + 5)
    archive.write_bytes(content)
    with keeping() as (endpoint, objects):
        store = open_s3(Bucket("backups", "a", "s", endpoint))
        snapshot_id = put_file(store, archive, "prod-etcd", KEY)
        assert snapshot_id == f"prod-etcd/{archive.name}.enc"
        (kept,) = objects.values()
        assert len(kept) == encryption.measure(len(content))
        assert content[:100] not in kept
        back = io.BytesIO()
        get_file(store, snapshot_id, back, KEY)
        assert back.getvalue() == content
        for key, option in (("", "snapshot-key"), ("another key of 16", "old-snapshot-keys")):
            with pytest.raises(BackupError, match=f"enc is encrypted.* option {option}"):
                get_file(store, snapshot_id, io.BytesIO(), key)
        (path,) = objects
        objects[path] = kept[:-1]
        with pytest.raises(BackupError, match="enc is damaged: take another one"):
            get_file(store, snapshot_id, io.BytesIO(), KEY)


def test_what_is_encrypted_comes_back_under_any_name(archive):
    with keeping() as (endpoint, objects):
        store = open_s3(Bucket("backups", "a", "s", endpoint))
        put_file(store, archive, "prod-etcd", KEY)
        (path,) = objects
        objects[path.replace(f"{archive.name}.enc", "keep.tar.gz")] = objects[path]
        back = io.BytesIO()
        get_file(store, "prod-etcd/keep.tar.gz", back, KEY)
        assert back.getvalue() == b"data"
        with pytest.raises(BackupError, match=r"gz is encrypted.* option snapshot-key"):
            get_file(store, "prod-etcd/keep.tar.gz", io.BytesIO())


def test_what_is_not_encrypted_stays_readable_with_a_key(archive):
    with keeping() as (endpoint, _):
        store = open_s3(Bucket("backups", "a", "s", endpoint))
        back = io.BytesIO()
        get_file(store, put_file(store, archive, "prod-etcd"), back, KEY)
    assert back.getvalue() == b"data"


class Forgetful(Answers):
    """Reports success for each upload; ``kept`` is what it has afterwards."""

    kept = None

    def do_POST(self):
        self.take()
        if self.path.endswith("uploads="):
            self.answer(200, b"<R><Bucket>backups</Bucket><Key>k</Key><UploadId>1</UploadId></R>")
        else:
            self.answer(200, b"<Error><Code>InternalError</Code><Message>later</Message></Error>")

    def do_PUT(self):
        self.take()
        self.answer(200, b"", ETag='"1"')

    def do_GET(self):
        if self.kept is None or "uploads" in self.path:
            self.refuse(404, "NoSuchKey")
        else:
            self.answer(200, self.kept, ETag='"1"')

    def do_DELETE(self):
        type(self).kept = None
        self.answer(204, b"")

    def do_HEAD(self):
        self.do_GET()


@pytest.mark.parametrize("kept", [None, b"dat", b"date"])
@pytest.mark.parametrize("size", [4, s3.PART_BYTES + 1])
def test_success_counts_only_when_the_store_has_what_was_sent(archive, kept, size):
    """Amazon's own store may answer 200 to the end of an upload, with an error in the body."""
    archive.write_bytes(bytes(size))
    answers = type("Answers", (Forgetful,), {"kept": kept})
    with serving(answers) as endpoint:
        assert "does not have what was sent" in put(endpoint, archive)
    assert answers.kept is None, "what is damaged must not be listed"


def test_an_upload_counts_whose_last_answer_was_lost(archive):
    class Completed(Forgetful):
        def do_POST(self):
            if "uploadId" in self.path:
                self.take()
                self.refuse(404, "NoSuchUpload")
            else:
                super().do_POST()

        def do_DELETE(self):
            self.answer(204, b"")

    archive.write_bytes(bytes(s3.PART_BYTES + 1))
    with serving(Completed) as endpoint:
        assert "NoSuchUpload" in put(endpoint, archive)
        Completed.kept = archive.read_bytes()
        store = open_s3(Bucket("backups", "a", "s", endpoint))
        assert put_file(store, archive, "etcd") == f"etcd/{archive.name}"


@pytest.mark.parametrize("status", [500, 503])
def test_an_error_that_passes_is_retried(archive, monkeypatch, status):
    monkeypatch.setattr(s3, "TRIES", 2)
    failed = set()

    class Busy(Answers):
        def do_GET(self):
            if (self.command, self.path) in failed:
                self.answer(200, b"<ListBucketResult><Name>backups</Name></ListBucketResult>")
            else:
                failed.add((self.command, self.path))
                self.refuse(status, "SlowDown")

    with serving(Busy) as endpoint:
        assert find_problem(endpoint) == ""
    assert failed


def test_the_provider_s_headers_go_with_each_object(archive):
    seen = []

    class Noting(Answers):
        def do_PUT(self):
            seen.append(self.headers["X-Amz-Server-Side-Encryption"])
            self.take()
            self.refuse(400, "Enough")

        def do_GET(self):
            self.refuse(400, "Enough")

    with serving(Noting) as endpoint:
        put(endpoint, archive, headers=(("X-Amz-Server-Side-Encryption", "AES256"),))
    assert seen == ["AES256"]


def test_a_proxy_is_told_its_user(archive, monkeypatch):
    seen = []

    class Proxy(Answers):
        def do_PUT(self):
            seen.append((self.path.partition("?")[0], self.headers["Proxy-Authorization"]))
            self.take()
            self.refuse(400, "Enough")

        def do_GET(self):
            self.do_PUT()

    with serving(Proxy) as endpoint:
        address = endpoint.removeprefix("http://")
        monkeypatch.setenv("JUJU_CHARM_HTTP_PROXY", f"juju:p%40ss@{address}")
        put("http://s3.invalid", archive)
    expected = "Basic " + base64.b64encode(b"juju:p@ss").decode()
    assert seen[-1] == ("http://s3.invalid/backups/prod-etcd/etcd-snapshot-1.tar.gz", expected)


class Store(Answers):
    """Tags objects as S3 does, and counts its callers."""

    protocol_version = "HTTP/1.1"

    def setup(self):
        super().setup()
        self.server.callers += 1

    def do_PUT(self):
        data = self.take()
        tag = hashlib.md5(data, usedforsecurity=False).hexdigest()
        self.server.objects[self.path] = data, tag
        self.answer(200, b"", ETag=f'"{tag}"')

    def do_GET(self):
        self.server.reads += self.command == "GET"
        data, tag = self.server.objects[self.path]
        self.answer(200, data, ETag=f'"{tag}"', **{"Last-Modified": formatdate(usegmt=True)})

    def do_HEAD(self):
        self.do_GET()


class Roomy(ThreadingHTTPServer):
    request_queue_size = s3.HEAD_READERS


@contextmanager
def counting(answers: type[Store] = Store):
    with Roomy(("127.0.0.1", 0), answers) as server:
        server.objects, server.callers, server.reads = {}, 0, 0
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        endpoint = f"http://127.0.0.1:{server.server_address[1]}"
        try:
            yield server, open_s3(Bucket("backups", "a", "s", endpoint))
        finally:
            server.shutdown()


def test_a_large_segment_is_not_read_back():
    with counting() as (server, store):
        store.write("changes/1/large", bytes(s3.PART_BYTES + 1))
        assert server.reads == 0


def test_many_reads_share_few_connections():
    names = [f"changes/1/{number}" for number in range(40)]
    with counting() as (server, store):
        for name in names:
            store.write(name, name.encode())
        server.callers = 0
        assert [name for name, _ in store.read_many(names)] == names
        assert 0 < server.callers <= s3.READERS


def test_the_first_bytes_of_many_objects_are_asked_for_at_once():
    """`list-snapshots` asks each encrypted segment for its key."""
    together = threading.Barrier(s3.HEAD_READERS, timeout=30)

    class Gathering(Store):
        def do_GET(self):
            if self.command == "GET":
                together.wait()
            super().do_GET()

    names = [f"changes/1/{number}" for number in range(2 * together.parties)]
    with counting(Gathering) as (server, store):
        for name in names:
            store.write(name, b"head")  # this store knows no ranges
        server.callers = 0
        assert list(store.read_many(names, 4)) == [(name, b"head") for name in names]
        assert server.callers == together.parties


def test_a_bucket_s_region_needs_no_right():
    class Amazon(Answers):
        def do_HEAD(self):
            self.answer(403, b"", **{"x-amz-bucket-region": "eu-west-1"})

    with serving(Amazon) as endpoint, urllib3.PoolManager() as pool:
        bucket = Bucket("backups", "a", "s", endpoint)
        assert s3.ask_region(pool, bucket) == "eu-west-1"
        assert s3.find_region(pool, bucket) == "us-east-1", "other stores have none"


def test_a_slow_link_has_the_timeout_for_each_piece(archive, monkeypatch):
    send_all = socket.socket.sendall

    def send_slowly(connection, data):
        if len(data) > (connection.gettimeout() or len(data)) * 10_000:  # bytes a second
            raise TimeoutError
        send_all(connection, data)

    monkeypatch.setattr(socket.socket, "sendall", send_slowly)
    data = bytes(range(251)) * 2000
    archive.write_bytes(data)
    with keeping() as (endpoint, objects):
        store = open_s3(Bucket("backups", "a", "s", endpoint))
        put_file(store, archive, "prod-etcd")
        store.write("segment", data)
    assert list(objects.values()) == [data, data]


def test_objects_come_back_as_sent_whatever_their_encoding_says(archive):
    archive.write_bytes(gzip.compress(b"data"))
    with keeping(**{"Content-Encoding": "gzip"}) as (endpoint, _):
        store, back = open_s3(Bucket("backups", "a", "s", endpoint)), io.BytesIO()
        get_file(store, put_file(store, archive, "prod-etcd"), back)
        store.write("segment", b"rows")
        assert list(store.read_many(["segment"])) == [("segment", b"rows")]
    assert back.getvalue() == archive.read_bytes()


@pytest.mark.parametrize("listing", [b"", b"<ListMultipartUploadsResult/>", b"no XML"])
def test_a_failed_clean_up_does_not_fail_a_backup(tmp_path, listing):
    objects = {}

    class Store(Answers):
        def do_PUT(self):
            objects[self.path] = self.take()
            self.answer(200, b"", ETag='"1"')

        def do_GET(self):
            self.answer(200, objects.get(self.path, listing), ETag='"1"')

        def do_HEAD(self):
            self.do_GET()

    archive = tmp_path / "etcd-snapshot-1.tar.gz"
    archive.write_bytes(b"data")
    with serving(Store) as endpoint:
        bucket = Bucket("backups", "a", "s", endpoint, region="here")
        snapshot_id = put_file(open_s3(bucket), archive, "folder")
    assert objects == {f"/backups/{snapshot_id}": b"data"}


@pytest.mark.parametrize(
    ("status", "code"),
    [
        (429, "TooManyRequests"),
        (503, "SlowDown"),
        (400, "RequestTimeout"),
        (408, "RequestTimeout"),
        (409, "OperationAborted"),
    ],
)
def test_a_passing_refusal_is_repeated_with_the_checksum_of_object_lock(status, code, monkeypatch):
    monkeypatch.setattr(s3, "TRIES", 1)
    monkeypatch.setattr(s3, "BACKOFF_S", 0)
    monkeypatch.setattr(s3, "RETRY_AFTER_MAX_S", 0)
    checksums, digest = [], hashlib.md5(b"data")

    class Throttling(Answers):
        def do_PUT(self):
            self.take()
            checksums.append(self.headers["Content-MD5"])
            body = f"<Error><Code>{code}</Code></Error>".encode()
            self.answer(status if len(checksums) == 1 else 200, body, **{"Retry-After": "9999"})

        def do_HEAD(self):
            self.answer(200, b"data", ETag=digest.hexdigest())

    with serving(Throttling) as endpoint:
        open_s3(Bucket("backups", "a", "s", endpoint)).write("name", b"data")
    assert checksums == [base64.b64encode(digest.digest()).decode()] * 2


def test_a_busy_load_balancer_is_not_taken_for_a_wrong_endpoint():
    class Balancer(Answers):
        def do_GET(self):
            self.answer(503, b"<html>", **{"Content-Type": "text/html"})

    with serving(Balancer) as endpoint:
        assert find_problem(endpoint).endswith("try again later (status 503)")


def test_a_plain_private_ca_is_trusted_with_the_defaults_of_python_3_13(tmp_path, monkeypatch):
    def make_strict():
        context = urllib3.util.create_urllib3_context()
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(s3, "create_urllib3_context", make_strict)
    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN={0} -keyout {0}.key -out {0}.crt"
    signed = " -CA ca.crt -CAkey ca.key -addext subjectAltName=IP:127.0.0.1"
    for command in (request.format("ca"), request.format("s3") + signed):
        subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "s3.crt", tmp_path / "s3.key")
    with serving(EmptyBucket, context) as endpoint:
        bucket = Bucket(
            "backups", "a", "s", endpoint, authorities=(tmp_path / "ca.crt").read_text()
        )
        assert open_s3(bucket).list_objects("") == []
        assert find_problem(endpoint).endswith("(unable to get local issuer certificate)")
        other = replace(bucket, endpoint=endpoint.replace("127.0.0.1", "localhost"))
        assert "is for another name" in open_s3(other).find_problem()
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.crt"))
        assert find_problem(endpoint) == "", "the same for a CA of the system"
