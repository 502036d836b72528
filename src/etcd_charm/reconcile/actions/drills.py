"""The restore drill: restores the newest backup into a temporary member, and compares its keys."""

import logging
import math
import time
from collections.abc import Callable

import ops

from etcd_charm.cluster.backups.drills import is_drill_due, plan_first_drill, record_drill
from etcd_charm.cluster.backups.records import DrillOutcome, DrillResult
from etcd_charm.cluster.errors import NeedsOperator, Retry
from etcd_charm.cluster.facts import Facts
from etcd_charm.reconcile.actions.archives import Past
from etcd_charm.reconcile.actions.context import (
    ActionContext,
    ActionRefused,
    demand_filled,
    demand_view,
    list_urls,
)
from etcd_charm.reconcile.gather import JujuFacts
from etcd_charm.reconcile.relations.backups import find_relation, look_at_bucket
from etcd_charm.reconcile.relations.drills import read_drill, write_drill
from etcd_charm.workload.engines.interface import Wanted
from kvbackup.errors import BackupError
from kvbackup.key_digests import KeyDigest, digest_keys
from kvbackup.repository.planning import Point
from kvclient import KvClientError
from kvclient.archive.chain import find_end

logger = logging.getLogger(__name__)


def run_if_due(context: ActionContext) -> None:
    juju, facts = context.observe()
    if is_drill_due(look_at_bucket(context.charm, context.workload.archive, facts)):
        _run(context, juju, facts, logger.info)


def run_drill(context: ActionContext, event: ops.ActionEvent) -> None:
    juju, facts = context.observe()
    context.lead(juju)
    if find_relation(context.charm.model) is None:
        raise ActionRefused("a drill restores from a bucket: relate s3-parameters first")
    if facts.record.restore is not None or facts.record.rebuild is not None:
        raise ActionRefused("a restore or a rebuild is under way")
    demand_filled(facts)
    outcome = _run(context, juju, facts, event.log)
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
        outcome = DrillOutcome(DrillResult.FAILED, str(error))
    except OSError as error:
        outcome = DrillOutcome(DrillResult.FAILED, f"{error.filename}: {error.strerror}")
    logger.info("restore drill %s: %s", outcome.result.value, outcome.detail)
    former = read_drill(charm) or plan_first_drill(facts.now_s)
    write_drill(charm, record_drill(former, outcome, int(time.time())))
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
    chosen = past.choose(Point())
    if juju.record.cluster_id and int(chosen.base.cluster, 16) != int(juju.record.cluster_id, 16):
        raise BackupError("the bucket has no snapshot of this cluster: run the action snapshot")
    end = find_end(chosen.segments)
    has_changes = end > chosen.base.last_revision
    revision = end if has_changes else chosen.base.revision
    expected, problem = _digest_cluster(context, urls, revision)
    began_s = time.monotonic()
    context.reconciler.adopt_options(juju)
    with (
        past.fetch(chosen, Point(revision=end) if has_changes else None) as fetched,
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


def _digest_cluster(
    context: ActionContext, urls: list[str], revision: int
) -> tuple[KeyDigest | None, str]:
    try:
        with context.workload.api.connect(urls) as client:
            return digest_keys(client, revision), ""
    except KvClientError as error:
        return None, error.message
