"""Waiting for changes in the v2 mode, while members come and go."""

from __future__ import annotations

import http.client
import sys
import time
from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Final

from kvclient import Unavailable
from raftkvctl.options import Options
from raftkvctl.v2.errors import V2CommandError
from raftkvctl.v2.requests import INDEX, keys, request_one

PAUSE_S: Final = 0.1
"""After a wait that ended without a change: a server may end each one at once."""
_OUTDATED: Final = "401:"
"""Begins the error of an index before the last 1000 changes."""


def changes(
    options: Options, key: str, after_index: int, *, recursive: bool
) -> Iterator[dict[str, Any]]:
    """Each change after an index, or with 0 from now on.

    A wait that a member ends goes on where it began, at any endpoint.

    Raises:
        V2CommandError: refused, no member answers, or the next change is forgotten.
    """
    query: dict[str, object] = {"wait": "true"}
    if recursive:
        query["recursive"] = "true"
    if after_index:
        query["waitIndex"] = after_index + 1
    is_from_now = not after_index
    options = _prefer_answering(options)
    while True:
        try:
            data = keys(options, "GET", key, query, timeout_s=0)
        except V2CommandError as error:
            if not (is_from_now and "waitIndex" in query and str(error).startswith(_OUTDATED)):
                raise
            print(f"Warning: changes may have been missed ({error})", file=sys.stderr)
            del query["waitIndex"]
            continue
        if data.keys() == {INDEX}:
            query.setdefault("waitIndex", data[INDEX] + 1)
            time.sleep(PAUSE_S)
            options = _prefer_answering(options)
            continue
        query["waitIndex"], is_from_now = data["node"]["modifiedIndex"] + 1, False
        yield data


def _prefer_answering(options: Options) -> Options:
    """Begin with an endpoint that answers: a wait cannot tell one that hangs from a quiet key."""
    endpoints = options.endpoints
    for at, endpoint in enumerate(endpoints[:-1]):
        try:
            request_one(options, options.url_of(endpoint), "GET", "/version", b"", "", None)
        except (OSError, http.client.HTTPException, Unavailable):
            continue
        except V2CommandError:
            pass  # an answer all the same
        return replace(options, endpoints=endpoints[at:] + endpoints[:at])
    return replace(options, endpoints=endpoints[-1:] + endpoints[:-1])
