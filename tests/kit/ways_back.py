"""The ways by which a member's state comes back: each must give the state that was."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from raftkv.backend.environment import Environment
from raftkv.backend.schema import Table
from raftkv.replica.state.machine import Machine
from raftkv.server.disks.directory.data_dir import StoreView, load_machine
from raftkv.snapshot.between_members import spool_file, spool_pages, unpack_file
from raftkv.snapshot.export import export_file
from raftkv.snapshot.restore import import_file
from tests.kit.entries import hash_of
from tests.kit.stored_member import StoredMember

SPOOLS = (spool_file, spool_pages)
"""Both ways by which a state goes to another member."""


def shown_of(machine: Machine) -> dict[str, object]:
    """All that clients can ask for, whichever way it came."""
    auth = machine.state.auth
    return {
        "keys": hash_of(machine.state.kv),
        "revision": machine.state.kv.revision,
        "v2": repr(machine.state.tree.get("/", recursive=True, is_sorted=True, now_ms=0)),
        "users": {n: (u.password, u.roles, u.options) for n, u in auth.users.items()},
        "roles": auth.roles,
        "auth": (auth.enabled, auth.revision),
        "v2 users": (
            machine.state.v2_auth.enabled,
            machine.state.v2_auth.users,
            machine.state.v2_auth.roles,
        ),
        "leases": {
            one.lease_id: (one.granted_s, one.remaining_s, sorted(one.keys))
            for one in machine.state.lessor.leases.values()
        },
    }


class WaysBack:
    """A member with files, and those who begin with a copy of them."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._member = StoredMember(directory / "member")
        self._count = 0

    @property
    def machine(self) -> Machine:
        """Its state, to be changed by whoever asks."""
        return self._member.machine

    def flush(self) -> None:
        """Write all of it."""
        self._member.copy_files(self._directory / "copy")

    def find_largest(self, table: Table) -> int:
        """Bytes of the largest row in a table, as flushed last."""
        with (
            closing(Environment(self._directory / "copy")) as environment,
            closing(environment.view()) as view,
        ):
            return max(len(row) for _, row in view.scan(table))

    def go(self) -> Iterator[tuple[str, Machine]]:
        """What a restart, a new member and a restored snapshot begin with."""
        self.flush()
        self._count += 1
        copy, place = self._directory / "copy", self._directory / f"{self._count}"
        place.mkdir()
        with _loaded(copy) as machine:
            yield "restart", machine
        SPOOLS[self._count % 2](copy, place / "spooled")
        unpack_file(place / "spooled", place / "joined")
        with _loaded(place / "joined") as machine:
            yield "new member", machine
        export_file(copy, place / "snapshot")
        with closing(Environment(place / "restored")) as environment:
            import_file(place / "snapshot", environment)
            environment.commit()
        with _loaded(place / "restored") as machine:
            yield "snapshot", machine

    def check(self) -> None:
        """Go all ways."""
        expected = shown_of(self.machine)
        for way, machine in self.go():
            found = shown_of(machine)
            different = {
                name: (found[name], was) for name, was in expected.items() if found[name] != was
            }
            assert not different, f"{way}: {different}"

    def close(self) -> None:
        self._member.close()


@contextmanager
def _loaded(store: Path) -> Iterator[Machine]:
    with closing(Environment(store)) as environment, closing(environment.view()) as view:
        yield load_machine(StoreView(view))[0]
