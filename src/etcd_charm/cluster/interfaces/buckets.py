"""Connection data of the interface `s3`.

Version 0 of the interface has the keys in the databag, version 1 in a secret that it names there.
Only the keys are certain to come; the rest is optional, and some providers send empty texts.
"""

import base64
import binascii
import json
import re
from collections.abc import Iterable, Mapping
from typing import Final

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.urls import has_login
from kvbackup.errors import Terms
from kvbackup.repository.layout import CHECKSUM, ORIGIN, PLACE
from kvbackup.storage.bucket import AMAZON, Bucket, is_endpoint
from kvbackup.storage.encrypted import KEY_LENGTH_MIN

_URI_STYLES: Final = {"path": "path", "host": "host", "virtual": "host"}
_ATTRIBUTE: Final = re.compile(r"([\w-]+)\s*[=:]\s*(\S.*)")
_CUSTOMER_KEY: Final = "server-side-encryption-customer"
SECRET_FIELD: Final = "secret-extra"  # noqa: S105 - the name of a field
KEYS: Final = ("access-key", "secret-key")
VERSION_FIELDS: Final = ("version", "lib-version")
"""What says version 1: in the published library of the interface, and in its copies from before."""
KEY_FIELD: Final = "key"
TERMS: Final = Terms(
    key="snapshot-key",
    set_key="set the option snapshot-key to its secret, or old-snapshot-keys only to read it",
    add_key="add its key to the secret of the option old-snapshot-keys",
    listing="the action list-snapshots",
    ranges="the result restorable of the action list-snapshots",
    snapshot="id={}",
    time='time="{}"',
    revision="revision=",
    access_key="the provider's access-key",
    secret_key="the provider's secret-key",  # noqa: S106 - the name of an option
    bucket="the provider's option bucket",
    region="the provider's option region",
    authority="the provider's tls-ca-chain",
    settings="the provider's options",
)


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
        raise NeedsOperator(
            Code.BUCKET_UNUSABLE, "the related s3 provider names no bucket: set its option bucket"
        )
    region = bag.get("region", "").strip()
    amazon = f"https://s3.{region}.amazonaws.com.cn" if region.startswith("cn-") else AMAZON
    endpoint = bag.get("endpoint", "").strip().rstrip("/") or amazon
    if "://" not in endpoint:
        endpoint = f"https://{endpoint}"
    if has_login(endpoint):
        raise NeedsOperator(
            Code.BUCKET_UNUSABLE,
            "the related s3 provider has an endpoint with a login in front of the host: leave that "
            "out, keys are options of their own",
        )
    if not is_endpoint(endpoint):
        raise NeedsOperator(
            Code.BUCKET_UNUSABLE,
            f"the related s3 provider has the endpoint {endpoint!r}: it has to be a URL such as "
            "https://s3.example.org, without a path",
        )
    return Bucket(
        name=name,
        access_key=access_key,
        secret_key=secret_key,
        endpoint=endpoint,
        path=bag.get("path", "").strip().strip("/"),
        region=region,
        uri_style=_URI_STYLES.get(bag.get("s3-uri-style", "").strip().lower(), ""),
        storage_class=bag.get("storage-class", "").strip(),
        headers=_decode_attributes(bag.get("attributes", "")),
        authorities=_decode_chain(bag.get("tls-ca-chain", "")),
    )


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
                Code.BUCKET_UNUSABLE,
                f"the related s3 provider has the attribute {entry!r}: it has to be Name=value",
            )
        if _CUSTOMER_KEY in match[1].lower():
            raise NeedsOperator(
                Code.BUCKET_UNUSABLE,
                f"the related s3 provider has the attribute {match[1]}, which the charm does not "
                "support: remove it there, and encrypt snapshots with the option snapshot-key",
            )
        if match[1].lower().removeprefix("x-amz-meta-") not in (
            CHECKSUM,
            ORIGIN,
            PLACE,
        ):  # a snapshot's own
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
            Code.BUCKET_UNUSABLE,
            "the related s3 provider has a tls-ca-chain that is no certificate: set it again",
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
        Code.SNAPSHOT_KEY_UNUSABLE,
        f"option snapshot-key: its secret {flaw} the field {KEY_FIELD}: put {KEY_LENGTH_MIN} or "
        f"more there: juju update-secret {uri} {KEY_FIELD}#file=<file>",
    )


def name_folder(model: str, application: str, suffix: str) -> str:
    """Return where an application's snapshots lie below the bucket's path.

    Other applications may have the same bucket, and even the same name in a model of the same name on
    another controller: their snapshots are never dropped. Those of earlier charms have no suffix.
    """
    return "-".join(filter(None, (model, application, suffix)))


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
