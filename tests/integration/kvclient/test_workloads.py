"""The stories of both clients, while members are frozen and killed, and tokens end every second."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.integration.kvclient.stories import CLIENTS, LOGIN, STORIES, tell
from tests.kit.authority import Authority
from tests.kit.servers import ROOT, SOURCES, Cluster

FROZEN_S = 1.0
STORY_S = 240


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory, flags = tmp_path_factory.mktemp("stories"), ("--auth-token-ttl=1",)
    certificate = Authority(directory, "servers").issue("server")
    with Cluster("raftkv", directory, 3, flags, certificate=certificate) as made:
        with made.client() as client:
            client.user_add(LOGIN["username"], LOGIN["password"])
            client.role_add("root")
            client.user_grant_role(LOGIN["username"], "root")
            client.auth_enable()
        yield made


@pytest.fixture
def trouble(cluster: Cluster) -> Iterator[None]:
    """One member after the other is frozen for a while, then killed and started again."""
    is_over = threading.Event()

    def disturb() -> None:
        while True:
            for member in cluster.members:
                assert member.process is not None
                member.process.send_signal(signal.SIGSTOP)
                is_over.wait(FROZEN_S)
                member.process.send_signal(signal.SIGCONT)
                if is_over.wait(FROZEN_S):
                    return
                member.kill()
                member.start()
                cluster.wait_healthy()

    thread = threading.Thread(target=disturb)
    thread.start()
    yield
    is_over.set()
    thread.join()


@pytest.mark.parametrize("kind", CLIENTS)
@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.__name__)
@pytest.mark.long
def test_beside_failures(
    cluster: Cluster, trouble: None, story: Callable[[Any], Any], kind: str
) -> None:
    urls = [member.secure_url for member in cluster.members]
    asyncio.run(asyncio.wait_for(tell(story, kind, urls), STORY_S))


@pytest.mark.long
def test_python_has_nothing_to_complain_about(cluster: Cluster) -> None:
    command = [sys.executable, "-X", "dev", "-W", "error", "-m"]
    done = subprocess.run(
        [*command, "tests.integration.kvclient.stories", *cluster.endpoints],
        capture_output=True,
        text=True,
        timeout=STORY_S,
        cwd=ROOT,
        env={"PYTHONPATH": f"{SOURCES}:{ROOT}"},
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")
