"""The address and the credentials of an S3 bucket."""

from dataclasses import field
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from etcdwire.data_classes import frozen

AMAZON: Final = "https://s3.amazonaws.com"


@frozen
class Bucket:
    """Where a bucket is, and how to log in."""

    name: str
    access_key: str = field(repr=False)
    secret_key: str = field(repr=False)
    endpoint: str = AMAZON
    """A URL without a path."""
    path: str = ""
    """What the names of all objects begin with; no slash at either end."""
    region: str = ""
    uri_style: str = ""
    """Where the bucket's name goes: "path", "host", or empty for what the endpoint is known to take."""
    storage_class: str = ""
    headers: tuple[tuple[str, str], ...] = ()
    """What the provider wants to be sent with each object, such as its encryption by the server."""
    authorities: str = field(default="", repr=False)
    """The authority of the server's certificate, as PEM; empty for the well-known ones."""


class Login(NamedTuple):
    """The credentials that sign one request."""

    access_key: str
    secret_key: str
    session_token: str = ""


def is_endpoint(url: str) -> bool:
    """Whether a URL names a server and nothing else."""
    try:
        parts = urlsplit(url)
    except ValueError:  # brackets that hold no address
        return False
    return parts.scheme in ("http", "https") and bool(parts.hostname) and not parts.path
