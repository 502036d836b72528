"""``inspect``: by its answer the survivor with the most writes is chosen."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from raftkv.backend import schema
from raftkv.backend.environment import Environment
from raftkv.log.wal import Wal
from raftkv.replica.effects import Persist
from raftkv.server.disks.directory.data_dir import found_cluster, next_incarnation, open_files
from raftkv.server.process.notify import StartProgress
from raftkv.server.settings import flags
from raftkv.server.settings.config import check
from raftkv.values import Entry, EntryKind, Index, Term
from raftkvctl.offline.member_directory import inspect
from raftkvctl.options import UsageError


@pytest.mark.parametrize(
    ("applied", "end"), [((2, 5), (2, 9)), ((3, 5), (3, 5)), ((3, 12), (3, 12))]
)
def test_entries_that_the_store_contradicts_do_not_count(
    tmp_path: Path, applied: tuple[int, int], end: tuple[int, int]
) -> None:
    """A store runs ahead of a log that has no space, or that a snapshot has not emptied yet."""
    config = check(flags.read(["--data-dir", str(tmp_path)], {}))
    found_cluster(config)
    entries = [Entry(Term(2), Index(index), EntryKind.COMMANDS, b"") for index in range(2, 10)]
    with closing(Wal.open(config.wal_dir)[0]) as wal:
        wal.write([Persist(1, None, entries, None, must_sync=True)])
    names = schema.META_APPLIED_TERM, schema.META_APPLIED_INDEX
    with closing(Environment(tmp_path / "member" / "store")) as environment:
        for name, number in zip(names, applied, strict=True):
            environment.write_rows([(schema.Table.META, name, schema.encode_number(number))])
        environment.commit()
    facts = inspect(tmp_path, None)
    assert (facts.last_term, facts.last_index) == end


def test_an_older_store_beside_a_trimmed_log_is_refused_with_a_remedy(tmp_path: Path) -> None:
    """One of two disks was put back from a copy: neither has the entries between them."""
    data_dir, wal_dir = tmp_path / "data", tmp_path / "wal"
    config = check(flags.read([f"--data-dir={data_dir}", f"--wal-dir={wal_dir}"], {}))
    found_cluster(config)
    next_incarnation(data_dir / "member")
    with closing(Wal.open(wal_dir)[0]) as wal:
        wal.write([Persist(1, None, (), None, must_sync=True, reset_to=(Index(9), Term(2)))])
    said = r"^[^\n]*ends at index 0.*begins after 9.*older copy.*member remove[^\n]*$"
    with pytest.raises(flags.ConfigError, match=said):
        open_files(config, StartProgress())
    with pytest.raises(UsageError, match=said):
        inspect(data_dir, wal_dir)
