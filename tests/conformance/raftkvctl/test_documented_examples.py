"""etcdctl's documented examples give the same output and exit codes with raftkvctl.

``examples.txt`` has what the newest etcdctl printed. Record it again, where Go built one, with
``RECORD=1``, and read the difference.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from difflib import unified_diff
from itertools import permutations
from pathlib import Path

import pytest

from tests.conformance.raftkvctl.normal_output import Normal
from tests.kit.servers import NEWEST, SOURCES, Cluster

HERE = Path(__file__).parent
RECORDED = HERE / "examples.txt"


def run_examples(program: str, directory: Path) -> str:
    """What the script prints with one program, with a member of its own."""
    directory.mkdir()
    with Cluster("raftkv", directory) as cluster:
        environment = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
        environment |= {
            "CTL": program,
            "ETCDCTL_ENDPOINTS": cluster.endpoints[0].removeprefix("http://"),
            "PYTHONPATH": SOURCES,
        }
        done = subprocess.run(
            ["sh", HERE / "examples.sh"],
            env=environment, cwd=directory, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
            timeout=300, check=True,
        )  # fmt: skip
        member = cluster.members[0]
        addresses = [re.escape(url.split("//")[1]) for url in (member.client_url, member.peer_url)]
    text = Normal().text(done.stdout)
    for pattern, word in (
        ("|".join(addresses), "ADDRESS"),
        (r"(?<![\d.])\d+\.\d+\.\d+(?![\d.])", "VERSION"),
        (r'"hash":\d+', '"hash":N'),  # of lease IDs, too
        (r"\b2(, | │ )\d+\1\d+\b", r"2\1INDEX\1INDEX"),  # behind the term
    ):
        text = re.sub(pattern, word, text)
    # In the order of the IDs, which are random.
    return re.sub(
        r'(?<=INITIAL_CLUSTER=").*(?=")', lambda m: ",".join(sorted(m[0].split(","))), text
    )


def differences(found: str) -> str:
    """From the record, as lines that a person can read."""
    lines = unified_diff(RECORDED.read_text().splitlines(), found.splitlines(), "recorded", "now")
    return "\n".join(lines)


@pytest.mark.parametrize("number", [2**44, 10**16 - 1, 10**16, 0x1234567812345678, 2**64 - 2])
def test_an_id_is_recognised_in_every_notation(number: int) -> None:
    for words in permutations((f"{number}", f"{number:x}", f"{number:016x}")):
        assert Normal().text(f"{' '.join(words)} {number + 1}".encode()) == "ID0 ID0 ID0 ID1"


@pytest.mark.long
def test_raftkvctl_prints_what_was_recorded(tmp_path: Path) -> None:
    found = run_examples(f"{sys.executable} -m raftkvctl", tmp_path / "ours")
    assert not differences(found)


@pytest.mark.skipif(
    not (NEWEST / "etcdctl").exists(),
    reason="the newest etcd is not built: ./run test-long builds it with Go",
)
def test_the_newest_etcdctl_prints_what_was_recorded(tmp_path: Path) -> None:
    found = run_examples(str(NEWEST / "etcdctl"), tmp_path / "theirs")
    if os.environ.get("RECORD"):
        RECORDED.write_text(found)
    assert not differences(found)
