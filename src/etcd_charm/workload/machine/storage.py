"""The data directory: location, ownership, and moving it aside.

A file next to the data names the cluster that it belongs to, because storage may come from another
application. Where that file disagrees with the IDs in the data, `recovery` rewrites it.
"""

import hashlib
import shutil
import time
import uuid
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.disk import SCRATCH_BYTES, Disk
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.facts import DataState
from etcd_charm.cluster.notices import Notice
from etcd_charm.workload.machine import damage_file, host
from etcd_charm.workload.machine.paths import USER, Paths
from etcd_charm.workload.machine.state import SharedState

DATA = "data"
COPY = ".data"
"""A copy of the data that is being made."""
MARK_FILE = "cluster-token"
OWNER_FILE = "member-owner"
"""Names the machine whose member the data is: storage may come back to it under another name."""
OUTLIVED_FILE = "outlived-rebuild"
"""Names the last rebuild after which the member was on the list."""
REPAIR_SUFFIX = "-repair"
"""Ends the name of data that a repair set aside."""
DATABASES = {"raftkv": Path("member/store"), "etcd": Path("member/snap/db")}
"""By which the data tells its engine; the first that is there counts."""
MOVE_TIMEOUT_S = 3600.0
SPACE_PERCENT = 120
"""Room on new storage, in percent of the data."""


