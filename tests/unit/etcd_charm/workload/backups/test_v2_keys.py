"""The writes that bring an exported tree of v2 back."""

import random
from typing import Any

import pytest

from etcd_charm.workload.backups.v2_keys import list_writes


def describe_end(ttl_s: int) -> dict[str, Any]:
    """As etcd does, which leaves out a TTL of 0."""
    return {"expiration": "2026-12-18T14:03:20Z"} | ({"ttl": ttl_s} if ttl_s else {})


@pytest.mark.parametrize(("left_s", "written"), [(30, "30"), (1, "1"), (0, "1"), (-5, "1")])
def test_a_key_that_was_to_end_gets_a_ttl(left_s, written):
    tree = {"nodes": [{"key": "/lock", "value": "mine", **describe_end(left_s)}]}
    assert list(list_writes(tree)) == [("/lock", {"value": "mine", "ttl": written})]


@pytest.mark.parametrize("seed", range(10))
def test_nothing_is_written_below_a_directory_that_may_have_ended(seed):
    rng = random.Random(seed)
    root: dict[str, Any] = {"key": "", "dir": True}
    nodes = [root]
    for number in range(30):
        parent = rng.choice([one for one in nodes if one["dir"]])
        end = rng.choice(({}, describe_end(rng.randrange(-1, 3))))
        nodes.append({"key": f"{parent['key']}/{number}", "dir": rng.random() < 0.5, **end})
        parent.setdefault("nodes", []).append(nodes[-1])
    written, ending = {""}, set()
    for key, form in list_writes(root):
        assert not any(key.startswith(f"{one}/") for one in ending)
        assert (key in written) == ("prevExist" in form)
        written.add(key)
        if "ttl" in form:
            ending.add(key)
    assert written == {one["key"] for one in nodes}
    assert ending == {one["key"] for one in nodes if "expiration" in one}
