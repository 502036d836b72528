"""Reads a bucket's settings from AWS's usual environment variables and files.

The order is that of the AWS CLI: variables, then the credentials file, then the config file. Nothing here
asks an instance-metadata service, assumes a role, or runs a credential process.
"""

import configparser
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from kvbackup.errors import BackupError
from kvbackup.storage.bucket import AMAZON, Bucket, is_endpoint

_KEYS: Final = ("aws_access_key_id", "aws_secret_access_key", "aws_session_token")
_STYLES: Final = {"path": "path", "virtual": "host"}


def read_bucket(name: str, environment: Mapping[str, str]) -> tuple[Bucket, str]:
    """Return a bucket, and the session token that goes with its keys.

    Raises:
        BackupError: there are no credentials, or a setting is wrong.
    """
    profile = _read_profile(environment)
    s3 = dict(_split_nested(profile.get("s3", "")))

    def pick(setting: str, *variables: str) -> str:
        return next(filter(None, map(environment.get, variables)), profile.get(setting, ""))

    if environment.get("AWS_ACCESS_KEY_ID"):
        access_key, secret_key, token = (environment.get(key.upper(), "") for key in _KEYS)
    else:
        access_key, secret_key, token = (profile.get(key, "") for key in _KEYS)
    if not access_key or not secret_key:
        raise BackupError(
            "no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or put them in "
            '~/.aws/credentials. For a role or SSO: eval "$(aws configure export-credentials '
            '--format env)"'
        )
    endpoint = (
        pick("endpoint_url", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL").rstrip("/") or AMAZON
    )
    if "@" in endpoint:
        raise BackupError("AWS_ENDPOINT_URL has a login before the host: leave that out")
    if not is_endpoint(endpoint):
        raise BackupError(
            f"the S3 endpoint {endpoint!r} is not a URL such as https://s3.example.org, without a "
            "path: set AWS_ENDPOINT_URL"
        )
    bundle = pick("ca_bundle", "AWS_CA_BUNDLE")
    bucket = Bucket(
        name,
        access_key,
        secret_key,
        endpoint,
        region=pick("region", "AWS_REGION", "AWS_DEFAULT_REGION"),
        uri_style=_STYLES.get(s3.get("addressing_style", ""), ""),
        authorities=_read_bundle(bundle) if bundle else "",
    )
    return bucket, token


def _read_profile(environment: Mapping[str, str]) -> dict[str, str]:
    name = environment.get("AWS_PROFILE") or "default"
    folder = Path(environment.get("HOME") or Path.home(), ".aws")
    config = _parse(environment.get("AWS_CONFIG_FILE") or folder / "config")
    credentials = _parse(environment.get("AWS_SHARED_CREDENTIALS_FILE") or folder / "credentials")
    sections = [(config, f"profile {name}"), (credentials, name)]
    if name == "default":
        sections.insert(0, (config, name))
    found = [file[section] for file, section in sections if file.has_section(section)]
    if not found and name != "default":
        raise BackupError(f"AWS_PROFILE={name}: neither AWS's config nor its credentials have it")
    return {key: value for section in found for key, value in section.items()}


def _parse(path: str | Path) -> configparser.RawConfigParser:
    parser = configparser.RawConfigParser()
    try:
        parser.read_string(Path(path).expanduser().read_text(encoding="utf-8-sig"))
    except FileNotFoundError:
        pass
    except OSError as error:
        raise BackupError(f"{path}: {error.strerror}") from None
    except (configparser.Error, UnicodeError):  # their texts quote lines, which may have secrets
        raise BackupError(f"{path} is not an INI file with one [section] per profile") from None
    return parser


def _split_nested(text: str) -> list[tuple[str, str]]:
    pairs = (line.partition("=") for line in text.splitlines())
    return [(key.strip(), value.strip()) for key, _, value in pairs]


def _read_bundle(path: str) -> str:
    try:
        return Path(path).expanduser().read_text(errors="replace")
    except OSError as error:
        raise BackupError(f"AWS_CA_BUNDLE={path}: {error.strerror}") from None
