"""Users by certificate: made before auth is on, taken back with their certificates."""

import dataclasses
import datetime as dt
import json

import pytest
from ops import testing

from etcd_charm.cluster.clients import UserSpec
from etcd_charm.cluster.facts import Access, PeerUnit, UnitName
from etcd_charm.cluster.interfaces.access import (
    UNKNOWN,
    decide_access,
    describe_access,
    is_on,
    is_user,
    list_users,
    must_serve_tls,
)
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.settings import Settings
from etcd_charm.cluster.steps import KeepAccess, WokenBy
from etcd_charm.reconcile.relations import bags, credentials
from etcd_charm.workload.certificates import AUTHORITY_DAYS
from tests.kit.charm_facts import change_facts
from tests.unit.etcd_charm.cluster.test_decisions import facts, member, view
from tests.unit.etcd_charm.conftest import app_bag, peer_bag
from tests.unit.etcd_charm.reconcile.actions.test_actions import run_action
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change, with_app, with_peers

OWN = view(member(0))
PLAIN = view(member(0, client_urls=("http://10.0.0.0:2379",)))


def test_users_and_the_switch_come_in_one_step_users_first():
    users = list_users(["db-app-1"], [])
    known = facts(is_leader=True, view=OWN, access=UNKNOWN, users=users)
    decision = decide_access(known)
    assert decision.step == KeepAccess(Access(True, (UserSpec("db-app-1", "all-keys"),)))
    assert decision.record == "on db-app-1=all-keys without "
    done = change_facts(known, access=decision.record)
    assert decide_access(done).step is None


@pytest.mark.parametrize("auth_enabled", [True, False])
def test_a_hook_that_fails_after_it_turned_the_switch_leaves_no_wrong_record(auth_enabled):
    """The option may be what it was before the next hook, and equal records mean that all is done."""
    former = describe_access(Access(not auth_enabled, ()))
    settings = Settings(auth_enabled=auth_enabled)
    known = facts(is_leader=True, view=OWN, access=former, settings=settings)
    plan = decide(known)
    assert not plan.steps
    assert plan.app.access == UNKNOWN
    assert plan.waiting.woken_by is WokenBy.TIMER
    changed_back = change_facts(
        known, access=UNKNOWN, settings=Settings(auth_enabled=not auth_enabled)
    )
    assert decide(changed_back).steps == (KeepAccess(Access(not auth_enabled, ())),)


def test_only_the_leader_keeps_users():
    assert decide_access(facts(view=OWN, access="")).step is None


def test_auth_goes_off_before_members_speak_plain_http(bench):
    """Without certificates no client has a name: with auth on, a lone member refused everybody."""
    b = bench()
    state = b.found()
    assert is_on(app_bag(state)["access"])
    state = change(state, config={"tls": False})
    for _ in range(2):
        state = b.run(b.context.on.config_changed(), state)
    assert b.engine.access[-1] == Access(False, ())
    assert b.engine.prepared[-1].settings.tls
    assert b.engine.wakes[-1][0] == 1
    state = b.run(b.context.on.update_status(), state)
    assert not b.engine.prepared[-1].settings.tls
    assert b.engine.prepared[-1].client_url.startswith("http://")


@pytest.mark.parametrize("option", [{"tls": False}, {"auth_enabled": False}])
def test_auth_stays_on_while_this_unit_trusts_an_application(option):
    """Without users its certificate would open every key; no other unit wakes a lone leader."""
    trusted = frozenset({"ab"})
    known = facts(is_leader=True, view=OWN, settings=Settings(**option), client_trust=trusted)
    plan = decide(known)
    assert not plan.steps
    assert plan.waiting.woken_by is WokenBy.TIMER
    assert decide(change_facts(known, client_trust=frozenset())).app.access == UNKNOWN


def test_auth_stays_on_while_a_unit_that_leaves_trusts_an_application():
    leaver = PeerUnit(UnitName("etcd/1"), client_trust=frozenset({"ab"}))
    settings = Settings(auth_enabled=False)
    plan = decide(facts(is_leader=True, view=OWN, settings=settings, leavers=(leaver,)))
    assert plan.app.access is None
    assert plan.waiting.woken_by is WokenBy.TIMER


