"""The clients of every cell. Each stays with one member, except the one that gives up."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from functools import partial

from etcdwire import messages as m
from etcdwire.protobuf import encode
from kvclient.watches import NEEDS_LEADER
from tests.fault_matrix.calls import FAILURES, PATIENCE_S, call_grpc, call_json, connect
from tests.fault_matrix.outcomes import Outcome, judge_requests

ASKING_S = 8
"""For so long, each client starts requests on a fixed schedule."""
GIVE_UP_S = 2.0
LEASE_TTL_S = 5
LARGE_VALUE, LARGE_COUNT, PAGE_COUNT = bytes(256 << 10), 20, 10


async def put(url, key, value=b"v"):
    await call_grpc(url, "KV/Put", m.PutRequest(key, value), m.PutResponse)


async def get(url, key):
    return (await call_grpc(url, "KV/Range", m.RangeRequest(key), m.RangeResponse)).kvs


async def list_pages(url):
    """As Kubernetes lists: all pages at the revision of the first."""
    request, count = m.RangeRequest(b"large/", b"large0", limit=PAGE_COUNT), 0
    while True:
        page = await call_grpc(url, "KV/Range", request, m.RangeResponse)
        count += len(page.kvs)
        if not page.more:
            assert count == LARGE_COUNT
            return
        request.key, request.revision = page.kvs[-1].key + b"\0", page.header.revision


REQUESTS = {
    "gRPC put": (0.5, partial(put, key=b"grpc")),
    "gRPC get": (0.5, partial(get, key=b"grpc")),
    "JSON put": (0.5, partial(call_json, method="put", key="json", value="v")),
    "JSON get": (0.5, partial(call_json, method="range", key="json")),
    "paged list": (2, list_pages),
}
"""The seconds between two requests, and one request."""


async def time_request(request, after_s=0.0, patience_s=PATIENCE_S):
    """Return how long it took, or None if it failed."""
    await asyncio.sleep(after_s)
    began_s = time.monotonic()
    try:
        await asyncio.wait_for(request(), patience_s)
    except FAILURES:
        return None
    return time.monotonic() - began_s


async def ask_steadily(name, url):
    gap_s, request = REQUESTS[name]
    starts_s = (number * gap_s for number in range(int(ASKING_S / gap_s)))
    calls = (time_request(partial(request, url), start_s) for start_s in starts_s)
    return judge_requests(await asyncio.gather(*calls))


async def give_up_and_go_elsewhere(url, other_url):
    """Return the keys whose second value was acknowledged, after the first had no answer."""

    async def write(number):
        key = f"moved/{url}/{number}"
        old = partial(call_json, url, "put", key=key, value="old")
        new = partial(call_json, other_url, "put", key=key, value="new")
        has_given_up = await time_request(old, number / 2, GIVE_UP_S) is None
        return key.encode() if has_given_up and await time_request(new) is not None else None

    return list(filter(None, await asyncio.gather(*map(write, range(2 * ASKING_S)))))


async def judge_values(url, keys):
    values = {(await get(url, key))[0].value for key in keys}
    return Outcome.SERVED if values <= {b"new"} else Outcome.LOST


async def watch(url, created):
    """Return when the member ends a watch that requires a leader."""
    request = encode(m.WatchRequest(m.WatchCreateRequest(b"grpc")))
    with suppress(*FAILURES):
        async with connect(url) as connection:
            stream = connection.open(
                b"/etcdserverpb.Watch/Watch", request, NEEDS_LEADER, end=False
            )
            async for _ in connection.messages(stream):
                created.set()


async def grant_lease(url):
    request = m.LeaseGrantRequest(LEASE_TTL_S)
    return (await call_grpc(url, "Lease/LeaseGrant", request, m.LeaseGrantResponse)).ID


async def renew_lease(url, lease_id):
    """Renew it three times in each TTL, whatever became of the last request."""

    async def renew():
        async with connect(url) as connection:
            request = encode(m.LeaseKeepAliveRequest(lease_id))
            stream = connection.open(b"/etcdserverpb.Lease/LeaseKeepAlive", request, (), end=False)
            async for _ in connection.messages(stream):
                return

    await repeat(renew, LEASE_TTL_S / 3)


async def judge_lease(url, lease_id):
    request = m.LeaseTimeToLiveRequest(lease_id)
    found = await call_grpc(url, "Lease/LeaseTimeToLive", request, m.LeaseTimeToLiveResponse)
    return Outcome.SERVED if found.TTL >= 0 else Outcome.LOST


async def repeat(request, gap_s):
    """Start a request on a fixed schedule, until cancelled."""
    pending = set()
    try:
        while True:
            pending.add(task := asyncio.create_task(time_request(request)))
            task.add_done_callback(pending.discard)
            await asyncio.sleep(gap_s)
    finally:
        await cancel(pending)


async def cancel(tasks):
    """Let no request go on. ``wait_for`` can swallow a cancellation, so this repeats it."""
    while tasks := [task for task in tasks if task.cancel()]:
        await asyncio.wait(tasks, timeout=1)
