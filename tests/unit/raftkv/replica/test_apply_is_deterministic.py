"""What an entry does depends on the entry and the replicated state, on nothing else.

Random entries of every kind are applied by members that differ in all that must not matter: one
just goes on; one has watchers and clients, forgets at once what a compaction allows, and looks at
its rows in between; one is thrown away in the middle of applying, again and again, and starts from
what its backend held. After each entry their states are compared.
"""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from raftkv.auth.tokens import SimpleTokens
from raftkv.backend.environment import Environment
from raftkv.backend.schema import Table
from raftkv.server.disks.directory.data_dir import StoreView, load_machine
from raftkv.server.disks.writing.threads import meta_rows
from raftkv.values import Index, Term
from raftkv.watch.hub import Watcher
from tests.kit.entries import Entries, state_of

ENTRIES = 800


class Applier:
    """A member's state and its backend."""

    def __init__(self, directory: Path) -> None:
        self.environment = Environment(directory)
        self.view = StoreView(self.environment.view())
        self.machine, self.flushed, self.term, _ = load_machine(self.view)
        self.machine.level = 2

    def flush(self, index: int, term: int) -> None:
        taken = self.machine.unflushed.take()
        rows = [(change.row_id.to_bytes(8, "big"), change.row) for change in taken.rows]
        if taken.is_anew:
            self.environment.clear(Table.ROWS)
            self.machine.state.kv.rows.view = self.view
        self.environment.append_rows(Table.ROWS, rows)
        others = [(Table.V2, n.to_bytes(8, "big"), row) for n, row in taken.v2.items()]
        meta = meta_rows(index, term, b"", self.machine)
        self.environment.write_rows([*others, *taken.others, *meta])
        self.environment.commit()
        self.view.view.renew()
        self.machine.state.kv.mark_flushed([change.row_id for change in taken.rows])
        self.flushed, self.term = Index(index), Term(term)

    def crash(self) -> None:
        """Begin again from the backend."""
        self.view.view.renew()
        self.machine, self.flushed, self.term, _ = load_machine(self.view)
        self.machine.level = 2


@pytest.mark.parametrize(("seed", "is_standby"), [*((i, i > 2) for i in range(6))])
def test_members_that_differ_in_all_else_apply_alike(
    tmp_path: Path, seed: int, *, is_standby: bool
) -> None:
    chance = random.Random(seed)
    entries = Entries(chance, is_standby=is_standby)
    plain, busy, crashing = (Applier(tmp_path / name) for name in ("plain", "busy", "crashing"))
    log: list[tuple[Index, Term, list[bytes]]] = []
    term, highest = Term(1), 0
    for number in range(1, ENTRIES + 1):
        term = Term(term + (chance.random() < 0.02))
        entry = (Index(number), term, entries.next(plain.machine, term))
        log.append(entry)
        plain.machine.apply(*entry, False)
        highest = max(
            highest, plain.machine.state.kv.revision
        )  # a standby may begin anew at the end
        prepare_busy(busy, chance, number)
        busy.machine.apply(*entry, True)
        busy.machine.state.kv.compactor.prune(100)
        apply_and_crash(crashing, log, chance)
        if number % 20 == 0 or number == ENTRIES:
            expected = state_of(plain.machine)
            assert state_of(busy.machine) == expected, f"after entry {number}"
            assert state_of(crashing.machine) == expected, f"after entry {number}"
        assert busy.machine.chain == crashing.machine.chain == plain.machine.chain, entry
    assert highest > (10 if is_standby else 50)


def prepare_busy(busy: Applier, chance: random.Random, number: int) -> None:
    machine = busy.machine
    machine.local.tokens = SimpleTokens(chance.randrange(1, 1000))
    if number % 50 == 1:
        machine.local.hub.add(Watcher(object(), number, b"a", b"z", machine.state.kv.revision + 1))
    machine.local.hub.take_deliveries()
    if number % 7 == 0:
        busy.flush(number - 1, 1)


def apply_and_crash(
    crashing: Applier, log: list[tuple[Index, Term, list[bytes]]], chance: random.Random
) -> None:
    """Apply the newest entry; sometimes only a part of it, and then again from the backend."""
    index, term, commands = log[-1]
    if chance.random() < 0.1:
        crashing.machine.apply(index, term, commands[: len(commands) // 2], False)
        crashing.crash()
        for entry in log[crashing.flushed : -1]:
            crashing.machine.apply(*entry, False)
    crashing.machine.apply(index, term, commands, False)
    if chance.random() < 0.05:
        crashing.flush(index, term)
