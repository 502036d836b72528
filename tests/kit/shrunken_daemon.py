"""``raftkvd`` with other limits than usual: ``python -m tests.kit.shrunken_daemon FLAG...``.

SHRUNKEN_LIMITS is a seed from which all are drawn; ROWS_IN_MEMORY, BACKLOG_BYTES, RECENT_MS and CHANGES_MAX
(of a revision that a watch brings) are those limits alone.
"""

from __future__ import annotations

import os
import random
import sys
from functools import partial
from importlib import import_module
from importlib.util import find_spec

from raftkv.server.main import run

if __name__ == "__main__":
    if "SHRUNKEN_LIMITS" in os.environ and find_spec("etcdwire.limits"):
        from tests.kit.shrunken_limits import choose_limits

        kept = ["CHANGES_PER_REVISION"]  # etcd counts on, and is compared with
        if "ETCD_WORKERS" in os.environ or "--workers" in sys.argv:
            # Workers have the usual limits: of less than REPORTED_BYTES nobody hears that it was taken.
            kept += ["PENDING_BYTES", "WATCH_PENDING_BYTES"]
        chance = random.Random(int(os.environ["SHRUNKEN_LIMITS"]))
        choose_limits(chance, kept)
        held = chance.choice((5, 200, 500_000))  # in memory; what follows is in files
        making = import_module("raftkv.server.startup.new_replica")
        making.RaftSettings = partial(making.RaftSettings, hold_entries=held)
    if "ROWS_IN_MEMORY" in os.environ and find_spec("raftkv.backend.limits"):  # not in a release
        limits = import_module("raftkv.backend.limits")
        limits.ROWS_IN_MEMORY = int(os.environ["ROWS_IN_MEMORY"])
    if "BACKLOG_BYTES" in os.environ:
        threads = import_module("raftkv.server.disks.writing.threads")
        threads.BACKLOG_BYTES = int(os.environ["BACKLOG_BYTES"])
    if "RECENT_MS" in os.environ:
        early = import_module("raftkv.store.upkeep.early_compaction")
        early.RECENT_MS = int(os.environ["RECENT_MS"])
    if "CHANGES_MAX" in os.environ:
        for name in ("rows", "events"):
            import_module(f"etcdwire.changes.{name}").CHANGES_MAX = int(os.environ["CHANGES_MAX"])
    sys.exit(run(sys.argv[1:]))
