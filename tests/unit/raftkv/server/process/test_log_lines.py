"""The form of the daemon's log lines."""

import subprocess
import sys

from tests.kit.servers import SOURCES

PROGRAM = """
import logging
from raftkv.server.process.notify import start_logging

start_logging("info")
fields = {"name": "raftkv", "levelname": "INFO", "levelno": 20, "msg": "ready"}
logging.root.handle(logging.makeLogRecord({**fields, "created": 1_800_000_000.25, "msecs": 250}))
"""


def test_times_are_utc_whatever_the_zone_of_the_machine():
    environment = {"PYTHONPATH": SOURCES, "TZ": "IST-5:30"}
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM], env=environment, capture_output=True, check=True
    )
    assert done.stderr == b"2027-01-15 08:00:00.250Z INFO raftkv: ready\n"
