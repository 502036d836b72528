"""Finds and renews the settings of S3 as the AWS CLI does. The only module that imports `botocore`."""

import codecs
import os
import re
import tempfile
import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, Final

from botocore import UNSIGNED, exceptions
from botocore.config import Config
from botocore.configprovider import ConfiguredEndpointProvider
from botocore.session import Session

from kvbackup.errors import BackupError
from kvbackup.storage.bucket import AMAZON, Bucket, Login, is_endpoint

_STYLES: Final = {"path": "path", "virtual": "host"}
_FILES: Final = {
    "config_file": ("AWS_CONFIG_FILE", "~/.aws/config"),
    "credentials_file": ("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials"),
}
_NO_CREDENTIALS: Final = (
    "no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, put them in "
    "~/.aws/credentials, or give this machine a role"
)
_DECORATED: Final = re.compile(r"""^(["']).*\1$|\s[#;]""")
_LOCK: Final = threading.Lock()


class AwsProfile:
    """The settings that an environment selects. Methods raise ``BackupError``."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment
        self._files: dict[str, bytes] | None = None
        self._session: Any = None

    def log_in(self) -> Login:
        """Return the current credentials. `botocore` renews a role's, but reads files only once."""
        with _applying(self._environment), _explaining():
            files = {setting: _read_file(*place) for setting, place in _FILES.items()}
            if files != self._files:
                self._session, self._files = _open_session(files), files
            found = self._session.get_credentials().get_frozen_credentials()
        if not found.access_key or not found.secret_key:
            raise BackupError(_NO_CREDENTIALS)
        return Login(found.access_key, found.secret_key, found.token or "")

    def describe_bucket(self, name: str) -> Bucket:
        login, session = self.log_in(), self._session
        with _applying(self._environment), _explaining():
            bundle, s3 = map(session.get_config_variable, ("ca_bundle", "s3"))
            bucket = Bucket(
                name,
                login.access_key,
                login.secret_key,
                _find_endpoint(session),
                region=session.get_config_variable("region") or "",
                uri_style=_STYLES.get((s3 or {}).get("addressing_style", ""), ""),
                authorities=_read_bundle(bundle) if bundle else "",
            )
        for setting in ("access_key", "secret_key", "endpoint", "region"):
            if _DECORATED.search(getattr(bucket, setting)):
                raise BackupError(
                    f"the {setting.replace('_', ' ')} for S3 has quotes or a comment: remove them, "
                    "because AWS's files take the rest of the line as the value"
                )
        return bucket


def read_bucket(name: str, environment: Mapping[str, str]) -> tuple[Bucket, str]:
    """Return a bucket, and the session token that goes with its keys. Neither is renewed."""
    profile = AwsProfile(environment)
    return profile.describe_bucket(name), profile.log_in().session_token


@contextmanager
def _applying(environment: Mapping[str, str]) -> Iterator[None]:
    """Show `botocore` an environment without its empty variables. It reads only the process's own."""
    with _LOCK:
        wanted = {name: value for name, value in environment.items() if value}
        if environment is not os.environ:  # only the process's own implies this machine's role
            wanted.setdefault("AWS_EC2_METADATA_DISABLED", "true")
        names = {name for name in (*os.environ, *wanted) if name.startswith("AWS_")} | {"HOME"}
        former = {name: os.environ.get(name) for name in names}
        _set_variables({name: wanted.get(name) for name in names})
        try:
            yield
        finally:
            _set_variables(former)


def _set_variables(values: Mapping[str, str | None]) -> None:
    for name, value in values.items():
        if value is None:
            os.environ.pop(name, None)
        elif os.environ.get(name) != value:
            os.environ[name] = value


