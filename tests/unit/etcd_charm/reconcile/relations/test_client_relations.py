"""The endpoint `etcd-client`, hook by hook: recorded, let in, told; and what is refused."""

import dataclasses
import datetime as dt
import json

import pytest
from cryptography import x509
from cryptography.fernet import Fernet
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from ops import testing

from etcd_charm.cluster.clients import UserSpec
from etcd_charm.cluster.facts import DataState
from etcd_charm.cluster.interfaces.client_grants import ClientRequest, decide_grants
from etcd_charm.cluster.interfaces.client_messages import Asked, NotUnderstood, decode_requests
from etcd_charm.cluster.settings import Settings, load_settings
from etcd_charm.reconcile.relations import credentials
from etcd_charm.reconcile.relations.credentials import now
from etcd_charm.workload.certificates import UnfitCertificate, make_authority, read_client
from tests.kit.pages import read_commands
from tests.unit.etcd_charm.conftest import app_bag, peer_bag
from tests.unit.etcd_charm.reconcile.actions.test_actions import run_action
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change, with_peers

HOOKS = 4
"""More than a grant takes."""


KEY_USAGES = (
    "digital_signature",
    "content_commitment",
    "key_encipherment",
    "data_encipherment",
    "key_agreement",
    "key_cert_sign",
    "crl_sign",
    "encipher_only",
    "decipher_only",
)


def make_certificate(
    *names: str,
    is_authority: bool | None = False,
    signs: bool | None = None,
    days: int = 30,
    usage=None,
):
    """Return a self-signed certificate, as a related application may make one."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name) for name in names])
    begins = now() - dt.timedelta(days=60)
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(begins)
        .not_valid_after(now() + dt.timedelta(days=days))
    )
    if is_authority is not None:
        constraints = x509.BasicConstraints(ca=is_authority, path_length=None)
        builder = builder.add_extension(constraints, critical=True)
    if signs is not None:
        flags = dict.fromkeys(KEY_USAGES, False)
        flags |= {"digital_signature": True, "key_cert_sign": signs}
        builder = builder.add_extension(x509.KeyUsage(**flags), critical=True)
    if usage is not None:
        builder = builder.add_extension(x509.ExtendedKeyUsage([usage]), critical=False)
    signed = builder.sign(key, hashes.SHA256())
    return signed.public_bytes(serialization.Encoding.PEM).decode()


class Requirer:
    """The other side of a relation, in one of the interface's versions."""

    def __init__(self, version: int, app: str = "app", prefix: str = "/app/", **secret: str):
        content = secret or {"mtls-cert": make_certificate(app)}
        content = {key.replace("_", "-"): text for key, text in content.items()}
        self.secret = testing.Secret(content)
        self.version, self.app = version, app
        if version == 0:
            bag = {"prefix": prefix, "secret-mtls": self.secret.id}
        else:
            row = {"resource": prefix, "request-id": "ab12", "salt": "x"}
            rows = [{**row, "secret-mtls": self.secret.id, "mtls-cert": None}]
            bag = {"version": "v1", "requests": json.dumps(rows)}
        self.relation = testing.Relation("etcd-client", remote_app_name=app, remote_app_data=bag)

    def read(self, state: testing.State) -> dict[str, str]:
        """Return the answer with what its secrets hold; empty while there is none."""
        bag = state.get_relation(self.relation.id).local_app_data
        if self.version == 1:
            rows = json.loads(bag.get("requests", "[]"))
            bag = rows[0] if rows else {}
            assert not bag or bag["request-id"] == "ab12"
        answer = {key: text for key, text in bag.items() if key in ("endpoints", "version")}
        for secret in state.secrets:
            if secret.id in (bag.get("secret-user"), bag.get("secret-tls")):
                answer |= secret.latest_content or {}
                assert self.relation.id in secret.remote_grants
        return answer

    def read_refusal(self, state: testing.State) -> str:
        """Return what the databag says of a refusal, in the published libraries' form."""
        rows = json.loads(state.get_relation(self.relation.id).local_app_data.get("status", "[]"))
        assert all(isinstance(row["code"], int) and row["resolution"] for row in rows)
        return rows[0]["message"] if rows else ""


