"""A model for the operator's verbs: jubilant against whichever `juju` is in PATH.

The charms are the packed ones in `dist` (`./run pack`). One model serves a whole module: the
tests of a module tell one story, in order.
"""

import os
import secrets
import shutil
import zipfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import jubilant
import pytest

from tests.integration.etcd.controller import add_model, allow_ssh
from tests.kit.builds import IS_COMPILED

ROOT = Path(__file__).resolve().parents[3]
INTERPRETED = ROOT / "dist/etcd-interpreted.charm"
GIVEN = os.environ.get("JUJU_CHARM", "")
"""A charm that was packed elsewhere, as by charmcraft. It must run the compiled engine."""
ETCD = ROOT / (GIVEN or "dist/etcd.charm") if GIVEN or IS_COMPILED else INTERPRETED
EASYRSA = ROOT / "dist/easyrsa.charm"
CONSUMER = ROOT / "dist/etcd-consumer.charm"
AUTHORITY = ROOT / "dist/csr-authority.charm"
TENANT = ROOT / "dist/etcd-tenant.charm"
BUCKET = ROOT / "dist/s3-integrator.charm"
BUNDLE = ROOT / "dist/raftkv-engine.tar.gz"
TIMEOUT_S = 600.0
"""On a machine that does other things as well; where it is idle nothing takes a quarter of it."""


NETWORK = os.environ.get("JUJU_NETWORK", "ipv4")
"""What the machines have: ``JUJU_NETWORK=ipv6 ./run test-long tests/integration/etcd``."""


def read_charm_version() -> str:
    """Return the packed charm's version, which is also that of its interpreted engine."""
    with zipfile.ZipFile(ETCD) as charm:
        return charm.read("version").decode().strip()


class Model(jubilant.Juju):
    """Waits long for a slow machine, and not at all for one that cannot start."""

    _checked: frozenset[str] = frozenset()

    def run(self, unit, action, params=None, *, wait=TIMEOUT_S):
        """Juju's default of a minute includes the hooks that run before the action."""
        return super().run(unit, action, params, wait=wait)

    def wait(
        self,
        ready: Callable[[jubilant.Status], bool],
        *,
        error: Callable[[jubilant.Status], bool] | None = None,
        delay: float = 2.0,
        timeout: float | None = None,
        successes: int = 3,
    ) -> jubilant.Status:
        """Wait as jubilant does. Raises jubilant.WaitError for a machine without hope as well."""

        def is_without_hope(status: jubilant.Status) -> bool:
            machines = status.machines.values()
            failed = any("error" in machine.machine_status.current for machine in machines)
            return failed or (error is not None and error(status))

        status = super().wait(
            ready, error=is_without_hope, delay=delay, timeout=timeout, successes=successes
        )
        if IS_COMPILED:
            self._check_build(status)
        return status

    def _check_build(self, status: jubilant.Status) -> None:
        """Fail if a new application has fallen back. A test may change its engine later."""
        for name, app in status.apps.items():
            if app.charm_name == "etcd" and app.version and name not in self._checked:
                self._checked |= {name}
                assert app.version != read_charm_version(), f"{name} runs the interpreted engine"


@contextmanager
def open_model(network: str = NETWORK, spaces: str = "") -> Iterator[jubilant.Juju]:
    """A model of its own, gone at the end; its log is printed."""
    if shutil.which("juju") is None:
        pytest.skip("no juju in PATH")
    for charm in (ETCD, EASYRSA, CONSUMER, AUTHORITY, TENANT, BUCKET, BUNDLE):
        if not charm.is_file():
            pytest.fail(f"{charm} is missing: ./run pack")
    model = Model(wait_timeout=TIMEOUT_S)
    name = f"test-{secrets.token_hex(4)}"
    add_model(model, name, {"localjuju-network": network, "localjuju-spaces": spaces})
    try:
        allow_ssh(model)
        yield model
    finally:
        try:
            print(model.debug_log(limit=400))
        finally:
            model.destroy_model(name, destroy_storage=True, force=True)


@pytest.fixture(scope="module")
def juju() -> Iterator[jubilant.Juju]:
    with open_model() as model:
        yield model
