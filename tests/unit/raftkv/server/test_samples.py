"""The ring of samples: bounded, and readable after a restart and a torn write."""

from __future__ import annotations

import random
import resource
from contextlib import closing
from unittest.mock import Mock

import pytest

from etcdwire import protobuf
from etcdwire.own_services.samples import MemberSample, MethodSample, PeerSample
from raftkv.server.samples.machine import (
    MachineCounters,
    NoFilesError,
    pair_counters,
    read_counters,
    read_throttles,
)
from raftkv.server.samples.recorder import TROUBLE_CHARS, OpenSync, note_disks, shorten_trouble
from raftkv.server.samples.ring import DAY_MS, SLOT_BYTES, SampleRing, pack, unpack
from raftkv.server.samples.standstills import BEAT_S, Standstills

STEP_MS = 60_000


def test_a_day_is_kept(tmp_path) -> None:
    file = tmp_path / "samples"
    count = DAY_MS // STEP_MS
    for begin in (0, count):  # two runs
        ring = SampleRing(file, STEP_MS)
        for number in range(begin, begin + count):
            ended_ms = (number + 1) * STEP_MS
            ring.write(ended_ms, pack(MemberSample(ended_ms=ended_ms, uptime_ms=number)))
        ring.close()
    ring = SampleRing(file, STEP_MS)
    found = [sample.uptime_ms for sample in ring.read(0, 1 << 60)]
    assert found == list(range(count, 2 * count))
    assert [s.uptime_ms for s in ring.read((count + 5) * STEP_MS, (count + 7) * STEP_MS)] == [
        count + 5,
        count + 6,
    ]
    assert file.stat().st_size <= count * SLOT_BYTES


def test_a_torn_sample_is_none(tmp_path) -> None:
    slot = pack(MemberSample(ended_ms=STEP_MS, uptime_ms=5))
    assert unpack(slot) == MemberSample(ended_ms=STEP_MS, uptime_ms=5)
    assert unpack(slot[:8] + b"\0" * 500) is None
    assert unpack(b"") is None


@pytest.mark.parametrize(
    ("error", "kept"),
    [
        ("[SSL: CERTIFICATE_VERIFY_FAILED] certificate has expired", "certificate has expired"),
        ("[Errno 111] Connection refused", "Connection refused"),
        ("", "cannot reach"),
    ],
)
def test_no_address_pushes_the_reason_out_of_a_sample(error: str, kept: str) -> None:
    for length in range(1, 254):
        text = shorten_trouble(f"cannot reach peer 5 at https://{'h' * length}:2380: {error}")
        assert kept in text
        assert len(text) <= TROUBLE_CHARS


def test_what_does_not_fit_is_left_out() -> None:
    peers = [PeerSample(1 << 60 | n, n * 1000, 1, "x" * 80 * (n == 3)) for n in range(40)]
    sample = MemberSample(5, calls=[MethodSample("Range" * 5, 10**9)] * 4, peers=peers)
    found = unpack(pack(sample))
    assert found is not None
    assert len(found.calls) < 4
    assert len(found.peers) < 40
    assert peers[3] in found.peers, "what is in trouble stays"
    assert peers[19] in found.peers, "so does the slowest"


def test_a_kernel_that_tells_nothing(tmp_path) -> None:
    counters = read_counters(tmp_path, tmp_path / "stat")
    assert (counters.cpu_ticks, counters.memory_waiting_us) == (0, 0)


def test_a_thread_that_ends_hides_no_other_one_s_waiting(tmp_path) -> None:
    def read(**waits_ms: int) -> MachineCounters:
        threads = tmp_path / str(len(waits_ms))
        for name, wait_ms in waits_ms.items():
            (threads / name).mkdir(parents=True)
            (threads / name / "schedstat").write_text(f"1 {wait_ms * 10**6} 1")
        return read_counters(tmp_path, tmp_path / "stat", threads)

    former = read(loop=100, follower=60_000, log=7)
    assert read(loop=2100, new=5).measure_core_wait_us(former) == 2_005_000


@pytest.mark.parametrize(
    ("own", "limited"),
    [
        ("0::/system.slice/etcd.service", "system.slice/etcd.service"),
        ("0::/system.slice/etcd.service", "system.slice"),
        ("0::/", ""),
        ("3:cpuset:/\n2:cpu,cpuacct:/etcd:1\n0::/", "cpu/etcd:1"),
        ("2:cpu:/docker/unseen", "cpu"),
    ],
)
def test_a_limit_of_processor_time_is_found_at_any_level(own: str, limited: str, tmp_path) -> None:
    def read(us: int) -> MachineCounters:
        count = f"time {us}000" if limited.startswith("cpu") else f"usec {us}"
        (tmp_path / limited / "cpu.stat").write_text(f"nr_throttled 3\nthrottled_{count}\n")
        return MachineCounters(throttles_us=read_throttles(tmp_path / "own", tmp_path))

    (tmp_path / limited).mkdir(parents=True, exist_ok=True)
    (tmp_path / "own").write_text(f"{own}\n")
    former = read(500)
    assert read(700).measure_throttle_us(former) == 200
    assert read(700).measure_throttle_us(MachineCounters()) == 0, "it was moved there"