def relate(b, state: testing.State, *requirers: Requirer, hooks: int = HOOKS) -> testing.State:
    """Add relations and let the leader run until it has nothing left to do."""
    relations = {*state.relations, *(requirer.relation for requirer in requirers)}
    secrets = {*state.secrets, *(requirer.secret for requirer in requirers)}
    state = change(state, relations=relations, secrets=secrets)
    state = b.run(b.context.on.relation_changed(requirers[0].relation, remote_unit=0), state)
    for _ in range(hooks - 1):
        state = b.wake(state)
    return state


@pytest.mark.parametrize("version", [0, 1])
def test_an_application_gets_a_user_for_its_prefix(bench, version):
    b = bench()
    app = Requirer(version)
    state = relate(b, b.found(), app)
    user = UserSpec("app", "etcd-client:app", ("/app/",))
    assert b.engine.access[-1].users == (user,)
    wanted = b.engine.prepared[-1]
    assert wanted.client_certificates == (app.secret.latest_content["mtls-cert"],)
    answer = app.read(state)
    ca = answer.pop("tls-ca")
    assert wanted.authorities.server.certificate.strip() in ca
    assert answer == {
        "endpoints": wanted.client_url.removeprefix("https://"),
        "uris": wanted.client_url,
        "username": "app",
        "version": "3.4.36",
        "tls": "true" if version else "True",
    }
    assert app.read_refusal(state) == ""
    assert state.app_status == testing.ActiveStatus("1 member, tolerates 0 failures")


def test_nobody_is_told_before_its_certificate_is_let_in(bench):
    b = bench()
    app = Requirer(0)
    state = relate(b, b.found(), app, hooks=1)
    assert json.loads(app_bag(state)["clients"])[0]["user"] == "app"
    assert b.engine.prepared[-1].client_certificates == ()
    assert b.engine.wakes[-1][0] == 1
    state = b.wake(state)
    assert b.engine.prepared[-1].client_certificates
    assert app.read(state) == {}


@pytest.mark.parametrize("is_far", [False, True])
def test_no_hook_that_juju_would_repeat_grants_a_secret(bench, is_far):
    """Juju 3.6 fails it if the relation is being removed, each time, and relation-broken never comes."""
    b = bench()
    app = Requirer(0)
    if is_far:
        model = "11111111-2222-4333-8444-555555555555"
        app.relation = dataclasses.replace(
            app.relation, remote_app_data={"prefix": "/app/"}, remote_model_uuid=model
        )
    state = relate(b, b.found(), app, hooks=1)
    count = len(state.secrets)
    for _ in range(HOOKS):
        b.engine.wakes.clear()
        state = b.run(b.context.on.config_changed(), state)
    assert not any(secret.remote_grants for secret in state.secrets if secret.owner)
    assert b.engine.wakes[-1][0] == 1
    state = b.wake(state)
    assert len(state.secrets) == count + (1 if is_far else 2)
    answer = state.get_relation(app.relation.id).local_app_data
    b.engine.wakes.clear()
    state = b.run(b.context.on.config_changed(), state)
    assert (state.get_relation(app.relation.id).local_app_data, b.engine.wakes) == (answer, [])


def test_a_wake_whose_grant_was_refused_is_followed_by_one_that_grants_nothing(bench):
    """Juju 3.6 keeps its secrets, and nothing else. Wakes that all fail hold up relation-broken."""
    b = bench()
    app = Requirer(0)
    before = relate(b, b.found(), app, hooks=2)
    made = b.wake(before).secrets - before.secrets
    left = {dataclasses.replace(secret, remote_grants={}) for secret in made}
    assert len(left) == 2
    state = b.wake(change(before, secrets={*before.secrets, *left}))
    assert (len(state.secrets), app.read(state)) == (len(before.secrets), {})
    assert b.engine.wakes[-1][0] == 1
    assert app.read(b.wake(state))["username"] == "app"


def test_secrets_of_a_refused_grant_go_with_their_relation(bench):
    b = bench()
    app = Requirer(0)
    before = relate(b, b.found(), app, hooks=2)
    made = b.wake(before).secrets - before.secrets
    left = {dataclasses.replace(secret, remote_grants={}) for secret in made}
    state = change(before, secrets={*before.secrets, *left})
    state = b.run(b.context.on.relation_broken(state.get_relation(app.relation.id)), state)
    assert (len(left), len(state.secrets)) == (2, len(before.secrets))


