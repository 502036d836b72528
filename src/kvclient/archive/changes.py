"""All changes of a cluster of raftkvd, as it stores them: cheaper for both sides than a watch."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Final

from etcdwire.changes.rows import Row, decode_rows, revision_of
from etcdwire.own_services.standby import SERVICE, ChangesRequest, ChangesResponse
from etcdwire.protobuf import decode, encode
from kvclient.errors import RequestError, Unavailable

if TYPE_CHECKING:
    from kvclient.base_client import BaseClient
    from kvclient.connections.connection import Connection

ANSWER_S: Final = 10.0
"""For each part of an answer, which begins within a second. All of it has no limit: one revision may
be of any size, and the next attempt would be as slow."""
_RENUMBERED: Final = "a promotion came between, or this cluster made a new copy as a standby"
"""Each handing over has a number of its own too, also one that was given up."""


def pull_changes(
    client: BaseClient, start_revision: int, dial: Callable[[], Connection] | None = None
) -> Iterator[tuple[int, list[Row]]]:
    """(cluster, rows of whole revisions) as they come; without rows after a second without any.

    All over one connection: another one may lead to a cluster that was restored meanwhile, so who
    goes on there has to compare what both have. ``dial`` opens it in the client's place.

    Raises:
        RequestError: it is etcd, the user lacks the role root, or the first revision is compacted.
        Unavailable: the connection broke, or a standby made a new copy, perhaps of another history.
    """
    connection = (dial or client.dial)()
    copy_number = 0
    try:
        while True:
            answer = _ask(client, connection, start_revision)
            if copy_number and answer.copy_number not in (0, copy_number):
                raise Unavailable(_RENUMBERED, connection.endpoint)
            copy_number = answer.copy_number or copy_number
            rows = list(decode_rows(answer.rows))
            if rows:
                start_revision = revision_of(rows[-1]) + 1
            yield answer.header.cluster_id if answer.header is not None else 0, rows
    finally:
        connection.close()


def _ask(client: BaseClient, connection: Connection, start_revision: int) -> ChangesResponse:
    """The next changes, if need be after a new login: a standby's copy may outlast any token."""
    request = encode(ChangesRequest(start_revision))
    ask = partial(connection.stream, SERVICE + b"Changes", request, ANSWER_S)
    metadata = client.metadata()
    try:
        bodies = list(ask(metadata))
    except RequestError as error:
        if not client.needs_login(error, metadata):
            raise
        bodies = list(ask(client.metadata()))
    if not bodies:
        raise Unavailable("empty answer", connection.endpoint)
    return decode(ChangesResponse, bodies[0])