def test_a_process_without_descriptors_is_told_from_a_silent_kernel() -> None:
    former = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, former[1]))
    try:
        with pytest.raises(NoFilesError):
            read_counters()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, former)


def test_waits_of_a_time_without_descriptors_count_for_no_later_interval() -> None:
    known = MachineCounters(memory_waiting_us=10**9)
    for now, before in (pair_counters(known, None), pair_counters(None, known)):
        assert now == before


@pytest.mark.parametrize("seed", range(10))
def test_pages_of_a_day_decode_each_sample_once(seed, tmp_path, monkeypatch) -> None:
    """Otherwise ``diagnose`` keeps a member busy for ten seconds, and then blames the clients."""
    rng, count = random.Random(seed), DAY_MS // STEP_MS
    kept = {}
    with closing(SampleRing(tmp_path / "samples", STEP_MS)) as ring:
        for number in rng.choices(range(1, 3 * count), k=200):
            slot = pack(MemberSample(ended_ms=number * STEP_MS))
            is_torn = rng.random() < 0.2
            torn = rng.choice((slot[:8].ljust(SLOT_BYTES, b"\xff"), b"\0" * 4 + slot[4:]))
            ring.write(number * STEP_MS, torn if is_torn else slot)
            kept[number % count] = 0 if is_torn else number * STEP_MS
        decode = Mock(wraps=protobuf.decode)
        monkeypatch.setattr("raftkv.server.samples.ring.decode", decode)
        found: list[int] = []
        while page := ring.read(max(found, default=0), 1 << 62, 7):
            found += (sample.ended_ms for sample in page)
    assert found == sorted(filter(None, kept.values()))
    assert decode.call_count == len(found)


def test_a_sync_that_does_not_end_is_measured() -> None:
    looks = [
        (7, 0, False, 0), (7, 0, False, 0),  # what was in the log at the start waits for nothing
        (8, 1, False, 0), (9, 1, False, 0), (9, 1, False, 1), (12, 1, False, 2), (12, 2, False, 0),
        (12, 2, False, 0), (13, 2, True, 0), (13, 2, True, 0),
    ]  # fmt: skip
    sync = OpenSync()
    for now_s, (last_index, syncs, is_full, waited_s) in enumerate(looks):
        assert sync.look(now_s, last_index, syncs, is_disk_full=is_full) == waited_s, now_s


@pytest.mark.parametrize("wakes_first", [True, False])
def test_a_standstill_counts_for_two_samples_whichever_thread_wakes_first(wakes_first) -> None:
    times = [0.0]
    standstills = Standstills(lambda: times[-1])
    found = []
    for silence_s in (BEAT_S, 3.0, BEAT_S, BEAT_S):
        times.append(times[-1] + silence_s)
        if wakes_first:
            standstills.beat()
        found.append(standstills.take_longest_s())
        standstills.beat()
    assert found == [0, 3 + BEAT_S, 3 + BEAT_S, 0]


def test_a_slow_start_is_no_standstill():
    times = [0.0]
    standstills = Standstills(lambda: times[-1])
    times.append(3.0)
    standstills.start()
    standstills.stop()
    standstills.join()
    assert standstills.take_longest_s() == 0


@pytest.mark.parametrize(
    ("syncs_ms", "open_s", "still_s", "noted_ms"),
    [
        ([1, 1, 2998], 0, 0, (1000, 2998, 0)),
        ([1, 1, 2998], 0, 3, (1, 1, 0)),
        ([2998], 0, 3, (0, 0, 0)),
        ([], 3, 3, (0, 0, 0)),
        ([1, 1, 8998], 0, 3, (3000, 8998, 0)),  # longer than the standstill
        ([300, 300, 3000], 0, 3, (300, 300, 0)),  # slow besides
        ([], 20, 3, (0, 17_000, 17_000)),
    ],
)
def test_a_standstill_makes_no_disk_slow(syncs_ms, open_s, still_s, noted_ms) -> None:
    sample = MemberSample(
        syncs=len(syncs_ms),
        sync_mean_us=1000 * sum(syncs_ms) // max(len(syncs_ms), 1),
        sync_longest_us=1000 * max(syncs_ms, default=0),
    )
    note_disks(sample, open_s, open_s, still_s)
    noted_us = sample.sync_mean_us, sample.sync_longest_us, sample.commit_wait_us
    assert noted_us == tuple(1000 * ms for ms in noted_ms)
