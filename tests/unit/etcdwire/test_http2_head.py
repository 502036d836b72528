"""Header blocks that differ only in their timeout are checked once, and mean what they would alone."""

import pytest

from etcdwire import limits
from etcdwire.http.hpack import HeaderBlock
from etcdwire.http.http2_head import Delivery, HeadReader, read_head

PSEUDO = ((b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/"))
TOKEN = (b"token", b"secret")


def timeout(value):
    return b"grpc-timeout", value


def classify(head):
    head.route, head.delivery = object(), Delivery.STREAMED


def read(reader, *fields):
    return reader.read(HeaderBlock(fields), classify)


def test_each_call_has_its_own_timeout_and_shares_the_rest():
    reader = HeadReader()
    first, second = (read(reader, *PSEUDO, timeout(value), TOKEN) for value in (b"9S", b"8S"))
    assert first.headers == dict([timeout(b"9S"), TOKEN])
    assert second.headers == dict([timeout(b"8S"), TOKEN])
    assert first.untimed is second.untimed
    assert first.untimed.headers == dict([TOKEN])
    assert (second.route, second.delivery) == (first.route, Delivery.STREAMED)


@pytest.mark.parametrize(
    "fields",
    [
        (*PSEUDO, timeout(b"2S"), (b"token", b"another")),
        (*PSEUDO, timeout(b"2S"), TOKEN, (b"content-length", b"7")),
        (*PSEUDO, timeout(b"2S"), TOKEN, timeout(b"3S")),
        (*PSEUDO, timeout(b"2S"), TOKEN, timeout(b"2S")),
        (*PSEUDO, timeout(b"2S\n"), TOKEN),
        (*PSEUDO, timeout(b""), TOKEN),
        (timeout(b"2S"), *PSEUDO, TOKEN),
        (*PSEUDO, TOKEN),
    ],
)
def test_earlier_heads_change_nothing(fields):
    reader = HeadReader()
    read(reader, *PSEUDO, timeout(b"1S"), TOKEN)
    alone = read_head(HeaderBlock(fields))
    for _ in range(2):
        head = read(reader, *fields)
        assert (head is None) == (alone is None)
        if head is not None:
            assert (head.headers, head.content_length) == (alone.headers, alone.content_length)


def test_ever_new_headers_do_not_pile_up():
    reader = HeadReader()
    first = read(reader, *PSEUDO, timeout(b"1S"))
    for number in range(limits.CACHED_BLOCKS_MAX):
        read(reader, *PSEUDO, timeout(b"1S"), (b"trace", b"%d" % number))
    assert read(reader, *PSEUDO, timeout(b"1S")).untimed is not first.untimed
