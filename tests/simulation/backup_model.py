"""An operator who runs `raftkvctl`'s backup commands against a made-up cluster, storage and clock.

The oracle knows nothing of histories. It sees which acknowledged writes have reached the storage, and a
restore that succeeds must have them all. The archiver runs in a thread, but only while the model waits.
"""

import errno
import io
import os
import random
import sys
import tempfile
import threading
import time
from argparse import Namespace
from collections import Counter
from contextlib import contextmanager, nullcontext, redirect_stderr, redirect_stdout, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdwire import messages as m
from etcdwire.changes.rows import key_of, revision_of
from etcdwire.changes.segments import decode_segment
from etcdwire.errors import COMPACTED, Code
from etcdwire.hot import encode_key_value, encode_tombstone
from etcdwire.protobuf import decode
from kvbackup.archiver import uploading
from kvbackup.errors import PLAIN_TERMS, BackupError, RetiredKeyError
from kvbackup.repository import layout
from kvbackup.repository.planning import Point
from kvbackup.storage import encryption
from kvbackup.storage.encrypted import EncryptedStorage
from kvbackup.storage.urls import Location
from kvclient import KvClientError, RequestError
from kvclient.archive import following
from kvclient.archive.errors import ArchiveError, DivergedError
from kvclient.archive.times import format_time
from raftkv.bbolt.reader import Database
from raftkv.raft.core import FORCED_TERMS
from raftkv.snapshot.replay import read_rows
from raftkv.snapshot.source import database_bytes
from raftkvctl.options import UsageError
from raftkvctl.past import repositories, repository_commands
from tests.kit.memory_storage import FakeStore
from tests.simulation.test_verified_archives import save

URL = "etcd"
ORDINARY = ("write",) * 6 + ("save",) * 4 + ("change_members",) * 3 + ("fail_soon",) * 3
ORDINARY += ("write_unseen", "write_in_outage", "stay_quiet", "compact", "change_key")
ORDINARY += ("save_slowly", "restart_archiver", "restore", "undo")
UNSEEN = ("fail_soon", "write_unseen", "change_members")
"""These leave the repository as it is."""
FORKS = ("force", "roll_back")
FAILURES = (ArchiveError, UsageError, OSError)


