"""Compares a running cluster with its repository, and records where they have parted."""

import time
from collections.abc import Callable
from contextlib import suppress

from etcdwire.changes.rows import is_of_no_key, key_of
from etcdwire.messages import KeyValue
from etcdwire.protobuf import decode
from kvbackup.errors import ColdError, DeniedError
from kvbackup.repository.branch_points import Loss, Start
from kvbackup.repository.histories import make_branch, name_history
from kvbackup.repository.lineage import Lineage, is_fork, is_other_timeline
from kvbackup.repository.writing import Writer
from kvclient import Client, KvClientError
from kvclient.archive.chain import find_end
from kvclient.archive.histories import Relation
from kvclient.archive.phases import read_part
from kvclient.archive.recognition import KEYS_MAX, compare_keys

Look = Callable[[], int]
"""Gives the cluster's revision by a linearizable read; 0 without a quorum."""


def read_lineage(client: Client) -> Lineage:
    voters = frozenset(one.member_id for one in client.member_list() if not one.is_learner)
    return Lineage(client.status().raft_term, voters, bool(read_part(client).timeline))


def choose_branch(
    client: Client, writer: Writer, cluster_id: int, *, revision: int, lineage: Lineage, look: Look
) -> tuple[str, bool]:
    """Return the branch for a snapshot of a revision, and whether it is new.

    A new one begins if the cluster may lack writes that its backups have.
    """
    branch = writer.find_branch(cluster_id)
    history = name_history(cluster_id, branch)
    saved, saved_lineage = writer.find_snapshot_end(history)
    archived = find_end(writer.list_segments(history))
    end = max(saved, archived)
    is_behind = 0 < look() < end  # the look comes last, because an archiver may be uploading
    keys = Relation.FORKED if is_behind else _compare_archive(client, writer, history)
    is_proven = keys is Relation.FORKED or is_other_timeline(saved_lineage, lineage)
    has_keys = keys is Relation.SAME and archived >= saved
    is_new = is_proven or is_fork(saved_lineage, lineage, has_archived_keys=has_keys)
    if is_new:
        branch = make_branch(branch, int(time.time()), 0)
        history = name_history(cluster_id, branch)
        # If the snapshot fails after a guess, the archive must continue the former history without a gap.
        start = revision if is_proven else min(revision, end or revision)
        writer.begin(history, Start(start, is_guess=not is_proven))
    elif not end and not writer.find_start(history):  # an archiver may begin during the upload
        with suppress(DeniedError):  # these credentials may be for snapshots only
            writer.record_start(history, Start(revision))
    record_losses(writer, history, look, client, revision)
    return branch, is_new


def record_losses(
    writer: Writer, history: str, look: Look, client: Client | None = None, point: int = 0
) -> None:
    """Record which histories before the current one end with changes that the cluster lacks.

    Args:
        writer: of the repository.
        history: the current one.
        look: is called after the listing, so a higher revision in that is lost for certain.
        client: compares the last archived keys as well.
        point: the revision of a snapshot that is being saved, if it is earlier than the look.
    """
    ends = writer.list_earlier_ends(history)
    if not ends or not (revision := look()):
        return
    point = min(point or revision, revision)
    folders = writer.list_folders()
    for one, end in ends.items():
        if writer.branch_points.is_abandoned(one, folders.get(one, {}), point, end):
            continue
        if revision < end or (client and _compare_archive(client, writer, one) is Relation.FORKED):
            writer.record_loss(one, Loss(point, end))


def _compare_archive(client: Client, writer: Writer, history: str) -> Relation:
    """Compare the keys of a history's last archived revision with the cluster's."""
    end = find_end(writer.list_segments(history))
    with suppress(ColdError, DeniedError, KvClientError):
        keys = {
            key_of(row): None if number & 1 else decode(KeyValue, row)
            for number, row in writer.read_newest(history, end)[-KEYS_MAX:]
            if not is_of_no_key(row)
        }
        return compare_keys(client, end, keys)
    return Relation.UNKNOWN