def test_other_members_have_to_let_it_in_first(bench):
    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    state = b.found()
    b.engine.cluster.found("etcd1", "https://10.0.0.1:2380")
    member = max(b.engine.cluster.members)
    shown = {"member-id": f"{member:x}", "client-url": "https://10.0.0.1:2379"}
    app = Requirer(0)
    state = relate(b, change(state, relations=with_peers(state, {1: shown})), app)
    state = b.wake(state)
    assert app.read(state) == {}
    trusted = peer_bag(state)["client-trust"]
    assert trusted
    shown["client-trust"] = trusted
    state = change(state, relations=with_peers(state, {1: shown}))
    state = b.wake(state)
    assert app.read(state)["username"] == "app"


def test_a_follower_lets_in_what_the_leader_has_recorded(bench):
    b = bench()
    app = Requirer(0)
    state = relate(b, b.found(), app)
    b.engine.prepared.clear()
    state = b.wake(change(state, leader=False))
    assert b.engine.prepared[-1].client_certificates
    assert peer_bag(state)["client-trust"]


def test_a_relation_that_goes_takes_its_user_along(bench):
    b = bench()
    app, other = Requirer(0), Requirer(1, "other", "/other/")
    before = b.found()
    state = relate(b, before, app, other)
    assert len(state.secrets) == len(before.secrets) + 6
    state = b.run(b.context.on.relation_broken(state.get_relation(app.relation.id)), state)
    relations = {r for r in state.relations if r.id != app.relation.id}
    state = change(state, relations=relations)
    for _ in range(HOOKS):
        state = b.wake(state)
    assert b.engine.prepared[-1].client_certificates == (other.secret.latest_content["mtls-cert"],)
    assert {access.gone for access in b.engine.access} == {(), ("app",)}
    assert [user.name for user in b.engine.access[-1].users] == ["other"]
    assert "clients-gone" not in app_bag(state)
    assert other.read(state)["username"] == "other"


def test_the_secrets_of_an_answer_outlast_the_hooks_of_the_other_side(bench, monkeypatch):
    """Its relation-departed may come later, and its library fails on a secret that is gone."""
    b = bench()
    app = Requirer(1)
    state = relate(b, b.found(), app)
    count = len(state.secrets)
    state = b.run(b.context.on.relation_broken(state.get_relation(app.relation.id)), state)
    state = change(state, relations={r for r in state.relations if r.id != app.relation.id})
    for _ in range(HOOKS):
        state = b.wake(state)
    assert len(state.secrets) == count
    later = now() + dt.timedelta(days=31)
    monkeypatch.setattr(credentials, "now", lambda: later)
    state = b.wake(state)
    assert len(state.secrets) == count - 2
    assert not {"client-secrets", "client-secrets-kept"} & set(app_bag(state))


@pytest.mark.parametrize("version", [0, 1])
def test_a_renewed_certificate_takes_the_place_of_the_former(bench, version):
    b = bench()
    app = Requirer(version)
    state = relate(b, b.found(), app)
    told = app.read(state)
    renewed = make_certificate("app")
    secret = dataclasses.replace(
        state.get_secret(id=app.secret.id), latest_content={"mtls-cert": renewed}
    )
    secrets = {secret, *(s for s in state.secrets if s.id != secret.id)}
    state = b.run(b.context.on.secret_changed(secret), change(state, secrets=secrets))
    state = b.wake(state)
    assert b.engine.prepared[-1].client_certificates == (renewed,)
    assert app.read(state) == told


AUTHORITY = make_authority("app", now()).certificate


@pytest.mark.parametrize("version", [0, 1])
def test_a_refusal_is_seen_on_both_sides_and_is_no_error(bench, version):
    b = bench()
    app = Requirer(version, mtls_cert=AUTHORITY)
    state = relate(b, b.found(), app)
    assert "may sign others" in app.read_refusal(state)
    assert isinstance(state.app_status, testing.BlockedStatus)
    assert state.app_status.message.startswith(f"app (relation {app.relation.id}) is refused: ")
    assert isinstance(state.unit_status, testing.ActiveStatus)
    assert b.engine.prepared[-1].client_certificates == ()
    assert "username" not in app.read(state)