def test_a_member_that_locked_everybody_out_serves_tls_again():
    record = "on  without "
    assert must_serve_tls(Settings(tls=False), record)
    assert must_serve_tls(Settings(tls=False), UNKNOWN)
    assert not must_serve_tls(Settings(tls=False), "off")
    assert not must_serve_tls(Settings(tls=False), "")


def test_auth_comes_on_again_when_the_last_member_speaks_tls():
    known = facts(1, is_leader=True, access="off", view=view(*OWN.members, *PLAIN.members))
    assert decide_access(known).step is None
    assert decide_access(dataclasses.replace(known, view=OWN)).record == UNKNOWN


def test_an_operator_may_switch_it_off():
    settings = Settings(auth_enabled=False)
    known = facts(is_leader=True, view=OWN, settings=settings, access=UNKNOWN)
    assert decide_access(known).record == "off"


@pytest.mark.parametrize(
    ("record", "name", "known"),
    [
        ("", "db-app-1", True),
        ("off", "db-app-1", True),
        ("on db-app-1=all-keys without ", "db-app-1", True),
        ("on db-app-11=all-keys without ", "db-app-1", False),
        ("on  without db-app-1", "db-app-1", False),
    ],
)
def test_who_is_let_in(record, name, known):
    assert is_user(record, name) is known


def test_the_record_names_everything_that_matters():
    access = Access(True, (UserSpec("b", "r"), UserSpec("a", "s")), ("gone",))
    assert describe_access(access) == "on a=s,b=r without gone"
    assert is_on(describe_access(access))


def with_credentials(bench, **params):
    b = bench()
    state = b.found()
    state = b.run(b.context.on.action("generate-client-certificates", params=params), state)
    return b, state


def test_a_certificate_has_the_name_the_role_and_the_life_that_are_asked_for(bench):
    b, state = with_credentials(bench, cn="alice", role="readers", **{"validity-days": 7})
    assert b.engine.users == [("alice", "readers")]
    issued = json.loads(app_bag(state)["issued"])
    assert (issued[0]["cn"], issued[0]["role"]) == ("alice", "readers")
    assert b.context.action_results["serial"] == issued[0]["serial"]
    assert "PRIVATE" not in json.dumps(issued)


def test_a_certificate_is_news_for_the_other_units_once(bench):
    """Each databag that changes runs a hook on every unit."""
    _, state = with_credentials(bench, cn="alice")
    assert "alice=all-keys" in app_bag(state)["access"]
    assert "issued" not in peer_bag(state)


@pytest.mark.parametrize("name", ["root", "db-app-1", "proxy-x-2", "-x", "a b", "x" * 64])
def test_names_that_belong_to_others_cannot_be_had(bench, name):
    b = bench()
    with pytest.raises(testing.ActionFailed, match="cannot be had"):
        run_action(b, "generate-client-certificates", b.found(), cn=name)


def test_a_revoked_certificate_is_on_the_list_and_its_user_goes(bench):
    b, state = with_credentials(bench, cn="alice")
    action = b.context.on.action("revoke-client-certificate", params={"cn": "alice"})
    state = b.run(action, state)
    assert json.loads(app_bag(state)["revoked"])[0]["cn"] == "alice"
    state = b.run(b.context.on.update_status(), state)
    assert len(b.engine.prepared[-1].revoked) == 1
    assert b.engine.access[-1] == Access(True, (), ("alice",), adds_issued=False)


def test_one_of_two_certificates_may_go_and_the_user_stays(bench):
    b, state = with_credentials(bench, cn="alice")
    serial = b.context.action_results["serial"]
    again = b.context.on.action("generate-client-certificates", params={"cn": "alice"})
    state = b.run(again, state)
    action = b.context.on.action("revoke-client-certificate", params={"serial": serial})
    state = b.run(action, state)
    state = b.run(b.context.on.update_status(), state)
    assert b.engine.access[-1] == Access(
        True, (UserSpec("alice", "all-keys", keeps_roles=True),), adds_issued=False
    )


def issue(b, state, **params):
    """Return the state with another certificate, and its serial."""
    state = b.run(b.context.on.action("generate-client-certificates", params=params), state)
    return state, b.context.action_results["serial"]


