"""``raftkvctl ls``."""

from kvclient import put
from raftkvctl.__main__ import run
from raftkvctl.keys.listing import PAGE_KEYS


def test_one_level_is_listed_across_pages(etcd, capsys):
    flat = [f"/app/k{number:04}" for number in range(PAGE_KEYS + 10)]
    deep = [f"/app/deep/{number}" for number in range(2 * PAGE_KEYS)]
    keys = ["/app/deep", *deep, *flat, "/app/z/1/2", "/apple", "top"]
    with etcd.client(timeout_s=30) as client:
        for start in range(0, len(keys), 100):
            client.txn(then=[put(key, "") for key in keys[start : start + 100]])

    def ls(*words):
        assert run(["--endpoints", etcd.endpoints[0], "--command-timeout=30s", "ls", *words]) == 0
        return capsys.readouterr().out.split()

    assert ls() == ["/", "top"]
    assert ls("/") == ["/app/", "/apple"]
    assert ls("/app/") == ["/app/deep", "/app/deep/", *flat, "/app/z/"]
    assert ls("/missing/") == []
