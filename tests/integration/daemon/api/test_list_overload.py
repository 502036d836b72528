"""More clients list all keys than a member can serve within their time limit."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import encode
from kvclient import Unavailable
from tests.kit.servers import PATIENT_S, Cluster

pytestmark = pytest.mark.long

VALUE = bytes(100)
LISTS_PER_TIMEOUT = 15
"""The time limit suffices for so many lists in a row, whatever the machine's speed."""
REQUEST = encode(m.RangeRequest(b"k", b"l"))


def fill(client, keys_count):
    for start in range(0, keys_count, 100):
        puts = (m.PutRequest(b"k%06d" % one, VALUE) for one in range(start, start + 100))
        client.txn(m.TxnRequest([], [m.RequestOp(request_put=put) for put in puts]))


def list_all(client, timeout_s):
    """Return the answer's size: decoding it would make the clients slower than the member."""
    with closing(client.dial()) as connection:
        return len(connection.unary(b"/etcdserverpb.KV/Range", REQUEST, timeout_s))


@pytest.mark.parametrize(
    ("clients_count", "keys_count"),
    [(100, 10_000), pytest.param(200, 50_000, marks=pytest.mark.weekly)],
)
def test_clients_that_retry_after_a_timeout_all_finish(tmp_path, clients_count, keys_count):
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        fill(client, keys_count)
        size_bytes, began_s = list_all(client, PATIENT_S), time.monotonic()
        assert size_bytes > keys_count * len(VALUE)
        for _ in range(LISTS_PER_TIMEOUT):
            list_all(client, PATIENT_S)
        timeout_s = time.monotonic() - began_s

        def count_tries(_):
            for tries in range(1, 4 * clients_count // LISTS_PER_TIMEOUT):
                with suppress(Unavailable):
                    assert list_all(client, timeout_s) == size_bytes
                    return tries
            return 0

        with ThreadPoolExecutor(clients_count) as pool:
            tries = sorted(pool.map(count_tries, range(clients_count)))
        assert all(tries), "some never finish"
        assert tries[-1] > 1, "there was no overload"
