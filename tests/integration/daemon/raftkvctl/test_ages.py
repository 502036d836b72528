"""Reads that may be a stated time old, with members in two regions."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvclient import Client, RequestError, Unavailable
from tests.kit.relayed_cluster import RelayedCluster

pytestmark = pytest.mark.long

DISTANCE_S = 0.2


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[RelayedCluster]:
    """The third member is far away from the two others."""
    with RelayedCluster("raftkv", tmp_path) as made:
        made.lead(made.members[0])
        for near in ("m0", "m1"):
            for way in ((near, "m2"), ("m2", near)):
                made.relays.conditions.distances_s[way] = DISTANCE_S
        yield made


def test_a_member_answers_by_itself_within_the_age(cluster: RelayedCluster) -> None:
    with cluster.client() as writer, Client(cluster.endpoints[2:]) as far:
        writer.put("k", "1")
        assert far.get("k", max_age_s=60) == b"1", "the first one asks the leader"
        began_s = time.monotonic()
        for _ in range(20):
            assert far.get("k", max_age_s=60) == b"1"
        assert time.monotonic() - began_s < 20 * DISTANCE_S, "less than a way each"
        writer.put("k", "2")
        assert far.get("k", max_age_s=0) == b"2"
        assert far.get("k") == b"2"


def test_whoever_is_cut_off_answers_no_longer_than_that(cluster: RelayedCluster) -> None:
    with cluster.client() as writer, Client(cluster.endpoints[2:]) as far:
        writer.put("k", "1")
        assert far.get("k", max_age_s=60) == b"1"
        began_s = time.monotonic()
        cluster.cut_off(cluster.members[2])
        with Client(cluster.endpoints[:2]) as near:
            near.put("k", "2")
        assert far.get("k", max_age_s=60) == b"1", "it may be so old"
        with pytest.raises((Unavailable, RequestError)):
            while True:
                asked_s = time.monotonic()
                far.get("k", max_age_s=2)
                assert asked_s - began_s < 5, "the first read was longer ago"


def test_an_age_has_to_be_one(cluster: RelayedCluster) -> None:
    with cluster.client() as client, pytest.raises(ValueError, match="max_age_s is a number"):
        client.get("k", max_age_s=-1)
