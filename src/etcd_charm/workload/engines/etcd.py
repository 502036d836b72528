"""The engine `etcd`: the operator's own programs, else the distribution's packages.

A resource is a program or an archive that holds some (a release of etcd holds all three). Each
version lies in a directory of its own and is switched by a link, so that a new resource changes
nothing under a running member. The distribution's package starts a service of its own: that is
masked before the package is installed, and the member runs under a name of ours.
"""

import contextlib
import hashlib
import http.client
import json
import platform
import re
import shutil
import tarfile
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.identity import Identity
from etcd_charm.cluster.members.versions import find_misfit, find_missed_repair, parse_version
from etcd_charm.cluster.operations.rebuild.state import LogPosition
from etcd_charm.cluster.settings import Settings
from etcd_charm.workload.admin import Admin
from etcd_charm.workload.backups.damage import demand_whole
from etcd_charm.workload.backups.snapshots import read_revision
from etcd_charm.workload.backups.time_limits import extend_limit
from etcd_charm.workload.backups.v2_keys import connect
from etcd_charm.workload.engines import etcd_log, log_heads
from etcd_charm.workload.engines.builds import (
    CURRENT,
    Builds,
    is_intact,
    mark_complete,
    read_version,
)
from etcd_charm.workload.engines.etcd_certificates import Reader
from etcd_charm.workload.engines.etcd_program import list_variables
from etcd_charm.workload.engines.interface import Engine, RestoreOrder, Supplies
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import StateStore
from kvbackup.tar_files import list_files
from kvclient import KvClientError

PROGRAMS: Final = ("etcd", "etcdctl", "etcdutl")
NEEDED: Final = ("etcd", "etcdctl")
PACKAGES: Final = ("etcd-server", "etcd-client")
PACKAGED_SERVICE: Final = "etcd.service"
LEAST_VERSION: Final = (3, 4)
"""Learners came with 3.4; without them a new member can stop a cluster."""
UTILITY_VERSION: Final = (3, 6)
"""From here on etcdctl restores no snapshots."""
CLUSTER_VERSION_FILE: Final = "cluster-version"
REFUSED_FILE: Final = "refused"
"""The version that was refused beside other units, until one that fits is attached."""
OLD_RESTORE_FILE: Final = "member/restored-by-3.4"
"""In the data directory: it goes where the data goes."""
RESTORE_TIMEOUT_S: Final = 1800.0
VERSION_TIMEOUT_S: Final = 5.0
_MACHINES: Final = {"x86_64": 62, "aarch64": 183, "ppc64le": 21, "s390x": 22, "riscv64": 243}
"""ELF's `e_machine` by the kernel's name of the machine."""


