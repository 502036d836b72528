"""Selects and orders the tests (see ``parts``), and skips those that need machines without root.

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
from tests.kit.builds import IS_COMPILED, LIBRARY
from tests.kit.held_mutexes import holds_robust_mutex
from tests.kit.servers import Cluster
from tests.kit.sweeps import FIRST_SEED, SWEEP
from tests.parts import GATE, LONG, PARTS, TIERS, Selection, find_group, find_part

settings.register_profile(
    "seeded", deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("seeded")  # the same inputs each time, however busy the machine is
for _name in [name for name in os.environ if name.startswith("AWS_")]:
    del os.environ[_name]
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"  # no test may ask a cloud for its role
os.environ.pop("PYTHONUNBUFFERED", None)  # it would hide a line that a program holds back
os.environ.setdefault("PYTHON_CPU_COUNT", "2")  # members start no workers, on any host
gc.set_threshold(20_000)  # with Python 3.11's 700, collections take 5% of the unit tests' time

SHOWN_LINES = 30
"""Of a failure, at once: its end, where the exception stands."""

OWN_JUJU = Path(sys.executable).with_name("juju")


@pytest.fixture(scope="session", autouse=True)
def _right_build(pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> None:
    """Check what a member runs. Without a compiled tree, Python would silently import the source."""
    gate = pytestconfig.option.gate
    if gate or IS_COMPILED:
        with Cluster("raftkv", tmp_path_factory.mktemp("build")) as cluster:
            maps = Path(f"/proc/{cluster.members[0].process.pid}/maps").read_text()
        shutil.rmtree(cluster.directory)
        running = "compiled" if LIBRARY in maps else "interpreted"
        assert running == (GATE[gate].build if gate else "compiled")


@pytest.fixture(autouse=True)
def _no_open_write() -> Iterator[None]:
    """Blame the test that leaves one, before a later one dies of it."""
    was_held = holds_robust_mutex()
    yield
    if holds_robust_mutex() and not was_held:
        gc.collect()  # in this thread that does no harm
        pytest.fail("a write transaction of LMDB was left open: close its environment")


@pytest.fixture(scope="module", autouse=True)
def _free_disk(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[None]:
    """Remove the data of a module's shared members: each has preallocated 80 MB."""
    base, failures = tmp_path_factory.getbasetemp(), request.session.testsfailed
    before = set(os.listdir(base))  # noqa: PTH208 - thousands of paths are slow to hash
    yield
    if request.session.testsfailed == failures:
        for name in set(os.listdir(base)) - before:  # noqa: PTH208 - as above
            for data in list((base / name).glob("*/member")):
                shutil.rmtree(data, ignore_errors=True)


@pytest.fixture(scope="module", autouse=True)
def _short_collections() -> None:
    """Hide what earlier modules have left from the garbage collector, which many tests call."""
    gc.collect()
    gc.freeze()


def _machines_problem() -> str:
    """Machines are this host's, unless a real Juju comes first in PATH."""
    found = shutil.which("juju")
    if found is not None and Path(found) != OWN_JUJU:
        return ""
    return missing_prerequisites()


ORDER = (
    "kubernetes",
    "integration/etcd/",
    "integration/localjuju",
    "integration",
    "simulation",
    "",
)
"""Files run in parallel, and those that take minutes must not start last."""
_FAILED_STORIES = pytest.StashKey[set[Path]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=TIERS, default="default", help="the last tier to run")
    parser.addoption("--part", choices=LONG, help="run one part of ./run test-long")
    parser.addoption("--gate", choices=GATE, help="run one part of ./run test-release")
    parser.addoption("--must-run", action="store_true", help="fail if all tests are skipped")


def pytest_sessionfinish(session: pytest.Session) -> None:
    terminal = session.config.pluginmanager.get_plugin("terminalreporter")
    if session.config.option.must_run and not (session.exitstatus or terminal.stats.get("passed")):
        terminal.write_line("\nNo test ran. The reasons for the skips follow.", red=True)
        session.exitstatus = pytest.ExitCode.NO_TESTS_COLLECTED


def pytest_report_header() -> str:
    build = "compiled" if IS_COMPILED else "interpreted"
    return f"variables: FIRST_SEED={FIRST_SEED} SWEEP={SWEEP} ENGINE_BUILD={build}"


def _select(config: pytest.Config) -> Selection:
    if config.option.gate:
        return GATE[config.option.gate]
    if config.option.part:
        return LONG[config.option.part]
    return Selection(tuple(PARTS), TIERS[: TIERS.index(config.option.tier) + 1])


def _tier_of(item: pytest.Item) -> str:
    """A test's own mark overrides that of its file. Of several own marks, the later tier counts."""
    for node in item.iter_parents():
        if marked := [mark.name for mark in node.own_markers if mark.name in TIERS]:
            return max(marked, key=TIERS.index)
    return "default"


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Keep the garbage collector away from modules and test items: they live to the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def _name_of(path: Path) -> str:
    return path.relative_to(Path(__file__).parent).with_suffix("").as_posix()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Leave out other parts. pytest does not ask about a file that was named."""
    if not collection_path.match("test_*.py"):
        return None
    return find_part(_name_of(collection_path)) not in _select(config).parts or None


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int) -> None:
    is_default = _select(terminalreporter.config).tiers == ("default",)
    if is_default and exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
        terminalreporter.write_line("No default test matches. For long ones: ./run test-long PATH")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    parts, tiers, *_ = _select(config)
    names = {path: _name_of(path) for path in {item.path for item in items}}
    files = {path for path, name in names.items() if find_part(name) in parts}
    left_out = {item for item in items if item.path not in files or _tier_of(item) not in tiers}
    config.hook.pytest_deselected(items=list(left_out))
    items[:] = [item for item in items if item not in left_out]
    turns = {path: [*map(name.startswith, ORDER)].index(True) for path, name in names.items()}
    items.sort(key=lambda item: (turns[item.path], names[item.path]))
    groups = {path: pytest.mark.xdist_group(find_group(name)) for path, name in names.items()}
    problem = _machines_problem()
    for item in items:
        item.add_marker(groups[item.path])
        if problem and item.get_closest_marker("integration"):
            item.add_marker(pytest.mark.skip(reason=problem))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    report = yield
    if report.failed and item.get_closest_marker("story"):
        item.config.stash.setdefault(_FAILED_STORIES, set()).add(item.path)
    return report


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.path in item.config.stash.get(_FAILED_STORIES, set()):
        pytest.skip("an earlier step of this story failed")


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
