"""`Archive` on this machine: S3, and the systemd units of the archiver and the backup jobs."""

import hashlib
import time
from collections.abc import Iterable
from dataclasses import asdict, astuple
from pathlib import Path
from typing import TYPE_CHECKING

from etcd_charm.cluster.backups.jobs import Job
from etcd_charm.cluster.interfaces.buckets import TERMS
from etcd_charm.workload.backups import archive_service, replaying, schedule
from etcd_charm.workload.engines.install import install_own_build
from etcd_charm.workload.engines.interface import Archiving, Replayed
from etcd_charm.workload.machine import charm_metrics
from etcd_charm.workload.machine.http_proxy import find_proxy
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import BucketState, StatePart
from kvbackup.archiver.report import ArchiveReport, read_uploaded
from kvbackup.storage.bucket import Bucket
from kvbackup.storage.interface import Storage
from kvclient.archive.stream import Part

if TYPE_CHECKING:
    from kvbackup.storage.s3 import S3Storage

GOOD_HOLDS_S = 240
"""Less than Juju lets pass between two update-status."""
REFUSED_HOLDS_S = 30


class LocalArchive:
    """See `Archive` for each method."""

    def __init__(self, paths: Paths, part: StatePart[BucketState]) -> None:
        self._part = part
        self._checked: BucketState | None = None
        self._paths = paths

    def open_store(self, bucket: Bucket) -> Storage:
        return _open_s3(bucket)

    def check_bucket(self, bucket: Bucket) -> str:
        last, now_s = self._checked or self._part.load(), int(time.time())
        asked = hashlib.sha256(repr(astuple(bucket)).encode()).hexdigest()
        holds_s = REFUSED_HOLDS_S if last.bucket_problem else GOOD_HOLDS_S
        if asked == last.bucket_asked and 0 <= now_s - last.bucket_asked_s < holds_s:
            return last.bucket_problem
        problem = _open_s3(bucket).find_problem()
        self._checked = BucketState(asked, now_s, problem)
        return problem

    def record_bucket_check(self) -> None:
        if self._checked is not None:
            self._part.note(**asdict(self._checked))
            self._checked = None

    def keep_archiver(self, unit: str, wanted: Archiving) -> None:
        archive_service.keep(self._paths, unit, wanted)

    def read_archiver(self) -> ArchiveReport:
        return archive_service.judge_report(self._paths, int(time.time()))

    def end_archiver(self, unit: str, *, brings_rest: bool) -> None:
        archive_service.end(self._paths, unit, brings_rest=brings_rest)

    def read_uploaded(self, history: str) -> int:
        return read_uploaded(self._paths.archive, history)

    def replay_changes(self, archive: Path, parts: Iterable[Part], *, compacts: bool) -> Replayed:
        build = install_own_build(self._paths)  # the member's engine may be older, or be etcd
        return replaying.replay(build / "bin/python", archive, parts, compacts=compacts)

    def find_scheduled(self, unit: str, calendar: str, after_s: int) -> int | None:
        since_s = schedule.read_since(self._paths, unit)
        return charm_metrics.find_next(calendar, max(after_s, since_s)) if since_s else None

    def start_job(self, unit: str, job: Job) -> None:
        schedule.start_job(self._paths, unit, job)


def _open_s3(bucket: Bucket) -> "S3Storage":
    from kvbackup.storage.s3 import S3Storage  # noqa: PLC0415 - takes a while

    return S3Storage(bucket, TERMS, proxy=find_proxy(bucket.endpoint))
