"""The engine's systemd service, and timers that wake a waiting unit.

Starting never blocks on systemd: a member that waits for its quorum does not report ready, and a
hook must not hang on it. A timer is started with `--no-block` and without a shared name: the hook
that it starts may itself set the next one.
"""

import contextlib
import enum
import json
import os
import re
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from etcd_charm.cluster.errors import Retry
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import Paths

START_WAIT_S = 30.0
"""Recovery of a large data directory takes longer; a timer looks again then."""
LOAD_WAIT_S = 900.0
"""For a start that no later hook can go on with: reading the largest quota from a slow disk."""
STUCK_S = 60
"""Machines that boot together have found each other by then."""
CRASHES = 2
"""So many restarts by systemd, and a young process, are a loop."""
POLL_S = 0.2
LAST_WORDS_CHARS = 200
"""A status has one line."""
LAST_LINES = 100
"""Enough for the stack that Go prints after the reason of a panic."""
CRASH_LINES = 2000
"""Enough for a fatal signal, after which Go prints the stack of every goroutine."""
WAKE_TRIES = 60
WAKE_RETRY_S = 10
WAKE_LIMIT_S = 300
"""`juju-exec` can hang for good during a refresh (LP 2055184). A hook that it has started goes on."""
BEHIND_ANOTHER_S = 30
"""Only counts if the wake before it was about to end."""
BEHIND_HOOKS = 4
"""On a busy machine that delay is so many times what this hook has taken: it has to outlast the next."""
WATCH = "etcd-watch"
"""The service that runs `workload.watcher`."""
WAKE_EVENT = "cluster_wake"
"""Name of the charm's own event that a timer dispatches."""
_DEADLINE = re.compile(r"-at(\d+)\.timer$")
"""A timer is named after the moment at which it fires, on the monotonic clock."""
_GO_FRAME = re.compile(r"\.go:\d+( \+0x[0-9a-f]+)?$")
_GO_ENDS = ("panic: ", "fatal error: ")


class Start(enum.Enum):
    """How far a start has come."""

    READY = "ready"
    UNDER_WAY = "under way"
    STUCK = "not ready after a long time"
    CRASHED = "ended before it was ready"