class EtcdEngine(Engine):
    """What is particular to etcd. See `engine.Engine`."""

    name = "etcd"
    service = "etcd-member"
    """Not `etcd`: that name is the distribution's, and masked."""
    description = "etcd, a distributed key/value store"
    rereads_authorities = False
    feeds_watchdog = False
    keeps_v2_in_snapshot = False

    def __init__(self, paths: Paths, link: str = CURRENT) -> None:
        self._paths = paths
        self._current = paths.etcd_versions / link

    @property
    def builds(self) -> Builds:
        return Builds(self._paths.etcd_versions)

    def as_staged(self) -> "EtcdEngine":
        return EtcdEngine(self._paths, self.builds.staged.name)

    @property
    def mark(self) -> Path:
        return self._current / "complete"

    @property
    def program(self) -> Path:
        return self._current / "bin/etcd"

    @property
    def environment(self) -> Mapping[str, str]:
        return list_variables()

    def install(self, supplies: Supplies) -> str:
        """Stage the attached programs, else the packages; return the version.

        Raises:
            NeedsOperator: neither is to be had or fits; says what to type.
        """
        attached = {
            name: path
            for name, path in sorted(supplies.files.items())
            if name in NEEDED and path.is_file() and path.stat().st_size > 0
        }
        if attached:
            target = self._install_attached(attached, supplies.application)
        else:
            target = self._install_packages(supplies.application)
        version = str(json.loads((target / "complete").read_text())["version"])
        cluster = self._keep_cluster_version(version)
        if cluster and self.mark.is_file() and self._current.resolve() != target.resolve():
            self._demand_step(cluster, version, supplies)
            self._demand_repair(version, supplies.application)
        if self._current.resolve() != target.resolve():
            self._demand_reading(target, version, supplies)
        self.builds.stage(target)
        self._link_commands(target)
        (self._paths.etcd_versions / REFUSED_FILE).unlink(missing_ok=True)
        return version

    def _keep_cluster_version(self, wanted: str) -> str:
        """Return the cluster's version as this unit's member said it last; empty without a member.

        That holds while the member is stopped: the cluster goes on only with all members. The member is
        asked only while a change of the minor version is wanted or under way.
        """
        note = self._paths.etcd_versions / CLUSTER_VERSION_FILE
        if not StateStore(self._paths.memory).storage.load().home:
            note.unlink(missing_ok=True)
            return ""
        noted = note.read_text() if note.is_file() else ""
        if parse_version(noted) == parse_version(wanted) == self._read_version():
            return noted
        if said := self._ask_version("etcdcluster"):
            with contextlib.suppress(OSError):  # a full disk: the next hook asks again
                host.write_file(note, said, mode=0o644)
        return said or noted

    def _demand_step(self, cluster: str, version: str, supplies: Supplies) -> None:
        """Refuse an etcd that does not fit the cluster.

        The cluster's version stays the former one until all members have the next, so a rollout can be
        taken back. The present minor version is always allowed, and a sole unit may take any later one.
        What was refused stays so when a restore, a rebuild or a removal leaves this member alone.

        Raises:
            NeedsOperator: names the versions that will do.
        """
        wanted, misfit = (
            parse_version(version),
            find_misfit(cluster, version, supplies.application),
        )
        if not misfit or wanted == self._read_version():
            return
        refused = self._paths.etcd_versions / REFUSED_FILE
        if supplies.has_peers:
            host.write_file(refused, version, mode=0o644)
        is_refused = host.has_content(refused, version)
        if is_refused or wanted < parse_version(cluster) or not self._is_alone():
            raise NeedsOperator(Code.ENGINE_MISMATCH, misfit)

    def _demand_repair(self, version: str, application: str) -> None:
        """Refuse an etcd that would bring back the members of a snapshot that was restored here.

        Raises:
            NeedsOperator: names the release to go through.
        """
        home = Path(StateStore(self._paths.memory).storage.load().home)
        is_crossing = self._read_version() < (3, 6) <= parse_version(version)
        if not is_crossing or not (home / "data" / OLD_RESTORE_FILE).is_file():
            return
        if problem := find_missed_repair(self._ask_version("etcdserver"), version, application):
            raise NeedsOperator(Code.ENGINE_MISMATCH, problem)

    def _demand_reading(self, target: Path, version: str, supplies: Supplies) -> None:
        """Refuse an etcd that would cut off an application, or clients of the related authority.

        Raises:
            NeedsOperator: names the certificate.
        """
        reader = Reader(self.name, target / "bin/etcd")
        for owner, certificate in supplies.certificates:
            if misfit := reader.find_misfit(certificate):
                raise NeedsOperator(
                    Code.ENGINE_REJECTS_CERTIFICATE,
                    f"etcd {version} waits for another certificate from {owner}: {misfit}",
                )

    def _is_alone(self) -> bool:
        """Whether this member answers, and lists no other."""
        url = StateStore(self._paths.memory).addresses.load().serving_url
        return len(Admin(self._paths).read_member_lists([url])[url] or ()) == 1

    def _ask_version(self, field: str) -> str:
        """Return a field of this member's `/version`; empty if it does not tell."""
        url = StateStore(self._paths.memory).addresses.load().serving_url
        if not url:
            return ""
        try:
            connection = connect(url, Admin(self._paths).tls, VERSION_TIMEOUT_S)
            with contextlib.closing(connection):
                connection.request("GET", "/version")
                said = str(json.loads(connection.getresponse().read())[field])
        except (OSError, http.client.HTTPException, KvClientError, ValueError, KeyError):
            return ""
        return said if parse_version(said) >= LEAST_VERSION else ""  # 3.0 until members agree

    def identify(self) -> str:
        target = self._current.resolve()
        return f"{target} {(target / 'complete').read_text()}"

    def _install_attached(self, attached: Mapping[str, Path], application: str) -> Path:
        target = self._paths.etcd_versions / f"attached-{self._hash(attached)}"
        if is_intact(target):
            return target
        self._paths.etcd_versions.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=self._paths.etcd_versions) as directory:
            fresh = Path(directory) / "version"
            (fresh / "bin").mkdir(parents=True)
            _unpack_all(attached, fresh / "bin", application)
            missing = [name for name in NEEDED if not (fresh / "bin" / name).is_file()]
            if missing:
                raise NeedsOperator(
                    Code.ENGINE_UNUSABLE,
                    f"{' and '.join(missing)} missing for the attached "
                    f"{' and '.join(attached)}: {_say_attach(application, *missing)}",
                )
            try:
                version = check_programs(fresh / "bin")
            except NeedsOperator as problem:
                remedy = _say_attach(application, *attached)
                raise NeedsOperator(Code.ENGINE_UNUSABLE, f"{problem}: {remedy}") from None
            mark_complete(fresh, version)
            shutil.rmtree(target, ignore_errors=True)
            fresh.chmod(0o755)
            fresh.replace(target)
        return target

    def _hash(self, attached: Mapping[str, Path]) -> str:
        """Identify resources by content; what was hashed before is known by size and time."""
        notes = self._paths.etcd_versions / "hashes.json"
        known: dict[str, str] = {}
        with contextlib.suppress(OSError, ValueError):
            known = json.loads(notes.read_text())
        digest, present = hashlib.sha256(), {}
        for name, path in attached.items():
            stat = path.stat()
            key = f"{path} {stat.st_size} {stat.st_mtime_ns} {stat.st_ino}"
            present[key] = known.get(key) or _hash_file(path)
            digest.update(f"{name} {present[key]}\n".encode())
        if present != known:
            host.write_file(notes, json.dumps(present) + "\n", mode=0o600)
        return digest.hexdigest()[:12]

    def _install_packages(self, application: str) -> Path:
        programs = [self._paths.distribution / name for name in NEEDED]
        if not all(program.is_file() for program in programs):
            try:
                host.run_program(["systemctl", "mask", "--quiet", PACKAGED_SERVICE])
                host.install_packages(*PACKAGES)
            except Exception as error:
                raise NeedsOperator(
                    Code.ENGINE_UNUSABLE,
                    f"no etcd on this machine, and its packages {' and '.join(PACKAGES)} cannot "
                    f"be installed ({error}): {_say_attach(application, *NEEDED)}",
                ) from error
        if not all(program.is_file() for program in programs):
            raise NeedsOperator(
                Code.ENGINE_UNUSABLE,
                f"the distribution has no etcd: {_say_attach(application, *NEEDED)}",
            )
        target = self._paths.etcd_versions / "package"
        (target / "bin").mkdir(parents=True, exist_ok=True)
        for name in PROGRAMS:
            link, source = target / "bin" / name, self._paths.distribution / name
            if source.is_file() and not link.is_symlink():
                link.symlink_to(source)
        try:
            version = check_programs(target / "bin")
        except NeedsOperator as problem:
            raise NeedsOperator(
                Code.ENGINE_UNUSABLE, f"{problem}; {_say_attach(application, *NEEDED)}"
            ) from None
        host.write_file(target / "complete", json.dumps({"version": version}) + "\n", mode=0o644)
        return target

    def _link_commands(self, target: Path) -> None:
        for name in PROGRAMS[1:]:
            link = self._paths.commands / name
            if not link.is_symlink() and not link.exists() and (target / "bin" / name).exists():
                link.parent.mkdir(parents=True, exist_ok=True)
                link.symlink_to(self._current / "bin" / name)

    def list_options(self, settings: Settings) -> Mapping[str, object]:
        """Return the options that this engine needs beyond those of both.

        Its JSON gateway dials the member's own listener with the server's certificate, which a
        listener that trusts the client authority only must refuse: so it is off. Its v2 knows
        nothing of v3's users: with auth it is off too, unless an operator asks for it.

        Before 3.5 pre-vote is off by default. A member that restarts with a shorter election timeout
        than the others' heartbeat then raises the term faster than they can elect anybody.
        """
        options: dict[str, object] = {"logger": "zap", "enable-grpc-gateway": False}
        if self._read_version() < (3, 5):
            options["pre-vote"] = True
        if self._read_version() < (3, 6):
            options["enable-v2"] = not settings.has_auth or settings.enable_v2
        return options

    def list_client_options(self, revoked: Path) -> tuple[Mapping[str, object], dict[str, str]]:
        """Return options for the file of revoked certificates.

        etcd's file has no key for it; the field of its own configuration value has this name.
        """
        return {"ClientTLSInfo": {"CRLFile": str(revoked)}}, {}

    def _read_version(self) -> tuple[int, int]:
        return parse_version(read_version(self._current) or "3.4")

    def restore(self, order: RestoreOrder) -> None:
        """Make a data directory from a database.

        Raises:
            NeedsOperator: the tool cannot raise the revision, and that was not waived.
            host.ProgramFailed: with the tool's last line.
        """
        tool = self._current / "bin/etcdutl"
        if not tool.exists() and self._read_version() >= UTILITY_VERSION:
            raise NeedsOperator(
                Code.ENGINE_UNUSABLE,
                "this etcd restores with its program etcdutl, which is not there: attach a release "
                "archive, which has it, as the resource etcd",
            )
        if not tool.exists():
            tool = self._current / "bin/etcdctl"
        environment = {"ETCDCTL_API": "3"}
        words = host.run_program(
            [str(tool), "snapshot", "restore", "--help"], environment=environment
        )
        can_bump = "--bump-revision" in words
        if order.seen_revision is not None and not can_bump and not order.allows_rollback:
            raise NeedsOperator(
                Code.ENGINE_UNUSABLE,
                "this etcd cannot raise the revision of what it restores, so clients would see "
                "revisions go back: use allow-revision-rollback=true, or attach a newer etcd",
            )
        revision = read_revision(tool, order.database) if can_bump else 0
        arguments = order.list_arguments(revision, can_bump=can_bump)
        host.run_program(
            [str(tool), "snapshot", "restore", *arguments],
            timeout_s=extend_limit(RESTORE_TIMEOUT_S, order.database),
            environment=environment,
            umask=0o077,
        )
        if self._read_version() < (3, 5):
            host.write_file(order.target / OLD_RESTORE_FILE, "", mode=0o600)

    def read_identity(self, data: Path) -> Identity | None:
        return next(filter(None, map(etcd_log.decode_identity, log_heads.read_all(data))), None)

    def read_position(self, data: Path) -> LogPosition:
        if not etcd_log.list_segments(data):
            raise host.ProgramFailed(f"{data}/member/wal: there is no log")
        return etcd_log.read_end(data)

    def keep_whole_log(self, data: Path) -> None:
        etcd_log.commit_all(data)