def test_a_name_and_a_serial_revoke_only_what_has_both(bench):
    b, state = with_credentials(bench, cn="alice")
    state, second = issue(b, state, cn="alice")
    state, of_bob = issue(b, state, cn="bob")
    b.engine.present = ["alice", "bob", "eve"]
    for name in ("alice", "eve"):
        with pytest.raises(testing.ActionFailed, match=f"no certificate {of_bob} of {name}"):
            run_action(b, "revoke-client-certificate", state, cn=name, serial=of_bob)
    params = {"cn": "alice", "serial": second}
    state = b.run(b.context.on.action("revoke-client-certificate", params=params), state)
    assert [entry["serial"] for entry in json.loads(app_bag(state)["revoked"])] == [second]


def move_ends(state, old, new):
    """Return the state as another clock sees it: the records of one year end in another."""
    peers = state.get_relations("cluster")[0]
    data = {
        key: text.replace(f'"{old}-', f'"{new}-') for key, text in peers.local_app_data.items()
    }
    others = {relation for relation in state.relations if relation.id != peers.id}
    return change(state, relations={*others, dataclasses.replace(peers, local_app_data=data)})


def test_a_clock_that_was_ahead_forgets_no_certificate(bench):
    b = bench()
    state = b.found()
    for key, names in (("issued", {"a": "alice", "b": "bob"}), ("revoked", {"e": "eve"})):
        entries = (bags.Issued(cn, serial, "2001-01-01", "root") for serial, cn in names.items())
        state.get_relations("cluster")[0].local_app_data[key] = bags.encode_issued(entries)
    state, serial = issue(b, state, cn="alice")
    state = b.run(b.context.on.action("revoke-client-certificate", params={"cn": "alice"}), state)
    state = b.run(b.context.on.update_status(), state)
    assert list_roles(b) == {}
    state = b.run(b.context.on.update_status(), move_ends(state, 2001, 2999))
    b.run(b.context.on.update_status(), state)
    assert list_roles(b) == {"bob": "root"}
    assert set(b.engine.prepared[-1].revoked) == {0xA, 0xE, int(serial, 16)}


def test_a_member_refuses_what_is_revoked_whenever_its_clock_is_set(bench):
    b = bench()
    state = b.found()
    bag = state.get_relations("cluster")[0].local_app_data
    for key, names in (("issued", {"a": "alice", "b": "bob"}), ("revoked", {"e": "eve"})):
        entries = (bags.Issued(cn, serial, "2001-01-01", "root") for serial, cn in names.items())
        bag[key] = bags.encode_issued(entries)
    bag["revoking"] = json.dumps({"alice": str(2**40)})
    state = b.run(b.context.on.update_status(), state)
    assert b.engine.prepared[-1].revoked == (0xA, 0xE)
    until_s = int(json.loads(app_bag(state)["revoking"])["alice"])
    assert until_s <= credentials.now().timestamp() + credentials.REVOKING_S


def test_only_the_certificates_that_ended_last_are_remembered():
    ended = [bags.Issued("bob", str(year), f"{year}-01-01", "") for year in range(1800, 2000)]
    text = credentials.encode_with_ended({"issued": bags.encode_issued(ended)}, "issued", ())
    assert list(bags.decode_issued(text)) == ended[-credentials.ENDED_KEPT :]


def list_roles(b):
    """Return the roles that users get who are missing, as in a snapshot from before them."""
    return {user.name: user.role for user in b.engine.access[-1].users}


def test_the_role_that_was_asked_for_last_outlives_its_certificate(bench):
    b, state = with_credentials(bench, cn="alice", role="root")
    state, _ = issue(b, state, cn="bob", role="root")
    state, serial = issue(b, state, cn="alice", role="readers", **{"validity-days": 7})
    assert list_roles(b) == {"alice": "readers", "bob": "root"}
    state = b.run(
        b.context.on.action("revoke-client-certificate", params={"serial": serial}), state
    )
    b.run(b.context.on.update_status(), state)
    assert list_roles(b) == {"alice": "readers", "bob": "root"}


def test_the_last_role_counts_whichever_unit_was_asked(bench):
    """The bags of units keep their certificates, with the roles of that time."""
    b = bench(units={"etcd/0": "active", "etcd/1": "active", "etcd/2": "active"})
    state, peers = b.found(), {}
    for unit, ends, role in ((2, "2999", "root"), (1, "2998", "readers")):
        made = [{"cn": "alice", "serial": f"a{unit}", "ends": f"{ends}-01-01", "role": role}]
        peers[unit] = {"issued": json.dumps(made)}
        state = change(state, relations=with_peers(state, peers))
        for _ in range(2):
            state = b.run(b.context.on.update_status(), state)
            assert list_roles(b) == {"alice": role}
    state, _ = issue(b, state, cn="alice", role="writers")
    state = b.run(b.context.on.update_status(), state)
    assert list_roles(b) == {"alice": "writers"}
    rows = json.loads(app_bag(state)["issued"])
    assert all(set(row) == {"cn", "serial", "ends", "role"} for row in rows), "as releases read it"


