"""The form of the daemon's log lines."""

import re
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


FLOOD = """
import logging
from raftkv.server.process import notify, standard_error

standard_error.FLUSH_S = 60
notify.start_logging("info")
for _ in range(300):
    logging.info("x" * 10_000)
print(standard_error.DroppedLines.count, flush=True)
raise ValueError("the end")
"""


def test_every_line_is_written_or_counted():
    with subprocess.Popen(
        [sys.executable, "-c", FLOOD], env={"PYTHONPATH": SOURCES},
        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
    ) as process:  # fmt: skip
        dropped = int(process.stdout.readline())
        log = process.stderr.read()
    assert log.count("x\n") == 300 - dropped
    assert re.findall(r"dropped (\d+) log lines", log) == [str(dropped)]
    assert "ValueError: the end" in log
