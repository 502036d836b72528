"""An archiver's spool: a folder of segments for each history."""

from pathlib import Path

from etcdwire.changes.segments import Span, name_segment
from kvbackup.archiver.report import END
from kvbackup.repository.branch_points import Loss, Start
from kvbackup.repository.histories import read_cluster
from kvbackup.repository.writing import Writer
from kvclient import Client
from kvclient.archive.folder import list_spans
from kvclient.archive.following import look_at_any
from kvclient.archive.histories import Relation
from kvclient.archive.recognition import compare_keys, read_newest_keys


def list_all(folder: Path) -> list[Span]:
    return list_spans(folder) if folder.exists() else []


def read_end(folder: Path) -> int:
    """Return the last revision that went from a folder to the repository."""
    mark = folder / END
    return int(mark.read_text()) if mark.exists() else 0


def list_waiting(folder: Path) -> list[Span]:
    """Return the segments of a folder that are still to go to the repository."""
    end = read_end(folder)
    return [span for span in list_all(folder) if span.last > end]


def hand_over(client: Client, writer: Writer, folder: Path, history: str) -> None:
    """Give the next history the waiting changes of an ended one, if the cluster still has them.

    If it has lost them, that is recorded. Those that stay go to the ended history. No archiver may be
    running on the spool.
    """
    if not (waiting := list_waiting(folder)):
        return
    cluster_id, look, _ = look_at_any(client)
    if f"{cluster_id:x}" != read_cluster(history):
        return
    end, keys = read_newest_keys(folder)
    relation = Relation.FORKED if look.revision < end else compare_keys(client, end, keys)
    start = writer.find_start(history)
    if relation is Relation.FORKED:
        writer.begin(history, Start(look.revision))
        writer.record_loss(folder.name, Loss(start or look.revision, end))
    elif relation is Relation.SAME and (
        waiting[0].first <= start + 1 if start else history not in writer.list_folders()
    ):
        target = folder.with_name(history)
        target.mkdir(mode=0o700, exist_ok=True)
        for name in (name_segment(*span) for span in waiting if span.last > start):
            (folder / name).rename(target / name)
