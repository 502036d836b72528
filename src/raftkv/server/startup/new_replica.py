"""Builds the replica and the metrics of a starting member from its flags and files."""

from __future__ import annotations

import random
import time

from etcdwire.soundness import UNSOUND_S
from raftkv.api.measures.counters import Metrics
from raftkv.api.services import new_method_counters
from raftkv.raft.settings import RaftSettings
from raftkv.replica.step import Replica
from raftkv.server.disks.directory.data_dir import Opened
from raftkv.server.process.standard_error import DroppedLines
from raftkv.server.settings.config import Config


def make_replica(config: Config, opened: Opened) -> Replica:
    """A replica that goes on from what the disk has."""
    proposal_ticks = max(RaftSettings().proposal_ticks, 3 * config.election_ticks)
    settings = RaftSettings(
        election_ticks=config.election_ticks,
        unsound_ticks=max(UNSOUND_S * 1000 // config.heartbeat_ms, 1),
        proposal_ticks=proposal_ticks,
        resend_ms=proposal_ticks * config.heartbeat_ms,
        retain_entries=min(config.snapshot_count, 5000),
        newcomer_ticks=config.newcomer_timeout_s * 1000 // config.heartbeat_ms,
        guards_quorum=config.strict_reconfig,
    )
    seed = random.SystemRandom().getrandbits(64)
    return Replica(settings, opened.boot, opened.machine, seed, config.election_ms)


def make_metrics(config: Config, opened: Opened) -> Metrics:
    wal = opened.wal
    return Metrics(
        new_method_counters(are_timed=config.times_calls),
        count_log_bytes=lambda: wal.written_bytes,
        count_dropped_lines=lambda: DroppedLines.count,
        started_s=time.time(),
        slow_turn_s=config.slow_turn_s,
    )