class Service:
    """One systemd service: the engine under its own name."""

    def __init__(self, name: str) -> None:
        self.name = name

    def is_running(self) -> bool:
        """Whether the engine's process runs, ready or on its way."""
        return self._read_state() in ("active", "activating", "reloading")

    def is_ready(self) -> bool:
        """Whether the engine has notified systemd that it serves clients."""
        return self._read_state() == "active"

    def count_restarts(self) -> tuple[int, bool]:
        """Return systemd's restarts, and whether the process is a minute old. Then none counts."""
        found = _try_show(self.name, "NRestarts", "ExecMainStartTimestampMonotonic")
        began_s = int(found.get("ExecMainStartTimestampMonotonic") or "0") / 1e6
        if began_s and time.monotonic() - began_s >= STUCK_S:
            return 0, True
        return int(found.get("NRestarts") or "0"), False

    def has_outdated_libraries(self) -> bool:
        """Whether an update of the system has replaced code that the engine's process runs."""
        return host.maps_replaced_code(_try_show(self.name, "MainPID").get("MainPID", "0"))

    def read_start_progress(self) -> str:
        """Return what the engine says of a start that takes long, or that fails again and again.

        Nothing once it is ready, unless it is receiving a snapshot.
        """
        found = _try_show(self.name, "ActiveState", "SubState", "StatusText", "NRestarts")
        text = found.get("StatusText", "")
        if found.get("ActiveState") not in ("activating", "failed"):
            return text if text.startswith("receiving a snapshot") else ""
        # The text outlasts its process, and older engines say `serving` before they do.
        if text and found.get("SubState") != "auto-restart" and not text.startswith("serving"):
            return f"starting: {text}"
        if found.get("ActiveState") == "failed" or found.get("NRestarts", "0") != "0":
            return f"{self.name} does not start: {self.read_last_words()}"
        return ""

    def read_last_words(self) -> str:
        """Return the last reason that the engine itself has logged."""
        last = [f"--lines={LAST_LINES}", "--output=cat", f"_SYSTEMD_UNIT={self.name}.service"]
        try:
            text = host.run_program(["journalctl", "--quiet", "--no-pager", *last])
        except host.ProgramFailed:
            text = ""
        reason = find_reason(text)[:LAST_WORDS_CHARS]
        is_known = reason and "Z INFO " not in reason  # a signal leaves no last words
        return reason if is_known else f"see journalctl -u {self.name}"

    def read_last_runs(self) -> list[list[str]]:
        """Return the log lines of the last two processes. The second may not have ended yet."""
        unit = f"_SYSTEMD_UNIT={self.name}.service"
        last = [f"--lines={CRASH_LINES}", "--output=json", "--all", unit]
        fields = "--output-fields=MESSAGE,_SYSTEMD_INVOCATION_ID"
        runs: dict[str, list[str]] = {}
        with contextlib.suppress(host.ProgramFailed, ValueError):
            text = host.run_program(["journalctl", "--quiet", "--no-pager", fields, *last])
            for entry in map(json.loads, text.splitlines()):
                lines = runs.setdefault(entry.get("_SYSTEMD_INVOCATION_ID", ""), [])
                lines.append(str(entry.get("MESSAGE")))
        return list(runs.values())[-2:]

    def _read_state(self) -> str:
        return self.show("ActiveState").get("ActiveState", "")

    def show(self, *names: str) -> Mapping[str, str]:
        """Return properties of the service.

        Raises:
            Retry: systemd does not answer. The member may be running, so nothing may touch its data.
        """
        try:
            return host.read_properties(self.name, *names)
        except host.ProgramFailed as error:
            raise Retry(f"systemd does not say whether {self.name} runs: {error}") from error

    def start(self) -> bool:
        """Start the engine; return whether it was ready within the bounded wait."""
        self._order_start()
        return self.wait_ready(START_WAIT_S)

    def _order_start(self) -> None:
        host.enable_service(self.name)
        with contextlib.suppress(host.ProgramFailed):
            host.run_program(["systemctl", "reset-failed", self.name])
        host.run_program(["systemctl", "start", "--no-block", self.name])

    def restart_once(self, wait_s: float) -> Start:
        """Stop and start the engine, and watch that one process until it is ready or has ended."""
        host.stop_service(self.name)
        self._order_start()
        deadline_s = time.monotonic() + wait_s
        while (start := self.read_first_start()) is Start.UNDER_WAY:
            if time.monotonic() >= deadline_s:
                return Start.STUCK
            time.sleep(POLL_S)
        return start

    def read_first_start(self) -> Start:
        """Return how the process is that the charm has started last.

        Raises:
            Retry: systemd does not answer.
        """
        found = self.show("ActiveState", "SubState", "NRestarts", "Job")
        has_ended = found["ActiveState"] in ("inactive", "failed") and not found["Job"]
        if has_ended or found["SubState"] == "auto-restart" or found["NRestarts"] != "0":
            return Start.CRASHED
        return Start.READY if found["ActiveState"] == "active" else Start.UNDER_WAY

    def wait_ready(self, wait_s: float) -> bool:
        """Wait for the engine to be ready, or to have ended."""
        deadline_s = time.monotonic() + wait_s
        while time.monotonic() < deadline_s:
            state = self._read_state()
            if state == "active":
                return True
            if state == "failed" or (state == "inactive" and self._has_ended()):
                return False
            time.sleep(POLL_S)
        return False

    def ends_again(self, wait_s: float) -> bool:
        """Whether the next process that systemd starts by itself has ended within that time."""

        def count_ends() -> int:
            found = self.show("NRestarts", "SubState")
            return int(found["NRestarts"]) + (found["SubState"] == "auto-restart")

        deadline_s, starts = time.monotonic() + wait_s, int(self.show("NRestarts")["NRestarts"])
        while count_ends() < starts + 2:
            if time.monotonic() >= deadline_s:
                return False
            time.sleep(POLL_S)
        return True

    def was_stopped(self) -> bool:
        """Whether somebody has stopped the engine. After any other end systemd restarts it."""
        found = _try_show(self.name, "ActiveState", "Job")
        state, has_job = found.get("ActiveState"), bool(found.get("Job"))
        return has_job if state == "deactivating" else state == "inactive" and not has_job

    def _has_ended(self) -> bool:
        """Whether the engine does not run, and no start is queued."""
        found = _try_show(self.name, "ActiveState", "Job")
        return found.get("ActiveState") == "inactive" and found.get("Job") == ""

    def wait_loaded(self) -> bool:
        """Wait for the engine to be ready, as long as its first process is on its way there."""
        deadline_s = time.monotonic() + LOAD_WAIT_S
        while time.monotonic() < deadline_s:
            found = _try_show(self.name, "ActiveState", "NRestarts")
            if found.get("ActiveState") != "activating" or found.get("NRestarts", "0") != "0":
                return found.get("ActiveState") == "active"
            time.sleep(POLL_S)
        return False

    def stop(self) -> None:
        """Stop the engine and do not start it at boot, nor when a mount that it waits for comes."""
        state = host.read_properties(self.name, "LoadState").get("LoadState", "")
        if is_known := state not in ("", "not-found"):
            host.disable_service(self.name)
        if self.is_running() or (is_known and not self._has_ended()):
            host.stop_service(self.name)

    def restart(self, when_stopped: Callable[[], None]) -> bool:
        """Stop and start the engine; return whether it was ready within the bounded wait."""
        host.stop_service(self.name)
        try:
            when_stopped()
        finally:  # a disk that has filled up meanwhile must not leave the member stopped
            is_ready = self.start()
        return is_ready


