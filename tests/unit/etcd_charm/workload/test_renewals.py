"""Renewals that go wrong: a client that knows the related authority alone notices none of them."""

import datetime as dt
import json
import random
from dataclasses import replace

import pytest

from etcd_charm.cluster.interfaces.tls import ServerMaterial, decode_signed
from etcd_charm.workload.certificates import (
    is_pair,
    is_rsa_request,
    make_authority,
    make_key,
    make_request,
    read_request_names,
)
from etcd_charm.workload.engines.interface import Addresses, Wanted
from etcd_charm.workload.key_files import KeyFiles
from tests.unit.etcd_charm.reconcile.relations.test_rotation import answered, demand_trusted, sign
from tests.unit.etcd_charm.workload.test_workload_files import NOW, authorities, make_wanted, paths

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


def test_without_a_usable_answer_the_former_certificate_serves_to_its_end(paths, authorities):
    keys, _, wanted = answered(paths, authorities, THEIRS, days=3)
    keys.write(wanted, NOW)
    unanswered = replace(wanted, related_server=None)
    assert keys.write(unanswered, NOW) == THEIRS.certificate
    demand_trusted(paths, THEIRS.certificate, NOW)
    assert keys.write(unanswered, NOW + dt.timedelta(days=3)) == ""


@pytest.mark.parametrize(
    "change", [{"wants_request": False}, {"addresses": Addresses(*["10.0.0.9"] * 4)}]
)
def test_it_goes_with_the_relation_and_with_its_address(paths, authorities, change):
    keys, _, wanted = answered(paths, authorities, THEIRS)
    keys.write(wanted, NOW)
    assert keys.write(replace(wanted, related_server=None, **change), NOW) == ""


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_whatever_is_typed_the_last_names_are_served(paths, authorities, seed):
    """The authority refuses one name, and signs another so that no client takes it."""
    rng = random.Random(seed)
    keys, requests, wanted = answered(paths, authorities, THEIRS)
    keys.write(wanted, NOW)
    rows = {requests[0]: sign(requests[0], THEIRS)}

    def read_answer() -> ServerMaterial | None:
        found = decode_signed(requests, {"certificates": json.dumps(list(rows.values()))})
        return found if found and "flawed" not in read_request_names(found.request) else None

    for typed in (*rng.choices(["refused", "flawed", "good"], k=12), "last", "last"):
        wanted = replace(name(wanted, typed), related_server=read_answer())
        keys.renew(is_wanted=typed != "last" and rng.random() < 0.3)
        keys.write(wanted, NOW)
        requests = keys.keep_requests(wanted, NOW)
        demand_trusted(paths, THEIRS.certificate, NOW)
        signed = (one for one in requests if "refused" not in read_request_names(one))
        rows = {one: rows.get(one) or sign(one, THEIRS) for one in signed}
    assert "last" in read_request_names(requests[0])
    assert (paths.tls / "server.crt").read_text() == rows[requests[0]]["certificate"]


def test_an_answer_that_is_old_when_it_comes_causes_no_request_at_once(paths, authorities):
    """The authority's clock is behind. Its answers to such requests would never end."""
    keys, requests, wanted = answered(paths, authorities, THEIRS)
    row = sign(requests[0], THEIRS, NOW - dt.timedelta(days=2), days=1)
    related = decode_signed(requests, {"certificates": json.dumps([row])})
    wanted = replace(wanted, related_server=related)
    assert keys.keep_requests(wanted, NOW + dt.timedelta(seconds=5)) == requests
    assert keys.keep_requests(wanted, NOW + dt.timedelta(minutes=5))[1:] == requests


def test_the_watch_gives_a_hook_to_ask_again_after_an_answer_that_was_old(paths, authorities):
    keys, requests, wanted = answered(paths, authorities, THEIRS)
    row = sign(requests[0], THEIRS, NOW - dt.timedelta(days=2), days=1)
    related = decode_signed(requests, {"certificates": json.dumps([row])})
    wanted = replace(wanted, related_server=related)
    keys.write(wanted, NOW + dt.timedelta(seconds=5))
    due = dt.datetime.fromtimestamp(int(paths.server_due.read_text()), dt.timezone.utc)
    assert due == NOW + dt.timedelta(minutes=5)
    assert keys.keep_requests(wanted, due)[1:] == requests


