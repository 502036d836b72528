"""The option `follow` and its secret."""

from collections.abc import Mapping
from typing import Final
from urllib.parse import urlsplit

import ops

from etcd_charm.cluster.settings import Option, Problem, Settings, describe_unreadable
from etcd_charm.cluster.urls import has_login
from etcd_charm.workload.certificates import is_locked, is_pair, keep_certificates, rewrite_key
from etcd_charm.workload.engines.interface import Followed

OPTION: Final = "follow"
FIELDS: Final = {
    "endpoints": "endpoints",
    "ca-certificate": "ca",
    "certificate": "certificate",
    "private-key": "key",
    "username": "user",
    "password": "password",
}
"""Of the secret, and what they are here."""


def read_followed(
    charm: ops.CharmBase, settings: Settings, options: Mapping[str, Option]
) -> tuple[Followed | None, tuple[Problem, ...]]:
    """Return the cluster to follow, if there is one, and what is wrong with the option."""
    uri = str(options.get(OPTION) or "")
    if not uri:
        return None, ()
    if settings.engine != "raftkv":
        reason = f"the engine {settings.engine} follows no other cluster: reset the option"
        return None, (Problem(OPTION, reason),)
    try:
        content = charm.model.get_secret(id=uri).get_content(refresh=True)
    except ops.ModelError:
        return None, (Problem(OPTION, describe_unreadable(uri, charm.app.name)),)
    followed, reason = decode_followed(content)
    return (None, (Problem(OPTION, f"in its secret {reason}"),)) if reason else (followed, ())


def decode_followed(content: Mapping[str, str]) -> tuple[Followed, str]:
    """Return what a secret says, and what is wrong with it."""
    unknown = sorted(set(content) - set(FIELDS))
    texts = {ours: content.get(theirs, "").strip() for theirs, ours in FIELDS.items()}
    urls = tuple(url.strip() for url in texts.pop("endpoints").split(",") if url.strip())
    is_ca = not texts["ca"] or bool(keep_certificates(texts["ca"]))
    texts["ca"] = keep_certificates(texts["ca"])
    texts["certificate"] = keep_certificates(texts["certificate"]).strip() or texts["certificate"]
    texts["key"] = rewrite_key(texts["key"]).strip()
    followed = Followed(urls, **texts)
    wrong = [url for url in urls if not _is_url(url)]
    reason = ""
    if unknown:
        reason = f"the field {unknown[0]} is unknown: there are {', '.join(FIELDS)}"
    elif not urls:
        reason = "the field endpoints is missing: https://HOST:2379,..."
    elif any(map(has_login, urls)):
        reason = "a URL in endpoints has a login: use the fields username and password"
    elif wrong:
        reason = f"{wrong[0]!r} in endpoints is no URL such as https://HOST:2379"
    elif not is_ca:
        reason = "ca-certificate is no PEM certificate"
    elif bool(followed.certificate) != bool(followed.key):
        reason = "certificate and private-key must be given together"
    elif followed.key and is_locked(followed.key):
        reason = "private-key has a pass phrase: give it without, as openssl pkey writes it"
    elif followed.certificate and not is_pair(followed.certificate, followed.key):
        reason = "private-key does not belong to certificate"
    elif bool(followed.user) != bool(followed.password):
        reason = "username and password must be given together"
    return followed, reason


def _is_url(text: str) -> bool:
    try:
        parts = urlsplit(text)
        return parts.scheme in ("http", "https") and bool(parts.hostname) and bool(parts.port)
    except ValueError:
        return False
