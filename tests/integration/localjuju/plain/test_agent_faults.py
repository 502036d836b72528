"""Faults of Juju itself, as `juju fault` imitates them."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.plain_model import Lab

BARGE = Path(__file__).parent / "charms/barge"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab() as lab:
        lab("deploy", lab.pack(BARGE))
        lab("deploy", lab.pack(BARGE), "tug")
        lab("integrate", "barge:pier", "tug:dock")
        lab.settle()
        yield lab


def run(lab: Lab, script: str) -> str:
    return lab("exec", "--unit", "barge/0", "--", f"{script} 2>&1 || :").strip()


def test_a_dropped_relation_is_listed_and_refuses_its_databags(lab: Lab) -> None:
    relation = run(lab, "relation-ids pier")
    assert "relation 99 not found" in lab.refused("fault", "drop-relation", "barge/0", "--id=99")
    lab("fault", "drop-relation", "barge/0", f"--id={relation.partition(':')[2]}")
    assert run(lab, "relation-ids pier") == relation
    assert run(lab, f"relation-list -r {relation}") == "tug/0"
    for script in (f"relation-get -r {relation} - tug/0", f"relation-set -r {relation} a=b"):
        assert run(lab, script) == "ERROR permission denied"


def test_goal_state_fails_on_one_unit(lab: Lab) -> None:
    lab("fault", "break-goal-state", "barge/0")
    assert run(lab, "goal-state").startswith('ERROR saas application "remote-')
    assert "tug/0" in lab("exec", "--unit", "tug/0", "--", "goal-state")
