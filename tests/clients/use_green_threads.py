"""``use_green_threads.py LIBRARY``: our own client under eventlet, as in OpenStack, or under gevent."""

import sys

if sys.argv[1] == "eventlet":
    import eventlet

    eventlet.monkey_patch()
else:
    from gevent import monkey

    monkey.patch_all()

import os
import queue
import resource
import threading

from kvclient import Client, ClientTLS

HIGH_DESCRIPTOR = 1100


def use(client, key):
    seen = queue.Queue()
    revision = client.put(key, "before")

    def watch():
        for change in client.watch_key(key, start_revision=revision):
            seen.put(change.value)
            if change.value == b"after":
                return

    def take_lock():
        with client.lock(key + "/lock"):
            seen.put(b"locked")

    watcher, waiter = threading.Thread(target=watch), threading.Thread(target=take_lock)
    watcher.start()
    assert seen.get(timeout=30) == b"before"
    client.put(key, "after")
    assert seen.get(timeout=30) == b"after"
    with client.lock(key + "/lock"):
        waiter.start()
        while len(client.get_prefix(key + "/lock")) < 2:
            assert waiter.is_alive()
        assert seen.empty()
    assert seen.get(timeout=30) == b"locked"
    watcher.join()
    waiter.join()


def main():
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 4 * HIGH_DESCRIPTOR), hard))
    tls = ClientTLS(*(os.environ[name] for name in ("CA_FILE", "CERT_FILE", "KEY_FILE")))
    secure = [f"https://{one}" for one in os.environ["ENDPOINTS"].split(",")]
    login = {"username": os.environ["NAME"], "password": os.environ["PASSWORD"]}
    for lowest in (0, HIGH_DESCRIPTOR):
        while os.open(os.devnull, os.O_RDONLY) < lowest:
            pass
        with Client([f"http://{os.environ['PLAIN_ENDPOINT']}"], **login) as client:
            use(client, f"green/{sys.argv[1]}/plain/{lowest}")
        with Client(secure, tls=tls) as client:
            use(client, f"green/{sys.argv[1]}/tls/{lowest}")
    print("ok")


main()