def _read_file(variable: str, default: str) -> bytes:
    """Read a settings file. `botocore` would skip an unreadable one, and use Amazon's endpoint."""
    path = os.path.expanduser(os.environ.get(variable, default))  # noqa: PTH111 - needs no home
    try:
        return Path(path).read_bytes()
    except FileNotFoundError:
        return b""
    except OSError as error:
        if variable not in os.environ and not os.path.lexists(path):  # the home is closed to us
            return b""
        raise BackupError(f"{path}: {error.strerror}: name another file in {variable}") from None


def _open_session(files: Mapping[str, bytes]) -> Any:
    """Return a session that has loaded its files and found credentials."""
    session, originals = Session(), {}
    if region := os.environ.get("AWS_REGION"):
        session.set_config_variable("region", region)
    with ExitStack() as copies:
        for setting, content in files.items():
            if content.startswith(codecs.BOM_UTF8):  # Notepad writes it, and `botocore` refuses it
                copy = copies.enter_context(tempfile.NamedTemporaryFile(buffering=0))
                copy.write(content.removeprefix(codecs.BOM_UTF8))
                originals[copy.name] = session.get_config_variable(setting)
                session.set_config_variable(setting, copy.name)
        try:
            if session.get_credentials() is None:
                raise BackupError(_NO_CREDENTIALS)
        except exceptions.ConfigParseError as error:  # its cause quotes lines with secrets
            path = originals.get(error.kwargs["path"], error.kwargs["path"])
            raise BackupError(
                f"{path} is not an INI file in UTF-8 with one [section] per profile"
            ) from None
    return session


def _find_endpoint(session: Any) -> str:
    if session.get_config_variable("ignore_configured_endpoint_urls"):
        return _resolve_endpoint(session)
    provider = ConfiguredEndpointProvider(session.full_config, session.get_scoped_config(), "s3")
    try:
        endpoint = str(provider.provide() or "").rstrip("/")
    except AttributeError:
        raise BackupError("in [services] of AWS's config, indent the lines below `s3 =`") from None
    if not endpoint:
        return _resolve_endpoint(session)
    if "@" in endpoint:
        raise BackupError("AWS_ENDPOINT_URL has a login before the host: leave that out")
    if not is_endpoint(endpoint):
        raise BackupError(
            f"the S3 endpoint {endpoint!r} is not a URL such as https://s3.example.org, without a "
            "path: set AWS_ENDPOINT_URL"
        )
    return endpoint


def _resolve_endpoint(session: Any) -> str:
    """Return Amazon's endpoint for the region, and the FIPS and dual-stack settings. It sends nothing."""
    region = session.get_config_variable("region") or "us-east-1"
    if _DECORATED.search(region):
        return AMAZON  # the caller explains it
    config = Config(signature_version=UNSIGNED, defaults_mode="legacy")  # `auto` asks the instance
    with closing(session.create_client("s3", region, config=config)) as client:
        endpoint = str(client.meta.endpoint_url)
    return AMAZON if endpoint == f"https://s3.{region}.amazonaws.com" else endpoint


def _read_bundle(path: str) -> str:
    try:
        text = Path(os.path.expanduser(path)).read_text(errors="replace")  # noqa: PTH111 - as above
    except OSError as error:
        raise BackupError(f"AWS_CA_BUNDLE={path}: {error.strerror}") from None
    if not text:
        raise BackupError(f"AWS_CA_BUNDLE={path} is empty: put the CA's certificate there")
    return text


@contextmanager
def _explaining() -> Iterator[None]:
    try:
        yield
    except exceptions.ProfileNotFound as error:
        raise BackupError(
            f"AWS_PROFILE={error.kwargs['profile']}: neither AWS's config nor its credentials have it"
        ) from None
    except exceptions.PartialCredentialsError as error:
        raise BackupError(f"{_NO_CREDENTIALS} ({error})") from None
    except (
        exceptions.BotoCoreError,
        exceptions.ClientError,
        OSError,  # a token file or a credential process is missing
        RuntimeError,  # renewed credentials have expired too
        ValueError,
    ) as error:
        raise BackupError(f"check AWS's settings and credentials: {error}") from None