@pytest.mark.parametrize("signs", [None, False])
def test_a_certificate_without_basic_constraints_is_a_client_s(signs):
    """As Vault issues it. Neither we nor OpenSSL take it for an authority."""
    certificate = make_certificate("app", is_authority=None, signs=signs)
    assert read_client(certificate, now()) == ("app", certificate)


WRONG_CERTIFICATES = {
    "cannot be read": "no certificate",
    "may sign others": AUTHORITY,
    "may sign others:": make_certificate("app", is_authority=None, signs=True),
    "exactly one common name": make_certificate("app", "root"),
    "exactly one": make_certificate(),
    "one common name": make_certificate("app") + make_certificate("other"),
    "no name for a user": make_certificate("a,b=root"),
    "it ended on": make_certificate("app", days=-1),
    "not for clients": make_certificate("app", usage=ExtendedKeyUsageOID.SERVER_AUTH),
}


@pytest.mark.parametrize("problem", WRONG_CERTIFICATES)
def test_a_certificate_that_opens_nothing_or_too_much_is_refused(problem):
    with pytest.raises(UnfitCertificate, match=problem):
        read_client(WRONG_CERTIFICATES[problem], now())


@pytest.mark.parametrize("version", [0, 1])
def test_another_name_is_another_user_who_has_to_be_let_in_first(bench, version):
    b = bench()
    app = Requirer(version)
    state = relate(b, b.found(), app)
    content = {"mtls-cert": make_certificate("new")}
    secret = dataclasses.replace(state.get_secret(id=app.secret.id), latest_content=content)
    secrets = {secret, *(s for s in state.secrets if s.id != secret.id)}
    state = b.run(b.context.on.secret_changed(secret), change(state, secrets=secrets))
    assert app.read(state) == {}
    for _ in range(HOOKS):
        state = b.wake(state)
    assert app.read(state)["username"] == "new"
    assert {user.name for user in b.engine.access[-1].users} == {"new"}


def test_an_authority_beside_its_client_is_not_trusted():
    leaf = make_certificate("app", usage=ExtendedKeyUsageOID.CLIENT_AUTH)
    assert read_client(leaf + AUTHORITY, now()) == ("app", leaf)


def test_two_certificates_of_one_name_are_both_let_in_while_they_change():
    both = make_certificate("app") + make_certificate("app")
    assert read_client(both, now()) == ("app", both)


@pytest.mark.parametrize(
    ("bag", "problem"),
    [
        ({"requests": "{"}, "not JSON"),
        ({"requests": "{}"}, "not a list"),
        ({"requests": "[1]"}, "not a list of objects"),
        ({"requests": '[{"resource": "/a"}]'}, "`request-id` is missing"),
        ({"requests": '[{"resource": ["/a"]}]'}, "`resource` is not a text"),
        ({"requests": '[{"resource": "/\\ud800"}]'}, "`resource` is not a text"),
        ({"requests": json.dumps([{}] * 33)}, "33 requests"),
        ({"version": "v7"}, "neither v0 nor v1"),
    ],
)
def test_a_databag_that_is_not_understood_says_where(bag, problem):
    with pytest.raises(NotUnderstood, match=problem):
        decode_requests({"version": "v1", **bag})


@pytest.mark.parametrize(
    ("bag", "problem"),
    [
        ({"version": "v1", "requests": "{"}, "not JSON"),
        ({"secret-mtls": "secret:" + "a" * 20}, "no prefix"),
        ({"prefix": "/a"}, "no client certificate"),
        ({"prefix": "/a", "secret-mtls": "--help"}, "cannot be read"),
    ],
)
def test_half_a_databag_and_nonsense_are_answered_with_what_is_wrong(bench, bag, problem):
    b = bench()
    app = Requirer(0)
    app.relation = testing.Relation("etcd-client", remote_app_name="app", remote_app_data=bag)
    state = relate(b, b.found(), app, hooks=1)
    assert problem in app.read_refusal(state)
    assert isinstance(state.unit_status, testing.ActiveStatus)
    assert problem in state.app_status.message


