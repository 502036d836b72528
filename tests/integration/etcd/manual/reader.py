"""What a reader of the manual does between its commands."""

import re
from collections.abc import Callable
from pathlib import Path

import jubilant

from tests.integration.etcd.conftest import ETCD, ROOT
from tests.integration.etcd.stories import (
    is_healthy,
)
from tests.kit.pages import Page, Shell

ENDPOINTS = "https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379"
HEALTHY = "cluster is healthy with 3 members"
ROOT_SHELL = "set -a; . /etc/etcd/environment; set +a"
SNAPSHOT = re.compile(r"path: (\S+)")


def open_shell(directory: Path, model: str = "") -> Shell:
    (directory / "dist").mkdir()
    for file in ROOT.glob("dist/*"):
        (directory / "dist" / file.name).symlink_to(ETCD if file.name == "etcd.charm" else file)
    return Shell(directory, {"JUJU_MODEL": model} if model else {})


def wait_idle(juju, members: int = 3, app: str = "etcd") -> None:
    juju.wait(
        lambda status: is_healthy(status, members, app) and jubilant.all_agents_idle(status, app)
    )


def says(text: str, app: str = "etcd") -> Callable[[jubilant.Status], bool]:
    return lambda status: text in status.apps[app].app_status.message


def list_units(juju, app: str = "etcd") -> list[str]:
    return sorted(juju.status().apps[app].units, key=lambda unit: int(unit.partition("/")[2]))


def renumber(juju, page: Page) -> list[str]:
    """Read the page's etcd/0, etcd/1 and etcd/2 as the units that exist now."""
    units = list_units(juju)
    for number, unit in enumerate(units):
        page.replace(f"etcd/{number}", unit)
    return units


def run_on_unit(juju, unit: str, *commands: str) -> str:
    done = juju.exec(" && ".join(("exec 2>&1", ROOT_SHELL, *commands)), unit=unit, wait=300)
    print(done.stdout)
    return done.stdout


def inject(juju, fault: str, *units: str) -> None:
    juju.cli("fault", fault, *units)


def remove(juju, *apps: str) -> None:
    juju.remove_application(*apps, destroy_storage=True, force=True)
    juju.wait(lambda status: not set(apps) & set(status.apps), successes=1)