class DataDirectory:
    """The data of this unit's member."""

    def __init__(self, paths: Paths, memory: SharedState) -> None:
        self._paths = paths
        self._store = memory

    def choose_home(self, storage: Path | None) -> Path:
        """Return the directory that holds the data: decided once, when there is none yet.

        Storage that is attached later does not take its place: an empty directory would hide a
        member's data. The data is moved there in this unit's turn to restart; see `move`.
        """
        return Path(self._store.storage.load().home or storage or self._paths.local)

    def record_home(self, home: Path) -> None:
        """Remember the directory that holds the data."""
        self._store.storage.change(home=str(home), home_was_mount=home.is_mount())

    def has_returned(self, storage: Path) -> bool:
        """Whether storage holds this machine's member, and the recorded home does not."""
        home = self.choose_home(storage)
        is_own = home != storage and self._owns(storage)
        return is_own and self.has_data(storage) and not self.has_data(home)

    def _owns(self, storage: Path) -> bool:
        """Whether this machine was the last that kept a member's data there."""
        owner = _read_mark(self._paths.var / OWNER_FILE)
        return bool(owner) and owner == _read_mark(storage / OWNER_FILE)

    def find_target(self, storage: Path | None) -> Path | None:
        """Return storage to which the data is still to be moved."""
        home = self._store.storage.load().home
        if not home or storage is None or Path(home) == storage or not storage.is_dir():
            return None
        return storage if self.has_data(Path(home)) else None

    def check_target(self, target: Path) -> Condition | None:
        """Clear away an unfinished move, and return why the storage cannot take the data."""
        shutil.rmtree(target / COPY, ignore_errors=True)  # power was lost while it was made
        if self._store.storage.load().moving_to == str(target):
            # Power was lost before the copy counted, and the member may have served since. The storage
            # may have been another unit's meanwhile.
            if self._owns(target):
                shutil.rmtree(target / DATA, ignore_errors=True)
            self._store.storage.change(moving_to="")
        if self.has_data(target):
            return Code.STORAGE_NOT_EMPTY.report(
                "the attached storage holds data already, and this unit has its own"
            )
        source = Path(self._store.storage.load().home) / DATA
        size = sum(path.stat().st_size for path in source.rglob("*") if path.is_file())
        needed = size * SPACE_PERCENT // 100
        free = shutil.disk_usage(target).free
        if free < needed:
            return Code.STORAGE_TOO_SMALL.report(
                f"the attached storage has {free >> 20} MiB free and the data needs "
                f"{needed >> 20} MiB"
            )
        try:
            host.ensure_directory(target / COPY, mode=0o700, user=USER, group=USER)
            (target / COPY).rmdir()
        except OSError as error:
            return Code.STORAGE_UNUSABLE.report(
                f"the attached storage takes no files of the user {USER}: {error.strerror}"
            )
        return None

    def move(self, target: Path) -> None:
        """Copy a stopped engine's data to storage, compare, and live there from now on.

        The copy from before stays until the member is healthy on the new storage.

        Raises:
            NeedsOperator: the copy is not equal; the data stays where it is.
        """
        home = Path(self._store.storage.load().home)
        fresh = target / COPY
        # No holes: room that the engine has allocated stays its own, and an attached engine of
        # an older release loses a record of the log that ends in one.
        host.run_program(
            ["cp", "-a", "--sparse=never", str(home / DATA), str(fresh)], timeout_s=MOVE_TIMEOUT_S
        )
        host.run_program(["sync", "-f", str(fresh)])
        if _hash_tree(home / DATA) != _hash_tree(fresh):
            shutil.rmtree(fresh)
            raise NeedsOperator(
                Code.STORAGE_UNUSABLE,
                "the copy on the storage is not equal: the data stays where it is",
            )
        if (target / DATA).is_dir():
            shutil.rmtree(target / DATA)  # it holds no data: `check_target` saw to that
        self._store.storage.change(moving_to=str(target))
        self.mark(target, read_token(home))
        if (home / OUTLIVED_FILE).is_file():
            host.write_file(target / OUTLIVED_FILE, (home / OUTLIVED_FILE).read_text(), mode=0o644)
        fresh.replace(target / DATA)
        # The memory is on another disk: it must not know of a place that this one forgets.
        host.run_program(["sync", "-f", str(target)])
        self._store.storage.change(
            home=str(target),
            former_home=str(home),
            home_was_mount=target.is_mount(),
            moving_to="",
            data_created="",
        )
        self._link(target / DATA)

    def drop_former(self) -> None:
        """Delete the copy that a move left behind."""
        former = self._store.storage.load().former_home
        if former:
            shutil.rmtree(Path(former) / DATA, ignore_errors=True)
            (Path(former) / MARK_FILE).unlink(missing_ok=True)
        self._store.storage.change(former_home="")

    def read_disk(self, storage: Path | None) -> Disk:
        """Return how full the file system under the data is."""
        home = self.choose_home(storage)
        root = replace(host.read_disk(self._paths.root), is_read_only=False)
        lacks_space = root.is_bad or 0 < root.free_bytes < SCRATCH_BYTES
        if not home.is_dir():
            return Disk(lacks_scratch_space=lacks_space)
        is_local = home == self._paths.local
        return replace(
            host.read_disk(home),
            is_local=is_local,
            is_root_full=root.is_bad and not is_local,
            lacks_scratch_space=lacks_space,
        )

    def mark(self, home: Path, token: str) -> None:
        """Say whose data this is."""
        host.write_file(home / MARK_FILE, f"{token}\n", mode=0o644)
        if not _read_mark(owner := self._paths.var / OWNER_FILE):
            host.write_file(owner, f"{uuid.uuid4()}\n", mode=0o600)
        host.write_file(home / OWNER_FILE, f"{_read_mark(owner)}\n", mode=0o644)

    def note_outlived(self, storage: Path | None, rebuild_id: str) -> None:
        """Note a rebuild beside the data. A disk that takes no files is asked again in the next hook."""
        with suppress(OSError):
            file = self.choose_home(storage) / OUTLIVED_FILE
            host.write_file(file, f"{rebuild_id}\n", mode=0o644)

    def read_outlived(self, storage: Path | None) -> str:
        """Return the rebuild that is noted beside the data, if any."""
        return _read_mark(self.choose_home(storage) / OUTLIVED_FILE)

    def read_state(self, token: str, storage: Path | None) -> DataState:
        """Return what the directory holds, by the token of this application's cluster.

        Between a restore and the leader's record of it, the data has the token of the restore. It
        counts only as long as the cluster that it replaces is the application's: after another
        unit's later restore it is another cluster's data (the simulation found two clusters here).
        """
        home = self.choose_home(storage)
        is_attached = home.parent == self._paths.var or (storage is not None and home == storage)
        if not is_attached and self.find_target(storage) is None:
            return DataState.DETACHED
        if self._store.storage.load().home_was_mount and not home.is_mount():
            return DataState.UNMOUNTED
        if not self.has_data(home):
            return DataState.NEW
        if not token:
            return DataState.UNKNOWN
        restore = self._store.storage.load().restore
        ours = {token}
        if restore is not None and restore.former_token == token:
            ours.add(restore.token)
        return DataState.OURS if read_token(home) in ours else DataState.FOREIGN

    def keep_usable(self, token: str, storage: Path | None) -> None:
        """Restore the link to this member's data, its owner and mode, and the files beside it."""
        if (
            not self._store.storage.load().home
            or self.read_state(token, storage) is not DataState.OURS
        ):
            return
        home = self.choose_home(storage)
        with suppress(OSError):  # the status reports a disk that is full or read-only
            if not self._paths.data.is_symlink():
                self._store.add_notice(Notice.DATA_PATH)
            self._link(home / DATA)
            if home == self._paths.local:
                host.ensure_directory(home, mode=0o755)
            host.ensure_directory(home / DATA, mode=0o700, user=USER, group=USER)
            host.restore_owner((home / DATA).resolve(), USER)
            for keys in home.glob("restored-*.v2.json"):  # 0.5.0 let everybody read them
                keys.chmod(0o600)
            self.mark(home, read_token(home))

    def has_data(self, home: Path) -> bool:
        """Whether the data directory in a home holds more than a failed start leaves behind."""
        return (home / DATA).is_dir() and _holds_data(home / DATA)

    def demand_engine(self, home: Path, engine: str) -> None:
        """Refuse data of the other engine: etcd writes into it before it gives up.

        Raises:
            NeedsOperator: names the engine that it needs.
        """
        found = (name for name, file in DATABASES.items() if (home / DATA / file).exists())
        writer = next(found, engine)
        if writer != engine:
            raise NeedsOperator(
                Code.ENGINE_MISMATCH,
                f"nothing was adopted: the data is of the engine {writer}, not {engine}. Remove this "
                f"application, and deploy another one with engine={writer} and this storage",
            )

    def create(self, token: str, storage: Path | None) -> Path:
        """Make an empty data directory that belongs to this cluster; return it."""
        home = self.choose_home(storage)
        if home.parent == self._paths.var:
            host.ensure_directory(home, mode=0o755)
        data = home / DATA
        damage_file.forget(data)
        host.ensure_directory(data, mode=0o700, user=USER, group=USER)
        self.record_home(home)
        self.mark(home, token)
        self._link(data)
        return data

    def link(self, home: Path) -> None:
        """Point the data directory of the engine at a home."""
        host.restore_owner((home / DATA).resolve(), USER)
        self._link(home / DATA)

    def _link(self, data: Path) -> None:
        link = self._paths.data
        if link.is_symlink() and link.readlink() == data:
            return
        if link.is_dir() and not link.is_symlink():  # somebody has put data in its place
            link.replace(link.with_name(f"aside-{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}"))
        fresh = link.with_name(".data")
        fresh.unlink(missing_ok=True)
        fresh.symlink_to(data)
        fresh.replace(link)

    def take_up(self, storage: Path | None) -> None:
        """Live on the data that came with storage: a member's whose unit is gone.

        Data that has a home already is linked again, in case power was lost before it was.
        """
        home = self._store.storage.load().home
        if home:
            self._link(Path(home) / DATA)
            return
        if storage is None or not self.has_data(storage):
            return
        self.record_home(storage)
        self.mark(storage, read_token(storage))
        self.link(storage)

    def set_aside(self, storage: Path | None = None, *, is_repair: bool = False) -> Path | None:
        """Move the data out of the way and forget where it was; return its new place."""
        aside = self._rename(self.choose_home(storage), REPAIR_SUFFIX if is_repair else "")
        with self._store.transaction():
            self._store.storage.change(home="", home_was_mount=False)
            self._store.member.change(first_start=None, force_alone=False, started_with="")
        return aside

    def list_repair_copies(self) -> list[Path]:
        """Return the data that repairs have set aside, the oldest first."""
        return sorted(self.choose_home(None).glob(f"aside-*{REPAIR_SUFFIX}"))

    def leave_local(self) -> None:
        """Move what lies on the machine's own disk out of the way of the unit that comes next."""
        self._rename(self._paths.local)

    def _rename(self, home: Path, suffix: str = "") -> Path | None:
        if not self.has_data(home):
            shutil.rmtree(home / DATA / "member", ignore_errors=True)  # a restore takes its place
            return None
        stamp = time.strftime("%Y%m%d-%H%M%S", time.gmtime())
        return (home / DATA).replace(home / f"aside-{stamp}{suffix}")


def read_token(home: Path) -> str:
    """Return the token beside the data in a home, or ""."""
    return _read_mark(home / MARK_FILE)


def _read_mark(file: Path) -> str:
    return file.read_text(errors="replace").strip() if file.is_file() else ""


def _holds_data(directory: Path) -> bool:
    with suppress(FileNotFoundError):  # the member has just replaced it
        return any(
            _holds_data(path) if path.is_dir() else not damage_file.is_record(path)
            for path in directory.iterdir()
        )
    return True


def _hash_tree(directory: Path) -> str:
    """Return a hash over names and contents."""
    digest = hashlib.sha256()
    for path in sorted(directory.rglob("*")):
        digest.update(f"{path.relative_to(directory)}\n".encode())
        if path.is_file():
            with path.open("rb") as stream:
                for chunk in iter(lambda: stream.read(1 << 20), b""):
                    digest.update(chunk)
    return digest.hexdigest()
