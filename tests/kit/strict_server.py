"""A server of etcd's protocol that does with each call what a test says: takes, refuses, leaves."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable

from etcdwire import messages as m
from etcdwire.errors import Code
from etcdwire.http import frames as f
from etcdwire.http import grpc
from etcdwire.http.hpack import encode_headers
from etcdwire.http.http2 import ServerSession
from etcdwire.http.http2_head import Delivery, Head
from etcdwire.protobuf import Message, decode, encode

GATEWAY_TIMEOUT = encode_headers(((b":status", b"504"), (b"content-type", b"text/html")))


class Line:
    """One connection, as the server has it."""

    def __init__(self, server: StrictServer, number: int, taken: socket.socket) -> None:
        self.number = number
        """0 for the first."""
        self.watches: dict[int, m.WatchRequest] = {}
        self.paths: dict[int, bytes] = {}
        """Of the other calls."""
        self._server = server
        self._socket = taken
        self._session = ServerSession(self, server.streams_max)
        self._is_pinging = False

    def run(self) -> None:
        try:
            self._flush()
            while data := self._socket.recv(1 << 16):
                self._session.receive(data)
                if self._is_pinging:
                    self._session.ping()
                self._flush()
        except OSError:
            pass  # hung up, by either side
        finally:
            self._socket.close()

    def _flush(self) -> None:
        self._socket.sendall(b"".join(self._session.take_output()))

    def classify(self, head: Head) -> None:
        """Calls are taken whole; of a watch or a keep-alive, which has no end, its first piece."""
        if head.path.endswith((b"/Watch", b"/LeaseKeepAlive")):
            head.delivery = Delivery.STREAMED

    def on_open(self, stream_id: int, head: Head) -> None:
        """A watch or a keep-alive begins."""
        if not head.path.endswith(b"/Watch"):
            self.paths[stream_id] = head.path

    def on_data(self, stream_id: int, data: bytes) -> None:
        if stream_id not in self.paths:
            self.watches[stream_id] = decode(m.WatchRequest, grpc.unframe_one(data))
        self._server.behave(self, stream_id)

    def body_limit(self, head: Head) -> int:
        return 1 << 20

    def on_request(self, stream_id: int, head: Head, body: bytes) -> None:
        self._server.calls.append((self.number, stream_id))
        self.paths[stream_id] = head.path
        self._server.behave(self, stream_id)

    def on_reset(self, stream_id: int) -> None:
        """The client gave up."""

    def answer(self, stream_id: int) -> None:
        """As etcd answers a put."""
        body = grpc.frame(encode(m.PutResponse(m.ResponseHeader(revision=7))))
        self._session.send_whole(stream_id, grpc.RESPONSE_HEADERS, body, grpc.TRAILERS_OK)

    def tell(self, stream_id: int, *answers: Message) -> None:
        """As a member that serves a watch for a while, or gives one answer to a call."""
        body = b"".join(grpc.frame(encode(answer)) for answer in answers)
        self._session.send_whole(stream_id, grpc.RESPONSE_HEADERS, body, grpc.TRAILERS_OK)

    def fail_as_proxy(self, stream_id: int) -> None:
        """As a proxy that passed the call on and heard nothing."""
        self._session.send_head(stream_id, GATEWAY_TIMEOUT)
        self._session.end(stream_id)

    def end_with(self, stream_id: int, *headers: tuple[bytes, bytes]) -> None:
        """With these headers and nothing else."""
        self._session.end(stream_id, encode_headers(headers))

    def fail(self, stream_id: int, code: Code, text: str) -> None:
        """As a member that answers with an error."""
        self._session.send_head(stream_id, grpc.trailers_only(code, text))
        self._session.end(stream_id)

    def break_off(self, stream_id: int) -> None:
        """As a proxy that lost the member in the middle of its answer."""
        self._session.send_head(stream_id, grpc.RESPONSE_HEADERS)
        self._session.end(stream_id)

    def stall(self, stream_id: int, part: bytes) -> None:
        """As a proxy whose member hangs after a part of its answer: it answers all with a ping."""
        self._session.send_head(stream_id, grpc.RESPONSE_HEADERS)
        self._session.output.append(f.build(f.DATA, 0, stream_id, part))
        self._is_pinging = True

    def reset(self, stream_id: int, code: int) -> None:
        self._session.reset(stream_id, code)

    def go_away(self, last_id: int) -> None:
        """Take no further calls; those up to ``last_id`` were taken."""
        self._session.output.append(f.build(f.GOAWAY, 0, 0, last_id.to_bytes(4, "big") + bytes(4)))

    def hang_up(self) -> None:
        self._flush()
        self._socket.shutdown(socket.SHUT_RDWR)


class StrictServer:
    """Listens on loopback; a context manager."""

    def __init__(self, behave: Callable[[Line, int], None], streams_max: int = 100) -> None:
        self.behave = behave
        self.streams_max = streams_max
        self.calls: list[tuple[int, int]] = []
        """(connection, stream) of each call that came whole."""
        self.lines: list[Line] = []
        self._listening = socket.create_server(("127.0.0.1", 0))
        self._threads = [threading.Thread(target=self._accept)]
        self.url = f"http://127.0.0.1:{self._listening.getsockname()[1]}"

    def __enter__(self) -> StrictServer:  # noqa: PYI034 - Self needs Python 3.11
        self._threads[0].start()
        return self

    def __exit__(self, *_: object) -> None:
        self._listening.shutdown(socket.SHUT_RDWR)
        self._threads[0].join()
        self._listening.close()
        for thread in self._threads:
            thread.join()

    def _accept(self) -> None:
        while True:
            try:
                taken, _ = self._listening.accept()
            except OSError:
                return
            line = Line(self, len(self.lines), taken)
            self.lines.append(line)
            self._threads.append(threading.Thread(target=line.run))
            self._threads[-1].start()
