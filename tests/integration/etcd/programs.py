"""The engines' programs: where the tests find etcd's, and which ones the units have."""

import shutil
import subprocess
import zipfile
from pathlib import Path

import pytest

from tests.kit.servers import NEWEST, ROOT

DIGEST = "engine/digest"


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
