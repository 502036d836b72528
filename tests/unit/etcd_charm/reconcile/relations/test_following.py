"""An application that follows another cluster: its option, its files, its status and its users."""

from __future__ import annotations

import datetime as dt
from dataclasses import replace

import pytest
import yaml
from cryptography.hazmat.primitives import serialization

from etcd_charm.cluster.conditions import Level
from etcd_charm.cluster.facts import StandbyView
from etcd_charm.cluster.interfaces.access import GUARDED, OFF, UNKNOWN, decide_access
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.settings import Problem
from etcd_charm.cluster.status import describe, describe_app, describe_service, describe_standby
from etcd_charm.cluster.steps import Plan, RestartMember, WokenBy
from etcd_charm.reconcile.relations.bags import Issued, encode_issued
from etcd_charm.reconcile.relations.following import decode_followed
from etcd_charm.workload import cluster_view
from etcd_charm.workload.admin import Admin
from etcd_charm.workload.certificates import make_key
from etcd_charm.workload.engines.config_files import list_follow_options
from etcd_charm.workload.engines.interface import Followed
from etcd_charm.workload.key_files import KeyFiles
from etcd_charm.workload.upkeep import Upkeep
from raftkv.replica.state.standby import HOLDS_DATA, START_ANEW
from raftkv.replication import poller, promotion, replicator
from raftkvctl.cluster import diagnosis
from tests.kit.charm_facts import change_facts
from tests.unit.etcd_charm.cluster.test_decisions import facts as facts_of
from tests.unit.etcd_charm.cluster.test_decisions import member
from tests.unit.etcd_charm.cluster.test_decisions import view as view_of
from tests.unit.etcd_charm.cluster.test_status import healthy
from tests.unit.etcd_charm.reconcile.test_options import render
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import with_app
from tests.unit.etcd_charm.workload.test_workload_files import NOW, authorities, make_wanted, paths

__all__ = ["authorities", "paths"]

LOCKED = (
    serialization.load_pem_private_key(make_key().encode(), None)
    .private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(b"phrase"),
    )
    .decode()
)
URLS = "https://10.0.0.1:2379, https://10.0.0.2:2379"


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        ({"endpoints": URLS}, ""),
        ({"endpoints": URLS, "username": "root", "password": "x"}, ""),
        ({}, "endpoints is missing"),
        ({"endpoints": "10.0.0.1:2379"}, "'10.0.0.1:2379' in endpoints is no URL"),
        ({"endpoints": "https://10.0.0.1"}, "is no URL such as https://HOST:2379"),
        ({"endpoints": "https://root:pw@10.0.0.1:2379"}, "use the fields username and password"),
        ({"endpoints": URLS, "certificate": "x", "private-key": LOCKED}, "has a pass phrase"),
        ({"endpoints": URLS, "ca": "x"}, "the field ca is unknown"),
        ({"endpoints": URLS, "ca-certificate": "x"}, "ca-certificate is no PEM certificate"),
        ({"endpoints": URLS, "certificate": "x"}, "must be given together"),
        ({"endpoints": URLS, "username": "x"}, "username and password must be given together"),
    ],
)
def test_the_secret_is_checked(content, reason):
    followed, found = decode_followed(content)
    assert reason in found
    assert bool(found) == bool(reason)
    if not reason:
        assert followed.endpoints == ("https://10.0.0.1:2379", "https://10.0.0.2:2379")


@pytest.mark.parametrize("line_end", [" ", "\n    ", "\r\n"])
def test_credentials_are_written_in_lines_that_the_engine_reads(authorities, line_end):
    pair = authorities.client
    content = {"endpoints": URLS, "certificate": pair.certificate, "private-key": pair.key}
    pasted = {field: text.replace("\n", line_end) for field, text in content.items()}
    assert decode_followed(pasted) == decode_followed(content)


def test_credentials_are_files_that_only_the_engine_reads(paths, authorities):
    pair = authorities.client
    followed, reason = decode_followed(
        {"endpoints": URLS, "certificate": pair.certificate, "private-key": pair.key}
    )
    assert reason == ""
    files = KeyFiles(paths)
    files.write(make_wanted(authorities, followed=followed), NOW)
    assert (paths.tls / "followed.key").read_text() == pair.key.strip()
    assert (paths.tls / "followed.key").stat().st_mode & 0o007 == 0
    assert not (paths.tls / "followed-ca.pem").exists()
    files.write(make_wanted(authorities), NOW + dt.timedelta(1))
    assert not (paths.tls / "followed.key").exists()