@dataclass
class Life:
    """A cluster between two forks. It is also the client of that cluster."""

    cluster_id: int
    is_etcd: bool
    rows: list = field(default_factory=list)
    revision: int = 1
    compacted: int = 0
    term: int = 2
    voters: tuple = (1,)

    def state(self, revision):
        return reduce_rows(row for row in self.rows if revision_of(row) <= revision)

    def status(self):
        return SimpleNamespace(cluster_id=self.cluster_id, raft_term=self.term)

    def member_list(self):
        return [SimpleNamespace(member_id=one, is_learner=False) for one in self.voters]

    def call(self, *_):
        if self.is_etcd:
            raise RequestError(Code.UNIMPLEMENTED, "unknown service")
        return SimpleNamespace(timeline=1 + self.term // FORCED_TERMS)

    def range(self, request):
        revision = request.revision or self.revision
        if not self.compacted <= revision <= self.revision:
            raise RequestError(COMPACTED.code, COMPACTED.message)
        rows = (row for _, row in self.state(revision) if key_of(row) == request.key)
        header = m.ResponseHeader(cluster_id=self.cluster_id, revision=self.revision)
        return SimpleNamespace(header=header, kvs=[decode(m.KeyValue, row) for row in rows])


def reduce_rows(rows):
    last = {key_of(row[1]): row for row in rows}
    return sorted(row for row in last.values() if not row[0] & 1)


class Store(FakeStore):
    """Tells the model of each request."""

    def __init__(self, model):
        super().__init__()
        self._model = model

    def list_objects(self, *given):
        self._model.count_request()
        return super().list_objects(*given)

    def read_metadata(self, name):
        self._model.count_request()
        return super().read_metadata(name)

    def read(self, name):
        self._model.count_request()
        return super().read(name)

    def read_many(self, *given):
        self._model.count_request()
        return super().read_many(*given)

    def write(self, name, data):
        if layout.is_snapshot(name):
            self._model.before_upload()
        self._model.count_request()
        super().write(name, data)
        self.made[name] = format_time(self._model.now_s)
        self._model.note_object(name, data)

    def delete(self, names):
        for name in names:
            self._model.count_request()
            super().delete([name])


class Feed:
    """Stands for ``Following``: each run takes what the cluster has at that moment."""

    def __init__(self, model, _client, collector, *callbacks, warn=lambda _: None):
        self._warn, self._life = warn, model.life
        self._model, self._collector = model, collector
        self._keep, self._report, self._note = callbacks

    def stop(self):
        pass

    def run(self):
        life, collector, now_s = self._model.life, self._collector, self._model.now_s
        if life is not self._life:
            self._life = life
            self._warn("The cluster answers again")
        collector.see(*following.look_at(life))
        if collector.next_revision <= life.compacted:
            self._report(collector.skip(life.compacted))
        cursor, first = following.RowCursor(collector), collector.next_revision - 1
        served = max(first, life.compacted + 1)
        if cursor.take_rows([row for row in life.rows if revision_of(row) >= served], set()):
            collector.take(*cursor.taken, now_s, now_s)
            self._keep(*collector.cut())
        self._note(life.revision, now_s)

    catch_up = run


class Service:
    """`raftkvctl archive`. It takes one turn of its loops for each `tick`."""

    def __init__(self, model):
        self._model, self.error, self.stop = model, None, lambda: None
        self._turn, self._done = threading.Semaphore(0), threading.Semaphore(0)
        self.is_running = True
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self):
        self._turn.acquire()
        try:
            flags = self._model.make_flags(self._model.key, folder=URL)
            repository_commands.archive(Options(), flags, 1, lambda *_: None)
        except Exception as error:  # noqa: BLE001 - `tick` raises it in the test's thread
            self.error = error
        self.is_running = False
        self._done.release()

    def tick(self):
        if self.is_running:
            self._turn.release()
            self._done.acquire()
        if self.error and not isinstance(self.error, FAILURES):
            raise self.error

    def end(self):
        while self.is_running:
            self.stop()
            self.tick()
        self._thread.join()

    def run_archiver(self, archiver):
        """Stands for ``Archiver.run``: the collecting thread gets its turn whenever the other waits."""

        def wait(_):
            if not archiver._is_over.is_set():
                self._done.release()
                self._turn.acquire()
                self._collect(archiver)

        archiver._change_report(ended_branch=None)
        archiver._has_news.wait = archiver._is_over.wait = wait
        self._collect(archiver)
        archiver._serve()
        return True

    def _collect(self, archiver):
        try:
            if archiver._following:
                archiver._following.run()
            else:
                archiver._collect(self._model.life)
        except DivergedError as error:
            archiver._end_branch(str(error))
        except (KvClientError, ArchiveError, OSError):
            archiver._following = None


@dataclass
class Options:
    endpoints: tuple = ()
    timeout_s: float = 1


