"""AWS's variables, files and roles. Every role comes from a server on loopback."""

import json
import pwd
import re
import socket
import time
from http.server import BaseHTTPRequestHandler
from itertools import count

import pytest
import urllib3

from kvbackup.errors import PLAIN_TERMS, BackupError
from kvbackup.storage import urls
from kvbackup.storage.aws import AwsProfile, read_bucket
from kvbackup.storage.bucket import Bucket
from tests.unit.kvbackup.test_s3 import Answers, EmptyBucket, serving

KEYS = {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "s"}
CONFIG = """
[default]
region = eu-west-1
[profile lab]
endpoint_url = http://127.0.0.1:9000/
aws_access_key_id = overridden
s3 =
  addressing_style = path
"""
CREDENTIALS = """
[default]
aws_access_key_id = a-default
aws_secret_access_key = s%default
[lab]
aws_access_key_id = a-lab
aws_secret_access_key = s-lab
aws_session_token = t-lab
"""


@pytest.fixture
def home(tmp_path):
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/config").write_text(CONFIG)
    (tmp_path / ".aws/credentials").write_text(CREDENTIALS)
    return {"HOME": str(tmp_path)}


def test_files_give_the_default_profile(home):
    assert read_bucket("b", home) == (
        Bucket("b", "a-default", "s%default", region="eu-west-1"),
        "",
    )


def test_a_named_profile_has_its_own_settings(home):
    bucket = Bucket("b", "a-lab", "s-lab", "http://127.0.0.1:9000", uri_style="path")
    assert read_bucket("b", {**home, "AWS_PROFILE": "lab"}) == (bucket, "t-lab")


def test_variables_win_and_take_no_token_from_a_file(home):
    given = {**home, **KEYS, "AWS_PROFILE": "lab", "AWS_ENDPOINT_URL_S3": "https://s3.test"}
    bucket, token = read_bucket("b", {**given, "AWS_ENDPOINT_URL": "https://other.test"})
    assert (bucket.access_key, bucket.endpoint, token) == ("a", "https://s3.test", "")


@pytest.mark.parametrize(
    ("given", "remedy"),
    [
        ({}, "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
        ({"AWS_ACCESS_KEY_ID": "a"}, "no credentials"),
        ({**KEYS, "AWS_SECRET_ACCESS_KEY": '"hush"'}, "secret key for S3 has quotes"),
        ({**KEYS, "AWS_REGION": "eu-west-1  # ours"}, "region for S3 has quotes or a comment"),
        ({**KEYS, "AWS_CA_BUNDLE": "/dev/null"}, "is empty"),
        ({"AWS_PROFILE": "lost"}, "AWS_PROFILE=lost"),
        ({**KEYS, "AWS_ENDPOINT_URL": "s3.test"}, "not a URL such as"),
        ({**KEYS, "AWS_ENDPOINT_URL": "https://me:hush@s3.test"}, "leave that out"),
        ({**KEYS, "AWS_CA_BUNDLE": "/nonexistent"}, "AWS_CA_BUNDLE=/nonexistent: No such file"),
    ],
)
def test_a_wrong_setting_names_its_remedy(tmp_path, given, remedy):
    with pytest.raises(BackupError, match=remedy) as refusal:
        read_bucket("b", {"HOME": str(tmp_path), **given})
    assert "hush" not in str(refusal.value)


def test_a_malformed_file_is_not_quoted(home, tmp_path):
    (tmp_path / ".aws/credentials").write_text("aws_secret_access_key = hush")
    with pytest.raises(BackupError, match="is not an INI file") as refusal:
        read_bucket("b", home)
    assert "hush" not in str(refusal.value)


@pytest.mark.parametrize(
    ("url", "remedy"),
    [("s3://a:hush@b/c", "takes no credentials"), ("gs://b", "neither"), ("file://b", "neither")],
)
def test_a_wrong_url_is_refused(url, remedy):
    with pytest.raises(BackupError, match=remedy):
        urls.open_url(url, KEYS, PLAIN_TERMS)


def test_without_the_extra_the_error_names_the_install_command(monkeypatch):
    monkeypatch.setattr(urls, "find_spec", lambda _: None)
    with pytest.raises(BackupError, match=r"pip install 'raftkv\[s3\]'"):
        urls.open_url("s3://b/c", KEYS, PLAIN_TERMS)


@pytest.mark.parametrize(("start", "end"), [("", "\n"), ("\ufeff", "\r\n")])
def test_the_services_section_names_the_endpoint(home, tmp_path, start, end):
    lines = [
        "[default]",
        "services = lab",
        "[services lab]",
        "s3 =",
        "  endpoint_url = http://s3.test",
    ]
    (tmp_path / ".aws/config").write_bytes((start + end.join(lines)).encode())
    assert read_bucket("b", {**home, "AWS_PROFILE": ""})[0].endpoint == "http://s3.test"
    (tmp_path / ".aws/config").write_text("\n".join(map(str.strip, lines)))
    with pytest.raises(BackupError, match="indent the lines"):
        read_bucket("b", home)


@pytest.mark.parametrize("given", [{}, {"HOME": "/nonexistent"}, {"HOME": "/dev/null"}])
def test_an_arbitrary_user_needs_no_home(given, monkeypatch):
    monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)
    assert read_bucket("b", {**KEYS, **given})[0] == Bucket("b", "a", "s")


