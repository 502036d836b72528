"""Credentials come from AWS's variables and files, and from nowhere else."""

import pytest

from kvbackup.errors import PLAIN_TERMS, BackupError
from kvbackup.storage import urls
from kvbackup.storage.aws import read_bucket
from kvbackup.storage.bucket import Bucket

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
