"""Leaders are killed, go silent and hand over, and the clients of the other members get no error."""

import pytest

from raftkv.replica import forwarding
from raftkv.replica.codecs.batch import decode_header, encode_batch
from raftkv.replica.forwarding import Forwarding
from raftkv.replica.proposals import Proposals
from tests.kit.sweeps import FIRST_SEED, SWEEP
from tests.simulation.clusters.failover import Failovers
from tests.simulation.clusters.world import Violation, World

_send = Forwarding._send
_list_from = Proposals.list_from


def _send_under_a_new_number(self, sequence, batch):
    if batch.copies_count:
        self._proposals.remove(sequence)
        sequence = self._proposals.begin()
        batch.data = encode_batch(*decode_header(batch.data)[:2], sequence, batch.commands)
        self._proposals.add(sequence, batch)
    _send(self, sequence, batch)


def _expire_and_keep(self, oldest_tick):
    for batch in self._pending.values():
        if batch.tick < oldest_tick and batch.waiters:
            self._on_lost(batch)
            batch.waiters = [None] * len(batch.commands)


PLANTED = {
    "nothing-sent-again": (
        Forwarding,
        "may_repeat",
        lambda _, batch: not batch.copies_count,
        "failover",
    ),
    "newest-sent-first": (
        Proposals,
        "list_from",
        lambda *given: _list_from(*given)[::-1],
        "failover",
    ),
    "refused-batches-forgotten": (Forwarding, "tick", lambda _: None, "failover"),
    "sent-again-under-a-new-number": (
        Forwarding,
        "_send",
        _send_under_a_new_number,
        "exactly once",
    ),
    "refusal-of-a-copy-is-certain": (
        forwarding,
        "explain_refusal",
        lambda _, reason: reason,
        "denied",
    ),
    "failed-batch-sent-again": (Proposals, "expire", _expire_and_keep, "denied"),
}


@pytest.mark.parametrize("is_strained", [False, True], ids=["no errors", "true errors"])
@pytest.mark.parametrize("seed", range(FIRST_SEED + 1, FIRST_SEED + SWEEP + 1))
def test_failovers(seed, is_strained):
    assert Failovers(World(seed), is_strained=is_strained).run_failovers() > 1000


@pytest.mark.long
@pytest.mark.parametrize("name", PLANTED)
def test_planted_bug_is_found(name, monkeypatch):
    *replacement, finding = PLANTED[name]
    monkeypatch.setattr(*replacement)

    def search():
        for seed in range(1, 30):
            Failovers(World(seed), is_strained=finding != "failover").run_failovers()

    with pytest.raises(Violation, match=finding):
        search()
