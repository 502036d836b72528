"""The source of `restore salvage=true`: the damaged data of the cluster's only member."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import ops

from etcd_charm.cluster.facts import Facts
from etcd_charm.cluster.members.repair import can_salvage
from etcd_charm.reconcile.actions.context import ActionContext, ActionRefused, limit_lines


@contextmanager
def open_salvaged(
    context: ActionContext, event: ops.ActionEvent, facts: Facts
) -> Iterator[tuple[Path, str]]:
    """Give a snapshot of what can be read, and any warning. The results list what it lacks."""
    for name in ("path", "id", "time", "revision", "repository"):
        if event.params.get(name):
            raise ActionRefused(f"say either salvage=true or {name}=")
    if not can_salvage(facts):
        raise ActionRefused(
            "salvage=true is only for the damaged data of a lone raftkv member: see juju status"
        )
    snapshots = context.workload.snapshots
    with snapshots.open_scratch_folder() as folder:
        event.log("reading the damaged data")
        salvaged = snapshots.salvage(snapshot := folder / "salvaged.db")
        yield snapshot, "\n".join(salvaged.warnings)
    results = {"kept": f"{salvaged.keys_count} keys", "dropped": limit_lines(salvaged.dropped)}
    event.set_results({"salvage": results})