def test_the_engine_is_told(paths, authorities):
    options = list_follow_options(
        paths, Followed(("https://a:1", "https://b:2"), ca="PEM", user="root", password="x")
    )
    assert options == {
        "follow": "https://a:1,https://b:2",
        "follow-user": "root",
        "follow-trusted-ca-file": str(paths.tls / "followed-ca.pem"),
        "follow-password-file": str(paths.tls / "followed.password"),
    }
    assert "follow" not in yaml.safe_load(render(paths, authorities).config)


def test_users_are_left_alone_until_the_cluster_takes_writes():
    view = view_of(member(0))
    standby = StandbyView("following", "https://a:1")
    facts = facts_of(view=replace(view, standby=standby), is_leader=True, access="on a=b without ")
    assert decide_access(facts).step is None
    assert decide_access(facts).record == UNKNOWN
    assert decide_access(change_facts(facts, access=UNKNOWN)).record is None
    assert decide_access(change_facts(facts, access=UNKNOWN, view=view)).step is not None


@pytest.mark.parametrize(
    ("view", "level", "text"),
    [
        (StandbyView("copying", "https://a:1"), Level.WAITING, "being filled from https://a:1"),
        (
            StandbyView("following", "https://a:1", 3, 200),
            Level.ACTIVE,
            "3 revisions and 0.2 s behind",
        ),
        (
            StandbyView("following", "https://a:1", problem="lost"),
            Level.WAITING,
            "promote force=true",
        ),
        (StandbyView("retired", "https://a:1"), Level.BLOCKED, "https://a:1 took over"),
        (StandbyView("retired", "", problem="lost"), Level.BLOCKED, "cannot follow yet: lost"),
        (StandbyView("handing-over", "https://a:1"), Level.WAITING, "handing over to https://a:1"),
    ],
)
def test_the_status_says_how_far_a_standby_is(view, level, text):
    report = describe_standby(view, "juju run etcd/0 promote force=true")
    assert report.level is level
    assert text in str(report)
    facts = facts_of(view=replace(view_of(member(0)), standby=view), is_leader=True)
    shown = describe_app(facts, Plan())
    assert shown is not None
    assert shown.level is level
    running = healthy(1)
    running = replace(running, view=replace(running.view, standby=view))
    assert describe_service(running, Plan()).level is level
    serves_reads = view.phase in ("following", "handing-over")
    assert (describe(running, Plan()).level is Level.ACTIVE) is serves_reads
    assert text in shown.message


def test_an_option_that_a_promoted_cluster_ignores_is_named():
    view = replace(view_of(member(0)), is_promoted=True)
    facts = facts_of(view=view, is_leader=True)
    assert describe_app(facts, Plan()).level is Level.ACTIVE
    shown = describe_app(replace(facts, is_to_follow=True), Plan())
    assert shown.level is Level.BLOCKED
    assert "follows none: reset the option" in shown.message


def test_each_unit_of_a_cluster_that_was_taken_over_says_so():
    view = replace(view_of(member(0)), standby=StandbyView("retired", "https://a:1"))
    assert "https://a:1 took over" in describe(facts_of(view=view), Plan()).message


def test_a_limited_certificate_opens_nothing_while_users_may_not_count(bench):
    """A standby has the users of its primary, maybe none: then every certificate would open all keys."""
    b = bench()
    state = b.found()
    issued = [Issued("reader", "ab", "2099-01-01T00:00:00+00:00", "readers")]
    issued += [Issued("operator", "cd", "2099-01-01T00:00:00+00:00", "all-keys")]
    for access, refused in (("on a=b without ", ()), (GUARDED, ()), (UNKNOWN, (0xAB,))):
        shown = with_app(state, issued=encode_issued(issued), access=access)
        b.run(b.context.on.update_status(), shown)
        assert b.engine.prepared[-1].revoked == refused


