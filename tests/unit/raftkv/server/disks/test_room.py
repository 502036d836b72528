"""Room comes back: in the quota when all is deleted, in the file when a reader is killed."""

from __future__ import annotations

import random
import subprocess
import sys
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import encode
from raftkv.replica.codecs.commands import (
    CommandKind,
    CommandV2,
    MethodV2,
    encode_compact,
    encode_grant,
    encode_revoke,
    encode_v2,
)
from raftkv.values import Index, Term
from tests.kit.servers import SOURCES
from tests.kit.stored_member import StoredMember

_KILLED_READER = """
import os, pathlib, sys
from raftkv.backend.environment import Environment
view = Environment(pathlib.Path(sys.argv[1]), readonly=True).view()
os._exit(0)
"""


def apply(member: StoredMember, *commands: bytes) -> None:
    member.apply((Index(member.applied + 1), Term(1), list(commands)))


def put(key: bytes, value: bytes, lease: int = 0) -> bytes:
    return bytes((CommandKind.PUT,)) + encode(m.PutRequest(key, value, lease))


def compact(member: StoredMember) -> None:
    apply(member, encode_compact(member.machine.state.kv.revision))
    for _ in range(3):
        member.run(1)


@pytest.mark.parametrize("seed", range(5))
def test_nothing_counts_for_the_quota_that_no_client_can_delete(tmp_path: Path, seed: int) -> None:
    """Or a cluster without any key could refuse all writes for good."""
    chance, member = random.Random(seed), StoredMember(tmp_path)
    apply(member, encode_grant(1, 60))
    for _ in range(200):
        name, value = str(chance.randrange(5)), "v" * chance.choice((0, 500, 30_000))
        commands = (
            put(name.encode(), value.encode(), chance.choice((0, 1))),
            encode_v2(CommandV2(MethodV2.SET, f"/d/{name}", value)),
            encode_v2(CommandV2(MethodV2.CREATE_UNIQUE, "/d/queue", value)),
        )
        apply(member, chance.choice(commands))
        member.run(chance.choice((0, 0, 0, 0.5)))
    apply(
        member,
        encode_revoke(1),
        bytes((CommandKind.DELETE_RANGE,)) + encode(m.DeleteRangeRequest(b"\0", b"\0")),
        encode_v2(CommandV2(MethodV2.DELETE, "/d", recursive=True)),
    )
    compact(member)
    used_bytes = member.files.used_bytes
    member.close()
    assert 0 < used_bytes < 200_000


def test_a_reader_that_was_killed_does_not_let_the_file_grow(tmp_path: Path) -> None:
    """Such as ``raftkvctl backup``, or the member's former process."""
    member = StoredMember(tmp_path)
    reader = [sys.executable, "-c", _KILLED_READER, str(member.files.directory)]
    subprocess.run(reader, env={"PYTHONPATH": SOURCES}, check=True)
    sizes = []
    for _ in range(30):
        apply(member, put(b"k", bytes(100_000)))
        member.run(1)
        compact(member)
        sizes.append(member.files.size_bytes())
    member.close()
    assert sizes[-1] < sizes[9] + 500_000
