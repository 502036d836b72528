"""Opens the storage that a URL names: ``s3://BUCKET/PREFIX`` or ``file:///FOLDER``."""

import os
from collections.abc import Mapping
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from kvbackup.errors import BackupError, Terms
from kvbackup.storage.folder import FolderStorage
from kvbackup.storage.interface import Storage


class Location(NamedTuple):
    """A name in a storage."""

    storage: Storage
    root: str
    """The URL of the storage. Followed by a name, it is that object's URL."""
    name: str


def open_url(url: str, environment: Mapping[str, str], terms: Terms) -> Location:
    """Return the storage of a URL. As in the AWS CLI, the path is not percent-encoded.

    Raises:
        BackupError: the URL is wrong, or S3 lacks its library or its credentials.
    """
    scheme, _, rest = url.partition("://")
    host, _, path = rest.partition("/")
    if "@" in host:
        raise BackupError(
            "a URL takes no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        )
    if scheme == "file" and not host:
        name = os.path.normpath(f"/{path.lstrip('/')}").lstrip("/")
        return Location(FolderStorage(Path("/")), "file:///", name)
    if scheme != "s3" or not host:
        raise BackupError(f"{url} is neither s3://BUCKET/PREFIX nor file:///FOLDER")
    if find_spec("minio") is None or find_spec("botocore") is None:
        raise BackupError(
            "s3:// needs the extra s3: run pip install 'raftkv[s3]', or in the source folder "
            "pip install '.[s3]'"
        )
    from kvbackup.storage.aws import AwsProfile  # noqa: PLC0415 - needs the extra
    from kvbackup.storage.s3 import S3Storage  # noqa: PLC0415 - needs the extra

    profile = AwsProfile(environment)
    bucket = profile.describe_bucket(host)
    storage = S3Storage(bucket, terms, proxy=_find_proxy(bucket.endpoint), log_in=profile.log_in)
    return Location(storage, f"s3://{host}/", path.strip("/"))


def _find_proxy(endpoint: str) -> str:
    from urllib.request import getproxies, proxy_bypass  # noqa: PLC0415 - takes a while

    server = urlsplit(endpoint)
    proxy = "" if proxy_bypass(server.netloc) else getproxies().get(server.scheme, "")
    return proxy if "://" in proxy or not proxy else f"http://{proxy}"