def test_a_secret_that_was_not_granted_is_asked_for_again(bench):
    b = bench()
    app = Requirer(0)
    granted, app.secret = app.secret, Requirer(0).secret
    state = relate(b, b.found(), app)
    assert "cannot be read" in app.read_refusal(state)
    assert b.engine.wakes[-1] == (60, "waiting for a secret to be granted")
    state = change(state, secrets={*state.secrets, granted})
    for _ in range(HOOKS):
        state = b.wake(state)
    assert app.read(state)["username"] == "app"
    assert app.read_refusal(state) == ""


def test_a_secret_that_cannot_be_read_for_a_while_shuts_nobody_out(bench):
    b = bench()
    app = Requirer(1)
    state = relate(b, b.found(), app)
    told = app.read(state)
    secrets = {secret for secret in state.secrets if secret.id != app.secret.id}
    state = b.wake(change(state, secrets=secrets))
    state = b.wake(state)
    assert b.engine.prepared[-1].client_certificates
    assert app.read(state) == told


def test_an_application_that_has_asked_for_nothing_is_no_news(bench):
    b = bench()
    app = Requirer(0)
    app.relation = testing.Relation("etcd-client", remote_app_name="app")
    state = relate(b, b.found(), app)
    assert state.get_relation(app.relation.id).local_app_data == {}
    assert isinstance(state.app_status, testing.ActiveStatus)


@pytest.mark.parametrize("name", ["db-app-1", "operator", "by-hand"])
def test_names_of_other_users_cannot_be_had(bench, name):
    b = bench()
    state = b.run(b.context.on.action("generate-client-certificates"), b.found())
    b.engine.present = ["by-hand"]
    app = Requirer(0, mtls_cert=make_certificate(name))
    state = relate(b, state, app, hooks=1)
    assert repr(name) in app.read_refusal(state)
    assert "clients" not in app_bag(state)


def test_an_application_gets_its_user_back_that_came_with_restored_data(bench):
    b = bench()
    b.engine.former = ["app"]
    app = Requirer(1)
    state = relate(b, b.found(), app)
    assert app.read_refusal(state) == ""
    assert app.read(state)["username"] == "app"


def test_restored_data_has_the_users_of_applications_from_its_first_moment_on(bench, tmp_path):
    """Data without users would be open to every certificate that is let in."""
    b = bench()
    state = relate(b, b.found(), Requirer(1))
    source = tmp_path / "snapshot.tar.gz"
    source.write_bytes(b"x")
    state = change(state, resources={testing.Resource(name="snapshot", path=source)})
    b.run(b.context.on.action("restore", params={}), state)
    assert b.engine.restored[-1].access == dataclasses.replace(
        b.engine.access[-1], adds_issued=True
    )


def test_the_first_of_two_applications_with_one_name_or_overlapping_prefixes_wins(bench):
    b = bench()
    first = Requirer(0, "first", "/data/")
    state = relate(b, b.found(), first)
    below = Requirer(1, "below", "/data/below/")
    same = Requirer(0, "same", "/same/", mtls_cert=make_certificate("first"))
    state = relate(b, state, below, same)
    assert "overlaps '/data/' of first" in below.read_refusal(state)
    assert "'first'" in same.read_refusal(state)
    assert "(and 1 more)" in state.app_status.message
    assert first.read(state)["username"] == "first"


def test_the_guide_for_kubernetes_keeps_applications_from_its_keys(bench):
    (command,) = read_commands("docs/how-to/etcd-for-kubernetes.md")
    config = dict([command.removeprefix("juju config etcd ").split("=")])
    b = bench()
    greedy, modest = Requirer(0, "greedy", "/"), Requirer(1, "modest", "/registry-cache/")
    state = relate(b, change(b.found(), config=config), greedy, modest)
    assert "prefix '/' overlaps the reserved '/registry/'" in greedy.read_refusal(state)
    assert "reserved-prefixes" in state.app_status.message
    assert [user.name for user in b.engine.access[-1].users] == ["modest"]
    assert "username" not in greedy.read(state)