class Model:
    """Each public method that takes a number is a step of a story."""

    def __init__(self, home, *, is_etcd, is_archiver_old=False):
        self.home, self.now_s, self.store = home, 1_800_000_000, Store(self)
        self.is_archiver_old = is_archiver_old
        self.life, self.former = Life(1, is_etcd), None
        self.keys = ["the key with number 0"]
        self.key = self.keys[0]
        self.counts = Counter()
        self.fails_in = self._armed = 0
        self.is_away = False
        self.before_upload = lambda: None
        self.service = None
        self._archived = set()
        self._candidates = [self.life]
        """The last life that has left a trace in the storage, and all since. No reader knows of those."""
        self._unarchived = set()
        """The current life's own writes."""
        self._sent = None
        self._is_saved = False
        """Whether the current life has a snapshot."""
        self._has_forked = False

    def make_flags(self, key, **more):
        (path := self.home / key).exists() or path.write_text(key)
        flags = {"new_key": False, "keep": None, "recovery_window": None} | more
        return Namespace(encryption_key_file=path, prune_other_clusters=None, **flags)

    def count(self, error):
        self._armed -= 1
        if not self._armed:
            self.counts["failures"] += 1
            raise error

    def count_request(self):
        if self.is_away:
            raise BackupError("the storage is away")
        self.count(BackupError("the storage failed"))

    @contextmanager
    def failing(self):
        """Let the operation fail that `fail_soon` has chosen."""
        self._armed, self.fails_in = self.fails_in, 0
        try:
            yield
        finally:
            self._armed = 0

    @contextmanager
    def _sparing(self):
        armed, self._armed = self._armed, 0
        yield
        self._armed = armed

    def note_object(self, name, data):
        rows = []
        if layout.is_snapshot(name):
            (rows, self._candidates), self._is_saved = self._sent, True
        elif ".changes" in name:
            alone = FakeStore()
            alone.objects[name] = data
            ((_, plain),) = EncryptedStorage(alone, "", PLAIN_TERMS, self.keys).read_many([name])
            rows = list(decode_segment(plain).rows())
        if self._unarchived.intersection(rows):
            self._candidates = [self.life]
        self._archived.update(rows)

    def _fits(self, former):
        """Whether a snapshot could be of a former life too: it lacks none of the archived writes."""
        own, theirs = set(self.life.rows), set(former.rows)
        is_same = former.cluster_id == self.life.cluster_id and own <= theirs
        return is_same and self._archived.isdisjoint(theirs - own)

    def connect(self, *_):
        def snapshot(write):
            with self._sparing():
                later = [row for row in life.rows if revision_of(row) > life.compacted]
                save(self.home / "sent", life.state(life.compacted) + later, life.compacted)
                data = (self.home / "sent").read_bytes()
            self._sent = list(life.rows), [*filter(self._fits, self._candidates[:-1]), life]
            write(data)

        life = self.life
        life.snapshot = snapshot
        return nullcontext(life)

    def fail_soon(self, number):
        self.fails_in = number + 1

    def write_unseen(self, number):
        """The archiver lags."""
        life = self.life
        for at in range(number % 3 + 1):
            life.revision += 1
            self.counts["writes"] += 1
            key, value = b"key %d" % ((number + at) % 4), b"%d" % self.counts["writes"]
            row = life.revision << 21, encode_key_value(key, 2, life.revision, 1, value, 0)
            if number % 7 == 6 and not self._has_forked:  # two lives could delete alike
                row = life.revision << 21 | 1, encode_tombstone(key, life.revision)
            life.rows.append(row)
            self._unarchived.add(row)

    def write(self, number):
        self.write_unseen(number)
        with self.failing():
            self.service.tick()
        self.archive()
        if self._is_saved and not self._has_forked:
            assert self.life.rows[-1] in self._archived, "a write is not archived"

    def write_in_outage(self, number):
        self.write_unseen(number)
        self.is_away = True
        self.service.tick()
        self.is_away = False

    def archive(self):
        """Let the archiver catch up. Like systemd, start it again if it has ended."""
        for _ in range(3):
            if not (self.service and self.service.is_running):
                self.service = Service(self)
            self.service.tick()
        assert self.service.is_running, f"no key archives: {self.service.error}"

    def restart_archiver(self, _):
        with self.failing():
            self.service.end()
        self.archive()

    def stay_quiet(self, number):
        self.now_s += 3600 * (1 + number % 48)
        self.archive()

    def compact(self, _):
        self.archive()
        self.life.compacted = self.life.revision

    def change_members(self, number):
        life, new = self.life, self.now_s
        life.voters = ((*life.voters, new, new + 1), life.voters[:1], (new,))[number % 3]
        life.term += 1

    def _save(self, key, **flags):
        try:
            with self.failing():
                repository_commands.save(Options(), self.make_flags(key, file=URL, **flags))
        except FAILURES as error:
            if "failed" not in str(error):
                raise AssertionError(f"no key saves: {error}") from error
            return False
        return True

    def save(self, number):
        if self._save(self.key, keep=(None, 1, 2)[number % 3]):
            self.check(may_refuse=False)

    def save_slowly(self, number):
        """Clients write, and the archiver runs, while the snapshot is on its way."""

        def go_on():
            self.before_upload = lambda: None
            with self._sparing():
                self.write(number)
                self.check()

        self.before_upload = go_on
        self._save(self.key)
        self.before_upload = lambda: None

    def change_key(self, number):
        self.archive()
        self.keys.append(new := f"the key with number {len(self.keys)}")
        before = set(filter(layout.is_snapshot, self.store.objects))

        def go_on():
            self.before_upload = lambda: None
            with self._sparing():
                self.write_unseen(number)
                self.service.tick()

        self.before_upload = go_on if number % 2 else self.before_upload
        is_done = self._save(new, new_key=True)
        self.before_upload = lambda: None
        self.service.tick()
        if before == set(filter(layout.is_snapshot, self.store.objects)):
            assert not isinstance(self.service.error, RetiredKeyError), (
                "a failure ends the archiver"
            )
        accepted = [one for one in (self.key, new) if self._accepts(one)]
        assert accepted == [new] if is_done else accepted, "no key saves"
        self.key = accepted[0]
        self.archive()
        if is_done and not self._has_forked:
            assert not isinstance(self.read([new]), str), "a restore needs the former key"

    def _accepts(self, key):
        with suppress(BackupError):
            return repositories.open_for_writing(URL, self.make_flags(key))
        return None

    def _begin(self, life):
        self.life, self._unarchived, self._is_saved = life, set(), False
        self._candidates.append(life)

    def restore(self, _):
        """Start another cluster on the latest state, with a bump. The archiver stays."""
        self.archive()
        if not isinstance(rows := self.read(self.keys), str):
            self.counts["clusters"] += 1
            number, self.former = self.counts["clusters"], self.life
            self._begin(Life(number + 1, self.life.is_etcd, rows, 1000 * number, 1000 * number))

    def undo(self, _):
        if former := self.former:
            self.archive()
            self.former = self.life
            self._begin(former)

    def roll_back(self, number, **changes):
        life = self.life
        revision = max(life.revision - number % 4, life.compacted, 1)
        rows = [row for row in life.rows if revision_of(row) <= revision]
        self._has_forked = True
        self._begin(replace(life, rows=rows, revision=revision, **changes))

    def force(self, number):
        term = self.life.term + (1 if self.life.is_etcd else FORCED_TERMS)
        self.roll_back(number, term=term, voters=self.life.voters[-1:])

    def read(self, keys, *, verifies=False):
        """Return the live rows of the latest state as `raftkvctl` reads them, or its error."""
        with self._sparing():
            old = [self.make_flags(key).encryption_key_file for key in keys]
            flags = self.make_flags(keys[-1], old_key_file=old)
        try:
            with (
                repositories.open_backup(URL, Point(), flags, self.home, verifies=verifies) as one,
                Database(one.database, database_bytes(one.database)) as database,
            ):
                return reduce_rows(read_rows(database, one.continuation))
        except FAILURES as error:
            return str(error)

    def read_failing(self, number):
        with self.failing():
            self.check(may_refuse=True, verifies=bool(number % 2))

    def check(self, *, may_refuse=None, verifies=True):
        result = self.read(self.keys, verifies=verifies)
        if isinstance(result, str):
            if may_refuse is None:
                may_refuse = self._has_forked or not self._is_saved
            self.counts["refusals"] += 1
            is_empty = self._has_forked and "without v3 keys" in result
            assert may_refuse or is_empty, f"a needless refusal: {result}"
            return
        self.counts["restores"] += 1
        assert any(result in self._list_states(one) for one in self._candidates), "a wrong state"

    def _list_states(self, life):
        """Return the states of a life that lack none of its archived writes."""
        last = max((revision_of(row) for row in life.rows if row in self._archived), default=1)
        later = (revision_of(row) for row in life.rows if revision_of(row) > last)
        return [life.state(revision) for revision in (last, *later)]