@pytest.mark.parametrize("other", [0, 2])
def test_the_last_role_counts_although_no_leader_has_seen_the_one_before(bench, other):
    b = bench(unit_id=1, units={"etcd/1": "active", f"etcd/{other}": "active"})
    state = b.found()
    made = [{"cn": "alice", "serial": "ab", "ends": "2999-01-01", "role": "root"}]
    peers = with_peers(state, {other: {"issued": json.dumps(made)}})
    state, _ = issue(b, change(state, relations=peers, leader=False), cn="alice", role="readers")
    b.run(b.context.on.leader_elected(), change(state, leader=True))
    assert list_roles(b) == {"alice": "readers"}


def test_the_last_certificate_of_a_name_says_the_role_of_its_user():
    ends = [("bob", "all-keys"), ("eve", "readers"), ("bob", "readers")]
    assert [(user.name, user.role) for user in list_users((), ends)] == [
        ("bob", "readers"),
        ("eve", "readers"),
    ]


def test_what_is_not_known_is_not_revoked_by_name(bench):
    b, state = with_credentials(bench, cn="alice")
    with pytest.raises(testing.ActionFailed, match=r"alice.*try again"):
        run_action(b, "revoke-client-certificate", state, cn="bob")


def test_a_serial_that_was_never_issued_is_a_failure_that_names_the_others(bench):
    b, state = with_credentials(bench, cn="alice")
    serial = b.context.action_results["serial"]
    with pytest.raises(testing.ActionFailed, match=f"nothing is revoked.*alice .{serial}") as seen:
        run_action(b, "revoke-client-certificate", state, serial="abc123")
    assert "abc123" in seen.value.message
    assert "revoked" not in app_bag(state)
    state = b.run(
        b.context.on.action("revoke-client-certificate", params={"serial": f"0x{serial.upper()}"}),
        state,
    )
    assert json.loads(app_bag(state)["revoked"])[0]["serial"] == serial


def show_earlier(state):
    """Let another unit show a certificate that it issued to bob an hour ago."""
    ends = (credentials.now() + dt.timedelta(days=30, hours=-1)).isoformat(timespec="seconds")
    issued = bags.encode_issued([bags.Issued("bob", "ab", ends, "root")])
    return change(state, relations=with_peers(state, {1: {"issued": issued}}))


@pytest.mark.parametrize(("late_s", "days"), [(0, 1), (0, AUTHORITY_DAYS), (600, 30)])
def test_a_name_takes_all_earlier_certificates_and_no_later_one(bench, late_s, days):
    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    state = b.found(relations={testing.PeerRelation("cluster", peers_data={1: {}})})
    state, known = issue(b, state, cn="bob")
    state = b.run(b.context.on.action("revoke-client-certificate", params={"cn": "bob"}), state)
    until_s = int(json.loads(app_bag(state)["revoking"])["bob"]) - late_s
    state = with_app(state, revoking=json.dumps({"bob": str(until_s)}))
    state, _ = issue(b, state, cn="bob", **{"validity-days": days})
    b.run(b.context.on.update_status(), show_earlier(state))
    assert b.engine.prepared[-1].revoked == (0xAB, int(known, 16))
    assert list_roles(b) == {"bob": "all-keys"}


@pytest.mark.parametrize("leads", [True, False])
def test_what_a_unit_issued_just_before_it_left_is_recorded(bench, leads):
    """The unit that goes may be the leader, or one that the leader has never seen."""
    b = bench()
    state = change(b.found(), leader=leads)
    issued = bags.encode_issued([bags.Issued("bob", "ab", "2099-01-01", "root")])
    b.goal_state.leavers["etcd/1"] = {"issued": issued}
    (peers,) = state.get_relations("cluster")
    state = b.run(b.context.on.relation_departed(peers, remote_unit=1, departing_unit=1), state)
    assert (app_bag if leads else peer_bag)(state)["issued"] == issued