def find_reason(log: str) -> str:
    """Return what the last line says. etcd logs JSON, and Go ends a panic with its stack."""
    *before, last = log.strip().splitlines() or [""]
    if _GO_FRAME.search(last):
        return next((line for line in reversed(before) if line.startswith(_GO_ENDS)), "")
    with contextlib.suppress(ValueError, KeyError, TypeError):
        entry = json.loads(last)
        return f"{entry['msg']}: {entry['error']}" if "error" in entry else str(entry["msg"])
    return last


def keep_files(
    paths: Paths,
    name: str,
    files: Mapping[Path, tuple[str, int]],
    tell: Callable[[], None],
    *,
    is_due: bool = False,
) -> None:
    """Write files, each with its text and mode, and `tell` systemd if one differed or it `is_due`.

    A hook may end between the two, and the next one would find nothing to change. So a mark of that
    name is there from before the first change until systemd has been told.
    """
    mark = paths.untold / name
    if is_due or not all(host.has_content(file, text) for file, (text, _) in files.items()):
        note_change(paths, name)
    for file, (text, mode) in files.items():
        host.write_file(file, text, mode=mode)
    if mark.exists():
        tell()
        mark.unlink()


def note_change(paths: Paths, name: str) -> None:
    """Set the mark that makes the next `keep_files` of that name tell systemd."""
    host.write_file(paths.untold / name, "", mode=0o644)


def is_enabled(file: Path, target: str) -> bool:
    """Whether systemd starts a unit at boot, as its file says.

    A hook that lost power may have written the file and no more.
    """
    return (file.parent / f"{target}.wants" / file.name).is_symlink()


def is_in_service(file: Path, target: str) -> bool:
    """Whether a unit starts at boot, and nobody has stopped it since."""
    return is_enabled(file, target) and not is_stopped(file.name)


def is_stopped(name: str) -> bool:
    """Whether systemd says that a unit is neither running nor about to."""
    found = _try_show(name, "ActiveState", "Job")
    return found.get("ActiveState") in ("inactive", "failed") and not found.get("Job")


def _try_show(name: str, *properties: str) -> Mapping[str, str]:
    """Return properties of a unit, or none if systemd does not answer."""
    with contextlib.suppress(host.ProgramFailed):
        return host.read_properties(name, *properties)
    return {}


def keep_supervised(paths: Paths, name: str) -> None:
    """Have a running engine start at boot, and have its watch run."""
    with contextlib.suppress(host.ProgramFailed):  # the next hook tries again
        if not is_enabled(paths.find_unit_file(name), "multi-user.target"):
            host.enable_service(name)
        if is_stopped(WATCH):
            host.run_program(["systemctl", "start", "--no-block", WATCH])


