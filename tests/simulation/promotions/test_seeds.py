"""Random stories of a ``World``. Planted bugs must be found."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import Any

import pytest

from etcdwire import messages as m
from etcdwire.own_services.standby import StandbyStatusResponse
from etcdwire.protobuf import Message
from kvclient.archive.phases import read_part
from kvclient.methods import versions
from raftkv.lease.lessor import UNKNOWN_TTL_S
from raftkv.replication import etcd_stop, poller, promotion, state
from raftkv.replication.poller import MetadataPoller
from raftkv.replication.promotion import Promotion
from raftkv.replication.proposals import (
    NotAppliedError,
    Proposals,
    list_client_urls,
)
from raftkv.replication.source import Source
from tests.kit.sweeps import SWEEP, list_seeds
from tests.simulation.promotions.world import (
    World,
)

SEEDS = 20 * SWEEP
MUTANT_SEEDS = 300


def run(seed: int, clocks: Callable[[World], None]) -> World:
    world = World(seed)
    clocks(world)
    world.run()
    return world


def test_one_cluster_has_all_that_was_acknowledged(clocks: Callable[[World], None]) -> None:
    promotions = {False: 0, True: 0}
    for seed in sorted({*range(SEEDS), *list_seeds(SEEDS)}):
        world = run(seed, clocks)
        promotions[world.is_etcd] += world.promotions
    assert min(promotions.values()) > SEEDS / 10


def let_deletions_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    """etcd is stopped by NOSPACE: its revision runs on after the promotion."""
    monkeypatch.setattr(etcd_stop, "KIND", "NOSPACE")
    monkeypatch.setattr(etcd_stop, "ALARM", m.AlarmType.NOSPACE)


def raise_no_guard(monkeypatch: pytest.MonkeyPatch) -> None:
    """The full quota of an old etcd takes the place of the alarm that stops it."""
    monkeypatch.setattr(etcd_stop, "_needs_guard", lambda _: False)


def leave_the_alarm(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who follows a leader that died in a switch does not look for what it left."""
    monkeypatch.setattr(MetadataPoller, "_may_end_stops", lambda _: False)


def trust_a_retired_primary(monkeypatch: pytest.MonkeyPatch) -> None:
    """A standby has all that its primary has, so it calls itself up to date."""
    monkeypatch.setattr(poller, "RETIRED", "")


def hide_a_stop_that_is_left(monkeypatch: pytest.MonkeyPatch) -> None:
    """A standby says only that its primary does not answer, although its own stop may be the cause."""
    monkeypatch.setattr(state, "LEFT_STOPPED", "{}")


