"""Whichever bit of its store is flipped, a member answers correctly or stops for repair.

The long run tries every part of every kind of page in every table; the default suite tries a sample.
"""

import json
import random
import shutil
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from etcdwire import messages as m
from kvbackup.key_digests import digest_keys
from raftkv.backend import limits
from raftkv.backend.checking import check_everything
from raftkv.backend.errors import CorruptionError, StorageError
from raftkv.backend.key_index import read_state, scan_entries
from raftkv.backend.page_check import LARGE_TABLES, check_pages
from raftkv.backend.schema import LOCAL_META, META_FORMAT, REPLICATED, TABLE_NAMES, Table
from raftkv.snapshot.export import reading
from tests.integration.daemon.server.disks.test_damage import store_of
from tests.integration.daemon.server.disks.test_lost_disks import read_reason
from tests.kit.bit_flips import Parts, flip, list_selecting_bits, select_former_commit
from tests.kit.servers import Cluster
from tests.kit.sweeps import SWEEP
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

KEYS = [b"key/%03d" % number for number in range(200)] + [b"key/" + b"long" * 200]
LEASES = range(1, 150)
ROLES = [f"role{number}{'-' * 200}" for number in range(20)]


def call_v2(member, path, body=None):
    url = f"{member.client_url}/v2/keys/{path}"
    request = urllib.request.Request(url, body, method="PUT" if body else "GET")
    with urllib.request.urlopen(request, timeout=20) as answer:
        return json.load(answer)["node"]


def set_alarm(client, action):
    request = m.AlarmRequest(action, 1, m.AlarmType.NOSPACE)
    return client.call(b"/etcdserverpb.Maintenance/Alarm", request, m.AlarmResponse).alarms


def fill(cluster):
    """Give every table rows, and all that can have them several pages."""
    with cluster.client() as client, ThreadPoolExecutor(16) as threads:
        list(threads.map(lambda one: client.lease_grant(100_000 + one, lease_id=one), LEASES))
        for turn in range(2):
            for number, key in enumerate(KEYS[:: turn + 1]):
                value = key + bytes(100 if number % 40 else 9000)
                client.put(key, value, lease=number % 5)
        client.compact(220, physical=True)
        client.delete_prefix(b"key/05")
        for role in ROLES:
            client.role_add(role)
        client.role_grant_permission(ROLES[0], "a" * 5000, "b")
        for number in range(40):
            call_v2(cluster.members[0], number, b"value=" + b"v" * (200 if number else 9000))
        set_alarm(client, m.AlarmAction.ACTIVATE)


def observe(cluster):
    """Read everything, write and compact, and read again: some damage shows only then."""
    with cluster.client() as client:
        seen = [set_alarm(client, m.AlarmAction.DEACTIVATE)]
        seen += [client.range(m.RangeRequest(key)).kvs for key in KEYS]
        seen.append(client.range(m.RangeRequest(b"k", b"l", revision=250)).kvs)
        seen += [client.lease_time_to_live(lease).granted_s for lease in LEASES[::10]]
        seen += [client.role_get(role) for role in ROLES]
        seen.append(call_v2(cluster.members[0], "?sorted=true"))
        client.lease_revoke(1)
        for key in KEYS[::10]:
            revision = client.put(key, bytes(3000))
        client.compact(revision, physical=True)
        return [*seen, client.range(m.RangeRequest(b"k", b"l")).kvs, client.hash_kv().hash]


def start_checked(member, *, is_large):
    """Start as a supervisor does; return whether the member serves and has finished its checks."""
    marker = store_of(member).parent / "loading"

    def has_settled():
        is_up = ", leader " in member.log.read_text() and not marker.exists()
        return is_up or member.process.poll() is not None

    for _ in range(2 if is_large else 1):  # a large store is used before it is checked
        member.log.write_text("")
        member.start()
        wait_for(has_settled, 30, "it has checked its store")
        if member.process.poll() is None:
            return True
        if read_reason(member):
            break
    return False


