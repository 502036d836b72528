"""``raftkvd``."""

from __future__ import annotations

import gc
import os
import signal
import sys

from raftkv.installation import exit_if_incomplete


def main() -> None:
    """Run the daemon."""
    if os.getpid() == 1:  # a container's first process gets only the signals that it handles
        signal.signal(signal.SIGTERM, lambda number, _: os._exit(128 + number))
    exit_if_incomplete("raftkvd")
    hang_up = signal.signal(signal.SIGHUP, signal.SIG_IGN)  # it may be meant for an audit log
    gc.disable()  # it would look through all that is loaded again and again: a fifth of a start
    from raftkv.server.main import run  # noqa: PLC0415

    gc.freeze()
    gc.enable()
    sys.exit(run(sys.argv[1:], lambda: signal.signal(signal.SIGHUP, hang_up)))


if __name__ == "__main__":
    main()