def ignore_other_standbys(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two standbys take over from one etcd."""
    monkeypatch.setattr(etcd_stop.StoppedEtcd, "_demand_sole", lambda _: None)
    monkeypatch.setattr(poller, "RETIRED", "")


def leave_leases_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    """A promotion brings no more leases than any other look."""
    look = MetadataPoller.poll
    monkeypatch.setattr(MetadataPoller, "poll", lambda poller, **_: look(poller))


def trust_known_leases(monkeypatch: pytest.MonkeyPatch) -> None:
    """A lease that was granted again with its ID keeps the time that it had before."""
    bring = MetadataPoller._copy_leases

    def bring_new(
        made: MetadataPoller, here: Any, asked: Sequence[int], proposals: Proposals
    ) -> None:
        times = here.leases
        unknown = [i for i in asked if times.get(i, UNKNOWN_TTL_S) == UNKNOWN_TTL_S]
        bring(made, here, unknown, proposals)

    monkeypatch.setattr(MetadataPoller, "_copy_leases", bring_new)


def promote_a_full_standby(monkeypatch: pytest.MonkeyPatch) -> None:
    """The primary retires for a cluster that takes no writes."""
    monkeypatch.setattr(Promotion, "_demand_room", lambda _: None)


def ask_disks_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """A disk that fills while the standby catches up does not keep it from stopping the primary."""
    monkeypatch.setattr(Promotion, "_demand_disks", cache(Promotion._demand_disks))


def overlook_rivals(monkeypatch: pytest.MonkeyPatch) -> None:
    """While another standby tries to stop the etcd as well, no leases are brought."""
    look = MetadataPoller.poll

    def look_away(made: MetadataPoller, *, is_whole: bool = False) -> None:
        try:
            look(made, is_whole=is_whole)
        except NotAppliedError as error:
            if "has retired" not in str(error):
                raise

    monkeypatch.setattr(MetadataPoller, "poll", look_away)


def promote_in_any_term(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who lost the lead within a switch and has it again finishes what the next look has ended."""
    begin = Proposals.__init__
    monkeypatch.setattr(
        Proposals, "__init__", lambda one, host, *given, **_: begin(one, host, *given)
    )


def promote_in_doubt(monkeypatch: pytest.MonkeyPatch) -> None:
    """The primary is stopped before its rows are compared."""
    monkeypatch.setattr(Promotion, "_await_verification", lambda _: None)


def compare_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """A break while a promotion is prepared does not keep it from stopping the primary."""
    monkeypatch.setattr(Promotion, "_await_verification", cache(Promotion._await_verification))


def overlook_a_late_break(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whichever cluster got the stop retires."""
    monkeypatch.setattr(Promotion, "_demand_verified", lambda _: None)


def trust_any_compaction(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody counts the keys after an old etcd's compaction."""
    monkeypatch.setattr(poller, "may_withhold_deletions", lambda _: False)


def take_one_version_for_all(monkeypatch: pytest.MonkeyPatch) -> None:
    """The member that is asked was upgraded, the one that serves the watch was not."""
    monkeypatch.setattr(versions, "read_versions", lambda client: [versions.read_version(client)])


def stop_within_an_upgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    """Alarms are raised at an etcd whose members obey them in different ways."""
    monkeypatch.setattr(promotion, "demand_one_release", lambda _: None)


def mark_by_urls_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    """A standby ends the alarm of one that has the same flags."""
    for module in (poller, promotion):
        monkeypatch.setattr(module, "list_names", list_client_urls)


def trust_as_many_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody looks for keys that were created again after a withheld deletion."""
    monkeypatch.setattr(poller, "find_misfits", lambda *_: ())


def trust_any_member(kind: type[Message], monkeypatch: pytest.MonkeyPatch) -> None:
    """An answer of this kind counts, whoever gave it."""
    ask_current = Source._ask_current

    def ask_any(made: Source, read: m.ResponseHeader, ask: Callable[[], Any]) -> Any:
        answer = ask()
        return answer if isinstance(answer, kind) else ask_current(made, read, ask)

    monkeypatch.setattr(Source, "_ask_current", ask_any)


def trust_any_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    """Users come from whichever member a proxy chooses."""
    monkeypatch.setattr(poller, "are_older", lambda *_: False)


def leave_passwords_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    """A promotion trusts the looks at an etcd that does not count changes of users."""
    monkeypatch.setattr(MetadataPoller, "copy_passwords", lambda _: None)


def trust_a_retired_member_s_revision(monkeypatch: pytest.MonkeyPatch) -> None:
    """The status of a member that calls itself retired counts as a linearizable read."""
    read_header = Source.read_header

    def read_any(source: Source) -> m.ResponseHeader:
        part = read_part(source.client)
        return part.header if part.header and part.phase == "retired" else read_header(source)

    monkeypatch.setattr(Source, "read_header", read_any)


LUCKY_SEEDS = {
    raise_no_guard: 12,
    promote_in_any_term: 119,
    take_one_version_for_all: 80,
    stop_within_an_upgrade: 190,
    trust_any_snapshot: 177,
    mark_by_urls_alone: 71,
    leave_passwords_behind: 146,
}
"""Tried first, to save time; after a change to the stories the others have to find the bug."""


@pytest.mark.long
@pytest.mark.parametrize(
    "plant",
    [
        let_deletions_pass,
        raise_no_guard,
        leave_the_alarm,
        trust_a_retired_primary,
        hide_a_stop_that_is_left,
        ignore_other_standbys,
        leave_leases_behind,
        trust_known_leases,
        promote_a_full_standby,
        ask_disks_once,
        overlook_rivals,
        promote_in_any_term,
        promote_in_doubt,
        compare_once,
        overlook_a_late_break,
        pytest.param(partial(trust_any_member, StandbyStatusResponse), id="trust_any_status"),
        pytest.param(partial(trust_any_member, m.LeaseLeasesResponse), id="trust_any_leases"),
        trust_any_snapshot,
        leave_passwords_behind,
        mark_by_urls_alone,
        trust_any_compaction,
        take_one_version_for_all,
        stop_within_an_upgrade,
        trust_as_many_keys,
        trust_a_retired_member_s_revision,
    ],
)
def test_planted_bugs_are_found(
    plant: Callable[[pytest.MonkeyPatch], None],
    monkeypatch: pytest.MonkeyPatch,
    clocks: Callable[[World], None],
) -> None:
    plant(monkeypatch)
    for seed in (LUCKY_SEEDS.get(plant, 0), *range(1, MUTANT_SEEDS)):
        try:
            run(seed, clocks)
        except AssertionError:
            return
    pytest.fail(f"{MUTANT_SEEDS} seeds did not find it")