def test_an_application_keeps_a_prefix_that_is_reserved_later(bench):
    b = bench()
    app = Requirer(0, prefix="/")
    state = change(relate(b, b.found(), app), config={"reserved-prefixes": "/registry/"})
    state = b.wake(b.run(b.context.on.config_changed(), state))
    assert app.read(state)["username"] == "app"
    assert b.engine.access[-1].users == (UserSpec("app", "etcd-client:app", ("/",)),)
    assert isinstance(state.app_status, testing.ActiveStatus)
    assert "keeps prefix '/' despite the reserved '/registry/'" in state.app_status.message


@pytest.mark.parametrize(
    ("prefix", "user", "is_granted"),
    [
        ("/registry/held/", "app", True),
        ("/registry/held/", "renamed", True),
        ("/registry/", "app", False),
        ("/registry/secrets/", "app", False),
        ("/reg", "app", False),
        ("/rollingops/a/b/", "app", False),
        ("/rollingops/c/", "app", True),
        ("registry/", "app", True),
    ],
)
def test_a_standing_grant_opens_no_other_reserved_key(prefix, user, is_granted):
    settings, _ = load_settings({"reserved-prefixes": "/rollingops/a/, /registry/,"})
    held = ClientRequest(1, "app", Asked("", "/registry/held/", ""), "app", "CERT", "signer")
    request = dataclasses.replace(held, asked=Asked("", prefix, ""), user=user)
    (verdict,) = decide_grants([request], [held.to_grant()], (), settings)
    assert (verdict.refusal is None) is is_granted


@pytest.mark.parametrize(
    "text",
    ["/registry/*", '["/registry/"]', "'/registry/'", "/a/;/b/", "/a/; /b/", "/a/|/b/", "/a/:/b/"],
)
def test_a_pattern_that_would_reserve_nothing_is_a_wrong_option(text):
    _, (problem,) = load_settings({"reserved-prefixes": text})
    assert "list plain prefixes" in problem.reason


@pytest.mark.parametrize("is_reversed", [False, True])
def test_nobody_is_called_like_the_signer_of_another_certificate(is_reversed):
    def ask(number: int, user: str, signer: str) -> ClientRequest:
        asked = Asked(str(number), f"/{user}/", "")
        return ClientRequest(number, user, asked, user, "CERT", signer)

    twin = ask(0, "twin", "twin")
    pair = [ask(1, "app", "signer"), ask(2, "signer", "signer")]
    verdicts = decide_grants([twin, *pair][:: -1 if is_reversed else 1], (), (), Settings())
    assert [verdict.refusal is None for verdict in verdicts] == [True, True, False]


def test_a_new_application_is_not_called_like_a_signer_in_another_case():
    first = ClientRequest(1, "app", Asked("", "/a/", ""), "app", "CERT", "Vault")
    second = ClientRequest(2, "vault", Asked("", "/b/", ""), "vault", "CERT", "vault")
    for standing in ([first], [second], [first, second]):
        grants = [request.to_grant() for request in standing]
        verdicts = decide_grants([first, second], grants, (), Settings())
        assert [verdict.request for verdict in verdicts if not verdict.refusal] == standing


def test_applications_that_take_turns_share_their_keys(bench):
    b = bench()
    prefix = "/rollingops/default/cluster/"
    apps = [Requirer(1, name, prefix) for name in ("one", "two")]
    state = relate(b, b.found(), *apps)
    assert [app.read(state)["username"] for app in apps] == ["one", "two"]


@pytest.mark.parametrize(
    ("option", "value"), [("auth-enabled", False), ("tls", False), ("enable-v2", True)]
)
def test_without_users_nobody_is_let_in(bench, option, value):
    b = bench()
    engine = {"engine": "etcd"} if option == "enable-v2" else {}
    app = Requirer(0)
    state = relate(b, b.found(config=engine), app)
    assert app.read(state)["username"] == "app"
    state = change(state, config={**engine, option: value})
    for _ in range(HOOKS):
        state = b.run(b.context.on.config_changed(), state)
    assert b.engine.prepared[-1].client_certificates == ()
    assert f"set the option {option} of etcd" in state.app_status.message
    assert "username" not in app.read(state)