def reload_units() -> None:
    """Make systemd read changed unit files."""
    host.run_program(["systemctl", "daemon-reload"])


def renew_watch() -> None:
    """Let a watch that runs begin again with its new script: its engine may run for years."""
    with contextlib.suppress(host.ProgramFailed):  # then with the next start of the engine
        host.run_program(["systemctl", "try-restart", "--no-block", WATCH])


def name_wake(unit: str, suffix: str) -> str:
    """Return the name of a transient systemd unit that runs a hook of a Juju unit."""
    return f"etcd-wake-{unit.replace('/', '-')}-{suffix}"


def list_wake_command(unit: str, charm: Path) -> list[str]:
    """Return the command that gives a Juju unit a hook of its own."""
    return list_dispatch_command(unit, charm, WAKE_EVENT)


def list_wake_properties() -> list[str]:
    """Return what makes systemd run a wake on time, and repeat one that fails or hangs.

    By default a timer may be a minute late. An agent that restarts takes no command, and whoever
    waits would never hear again.
    """
    return [
        "--timer-property=AccuracySec=200ms",
        "--property=Restart=on-failure",
        f"--property=RuntimeMaxSec={WAKE_LIMIT_S}",
        f"--property=RestartSec={WAKE_RETRY_S}",
        f"--property=StartLimitIntervalSec={2 * WAKE_TRIES * WAKE_RETRY_S}",
        f"--property=StartLimitBurst={WAKE_TRIES}",
    ]


def list_dispatch_command(unit: str, charm: Path, event: str) -> list[str]:
    """Return the command that runs one of the charm's own events. See `own_events` for the `exec`."""
    dispatch = f"JUJU_DISPATCH_PATH=hooks/{event} exec {charm}/dispatch"
    return ["/usr/bin/juju-exec", "-u", unit, dispatch]


def is_wake() -> bool:
    """Whether this very hook is a wake: its service runs until the hook has ended."""
    return os.environ.get("JUJU_DISPATCH_PATH", "").endswith(f"/{WAKE_EVENT}")


def _list_wakes(unit: str) -> list[str]:
    """Return a unit's timers, and its triggered hooks that wait for its agent or run."""
    words = ["list-units", "--plain", "--no-legend", "--state=active,activating"]
    try:
        listed = host.run_program(["systemctl", *words, name_wake(unit, "*")])
    except host.ProgramFailed:
        return []
    return [line.split()[0] for line in listed.splitlines() if line.strip()]


def cancel_wakes(unit: str) -> None:
    """Take back the timers that have not fired yet."""
    with contextlib.suppress(host.ProgramFailed):
        host.run_program(["systemctl", "stop", f"{name_wake(unit, '*')}.timer"])


def schedule_wake(unit: str, charm: Path, after_s: int, *, hook_s: float = 0.0) -> None:
    """Run a hook of this unit after a while. There is one timer, and the earliest deadline wins.

    An agent runs commands before hooks of relations. On a busy machine, where hooks take longer
    than timers, several alternating triggers would hold up the events of other units for ever. So
    while one that has fired waits for the agent, the next is far off: that one sets it again.
    """
    wakes = _list_wakes(unit)
    if sum(name.endswith(".service") for name in wakes) > is_wake():
        after_s = max(after_s, BEHIND_ANOTHER_S, int(BEHIND_HOOKS * hook_s))
    now_ms = int(time.monotonic() * 1000)
    due_ms = now_ms + max(1, after_s) * 1000
    deadlines = (int(found[1]) for name in wakes if (found := _DEADLINE.search(name)))
    if any(now_ms < deadline_ms <= due_ms for deadline_ms in deadlines):
        return
    cancel_wakes(unit)
    host.run_program(
        [
            "systemd-run",
            "--no-block",
            "--collect",
            "--quiet",
            f"--unit={name_wake(unit, f'at{due_ms}')}",
            f"--on-active={max(1, after_s)}",
            *list_wake_properties(),
            *list_wake_command(unit, charm),
        ]
    )
