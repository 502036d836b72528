"""What this machine cannot run is skipped with the reason: machines without root, long tests.

A failure is shown when it happens: a run that is ended from outside has told why by then.
"""

import gc
import os
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from localjuju.machines.nspawn import missing_prerequisites
from tests.kit.held_mutexes import holds_robust_mutex

settings.register_profile(
    "seeded", deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("seeded")  # the same inputs each time, however busy the machine is
os.environ.pop("PYTHONUNBUFFERED", None)  # it would hide a line that a program holds back

SHOWN_LINES = 30
"""Of a failure, at once: its end, where the exception stands."""

OWN_JUJU = Path(sys.executable).with_name("juju")


@pytest.fixture(autouse=True)
def _no_open_write() -> Iterator[None]:
    """Blame the test that leaves one, before a later one dies of it."""
    was_held = holds_robust_mutex()
    yield
    if holds_robust_mutex() and not was_held:
        gc.collect()  # in this thread that does no harm
        pytest.fail("a write transaction of LMDB was left open: close its environment")


def _machines_problem() -> str:
    """Machines are this host's, unless a real Juju comes first in PATH."""
    found = shutil.which("juju")
    if found is not None and Path(found) != OWN_JUJU:
        return ""
    return missing_prerequisites()


ORDER = (
    "integration/etcd/test_",
    "integration/etcd/three_units",
    "integration/localjuju",
    "integration/daemon",
    "integration",
    "simulation",
    "",
)
"""Files run beside each other (``./run test``): what takes minutes must not begin last."""
MACHINES = {
    "integration/etcd/test_": "machines",
    "integration/etcd/three_units": "more machines",
    "integration/localjuju": "machines of all kinds",
}
"""Stories with models run in three queues, beside one for all other tests."""


def _place_of(item: pytest.Item) -> str:
    return item.path.relative_to(Path(__file__).parent).as_posix()


def _turn_of(item: pytest.Item) -> int:
    place = _place_of(item)
    return next(turn for turn, folder in enumerate(ORDER) if place.startswith(folder))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items.sort(key=_turn_of)
    for item in items:
        place = _place_of(item)
        queues = (queue for folder, queue in MACHINES.items() if place.startswith(folder))
        group = next(queues, place)
        item.add_marker(pytest.mark.xdist_group(group))
    problem = _machines_problem()
    for item in items:
        if problem and item.get_closest_marker("integration"):
            item.add_marker(pytest.mark.skip(reason=problem))
        if item.get_closest_marker("long") and not os.environ.get("RAFTKV_LONG"):
            item.add_marker(pytest.mark.skip(reason="only in ./run test-long"))


@pytest.hookimpl(trylast=True)
def pytest_configure(config: pytest.Config) -> None:
    terminal = config.pluginmanager.get_plugin("terminalreporter")
    if terminal is not None and not config.option.verbose < 0:
        config.pluginmanager.register(_Failures(terminal))


class _Failures:
    """Shows the end of each failure when it happens; the whole comes when all tests have run."""

    def __init__(self, terminal: pytest.TerminalReporter) -> None:
        self._terminal = terminal

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not report.failed:
            return
        self._terminal.ensure_newline()
        self._terminal.write_line(f"{report.nodeid} failed ({report.when}):", red=True)
        for line in report.longreprtext.splitlines()[-SHOWN_LINES:]:
            self._terminal.write_line(f"    {line}")