def test_a_unit_whose_clock_is_behind_issues_nothing_that_counts_as_revoked(bench):
    b, until_s = bench(), int(credentials.now().timestamp()) + 7200
    state = with_app(b.found(), revoking=json.dumps({"bob": str(until_s)}))
    with pytest.raises(testing.ActionFailed, match="being revoked"):
        run_action(b, "generate-client-certificates", state, cn="bob")


def test_a_certificate_that_another_unit_has_just_issued_is_revoked_by_name(bench):
    """Its databag has not arrived yet. The charm repeats the action when it does."""
    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    state = b.found(relations={testing.PeerRelation("cluster", peers_data={1: {}})})
    b.engine.present = ["bob"]
    action = b.context.on.action("revoke-client-certificate", params={"cn": "bob"})
    state = b.run(action, state)
    assert b.context.action_results["count"] == "0"
    assert "revoked as soon as it is known" in b.context.action_results["output"]
    state = b.run(b.context.on.update_status(), show_earlier(state))
    assert json.loads(app_bag(state)["revoked"])[0]["serial"] == "ab"
    assert b.engine.prepared[-1].revoked == (0xAB,)
    state = b.run(b.context.on.update_status(), state)
    assert b.engine.access[-1].gone == ("bob",)


def test_an_application_that_goes_is_revoked(bench):
    b = bench()
    state = b.found()
    consumer = testing.Relation("db", remote_app_name="app")
    state = change(state, relations={*state.relations, consumer})
    for _ in range(3):
        state = b.run(b.context.on.update_status(), state)
    present = state.get_relation(consumer.id)
    state = b.run(b.context.on.relation_broken(present), state)
    relations = {r for r in state.relations if r.endpoint != "db"}
    state = b.run(b.context.on.update_status(), change(state, relations=relations))
    b.run(b.context.on.update_status(), state)
    assert len(b.engine.prepared[-1].revoked) == 1
    assert b.engine.access[-1].gone == (f"db-app-{consumer.id}",)


def test_certificates_are_known_when_the_unit_that_made_them_is_gone(bench):
    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    state = b.found()
    made = [{"cn": "alice", "serial": "ab", "ends": "2999-01-01", "role": "readers"}]
    peers = {1: {"issued": json.dumps(made)}}
    state = b.run(b.context.on.update_status(), change(state, relations=with_peers(state, peers)))
    state = change(state, relations=with_peers(state, {}))
    run_action(b, "list-certificates", state)
    assert "alice ab until 2999-01-01 role readers" in b.context.action_results["output"]
    action = b.context.on.action("revoke-client-certificate", params={"cn": "alice"})
    assert json.loads(app_bag(b.run(action, state))["revoked"])[0]["serial"] == "ab"


def test_a_leader_that_goes_at_once_leaves_what_it_made(bench):
    _, state = with_credentials(bench, cn="alice")
    assert json.loads(app_bag(state)["issued"])[0]["cn"] == "alice"


def test_a_role_has_to_be_there_also_while_auth_is_off(bench):
    b = bench()
    state = b.found(config={"auth-enabled": False})
    for role in ("readers", "all-keys", "root"):
        b.run(b.context.on.action("generate-client-certificates", params={"role": role}), state)
    assert b.engine.users == [("operator", role) for role in ("readers", "all-keys", "root")]


def test_a_user_whose_role_changes_while_auth_is_off_does_not_keep_the_former_one(bench):
    """It would be back with auth; the simulation found that."""
    b, state = with_credentials(bench, cn="alice")
    b.engine.present = ["alice"]
    state = b.run(b.context.on.config_changed(), change(state, config={"auth-enabled": False}))
    again = {"cn": "alice", "role": "readers"}
    b.run(b.context.on.action("generate-client-certificates", params=again), state)
    assert b.engine.users[-1] == ("alice", "readers")


@pytest.mark.parametrize(
    ("config", "role", "option"),
    [
        ({"auth-enabled": False}, "readers", "auth-enabled"),
        ({"tls": False}, "readers", "tls"),
        ({"auth-enabled": False}, "all-keys", None),
        ({}, "readers", None),
    ],
)
def test_a_role_that_limits_nothing_is_not_handed_out_in_silence(bench, config, role, option):
    b = bench()
    state = b.found(config=config)
    b.run(b.context.on.action("generate-client-certificates", params={"role": role}), state)
    warning = b.context.action_results.get("warning")
    assert f"option {option} is false" in warning if option else warning is None
