"""When the event loop syncs the log itself, and when it leaves that to the log's thread."""

from __future__ import annotations

from raftkv.server.disks.writing.latest_syncs import LatestSyncs


def after(syncs: LatestSyncs, durations_s: list[float]) -> list[bool]:
    """Whether they are fast after each of these."""
    found = []
    for elapsed_s in durations_s:
        syncs.note(elapsed_s)
        found.append(syncs.are_fast)
    return found


def test_one_slow_sync_among_fast_ones_changes_nothing() -> None:
    often = [0.008 if number % 20 == 10 else 0.0004 for number in range(200)]
    assert all(after(LatestSyncs(), often))


def test_a_slow_disk_is_noticed_after_a_few_syncs_and_so_is_that_it_is_fast_again() -> None:
    syncs = LatestSyncs()
    assert after(syncs, [0.008] * 50).count(True) == 2
    found = after(syncs, [0.0004] * 50)
    assert found == sorted(found)
    assert found.count(False) < 20


def test_a_disk_that_hung_is_not_trusted_at_once() -> None:
    syncs = LatestSyncs()
    assert not any(after(syncs, [2.0] + [0.0004] * 30))