def test_a_running_process_signs_with_renewed_keys(home, tmp_path):
    signers = []

    class Noting(EmptyBucket, BaseHTTPRequestHandler):
        def do_GET(self):
            signers.extend(re.findall(r"Credential=([^/]+)", self.headers["Authorization"]))
            super().do_GET()

    with serving(Noting) as endpoint:
        given = {**home, "AWS_ENDPOINT_URL": endpoint}
        storage = urls.open_url("s3://backups", given, PLAIN_TERMS).storage
        storage.list_objects("")
        (tmp_path / ".aws/credentials").write_text(CREDENTIALS.replace("a-default", "a-renewed"))
        storage.list_objects("")
    assert signers == ["a-default", "a-renewed"]


@pytest.mark.parametrize("source", ["instance", "container", "web identity"])
def test_a_role_is_found_and_renewed(source, tmp_path, monkeypatch):
    def resolve(host, *given, getaddrinfo=socket.getaddrinfo):
        if host != "127.0.0.1":
            pytest.fail(f"it was about to ask {host}")
        return getaddrinfo(host, *given)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    numbers = count()

    def issue():
        soon = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 300))
        tokens = dict.fromkeys(("Token", "SessionToken"), "t")
        return {
            "AccessKeyId": f"role-{next(numbers)}",
            "SecretAccessKey": "s",
            "Expiration": soon,
            **tokens,
        }

    class Cloud(Answers, BaseHTTPRequestHandler):
        def do_PUT(self):
            self.answer(200, b"token")

        def do_GET(self):
            self.answer(
                200, json.dumps(issue()).encode() if self.path.endswith("role") else b"role"
            )

        def do_POST(self):
            self.take()
            body = "".join(f"<{name}>{value}</{name}>" for name, value in issue().items())
            for tag in ("Credentials", "AssumeRoleWithWebIdentityResult", "Response"):
                body = f"<{tag}>{body}</{tag}>"
            self.answer(200, body.encode())

    (tmp_path / "token").write_text("a token")
    with serving(Cloud) as url:
        local = {
            "HOME": str(tmp_path),
            "AWS_ENDPOINT_URL": url,
            "AWS_EC2_METADATA_SERVICE_ENDPOINT": url,
        }
        given = {
            "instance": {"AWS_EC2_METADATA_DISABLED": "false"},
            "container": {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{url}/role"},
            "web identity": {
                "AWS_ROLE_ARN": "arn:aws:iam::123456789012:role/backups",
                "AWS_WEB_IDENTITY_TOKEN_FILE": str(tmp_path / "token"),
            },
        }
        profile = AwsProfile(local | given[source])
        first, second = profile.log_in(), profile.log_in()
    assert (first.access_key[:5], first.session_token) == ("role-", "t")
    if source != "instance":  # `botocore` puts that renewal off by some minutes
        assert first != second


CHINA, FIPS = {"AWS_REGION": "cn-north-1"}, {"AWS_USE_FIPS_ENDPOINT": "true"}
DUAL_STACK = {"AWS_USE_DUALSTACK_ENDPOINT": "true"}


@pytest.mark.parametrize(
    ("name", "given", "host"),
    [
        ("backups", {}, "s3.us-west-2.amazonaws.com"),
        ("backups", CHINA, "s3.cn-north-1.amazonaws.com.cn"),
        ("backups", CHINA | DUAL_STACK, "s3.dualstack.cn-north-1.amazonaws.com.cn"),
        ("backups", FIPS, "s3-fips.us-west-2.amazonaws.com"),
        ("backups", FIPS | DUAL_STACK, "s3-fips.dualstack.us-west-2.amazonaws.com"),
        ("backups", FIPS | {"AWS_REGION": "us-gov-west-1"}, "s3-fips.us-gov-west-1.amazonaws.com"),
        ("backups", {"AWS_PROFILE": "ipv6"}, "s3.dualstack.us-west-2.amazonaws.com"),
        (f"{'a' * 55}-s3alias", {}, "s3.us-west-2.amazonaws.com"),
    ],
)
def test_requests_go_to_the_host_that_the_settings_select(
    tmp_path, monkeypatch, name, given, host
):
    def intercept(_pool, _method, url, **_):
        raise BackupError(url)

    monkeypatch.setattr(urllib3.PoolManager, "urlopen", intercept)
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_: pytest.fail("a request was sent"))
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/config").write_text("[profile ipv6]\ns3 =\n  use_dualstack_endpoint = true")
    environment = {"HOME": str(tmp_path), "AWS_REGION": "us-west-2", **KEYS, **given}
    storage = urls.open_url(f"s3://{name}/etcd", environment, PLAIN_TERMS).storage
    with pytest.raises(BackupError, match=re.escape(f"https://{name}.{host}/?")):
        storage.list_objects("etcd")
    with pytest.raises(BackupError, match=re.escape(f"https://{name}.{host}/etcd/a")):
        storage.write("etcd/a", b"")