def test_the_request_of_an_earlier_charm_is_renewed(paths, authorities):
    keys, (first,), wanted = answered(paths, authorities, THEIRS)
    key = paths.server_key.read_text()
    former = make_request(key, "10.0.0.1", read_request_names(first), "0f" * 16)
    paths.requests.write_text(former)
    related = decode_signed([former], {"certificates": json.dumps([sign(former, THEIRS)])})
    later = NOW + dt.timedelta(days=300)
    assert keys.keep_requests(replace(wanted, related_server=related), later)[1:] == (former,)


def ask_as_released(paths, authorities) -> tuple[KeyFiles, Wanted, str]:
    """Leave the files of the released charms: a P-256 key, and a request for it."""
    keys, wanted = KeyFiles(paths), make_wanted(authorities, wants_request=True)
    keys.write(wanted, NOW)
    names = read_request_names(keys.keep_requests(wanted, NOW)[0])
    paths.server_key.unlink()
    key = make_key()
    request = make_request(key, "10.0.0.1", names, "0f" * 16)
    (paths.admin / "server-request.key").write_text(key)
    paths.requests.write_text(request)
    return keys, wanted, request


def test_an_unanswered_p256_request_is_followed_by_one_for_rsa(paths, authorities):
    """The role that Vault's charm creates says: "role requires keys of type rsa"."""
    keys, wanted, request = ask_as_released(paths, authorities)
    newest, former = keys.keep_requests(wanted, NOW)
    assert is_rsa_request(newest)
    assert former == request, "somebody may be signing it by hand"
    assert keys.keep_requests(wanted, NOW) == (newest, former)


def test_a_p256_certificate_serves_until_its_renewal_is_signed(paths, authorities):
    keys, wanted, request = ask_as_released(paths, authorities)
    released_key = paths.former_server_key.read_text()

    def serve(request: str, signed: dt.datetime, now: dt.datetime) -> tuple[str, ...]:
        row = sign(request, THEIRS, signed)
        related = decode_signed([request], {"certificates": json.dumps([row])})
        keys.write(replace(wanted, related_server=related), now)
        assert (paths.tls / "server.crt").read_text() == row["certificate"]
        assert is_pair(row["certificate"], (paths.tls / "server.key").read_text())
        return keys.keep_requests(replace(wanted, related_server=related), now)

    assert serve(request, NOW, NOW) == (request,)
    later = NOW + dt.timedelta(days=300)
    renewal, _ = serve(request, NOW, later)
    assert is_rsa_request(renewal)
    assert serve(request, NOW, later) == (renewal, request)
    assert serve(renewal, later, later) == (renewal,)
    assert paths.former_server_key.read_text() == released_key, "a rollback needs it"


def test_the_hooks_that_the_watch_gives_suffice_without_update_status(paths, authorities):
    """The certificate begins later, and the authority is silent afterwards."""
    keys, requests, wanted = answered(paths, authorities, THEIRS)
    row = sign(requests[0], THEIRS, NOW + dt.timedelta(hours=1), days=3)
    wanted = replace(
        wanted, related_server=decode_signed(requests, {"certificates": json.dumps([row])})
    )
    now, seen = NOW, []
    for _ in range(4):
        is_related = bool(keys.write(wanted, now))
        seen.append((str(now - NOW), is_related, len(keys.keep_requests(wanted, now))))
        now = dt.datetime.fromtimestamp(int(paths.server_due.read_text()), dt.timezone.utc)
    assert seen == [
        ("0:00:00", False, 1),
        ("1:00:01", True, 1),
        ("2 days, 1:00:01", True, 2),
        ("3 days, 0:45:01", False, 2),
    ]
    keys.write(replace(wanted, related_server=None, wants_request=False), now)
    assert not paths.server_due.exists()
