"""Samples of version 1, as members of the release 47ef7f0 keep and send them."""

from dataclasses import fields

from etcdwire.own_services.samples import SAMPLE_VERSION, MemberSample
from raftkv.server.samples.ring import unpack
from raftkvctl.cluster.diagnosing import OLD_SAMPLES, QUIET, conclude
from raftkvctl.cluster.diagnosis import MemberHistory

SLOT = bytes.fromhex("00127ae436a508c0843d10882718c0cf2420022801c80107")
"""Written by 47ef7f0."""


def test_they_open_whole_and_vouch_for_no_alarm():
    sample = unpack(SLOT)
    assert sample == MemberSample(1_000_000, 5000, 600_000, 2, 1, compacted=7)
    members = [MemberHistory("m1", 1, [sample])]
    assert conclude(members, [sample.ended_ms], []).startswith(OLD_SAMPLES)
    sample.version = SAMPLE_VERSION
    assert conclude(members, [sample.ended_ms], []).startswith(QUIET)


def test_a_new_field_needs_a_new_version():
    assert (SAMPLE_VERSION, len(fields(MemberSample))) == (4, 37)
