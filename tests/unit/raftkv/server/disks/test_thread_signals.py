"""The kernel may deliver a signal, such as logrotate's SIGHUP, to any thread."""

import os
import signal
from collections import deque
from pathlib import Path

from raftkv.server.disks.writing.threads import LogThread
from tests.kit.waiting import wait_for


def test_signal_to_a_waiting_thread_is_no_disk_failure():
    notify_fd, received = os.eventfd(0), []
    thread = LogThread(None, notify_fd, None, deque())
    previous = signal.signal(signal.SIGHUP, lambda *_: received.append(True))
    thread.start()
    try:
        status = Path(f"/proc/self/task/{thread.native_id}/status")
        for _ in range(5):
            wait_for(lambda: "sleeping" in status.read_text(), 5, "the thread waits")
            signal.pthread_kill(thread.ident, signal.SIGHUP)
            wait_for(lambda: received and received.pop(), 5, "the handler has run")
    finally:
        thread.stop()
        signal.signal(signal.SIGHUP, previous)
        os.close(notify_fd)
    assert thread.failure is None