def _say_attach(application: str, *names: str) -> str:
    commands = [f"juju attach-resource {application} {name}=./{name}" for name in names]
    return "run " + "; ".join(commands)


def _hash_file(path: Path) -> str:
    digest = hashlib.sha256()
    with path.open("rb") as stream:
        for chunk in iter(lambda: stream.read(1 << 20), b""):
            digest.update(chunk)
    return digest.hexdigest()


def _unpack_all(attached: Mapping[str, Path], target: Path, application: str) -> None:
    """Put all programs into a directory. An archive's own etcdctl wins over a single one.

    The single one is what is left from before the archive was attached.

    Raises:
        NeedsOperator: one does not fit; says what to type.
    """
    for name in sorted(attached, key=lambda name: tarfile.is_tarfile(attached[name])):
        try:
            unpack_programs(attached[name], name, target)
        except NeedsOperator as problem:
            raise NeedsOperator(
                Code.ENGINE_UNUSABLE, f"{problem}: {_say_attach(application, name)}"
            ) from None


def unpack_programs(source: Path, name: str, target: Path) -> None:
    """Put the programs of a resource into a directory: itself, or what its archive holds.

    Raises:
        NeedsOperator: no program, a damaged archive, or a program for another machine.
    """
    with demand_whole(f"the resource {name}", "attach it again"):
        _unpack(source, name, target)


