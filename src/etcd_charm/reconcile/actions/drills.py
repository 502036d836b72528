"""The restore drill: restores the newest backup into a temporary member, and compares its keys."""

import logging
import math
import time
from collections.abc import Callable
from dataclasses import replace

import ops

from etcd_charm.cluster.backups.drills import is_drill_due, plan_first_drill, record_drill
from etcd_charm.cluster.backups.records import DrillOutcome, DrillResult
from etcd_charm.cluster.errors import NeedsOperator, Retry
from etcd_charm.cluster.facts import Facts
from etcd_charm.cluster.operations.tables import Work
from etcd_charm.reconcile.actions.archives import Past
from etcd_charm.reconcile.actions.context import (
    ActionContext,
    ActionRefused,
    demand_allowed,
    demand_filled,
    demand_view,
    list_urls,
)
from etcd_charm.reconcile.gather import JujuFacts
from etcd_charm.reconcile.relations.backups import find_relation
from etcd_charm.reconcile.relations.branches import read_branch
from etcd_charm.reconcile.relations.drills import read_drill, write_drill
from etcd_charm.workload.engines.interface import Wanted
from kvbackup.errors import BackupError
from kvbackup.key_digests import KeyDigest, digest_keys
from kvbackup.repository.catalogue import Restorable
from kvbackup.repository.histories import name_history
from kvbackup.repository.latest import demand_uploaded
from kvbackup.repository.planning import Point, find_latest_revision
from kvclient import KvClientError
from kvclient.archive.times import format_time

logger = logging.getLogger(__name__)


def run_if_due(context: ActionContext) -> None:
    juju, facts = context.observe()
    if is_drill_due(context.reconciler.hook.observe_backups(facts)):
        _run(context, juju, facts, logger.info)


def run_drill(context: ActionContext, event: ops.ActionEvent) -> None:
    juju, facts = context.observe()
    context.lead(juju)
    if find_relation(context.charm.model) is None:
        raise ActionRefused("a drill restores from a bucket: relate s3-parameters first")
    demand_allowed(facts, Work.BACKUP_JOB)
    demand_filled(facts)
    outcome = _run(context, juju, facts, event.log)
    if outcome.needs_snapshot and (record := read_drill(context.charm)):
        # The operator has seen this failure, so the drill after the next snapshot may end it.
        write_drill(context.charm, replace(record, next_s=record.taken_s))
    event.set_results({"result": outcome.result.value, "output": outcome.detail})
    if outcome.result is not DrillResult.PASSED:
        raise ActionRefused(outcome.detail)
    event.set_results({"restore-seconds": str(outcome.restore_s)})


def _run(
    context: ActionContext, juju: JujuFacts, facts: Facts, say: Callable[[str], None]
) -> DrillOutcome:
    """Run a drill and record it.

    Raises:
        Retry: the unit is not set up.
    """
    charm, wanted = context.charm, juju.describe_wanted()
    if wanted is None:
        raise Retry("the unit is not set up yet: wait until it is active")
    urls = list_urls(demand_view(facts))
    try:
        outcome = _compare(context, juju, wanted, urls, say)
    except (BackupError, NeedsOperator, KvClientError) as error:
        outcome = DrillOutcome(
            DrillResult.FAILED, str(error), needs_snapshot=isinstance(error, BackupError)
        )
    except OSError as error:
        outcome = DrillOutcome(DrillResult.FAILED, f"{error.filename}: {error.strerror}")
    logger.info("restore drill %s: %s", outcome.result.value, outcome.detail)
    former = read_drill(charm) or plan_first_drill(facts.now_s)
    write_drill(charm, record_drill(former, outcome, int(time.time())))
    if outcome.needs_snapshot:
        context.reconciler.wake("the bucket needs a snapshot")
    return outcome


def _compare(
    context: ActionContext,
    juju: JujuFacts,
    wanted: Wanted,
    urls: list[str],
    say: Callable[[str], None],
) -> DrillOutcome:
    """The cluster is read first: it may compact the revision while the backup is restored."""
    workload = context.workload
    past = Past(context.charm, workload, say)
    chosen = _choose_latest(context, juju, past)
    revision = find_latest_revision(chosen)
    expected, problem = _digest_cluster(context, urls, revision)
    compacts = revision >= chosen.base.last_revision  # or the snapshot may be beyond it
    began_s = time.monotonic()
    context.reconciler.adopt_options(juju)
    with (
        past.fetch(chosen, Point(), compacts=compacts) as fetched,
        workload.snapshots.serve_snapshot(wanted, juju.storage, fetched.snapshot) as client,
    ):
        restore_s = math.ceil(time.monotonic() - began_s)
        found = digest_keys(client, revision)
    if expected is None:
        detail = f"the backup starts, but the cluster does not give revision {revision}: {problem}"
        return DrillOutcome(DrillResult.INCONCLUSIVE, detail, restore_s)
    if found != expected:
        detail = (
            f"at revision {revision}, the backup's {found.keys_count} keys differ from the "
            f"cluster's {expected.keys_count}: run the actions check-consistency and snapshot"
        )
        return DrillOutcome(DrillResult.FAILED, detail, restore_s)
    detail = f"{found.keys_count} keys equal the cluster's at revision {revision}"
    return DrillOutcome(DrillResult.PASSED, detail, restore_s)


def _choose_latest(context: ActionContext, juju: JujuFacts, past: Past) -> Restorable:
    """Return the bucket's latest state, and refuse one that is older than what was uploaded."""
    cluster_id = int(juju.record.cluster_id or "0", 16)
    history = name_history(cluster_id, read_branch(context.charm))
    uploaded = context.workload.archive.read_uploaded(history)  # first: the archiver goes on
    chosen = past.choose(Point())
    if int(chosen.base.cluster, 16) != cluster_id:
        raise BackupError("the bucket has no snapshot of this cluster: run the action snapshot")
    demand_uploaded(past.open_for_reading(), chosen, history, uploaded)
    taken_s = juju.record.snapshot.verified_s if juju.record.snapshot else 0
    if not juju.settings.archive_age_s and 0 < chosen.base.sequence < taken_s:
        raise BackupError(f"the bucket lacks the snapshot of {format_time(taken_s)}")
    return chosen


def _digest_cluster(
    context: ActionContext, urls: list[str], revision: int
) -> tuple[KeyDigest | None, str]:
    try:
        with context.workload.api.connect(urls) as client:
            return digest_keys(client, revision), ""
    except KvClientError as error:
        return None, error.message
