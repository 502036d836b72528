"""Running the charm's own events, which timers dispatch through `juju-exec`.

Unlike a hook, such a command has its writes to databags committed whatever its exit status. Juju drops
them only if a signal ends the command's shell. So the charm takes that shell's place with `exec`, and
kills itself when it fails. Nor does the command end with the `juju-exec` that asked for it, so it has to
keep its own time limit.
"""

import os
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from etcd_charm.cluster.ages import format_age
from etcd_charm.cluster.backups.jobs import Job
from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.workload.engines.service import WAKE_EVENT

EVENTS: Final = (WAKE_EVENT, *(job.value for job in Job))
GRACE_S: Final = 300
"""For a job that is out of time to stop its temporary member and delete its files."""


def _kill_self() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


@contextmanager
def discarding_writes_on_error() -> Iterator[None]:
    """Make a failure of one of these events discard its writes, as that of a hook does."""
    try:
        yield
    except Exception as error:
        if os.environ.get("JUJU_DISPATCH_PATH", "").removeprefix("hooks/") in EVENTS:
            try:
                sys.excepthook(type(error), error, error.__traceback__)
            finally:
                _kill_self()
        raise


@contextmanager
def limiting_time(limit_s: int) -> Iterator[None]:
    """End a backup job that takes too long: no other hook on its machine runs meanwhile.

    Raises:
        NeedsOperator: the time is up. If the block does not end even then, the process is killed.
    """

    def interrupt(*_: object) -> None:
        raise NeedsOperator(
            Code.BACKUP_FAILING,
            f"it did not finish within {format_age(limit_s)}: check the disk and the bucket",
        )

    last_resort = threading.Timer(limit_s + GRACE_S, _kill_self)
    last_resort.start()
    former = signal.signal(signal.SIGALRM, interrupt)
    signal.alarm(limit_s)
    try:
        yield
    finally:
        signal.alarm(0)
        signal.signal(signal.SIGALRM, former)
        last_resort.cancel()
