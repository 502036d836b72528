"""Connection data of the interface `s3`.

Version 0 of the interface has the keys in the databag, version 1 in a secret that it names there.
Only the keys are certain to come; the rest is optional, and some providers send empty texts.
"""

import base64
import binascii
import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import field
from pathlib import PurePosixPath
from typing import Final
from urllib.parse import urlsplit

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.interfaces.histories import name_history
from etcd_charm.cluster.urls import has_login
from etcdwire.data_classes import frozen

AMAZON: Final = "https://s3.amazonaws.com"
_URI_STYLES: Final = {"path": "path", "host": "host", "virtual": "host"}
_ATTRIBUTE: Final = re.compile(r"([\w-]+)\s*[=:]\s*(\S.*)")
_CUSTOMER_KEY: Final = "server-side-encryption-customer"
CHECKSUM: Final = "sha256"
PLACE: Final = "place"
"""Both name the charm's own metadata of a snapshot. A provider's attributes of these names are left out."""
SECRET_FIELD: Final = "secret-extra"  # noqa: S105 - the name of a field
KEYS: Final = ("access-key", "secret-key")
VERSION_FIELDS: Final = ("version", "lib-version")
"""What says version 1: in the published library of the interface, and in its copies from before."""
ENCRYPTED: Final = ".enc"
"""What the names of encrypted snapshots end with."""
CHANGES: Final = "changes"
"""The folder of an application's archived changes; each cluster has one below it."""
SCHEDULED: Final = "scheduled"
"""The folder of its scheduled snapshots."""
DAILY: Final = "daily"
"""The folder of the snapshots that it takes without a schedule of the operator's."""
TRIGGERED: Final = "triggered"
"""The folder of the snapshots that it takes when the archive needs a base."""
SNAPSHOT_PREFIX: Final = "etcd-snapshot-"
"""What the names of the charm's snapshots begin with; the time follows."""
_DATED: Final = re.compile(SNAPSHOT_PREFIX + r"\d{4}(-\d\d){3}(\.\d\d){2}\.tar\.gz")
"""Exactly as `snapshots.pack_snapshot` names them: other digits would sort before all of a year."""
KEY_FIELD: Final = "key"
KEY_LENGTH_MIN: Final = 16
"""Shorter ones are soon guessed."""


@frozen
class Bucket:
    """Where it is and how to be let in."""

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


def decode_bucket(bag: Mapping[str, str], secret: Mapping[str, str]) -> Bucket | None:
    """Return the bucket; nothing while the provider has not answered.

    Raises:
        NeedsOperator: the answer cannot be used.
    """
    access_key, secret_key = ((secret.get(key) or bag.get(key) or "").strip() for key in KEYS)
    if not access_key or not secret_key:
        return None
    name = bag.get("bucket", "").strip()
    if not name:
        raise NeedsOperator("the related s3 provider names no bucket: set its option bucket")
    endpoint = bag.get("endpoint", "").strip().rstrip("/") or AMAZON
    if "://" not in endpoint:
        endpoint = f"https://{endpoint}"
    if has_login(endpoint):
        raise NeedsOperator(
            "the related s3 provider has an endpoint with a login in front of the host: leave that "
            "out, keys are options of their own"
        )
    if not _is_endpoint(endpoint):
        raise NeedsOperator(
            f"the related s3 provider has the endpoint {endpoint!r}: it has to be a URL such as "
            "https://s3.example.org, without a path"
        )
    return Bucket(
        name=name,
        access_key=access_key,
        secret_key=secret_key,
        endpoint=endpoint,
        path=bag.get("path", "").strip().strip("/"),
        region=bag.get("region", "").strip(),
        uri_style=_URI_STYLES.get(bag.get("s3-uri-style", "").strip().lower(), ""),
        storage_class=bag.get("storage-class", "").strip(),
        headers=_decode_attributes(bag.get("attributes", "")),
        authorities=_decode_chain(bag.get("tls-ca-chain", "")),
    )


def _is_endpoint(url: str) -> bool:
    try:
        parts = urlsplit(url)
    except ValueError:  # brackets that hold no address
        return False
    return parts.scheme in ("http", "https") and bool(parts.hostname) and not parts.path


def _decode_attributes(text: str) -> tuple[tuple[str, str], ...]:
    """Return the headers that a provider names: ``Name=value`` in a JSON list, or between commas.

    Raises:
        NeedsOperator: one has no value, or asks for something that the charm does not do.
    """
    try:
        found = json.loads(text) if text else []
    except ValueError:
        found = text.split(",")
    entries = found if isinstance(found, list) else [found]
    headers = []
    for entry in filter(None, (str(entry).strip() for entry in entries)):
        match = _ATTRIBUTE.fullmatch(entry)
        if match is None:
            raise NeedsOperator(
                f"the related s3 provider has the attribute {entry!r}: it has to be Name=value"
            )
        if _CUSTOMER_KEY in match[1].lower():
            raise NeedsOperator(
                f"the related s3 provider has the attribute {match[1]}, which the charm does not "
                "support: remove it there, and encrypt snapshots with the option snapshot-key"
            )
        if match[1].lower().removeprefix("x-amz-meta-") not in (CHECKSUM, PLACE):
            headers.append((match[1], match[2]))
    return tuple(headers)