@contextmanager
def open_model(**options):
    """Give a model, with everything around the commands replaced by its parts."""
    with (
        tempfile.TemporaryDirectory() as home,
        pytest.MonkeyPatch.context() as patch,
        redirect_stderr(io.StringIO()),
        redirect_stdout(io.StringIO()),
    ):
        model = Model(Path(home), **options)
        _replace_borders(model, patch)
        try:
            yield model
        finally:
            if model.service:
                model.service.error, model.is_away = None, False
                model.service.end()


def _replace_borders(model, patch):
    def fail_before(function):
        def counted(*given, **named):
            model.count(OSError(errno.ENOSPC, "the disk failed"))
            return function(*given, **named)

        return counted

    def run(archiver):
        return model.service.run_archiver(archiver)

    def stop_on_signals(stop):
        model.service.stop = stop
        return [15]

    clock = SimpleNamespace(**vars(time))
    clock.time = clock.monotonic = lambda: model.now_s
    for name, module in list(sys.modules.items()):
        if name.startswith(("kvbackup", following.__name__)) and hasattr(module, "time"):
            patch.setattr(module, "time", clock)
    patch.setattr(encryption, "SCRYPT_N", 2)
    patch.setattr(uploading, "JOINED", 3)
    patch.setattr(os, "fsync", fail_before(lambda _: None))
    patch.setattr(os, "mkdir", fail_before(os.mkdir))
    patch.setattr(Path, "open", fail_before(Path.open))
    patch.setattr(repositories, "locate", lambda url: Location(model.store, "", url))
    patch.setattr(repositories, "raise_signals", lambda: None)
    patch.setattr(repository_commands, "raise_signals", lambda: None)
    patch.setattr(repository_commands, "stop_on_signals", stop_on_signals)
    patch.setattr(repository_commands, "has_namespace", lambda _: False)
    patch.setattr(repository_commands, "connect", model.connect)
    patch.setattr(uploading, "Following", partial(Feed, model))
    patch.setattr(uploading.Archiver, "run", run)
    if model.is_archiver_old:  # as in release 0.5.0, it looks for a later history once an hour
        for name in ("_notice_later_history", "_record_losses"):
            patch.setattr(uploading.Archiver, name, lambda *_: None, raising=False)
        patch.setattr(repository_commands, "hand_over", lambda *_: None, raising=False)


def play(steps, **options):
    """Play a story, check the latest state after each step, and return what was counted."""
    with open_model(**options) as model:
        model.archive()
        for at, (verb, number) in enumerate(steps):
            model.now_s += 3  # an archiver that lacks a snapshot looks again after a minute
            getattr(model, verb)(number)
            if verb not in UNSEEN:
                model.check(verifies=bool(at % 2))
        return model.counts


def draw_story(seed):
    """Return the steps and the options of a seed. Every other story has no real fork."""
    chance = random.Random(seed)
    verbs = (*ORDINARY, "read_failing", *FORKS * (seed % 2))
    steps = [(chance.choice(verbs), chance.randrange(42)) for _ in range(chance.randint(6, 16))]
    first = [("write_unseen", 0), ("compact", 0), ("save", 0)][chance.randrange(3) :]
    if not seed % 4:  # chance rarely keeps a cluster quiet for so long
        first = [("write_unseen", 0), ("save", 0), ("change_members", 0), ("save", 0)]
    options = {"is_etcd": chance.random() < 0.5, "is_archiver_old": chance.random() < 0.4}
    return [*first, *steps], options
