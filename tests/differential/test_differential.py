"""Random sequences of v3 and v2 requests, to etcd and to raftkv: all answers are the same.

Etcd 3.4 is asked for both versions, the newest for version 3 and for what users may do.

Longer: ``PYTHONPATH=src:. .venv/bin/python -m tests.differential --seeds 1000``.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.conformance.api.test_api import NEWEST, skip_if_other
from tests.differential.candidates import compare_candidates, make_steps
from tests.differential.comparison import compare
from tests.differential.odd_values import compare_odd_values
from tests.differential.rights import ROOT, make_requests
from tests.differential.rights_comparison import FLAGS, compare_rights
from tests.differential.sequences import make_sequence
from tests.differential.surface_comparison import compare_surface
from tests.differential.watches import compare_watches
from tests.differential.watches import make_steps as make_watch_steps
from tests.kit.servers import Cluster
from tests.kit.sweeps import SWEEP

SEEDS = range(1, 3 * SWEEP + 1)
STEPS = 100


@pytest.fixture(scope="module")
def servers(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[str, str]]:
    skip_if_other(request.param)
    with (
        pytest.MonkeyPatch.context() as patch,
        Cluster(request.param, tmp_path_factory.mktemp("theirs"), flags=FLAGS) as theirs,
    ):
        patch.setenv("SHRUNKEN_LIMITS", "1")  # its fast paths, and what lies behind their borders
        with Cluster("raftkv", tmp_path_factory.mktemp("ours"), flags=FLAGS) as ours:
            yield theirs.endpoints[0], ours.endpoints[0]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("servers", ["etcd"], indirect=True, scope="module")
def test_same_answers(servers: tuple[str, str], seed: int) -> None:
    difference = compare(*servers, seed, STEPS)
    assert difference is None, str(difference)


def test_same_answers_over_restarts(tmp_path_factory: pytest.TempPathFactory) -> None:
    """What is accepted is there again, however odd it is."""
    skip_if_other("etcd")
    with (
        Cluster("etcd", tmp_path_factory.mktemp("theirs"), flags=FLAGS) as theirs,
        Cluster("raftkv", tmp_path_factory.mktemp("ours"), flags=FLAGS) as ours,
    ):
        (member,) = ours.members

        def interrupt() -> None:
            member.kill()
            member.start()
            ours.wait_healthy()

        for seed in range(200, 200 + len(SEEDS) // 4):
            ends = theirs.endpoints[0], ours.endpoints[0]
            difference = compare(*ends, seed, STEPS, interrupt=interrupt)
            assert difference is None, str(difference)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("servers", [NEWEST], indirect=True, scope="module")
def test_same_answers_of_version_3(servers: tuple[str, str], seed: int) -> None:
    difference = compare(*servers, seed, STEPS, has_v2=False)
    assert difference is None, str(difference)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("servers", ["etcd"], indirect=True, scope="module")
def test_same_surface_of_v2(servers: tuple[str, str], seed: int) -> None:
    difference = compare_surface(*servers, seed, STEPS // 2)
    assert difference is None, str(difference)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("servers", [NEWEST], indirect=True, scope="module")
def test_same_rights(servers: tuple[str, str], seed: int) -> None:
    difference = compare_rights(*servers, seed, STEPS)
    assert difference is None, str(difference)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("servers", [NEWEST], indirect=True, scope="module")
def test_same_refusals_of_odd_values(servers: tuple[str, str], seed: int) -> None:
    difference = compare_odd_values(*servers, seed, 2 * STEPS)
    assert difference is None, str(difference)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("servers", [NEWEST], indirect=True, scope="module")
def test_same_watches(servers: tuple[str, str], seed: int) -> None:
    difference = compare_watches(*servers, seed, STEPS // 2)
    assert difference is None, str(difference)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("servers", ["etcd"], indirect=True, scope="module")
def test_same_locks_and_elections(servers: tuple[str, str], seed: int) -> None:
    difference = compare_candidates(*servers, seed, STEPS // 3)
    assert difference is None, str(difference)


def test_candidates_do_everything() -> None:
    steps = [step for seed in range(5) for step in make_steps(seed, 50)]
    assert {"lock", "campaign", "observe", "give up"} <= {step.way for step in steps}


def test_watches_meet_everything() -> None:
    ways = {step.way for seed in range(5) for step in make_watch_steps(seed, 50)}
    assert {"create", "cancel", "progress", "compact", "delete range", "txn"} <= ways


def test_users_ask_for_everything_while_their_rights_change() -> None:
    assert make_requests(7, 50) == make_requests(7, 50)
    asked = {(r.user == ROOT, r.path) for seed in range(20) for r in make_requests(seed, 100)}
    assert {(True, "auth/role/grant"), (True, "auth/user/revoke"), (False, "kv/txn")} <= asked


@pytest.mark.long
def test_a_seed_always_gives_the_same_sequence() -> None:
    assert make_sequence(7, 50) == make_sequence(7, 50)
    kinds = {step.path for seed in range(20) for step in make_sequence(seed, 50)}
    assert {"kv/put", "kv/range", "kv/txn", "kv/deleterange", "lease/grant"} <= kinds
