"""Downloads from a store whose connections break."""

import io
import random
from contextlib import contextmanager

import pytest
from urllib3 import HTTPResponse

from kvbackup.errors import BackupError
from kvbackup.storage import encryption
from kvbackup.storage.bucket import Bucket
from kvbackup.storage.download import FRUITLESS_TRIES, Download
from kvbackup.storage.interface import PIECE_BYTES
from tests.unit.kvbackup.test_s3 import KEY, Answers, get_file, open_s3, serving

CONTENT = random.Random(1).randbytes(2 * PIECE_BYTES + 9)


@contextmanager
def breaking(content, sizes, *, tags="", knows_ranges=True):
    """A store whose first answers break after so many bytes each, and have these tags."""
    sizes, tags = iter(sizes), iter(tags)

    class Breaking(Answers):
        def do_GET(self):  # noqa: N802 - as `http.server` calls it
            wanted = self.headers.get("Range", "0").removeprefix("bytes=")
            start = int(wanted.partition("-")[0]) if knows_ranges else 0
            self.send_response(206 if start else 200)
            if start:
                self.send_header("Content-Range", f"bytes {start}-{len(content) - 1}/*")
            self.send_header("Content-Length", str(len(content) - start))
            self.send_header("ETag", next(tags, "a"))
            self.end_headers()
            self.wfile.write(content[start:][: next(sizes, None)])

    with serving(Breaking) as endpoint:
        yield open_s3(Bucket("backups", "a", "s", endpoint))


@pytest.mark.parametrize(
    "sizes",
    [
        [0],
        [1] * 9,
        [PIECE_BYTES - 1, PIECE_BYTES + 1],
        [len(CONTENT) - 1],
        [PIECE_BYTES, *[0] * (FRUITLESS_TRIES - 1)] * 2,
    ],
)
@pytest.mark.long
def test_a_download_resumes_wherever_it_broke(sizes):
    with breaking(CONTENT, sizes) as store:
        assert dict(store.read_many(["segment"])) == {"segment": CONTENT}
    encrypted = b"".join(encryption.encrypt((CONTENT,), KEY, bytes(encryption.SALT_BYTES)))
    with breaking(encrypted, sizes) as store:
        get_file(store, "renamed.tar.gz", back := io.BytesIO(), KEY)
    assert back.getvalue() == CONTENT


@pytest.mark.parametrize("sizes", [[0], [5, 5], [39]])
def test_first_bytes_come_whole(sizes):
    with breaking(CONTENT[:50], sizes) as store:
        assert dict(store.read_many(["segment"], 40)) == {"segment": CONTENT[:40]}


@pytest.mark.parametrize(
    ("sizes", "options"),
    [([5, *[0] * FRUITLESS_TRIES], {}), ([5], {"tags": "ab"}), ([5], {"knows_ranges": False})],
    ids=["no progress", "replaced", "range ignored"],
)
def test_a_download_without_its_rest_fails(sizes, options):
    with (
        breaking(CONTENT, sizes, **options) as store,
        pytest.raises(BackupError, match="Connection broken"),
    ):
        get_file(store, "a.tar.gz", io.BytesIO())


@pytest.mark.parametrize("error", [ConnectionResetError, TimeoutError])
def test_what_came_before_a_reset_or_a_silence_counts(error):
    content = CONTENT[: 2 * FRUITLESS_TRIES]

    class OneByte(io.BytesIO):
        def readinto(self, buffer):
            if self.tell() and len(self.getvalue()) > 1:
                raise error
            return super().readinto(buffer[:1])

    def request(offset):
        headers = {"ETag": "a", "Content-Range": f"bytes {offset}-"}
        body = io.BufferedReader(OneByte(content[offset:]))
        return HTTPResponse(body, headers, preload_content=False)

    assert b"".join(Download(request).read_pieces()) == content


ANSWER = (
    b"HTTP/1.0 200 OK\r\nETag: a\r\nContent-Length: 4\r\nx-amz-meta-place: ab/11/12\r\n\r\ndata"
)


@pytest.mark.long
@pytest.mark.parametrize("is_proxied", [False, True])
def test_an_answer_that_breaks_within_its_headers_is_asked_for_again(is_proxied):
    """The changes after a snapshot without a place would be deleted."""
    sizes = []

    class Breaking(Answers):
        def do_GET(self):  # noqa: N802 - as `http.server` calls it
            self.wfile.write(ANSWER[: sizes.pop() if sizes else None])

        do_HEAD = do_GET  # noqa: N815 - the same

    with serving(Breaking) as endpoint:
        store = open_s3(Bucket("backups", "a", "s", endpoint), endpoint if is_proxied else "")
        for size in range(ANSWER.index(b"data")):
            sizes.append(size)
            assert store.read_metadata("a.tar.gz")["place"] == "ab/11/12"
            sizes.append(size)
            assert dict(store.read_many(["segment"])) == {"segment": b"data"}


def test_headers_that_a_proxy_has_completed_do_not_count():
    """Squid adds two line ends to what it got. Those that the headers do not need become the body."""
    sizes = []

    class Completing(Answers):
        def do_GET(self):  # noqa: N802 - as `http.server` calls it
            if sizes and sizes[-1] < len("HTTP/1."):  # it takes that for HTTP/0.9
                self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            self.wfile.write(ANSWER[: sizes.pop()] + b"\r\n\r\n" if sizes else ANSWER)

        do_HEAD = do_GET  # noqa: N815 - the same

    with serving(Completing) as endpoint:
        store = open_s3(Bucket("backups", "a", "s", endpoint))
        for size in (*range(7), *range(ANSWER.index(b"ETag"), ANSWER.index(b"data"))):
            if size > 7 and ANSWER[:size].rpartition(b"\n")[2].replace(b"-", b"").isalpha():
                continue  # Squid refuses a name without its colon
            sizes.append(size)
            assert store.read_metadata("a.tar.gz")["place"] == "ab/11/12"
            sizes.append(size)
            assert dict(store.read_many(["segment"])) == {"segment": b"data"}


@pytest.mark.parametrize("content", [b"", b"\n", b"a\r\n", b"\r\n" * 9])
def test_line_ends_that_are_stored_come_back(content):
    with breaking(content, [1]) as store:
        assert dict(store.read_many(["segment"])) == {"segment": content}


@pytest.mark.parametrize("refusal", [(403, "InvalidObjectState"), (416, "InvalidRange")])
def test_a_snapshot_that_gives_no_bytes_tells_its_place(refusal):
    class Cold(Answers):
        def do_GET(self):  # noqa: N802 - as `http.server` calls it
            self.refuse(*refusal)

        def do_HEAD(self):  # noqa: N802 - the same
            self.wfile.write(ANSWER.removesuffix(b"data"))

    with serving(Cold) as endpoint:
        assert (
            open_s3(Bucket("backups", "a", "s", endpoint)).read_metadata("a")["place"]
            == "ab/11/12"
        )