@pytest.mark.weekly
@pytest.mark.parametrize("seed", range(max(SWEEP // 8, 1)))
@pytest.mark.parametrize("is_large", [False, True], ids=["small", "large"])
def test_a_member_answers_correctly_or_stops_for_repair(tmp_path, monkeypatch, is_large, seed):
    if is_large:
        monkeypatch.setenv("ROWS_IN_MEMORY", "20")
    with Cluster("raftkv", tmp_path, may_fail=True) as cluster:
        (member,) = cluster.members
        fill(cluster)
        member.stop()
        path, chance = store_of(member) / "data.mdb", random.Random(f"{seed} {is_large}")
        parts = Parts(path)
        tables = {name.decode() for name in TABLE_NAMES.values() if is_large or name != b"index"}
        assert {f"{name} leaf key" for name in tables} <= parts.ranges.keys()
        shutil.copytree(tmp_path / "m0", tmp_path / "good")
        assert start_checked(member, is_large=is_large)
        expected = observe(cluster)
        for part in sorted(parts.ranges):
            member.kill()
            shutil.rmtree(tmp_path / "m0")
            shutil.copytree(tmp_path / "good", tmp_path / "m0")
            bit = parts.draw_bit(part, chance)
            print(f"{part}: bit {bit} of the store in {tmp_path / 'good'}")
            flip(path, bit)
            if start_checked(member, is_large=is_large):
                assert observe(cluster) == expected
            elif "start the newer version again" not in (log := member.log.read_text()):
                assert read_reason(member) in {"damaged", "outdated"}, log


def test_a_store_that_passes_its_checks_finds_every_row(tmp_path, monkeypatch):
    """Without a start for each flip, many more can be tried."""
    monkeypatch.setenv("ROWS_IN_MEMORY", "20")
    with Cluster("raftkv", tmp_path) as cluster:
        fill(cluster)
        cluster.members[0].stop()
    store, chance = store_of(cluster.members[0]), random.Random(0)
    parts = Parts(store / "data.mdb")
    with reading(store) as view:
        index = [(Table.INDEX, *entry) for entry in scan_entries(view)]
        rows = [(table, *row) for table in REPLICATED for row in view.scan(table)]
    rows = [row for row in rows if row[1] not in {*LOCAL_META, META_FORMAT}]
    for part in sorted(parts.ranges) * 5 * SWEEP:
        bit = parts.draw_bit(part, chance)
        if bit in list_selecting_bits(store / "data.mdb"):
            continue  # a valid store, as after a power cut: the next test adds its log
        flip(store / "data.mdb", bit)
        try:
            check_pages(store, skipped=LARGE_TABLES)
            with reading(store) as view:
                check_everything(store, view)
                used = rows + index if read_state(view) else rows
                assert all(view.get(table, key) == row for table, key, row in used), (part, bit)
        except StorageError as error:
            if not isinstance(error, CorruptionError) and "newer version" not in str(error):
                pytest.fail(f"{part}, bit {bit}: {error}")
        flip(store / "data.mdb", bit)


@pytest.mark.parametrize("last", ["put", "defragment", "stop"])
def test_a_store_that_opens_at_its_former_commit_loses_no_write(tmp_path, last):
    with Cluster("raftkv", tmp_path, may_fail=True) as cluster:
        (member,) = cluster.members
        with cluster.client() as client:
            for key in KEYS[: limits.COMMIT_EVERY_BYTES * 3 // 2 >> 20]:
                revision = client.put(key, bytes(1 << 20))
            client.compact(revision, physical=True)  # which waits for a commit
            expected = digest_keys(client, 0)
            if last == "defragment":
                client.defragment()
        member.stop() if last == "stop" else member.kill()
        select_former_commit(store_of(member) / "data.mdb")
        assert start_checked(member, is_large=False), member.log.read_text()
        with cluster.client() as client:
            assert digest_keys(client, 0) == expected
