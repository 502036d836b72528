"""Renewals that go wrong: a client that knows the related authority alone notices none of them."""

from dataclasses import replace

from etcd_charm.workload.certificates import make_authority, read_request_names
from etcd_charm.workload.engines.interface import Wanted
from tests.unit.etcd_charm.test_rotation import answered
from tests.unit.etcd_charm.test_workload_files import NOW, authorities, paths

__all__ = ["authorities", "paths"]

THEIRS = make_authority("theirs", NOW)


def name(wanted: Wanted, *names: str) -> Wanted:
    return replace(wanted, settings=replace(wanted.settings, extra_sans=names))


def test_a_name_that_the_authority_does_not_sign_can_be_corrected(paths, authorities):
    keys, (first,), wanted = answered(paths, authorities, THEIRS)
    keys.keep_requests(name(wanted, "etcd.example.ogr"), NOW)
    newest, former = keys.keep_requests(name(wanted, "etcd.example.org"), NOW)
    assert "etcd.example.org" in read_request_names(newest)
    assert former == first, "an authority withdraws what is not asked for any more"
