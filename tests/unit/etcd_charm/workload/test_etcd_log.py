"""The log of a stopped etcd: where it ends, and what a forced start keeps of it."""

import dataclasses

import pytest
from crc32c import crc32c

from etcd_charm.cluster.operations.rebuild.decisions import decide_outcome
from etcd_charm.cluster.operations.rebuild.state import LogPosition, Phase, Rebuild
from etcd_charm.cluster.settings import Settings
from etcd_charm.cluster.steps import ForceAlone
from etcd_charm.reconcile.relations.operations import decode_rebuild_step
from etcd_charm.workload.engines.etcd import EtcdEngine
from etcd_charm.workload.engines.etcd_log import TERM_LEAP
from etcd_charm.workload.engines.raftkv import RaftkvEngine
from etcd_charm.workload.machine import host
from etcdwire.protobuf import encode_varint
from tests.kit.charm_facts import make_engine
from tests.unit.etcd_charm.cluster.test_decisions import facts
from tests.unit.etcd_charm.workload.test_machine_steps import machine
from tests.unit.etcd_charm.workload.test_workload_files import authorities, paths

__all__ = ["authorities", "machine", "paths"]

OWN = 77


def pack(*values: int | bytes) -> bytes:
    """Return a message whose fields have the numbers 1, 2, and so on."""
    return b"".join(
        bytes([number << 3]) + encode_varint(value)
        if isinstance(value, int)
        else bytes([number << 3 | 2]) + encode_varint(len(value)) + value
        for number, value in enumerate(values, 1)
    )


def entry(term, index, data=b"put"):
    return 2, pack(0, term, index, data)


def removal(term, index, member):
    return 2, pack(1, term, index, pack(5, 1, member))


def state(term, commit):
    return 3, pack(term, OWN, commit)


def forced(term, commit):
    """Return what follows the entries that are kept: the member's promotion, committed."""
    term, context = term + TERM_LEAP, b'{"id": %d, "isPromote": true}' % OWN
    change = b"\x18" + encode_varint(OWN) + b"\x22" + encode_varint(len(context)) + context
    return (2, pack(1, term, commit + 1, change)), state(term, commit + 1)


def snapshot(term, index):
    return 5, pack(index, term)


def frames(*records) -> bytes:
    """Return a segment as etcd writes it."""
    segment, crc = b"", 0
    for kind, data in ((1, pack(OWN, 1)), *records):
        crc = crc32c(data, crc)
        record = pack(kind, crc, data)
        padding = -len(record) % 8
        head = len(record).to_bytes(7, "little") + bytes([0x80 | padding if padding else 0])
        segment += head + record + bytes(padding)
    return segment


def store(data, *segments):
    (data / "member/wal").mkdir(parents=True)
    for number, segment in enumerate(segments):
        (last := data / f"member/wal/{number}-0.wal").write_bytes(segment)
    return last


BEGINNING = (entry(2, 7), state(2, 7), entry(2, 8, bytes(2000)), entry(2, 9))
WHOLE = len(frames(*BEGINNING))
LONGER = frames(*BEGINNING, entry(2, 10, b"x" * 2000))


def test_a_directory_without_a_log_has_no_position(paths, tmp_path):
    with pytest.raises(host.ProgramFailed, match="there is no log"):
        EtcdEngine(paths).read_position(tmp_path)
    EtcdEngine(paths).keep_whole_log(tmp_path)


@pytest.mark.parametrize(
    "segment",
    [
        LONGER[:WHOLE],
        LONGER[:WHOLE] + bytes(4096),
        LONGER[: WHOLE + 3],
        LONGER[: WHOLE + 100],
        LONGER[: WHOLE + 8] + bytes(4096),
        LONGER[:2560] + bytes(512) + LONGER[3072:],
    ],
    ids=["end", "zeros", "half a head", "half a record", "only a head", "a lost sector"],
)
def test_the_log_is_committed_up_to_what_is_torn(paths, tmp_path, segment):
    engine, file = EtcdEngine(paths), store(tmp_path, segment)
    assert engine.read_position(tmp_path) == LogPosition(2, 9)
    engine.keep_whole_log(tmp_path)
    assert file.read_bytes() == frames(*BEGINNING, *forced(2, 9))
    kept = b"".join(torn.read_bytes() for torn in file.parent.glob("*.torn"))
    assert kept == segment[WHOLE:].rstrip(b"\0")
    assert engine.read_position(tmp_path) == LogPosition(2 + TERM_LEAP, 10)


@pytest.mark.parametrize(
    ("records", "end", "commit"),
    [
        ([state(2, 9)], (2, 9), 9),
        ([entry(3, 8)], (3, 8), 8),
        ([snapshot(2, 7)], (2, 9), 9),
        ([snapshot(3, 8), state(3, 8)], (3, 8), 8),
        ([snapshot(3, 50)], (2, 9), 9),
        ([removal(2, 10, OWN + 1)], (2, 10), 10),
        ([removal(2, 10, OWN), entry(2, 11)], (2, 11), 9),
        ([removal(2, 10, OWN), entry(3, 10)], (3, 10), 10),
    ],
)
def test_only_what_the_member_can_go_on_with_is_committed(paths, tmp_path, records, end, commit):
    engine, file = EtcdEngine(paths), store(tmp_path, frames(*BEGINNING, *records))
    assert engine.read_position(tmp_path) == LogPosition(*end)
    engine.keep_whole_log(tmp_path)
    assert file.read_bytes() == frames(*BEGINNING, *records, *forced(end[0], commit))


def test_the_last_entry_may_be_in_the_segment_before(paths, tmp_path):
    file = store(tmp_path, frames(entry(1, 1)), frames(*BEGINNING), frames(state(2, 7)))
    EtcdEngine(paths).keep_whole_log(tmp_path)
    assert file.read_bytes() == frames(state(2, 7), *forced(2, 9))


@pytest.mark.parametrize("at", [WHOLE, WHOLE + 8])
def test_a_damaged_log_is_not_shortened(paths, tmp_path, at):
    damaged = LONGER[:at] + b"\xff" * 16 + LONGER[at + 16 :]
    file = store(tmp_path, damaged)
    EtcdEngine(paths).keep_whole_log(tmp_path)
    assert file.read_bytes() == damaged


def test_the_log_is_seen_to_before_a_forced_start_and_never_beside_the_engine(
    machine, monkeypatch
):
    monkeypatch.setattr(RaftkvEngine, "keep_whole_log", lambda *_: machine.told.append("log"))
    machine.workload.execute(ForceAlone("r1"), None)
    assert machine.told == ["start"], "it runs already"
    machine.starts = False
    machine.workload.execute(ForceAlone("r1"), None)
    assert machine.told[1:3] == ["log", "start"]


@pytest.mark.parametrize(("other", "survivor"), [("1 90", 1), ("1 70", 0), ("3 90", 0)])
def test_a_position_that_an_earlier_charm_shows_counts_by_its_index(other, survivor):
    engine = make_engine(
        rebuild_id="r1",
        rebuild_state=Phase.STOPPED,
        position=LogPosition(4, 80),
        data=facts().engine.data,
    )
    known = facts(
        1, is_leader=True, rebuild=Rebuild("r1"), engine=engine, settings=Settings(engine="etcd")
    )
    peers = (
        dataclasses.replace(
            known.peers[0],
            rebuild_step=decode_rebuild_step({"rebuild-step": f"r1 stopped {other}"}),
        ),
    )
    assert (
        decide_outcome(dataclasses.replace(known, peers=peers), Rebuild("r1")).rebuild.unit
        == f"etcd/{survivor}"
    )
