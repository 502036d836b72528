"""What `juju run` makes of the words that an operator types: YAML, with its numbers."""

import pytest
import yaml
from ops import testing

from etcd_charm.reconcile.actions.context import say_parameter
from etcd_charm.reconcile.actions.reverting import RevertParams
from tests.unit.etcd_charm.conftest import DECLARED, ROOT
from tests.unit.etcd_charm.reconcile.actions.test_operations import with_three

TEXTS = {
    "generate-client-certificates": ("cn", "role"),
    "revoke-client-certificate": ("cn", "serial"),
    "remove-member": ("member",),
    "defrag": ("member",),
    "transfer-leadership": ("to",),
    "rebuild-cluster": ("confirm",),
    "bootstrap-again": ("confirm",),
}


@pytest.mark.parametrize("word", ["1234567890123456", "12e4"])
def test_an_id_that_looks_like_a_number_is_shown_as_it_has_to_be_typed(word):
    assert say_parameter("confirm", word).endswith(f"""type confirm='"{word}"'""")
    assert say_parameter("confirm", f"b{word}") == f"confirm=b{word}"


@pytest.fixture
def numbers(monkeypatch):
    """Scenario knows one type for a parameter: let it be that of a number."""
    for action, name in (("generate-client-certificates", "cn"), ("defrag", "member")):
        monkeypatch.setitem(DECLARED["actions"][action]["params"][name], "type", "number")


@pytest.mark.usefixtures("numbers")
def test_a_name_of_digits_is_a_name(bench):
    b, state = with_three(bench)
    b.run(b.context.on.action("generate-client-certificates", params={"cn": 123}), state)
    assert b.context.action_results["cn"] == "123"


@pytest.mark.usefixtures("numbers")
@pytest.mark.parametrize("value", [12e4, 2**60])
def test_a_number_that_has_lost_its_digits_is_refused(bench, value):
    b, state = with_three(bench)
    with pytest.raises(testing.ActionFailed, match="type it in both quotes, member="):
        b.run(b.context.on.action("defrag", params={"member": value}), state)


def test_a_prefix_keeps_its_spaces():
    assert RevertParams(prefix="app ").prefix == "app "


def test_the_schema_takes_what_juju_sends():
    """The packed schema, not what Scenario is given."""
    actions = yaml.safe_load((ROOT / "actions.yaml").read_text())
    for action, names in TEXTS.items():
        for name in names:
            assert actions[action]["params"][name]["type"] == ["string", "number"]


def test_compact_takes_a_revision_as_juju_sends_it(bench):
    b, state = with_three(bench)
    b.run(b.context.on.action("compact", params={"revision": 1234}), state)
    assert b.engine.cared[-1] == ("compact", 1234, False)


@pytest.mark.parametrize(
    ("action", "params", "reason"),
    [
        ("compact", {"revision": 0}, "revision is between 1 and"),
        ("compact", {"revision": -1}, "revision is between 1 and"),
        ("verify-snapshot", {"revision": 0}, "revision is between 1 and"),
        ("restore", {"revision": 0}, "revision is between 1 and"),
        ("restore", {"path": ""}, "path is empty"),
        ("restore", {"id": ""}, "id is empty"),
        ("restore", {"time": ""}, "time is empty"),
        ("generate-client-certificates", {"validity-days": 0}, "validity-days is between 1 and"),
        ("generate-client-certificates", {"cn": ""}, "cn is empty"),
        ("generate-client-certificates", {"role": " "}, "role is empty"),
        ("transfer-leadership", {"to": ""}, "to is empty"),
        ("remove-member", {"member": ""}, "member is empty"),
        ("defrag", {"member": ""}, "member is empty"),
        ("snapshot", {"target": ""}, "target is empty"),
        ("diagnose", {"since": ""}, "since is empty"),
    ],
)
def test_zero_and_nothing_are_values_and_not_the_default(bench, action, params, reason):
    b, state = with_three(bench)
    cared, restored, users = list(b.engine.cared), list(b.engine.restored), list(b.engine.users)
    with pytest.raises(testing.ActionFailed, match=reason):
        b.run(b.context.on.action(action, params=params), state)
    assert (b.engine.cared, b.engine.restored, b.engine.users) == (cared, restored, users)


def test_a_null_character_reaches_no_file_and_no_program(bench):
    b, state = with_three(bench)
    with pytest.raises(testing.ActionFailed, match="target has a null character"):
        b.run(b.context.on.action("snapshot", params={"target": "/srv/a\0b"}), state)