def test_users_count_until_no_unit_lets_anybody_in_for_them(bench):
    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    state = relate(b, b.found(), Requirer(0))
    trusted = peer_bag(state)["client-trust"]
    state = change(state, relations=with_peers(state, {1: {"client-trust": trusted}}))
    state = change(state, config={"auth-enabled": False})
    for _ in range(HOOKS):
        state = b.run(b.context.on.config_changed(), state)
    assert app_bag(state)["access"].startswith("on ")
    state = change(state, relations=with_peers(state, {1: {}}))
    for _ in range(2):
        state = b.wake(state)
    assert app_bag(state)["access"] == "off"


@pytest.mark.parametrize("config", [{}, {"engine": "etcd", "enable-v2": False}])
@pytest.mark.parametrize("is_paused", [True, False])
def test_a_leader_without_a_member_lets_an_application_in(bench, config, is_paused):
    """Its own etcd reads the certificate when it starts again."""
    b = bench()
    state = b.found(config=config)
    for number in (1, 2):
        b.engine.cluster.found(f"etcd{number}", f"https://10.0.0.{number}:2380")
    if is_paused:
        run_action(b, "pause", state)
    else:
        state = b.wake(state)
        b.engine.stop()
        b.engine.data = DataState.UNMOUNTED
    app = Requirer(0)
    assert app.read(relate(b, state, app))["username"] == "app"
    assert not b.engine.is_running


def test_an_operator_cannot_take_the_name_of_an_application(bench):
    b = bench()
    state = relate(b, b.found(), Requirer(0))
    with pytest.raises(testing.ActionFailed, match="cannot be had"):
        run_action(b, "generate-client-certificates", state, cn="app")
    run_action(b, "list-certificates", state)
    assert "app (related application, keys below /app/)" in b.context.action_results["output"]


def test_applications_are_told_the_addresses_of_their_own_space(bench):
    b = bench()
    spaces = {"cluster": "10.0.0.1", "db": "10.0.0.1", "etcd-client": "10.9.0.1"}
    networks = {
        testing.Network(
            endpoint,
            bind_addresses=[testing.BindAddress([testing.Address(address)])],
            ingress_addresses=[address],
        )
        for endpoint, address in spaces.items()
    }
    app = Requirer(0)
    state = b.found(networks=networks)
    assert b.engine.prepared[-1].addresses.applications == "", "nobody is related"
    relations, secrets = {*state.relations, app.relation}, {*state.secrets, app.secret}
    for _ in range(HOOKS):
        state = change(state, relations=relations, secrets=secrets, networks=networks)
        state = b.wake(state)
        relations, secrets = state.relations, state.secrets
    assert app.read(state)["uris"] == "https://10.9.0.1:2379"
    assert "10.9.0.1" in b.engine.prepared[-1].addresses.served
    assert peer_bag(state)["client-url"] == "https://10.0.0.1:2379"


def test_an_application_in_another_model_seals_its_certificate(bench):
    b = bench()
    app = Requirer(0)
    far = {"remote_app_name": "app", "remote_model_uuid": "11111111-2222-4333-8444-555555555555"}
    bag = {"prefix": "/app/"}
    app.relation = testing.Relation("etcd-client", remote_app_data=bag, **far)
    state = relate(b, b.found(), app)
    offered = state.get_relation(app.relation.id)
    key = state.get_secret(id=offered.local_app_data["encryption-secret"]).latest_content
    sealed = Fernet(key["encryption-key"]).encrypt(make_certificate("app").encode()).decode()
    told = dataclasses.replace(offered, remote_app_data={**bag, "mtls-cert": sealed})
    relations = {told, *(r for r in state.relations if r.id != told.id)}
    state = change(state, relations=relations)
    for _ in range(HOOKS):
        state = b.wake(state)
    assert app.read(state)["username"] == "app"


def test_an_application_gets_a_ca_that_is_related_later(bench):
    b, app = bench(), Requirer(1)
    state = relate(b, b.found(), app)
    ca = make_authority("related", now()).certificate
    provider = testing.Relation("certificates", remote_units_data={0: {"ca": ca}})
    state = change(state, relations={*state.relations, provider})
    state = b.run(b.context.on.relation_changed(provider, remote_unit=0), state)
    assert ca in app.read(state)["tls-ca"]
