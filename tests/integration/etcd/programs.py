"""The engines' programs: where the tests find etcd's, altered ones, and which ones the units have."""

import io
import re
import shlex
import shutil
import subprocess
import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.integration.etcd.conftest import INTERPRETED
from tests.kit.servers import NEWEST, ROOT

DIGEST = "engine/digest"
AS_MEMBER = "'etcd.conf.yml' in ' '.join(__import__('sys').argv)"
RESTARTS = "__import__('os').path.exists(__import__('sys').argv[-1][:-10] + 'data/member')"
"""A scratch member has its data beside `member.yml`."""
PUT = ("raftkv/api/v3/kv.py", "put")
DEFECTS = {
    "sound": (*PUT, "pass"),
    "raises": (*PUT, "raise KeyError"),
    "fails": (*PUT, f"if {AS_MEMBER}: raise KeyError"),
    "hangs": (*PUT, f"if {AS_MEMBER}: __import__('time').sleep(10**6)"),
    "forgets": ("raftkv/__main__.py", "main", f"if {RESTARTS}: raise SystemExit('out of order')"),
    "crashes": ("raftkv/__main__.py", "main", f"if {AS_MEMBER}: raise SystemExit('out of order')"),
}
"""A file, a function, and the line that it begins with. `raises` and `forgets` fail the pre-flight test."""


def find_program(name: str, is_newest: bool = False) -> Path:
    if is_newest:
        if not (NEWEST / name).is_file():
            pytest.skip(f"no newest {name} here: ./run test-long builds it where Go is")
        return NEWEST / name
    cached = ROOT / ".cache/etcd/usr/bin" / name
    found = cached if cached.is_file() else shutil.which(name)
    if found is None:
        pytest.skip(f"no {name} on this machine: Debian has it in etcd-server and etcd-client")
    return Path(found)


def alter_program(program: Path, target: Path, version: str) -> Path:
    """Write a program of etcd's that says another version, of the same length, and is otherwise it.

    So there is something to roll out, and something that is too old, without a download.
    """
    present = (
        subprocess.run(
            [program.with_name("etcd"), "--version"], check=True, capture_output=True, text=True
        )
        .stdout.split("\n")[0]
        .rpartition(" ")[2]
    )
    assert len(present) == len(version)
    content = program.read_bytes()
    assert present.encode() in content
    target.write_bytes(content.replace(present.encode(), version.encode()))
    target.chmod(0o755)
    return target


def read_programs(juju) -> dict[str, str]:
    """What the members were started with, by unit."""
    look = (
        "for service in raftkvd etcd-member; do "
        "pid=$(systemctl show -p MainPID --value $service); "
        "[ $pid = 0 ] || tr '\\0' ' ' </proc/$pid/cmdline; done"
    )
    return {unit: juju.exec(look, unit=unit).stdout for unit in juju.status().apps["etcd"].units}


def read_digest(charm: Path) -> str:
    with zipfile.ZipFile(charm) as archive:
        return archive.read(DIGEST).decode().strip()


def read_digests(juju) -> set[str]:
    """The digests in the units' charm directories."""
    units = juju.status().apps["etcd"].units
    return {juju.exec(f"cat $CHARM_DIR/{DIGEST}", unit=unit).stdout.strip() for unit in units}


def read_running_version(juju, unit: str) -> str:
    """Return the version of a member's process, whatever the charm says."""
    script = (
        "pid=$(systemctl show -p MainPID --value raftkvd); "
        "$(dirname $(cut -d '' -f1 /proc/$pid/cmdline))/raftkvd --version || true"
    )
    text = juju.ssh(unit, f"sudo sh -c {shlex.quote(script)}")
    return "".join(re.findall(r"Version: (\S+)", text))


def rewrite(archive: bytes, change: Callable[[str, bytes], bytes]) -> bytes:
    result = io.BytesIO()
    with zipfile.ZipFile(io.BytesIO(archive)) as source, zipfile.ZipFile(result, "w") as target:
        for entry in source.infolist():
            target.writestr(entry, change(entry.filename, source.read(entry)), compresslevel=1)
    return result.getvalue()


def make_charm(folder: Path, defect: str) -> Path:
    """Return this charm with an interpreted engine that has a defect, and its name as the commit."""
    file, function, line = DEFECTS[defect]

    def change_engine(name: str, data: bytes) -> bytes:
        if name == "etcdwire/release.py":
            return re.sub(rb'COMMIT: Final = ".*"', f'COMMIT: Final = "{defect}"'.encode(), data)
        if name == file:
            head = rf"(?m)^( *)def {function}\(.*:\n".encode()
            data, count = re.subn(
                head, lambda found: found[0] + found[1] + f"    {line}\n".encode(), data
            )
            assert count == 1
        return data

    def change_charm(name: str, data: bytes) -> bytes:
        if name.startswith("engine/raftkv-"):
            return rewrite(data, change_engine)
        return defect.encode() if name == DIGEST else data

    charm = folder / f"{defect}.charm"
    charm.write_bytes(rewrite(INTERPRETED.read_bytes(), change_charm))
    return charm
