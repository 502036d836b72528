"""A call ends alike over gRPC and JSON, with and without workers: by deadline, size and shutdown."""

import json
import math
import time
from contextlib import closing
from http.client import HTTPConnection

import pytest

from kvclient import Client, ClientTLS, KvClientError, RequestError
from raftkv.server.main import STOP_TIMEOUT_S
from tests.kit.authority import Authority
from tests.kit.servers import PATIENT_S, Cluster
from tests.kit.sweeps import long_after_first
from tests.kit.waiting import wait_for

LIMIT_BYTES = 2 << 20


@pytest.fixture(scope="module", params=[0, 1], ids=["alone", "workers"])
def cluster(request, tmp_path_factory):
    flags = [f"--workers={request.param}"]
    with Cluster("raftkv", tmp_path_factory.mktemp("endings"), flags=flags) as started:
        yield started


@pytest.fixture
def http(cluster):
    address = cluster.endpoints[0].removeprefix("http://")
    with closing(HTTPConnection(address, timeout=PATIENT_S)) as connection:
        yield connection


def post(http, path, document, headers=()):
    http.request("POST", path, json.dumps(document), dict(headers))
    return http.getresponse()


def test_a_json_lock_request_ends_at_its_deadline(cluster, http):
    with cluster.client() as client, client.lock("job"):
        request = {"name": "am9i", "lease": client.lease_grant(60).lease_id}
        response = post(http, "/v3/lock/lock", request, {"Grpc-Timeout": "100m"})
        assert (response.status, json.load(response)["code"]) == (504, 4)
        wait_for(lambda: len(client.get_prefix("job/")) == 1, PATIENT_S, "it leaves the queue")
        assert post(http, "/v3/kv/range", {"key": "YQ=="}, {"Grpc-Timeout": "1H"}).status == 200


@pytest.mark.parametrize("size", [6_000_008, LIMIT_BYTES + 1])
def test_grpc_names_the_size_of_a_large_message(cluster, size):
    with (
        cluster.client() as client,
        pytest.raises(RequestError, match=rf"larger than max \({size} vs. {LIMIT_BYTES}\)"),
    ):
        client.put("k", bytes(size - (8 if size > LIMIT_BYTES + 8 else 7)))


def test_json_refuses_a_large_message_with_the_code_of_grpc(http):
    response = post(http, "/v3/kv/put", {"key": "aw==", "value": "A" * 8_000_000})
    error = json.load(response)
    assert (response.status, error["code"]) == (429, 8)
    assert "larger than max (8000028 vs." in error["message"]


def test_a_shutdown_ends_watches_with_an_error(cluster, http):
    response = post(http, "/v3/watch", {"create_request": {"key": "YQ=="}})
    assert json.loads(response.readline())["result"]["created"]
    with cluster.client() as client, closing(client.watch(b"a")) as watch:
        assert next(watch).created
        assert cluster.members[0].stop() == 0
        with pytest.raises(KvClientError, match="server stopped"):
            next(watch)
    assert json.loads(response.read())["error"]["code"] == 14
    cluster.start_members()


@long_after_first("limit_s", [math.inf, STOP_TIMEOUT_S])
@pytest.mark.parametrize("workers", [0, 1])
def test_a_shutdown_does_not_wait_for_an_idle_client_with_tls(tmp_path, workers, limit_s):
    authority = Authority(tmp_path, "servers")
    flags = [f"--workers={workers}"]
    with Cluster(
        "raftkv", tmp_path, flags=flags, certificate=authority.issue("server")
    ) as cluster:
        (member,) = cluster.members
        with Client([member.secure_url], tls=ClientTLS(str(authority.path))) as client:
            client.put("a", "1")
            began_s = time.monotonic()
            assert member.stop() == 0
            assert time.monotonic() - began_s < limit_s
    assert "still busy" not in member.log.read_text()