def test_a_cluster_lets_in_no_limited_users_before_it_follows():
    view = view_of(member(0), is_empty=True)
    facts = facts_of(view=view, is_leader=True, is_to_follow=True, wanted="c2")
    plan = decide(facts)
    assert not plan.steps
    assert plan.waiting is not None
    assert plan.waiting.woken_by is WokenBy.TIMER
    assert plan.app.access == UNKNOWN
    assert decide(change_facts(facts, access=UNKNOWN)).steps == (RestartMember("c2"),)
    promoted = change_facts(
        facts, access=UNKNOWN, view=replace(view, is_promoted=True, is_empty=False)
    )
    assert decide_access(promoted).step is not None


def test_a_cluster_that_keys_of_v2_keep_from_following_lets_its_users_in_again():
    view = view_of(member(0), is_empty=True, follow_problem="it holds data of its own")
    facts = facts_of(view=view, is_leader=True, is_to_follow=True, access=UNKNOWN)
    assert decide_access(facts).step is not None


@pytest.mark.parametrize("access", ["", OFF])
@pytest.mark.parametrize("phase", ["copying", "following", "handing-over", "retired"])
def test_a_cluster_in_plain_http_stays_so_while_it_takes_no_writes(phase, access):
    view = view_of(member(0), standby=StandbyView(phase, "http://a:1"))
    facts = facts_of(view=view, is_leader=True, access=access)
    assert decide_access(facts).record == UNKNOWN
    plain = replace(facts, settings=replace(facts.settings, tls=False))
    assert decide_access(plain).record is None


def test_users_of_a_primary_count():
    standby = StandbyView("following", "https://a:1", has_auth=True)
    facts = facts_of(view=view_of(member(0), standby=standby), is_leader=True, access=UNKNOWN)
    assert decide_access(facts).record == GUARDED


def test_a_cluster_whose_follow_is_refused_is_not_healthy():
    """Its operator takes it for a standby, and it copies nothing."""
    running = healthy(1)
    running = replace(running, view=replace(running.view, follow_problem="it has keys"))
    report = describe_service(running, Plan())
    assert (report.level, report.message) == (Level.BLOCKED, "option follow: it has keys")


@pytest.mark.parametrize(
    ("option", "part", "level"),
    [
        ("follow", {}, Level.BLOCKED),
        ("follow", {"is_promoted": True}, Level.ACTIVE),
        ("follow", {"standby": StandbyView("following", "https://a:1")}, Level.ACTIVE),
        ("quota", {}, Level.ACTIVE),
    ],
)
def test_nor_is_one_that_a_wrong_secret_keeps_from_following(option, part, level):
    running = replace(healthy(1), problems=(Problem(option, "its secret cannot be read"),))
    running = replace(running, view=replace(running.view, **part))
    assert describe_service(running, Plan()).level is level


@pytest.mark.parametrize(
    "said",
    [
        promotion.FULL,
        poller.FOREIGN,
        poller.NO_SUCCESSOR,
        poller.TWIN,
        replicator.BOTH_RETIRED,
        replicator.DATA_LOST,
        replicator.NO_SUCCESSOR,
        START_ANEW,
        HOLDS_DATA.message,
        "is --follow-trusted-ca-file its authority",
        "give --follow-cert-file and --follow-key-file",
    ],
)
def test_advice_of_the_engine_names_options_and_actions_instead_of_flags(said):
    text = cluster_view.reword(f"raftkv: {said}")
    assert "--" not in text
    assert "data directories" not in text
    assert "option " in text or "action promote with force=true" in text


@pytest.mark.parametrize("said", [promotion.ETCD_LEFT, poller.MARKED, replicator.DATA_LOST])
def test_advice_for_a_stopped_etcd_names_the_action(said):
    assert "the action alarm-disarm" in cluster_view.reword(said)


def test_a_diagnosis_names_options_instead_of_flags(paths, tmp_path):
    program = tmp_path / "raftkvctl"
    program.write_text(f"#!/bin/sh\necho '{diagnosis.RETIRED.remedy}'\n")
    program.chmod(0o755)
    assert "in the option follow" in Upkeep(Admin(paths), program).diagnose([], since="1h", at="")