def _unpack(source: Path, name: str, target: Path) -> None:
    if not tarfile.is_tarfile(source):
        check_machine(source, name)
        shutil.copyfile(source, target / name)
        (target / name).chmod(0o755)
        return
    with tarfile.open(source) as archive:
        for member in list_files(archive):
            program = Path(member.name).name
            stream = archive.extractfile(member)
            if stream is None or program not in PROGRAMS:
                continue
            with (target / program).open("wb") as output:
                shutil.copyfileobj(stream, output)
            check_machine(target / program, f"{program} in the resource {name}")
            (target / program).chmod(0o755)


def check_machine(program: Path, name: str) -> None:
    """Refuse what is no program for this machine, by its ELF header.

    Raises:
        NeedsOperator: says for which machine it is.
    """
    with program.open("rb") as stream:
        head = stream.read(20)
    if len(head) < 20 or head[:4] != b"\x7fELF":
        raise NeedsOperator(
            Code.ENGINE_UNUSABLE, f"{name} is neither a program nor an archive with one"
        )
    machine = int.from_bytes(head[18:20], "little" if head[5] == 1 else "big")
    here = platform.machine()
    if here in _MACHINES and machine != _MACHINES[here]:
        other = next((word for word, code in _MACHINES.items() if code == machine), str(machine))
        raise NeedsOperator(
            Code.ENGINE_UNUSABLE, f"{name} is a program for {other}, this machine is {here}"
        )


def check_programs(directory: Path) -> str:
    """Return etcd's version, after asking both programs.

    Raises:
        NeedsOperator: one does not run, or is too old.
    """
    environment = {"ETCDCTL_API": "3", **list_variables()}
    try:
        server = host.run_program([str(directory / "etcd"), "--version"], environment=environment)
        client = host.run_program([str(directory / "etcdctl"), "version"], environment=environment)
    except host.ProgramFailed as error:
        raise NeedsOperator(Code.ENGINE_UNUSABLE, f"etcd does not run here: {error}") from error
    found = re.search(r"etcd Version: *v?(\d+\.\d+\.\d+\S*)", server)
    control = re.search(r"etcdctl version: *v?(\d+\.\d+\.\d+\S*)", client)
    if found is None or control is None:
        raise NeedsOperator(
            Code.ENGINE_UNUSABLE, "etcd and etcdctl do not say their version: are they etcd's?"
        )
    for name, version in (("etcd", found[1]), ("etcdctl", control[1])):
        if parse_version(version) < LEAST_VERSION:
            least = ".".join(map(str, LEAST_VERSION))
            raise NeedsOperator(
                Code.ENGINE_UNUSABLE, f"{name} is {version}, and {least} is the least that will do"
            )
    return found[1]