def _decode_chain(text: str) -> str:
    """Return certificates as PEM, whether they come so or in base64, as a list or as one text."""
    try:
        found = json.loads(text) if text else []
    except ValueError:
        found = text
    lines = found if isinstance(found, list) else [str(found or "")]
    pem = "\n".join(str(line).strip() for line in lines)
    if not pem or "-----BEGIN" in pem:
        return pem
    try:
        return "\n".join(base64.b64decode(str(line)).decode() for line in lines)
    except (binascii.Error, ValueError) as error:
        raise NeedsOperator(
            "the related s3 provider has a tls-ca-chain that is no certificate: set it again"
        ) from error


def decode_snapshot_key(uri: str, secret: Mapping[str, str]) -> str:
    """Return the key that the secret of the option snapshot-key holds; a line's end is none of it.

    Raises:
        NeedsOperator: there is none, or it is too short.
    """
    key = secret.get(KEY_FIELD, "").strip()
    if len(key) >= KEY_LENGTH_MIN:
        return key
    flaw = f"has {len(key)} characters in" if key else "lacks"
    raise NeedsOperator(
        f"option snapshot-key: its secret {flaw} the field {KEY_FIELD}: put {KEY_LENGTH_MIN} or "
        f"more there: juju update-secret {uri} {KEY_FIELD}#file=<file>"
    )


def is_encrypted(snapshot_id: str) -> bool:
    """Whether a snapshot in a bucket is encrypted."""
    return snapshot_id.endswith(ENCRYPTED)


def name_folder(model: str, application: str, suffix: str) -> str:
    """Return where an application's snapshots lie below the bucket's path.

    Other applications may have the same bucket, and even the same name in a model of the same name on
    another controller: their snapshots are never dropped. Those of earlier charms have no suffix.
    """
    return "-".join(filter(None, (model, application, suffix)))


def find_folder(snapshot_id: str) -> str:
    """Return the folder of the application that has taken a snapshot."""
    folder = snapshot_id.rpartition("/")[0]
    parent, _, last = folder.rpartition("/")
    return parent if parent and last in (SCHEDULED, DAILY, TRIGGERED) else folder


def format_place(cluster_id: int, first: int, last: int, branch: str = "") -> str:
    """Return where in a cluster's history a snapshot was taken: at one of two revisions or between.

    Changes of that history continue it.
    """
    return f"{name_history(cluster_id, branch)}/{first}/{last}" if cluster_id and first else ""


def is_version_0(bag: Mapping[str, str]) -> bool:
    """Whether a provider waits for the name of a bucket: it answers without a version."""
    return bool(bag) and not any(name in bag for name in VERSION_FIELDS)


def choose_second(unit: str, units: Iterable[str], now_s: int) -> int:
    """Return the next second by which only this unit names a snapshot.

    Units share a folder, where a name that is given twice loses a snapshot. So they take turns with the
    seconds, which needs neither equal clocks nor a quorum. This unit may have used the present second.
    """
    ranked = sorted({unit, *units})
    return now_s + 1 + (ranked.index(unit) - now_s - 1) % len(ranked)


def is_dated(name: str) -> bool:
    """Whether a snapshot has the name that it was given, which says how new it is."""
    return _DATED.fullmatch(name.removesuffix(ENCRYPTED)) is not None


def list_outdated(names: Iterable[str], newest: str, kept: int) -> list[str]:
    """Return the snapshots of a folder that go, so that so many stay up to the one just taken.

    Names say times. Those with a later one stay until it has come: a clock was wrong, and nobody knows
    whether it was then or is now. So do files with other names, and those in other folders.
    """
    folder = "".join(newest.rpartition("/")[:2])
    own = (name for name in names if name.startswith(folder) and is_dated(name[len(folder) :]))
    return sorted((name for name in own if name < newest), reverse=True)[kept - 1 :]


def list_superseded(names: Iterable[str], newest: str, kept: int) -> list[str]:
    """Return the daily and triggered snapshots that have so many later ones by the calendar.

    A triggered snapshot supersedes none: the one before it may be the last base before a gap.
    """
    folder = find_folder(newest)
    paths = [path for path in map(PurePosixPath, names) if is_dated(path.name)]
    periodic = (PurePosixPath(folder, SCHEDULED), PurePosixPath(folder, DAILY))
    automatic = (PurePosixPath(folder, DAILY), PurePosixPath(folder, TRIGGERED))
    last = PurePosixPath(newest).name
    later = sorted(path.name for path in paths if path.parent in periodic and path.name <= last)
    limit = later[-kept] if len(later) >= kept else ""
    return [str(path) for path in paths if path.parent in automatic and path.name < limit]
