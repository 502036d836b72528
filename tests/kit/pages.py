"""The commands of a document, taken from its fenced blocks, and a shell that runs them in order."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import textwrap
import time
from collections.abc import Mapping
from pathlib import Path

from tests.kit.waiting import wait_for

ROOT = Path(__file__).resolve().parents[2]
EXAMPLE_TIME = "2026-12-18 14:03:20"
_FAILED_ACTION = re.compile(r"^Action id \d+ failed: ", re.MULTILINE)


def list_pages() -> list[str]:
    """Return the pages for operators that contain commands."""
    paths = [ROOT / "README.md", *ROOT.glob("docs/how-to/*.md"), *ROOT.glob("docs/tutorial/*.md")]
    pages = sorted(str(path.relative_to(ROOT)) for path in paths)
    return [page for page in pages if read_commands(page)]


def read_blocks(page: str, language: str) -> list[str]:
    """Return a page's fenced blocks in one language."""
    found = re.findall(rf"```{language}\n(.*?) *```", (ROOT / page).read_text(), re.DOTALL)
    return [textwrap.dedent(block) for block in found]


def read_commands(page: str) -> list[str]:
    """Return a page's commands. A line that ends in a backslash continues on the next."""
    lines = "\n".join(read_blocks(page, "shell")).replace("\\\n", " ").splitlines()
    return [line.strip() for line in lines if line.strip()]


def wait_next_second() -> str:
    """Wait until the next second begins, and return it in the form of `EXAMPLE_TIME`."""
    second = int(time.time()) + 1
    wait_for(lambda: time.time() >= second, 5, "the next second begins")
    return time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(second))


class Shell:
    """One shell over many commands: variables, exports and the folder stay as they are."""

    def __init__(self, folder: Path, environment: Mapping[str, str], network: str = "") -> None:
        """Start in a folder; in a network namespace, if one is named."""
        self.directory, self._state = folder, folder / f".shell-{network or 'host'}"
        self._prefix = ["ip", "netns", "exec", network] if network else []
        self._state.write_text(f"cd {shlex.quote(str(folder))}\n")
        self._environment = {**os.environ, **environment}

    def run(self, command: str, timeout_s: float = 300.0) -> subprocess.CompletedProcess[str]:
        """Run one command; return what it printed on both streams in `stdout`."""
        script = (
            f". {self._state}\n{command}\n"
            f'code=$?; {{ export -p; echo cd $(printf %q "$PWD"); }} >{self._state}; exit $code'
        )
        return subprocess.run(
            [*self._prefix, "bash", "-c", script],
            check=False,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env=self._environment,
            cwd=self.directory,
            timeout=timeout_s,
        )


class Page:
    """A document that is worked through from its first command to its last."""

    def __init__(self, page: str, shell: Shell) -> None:
        self._page, self._shell = page, shell
        self._commands = read_commands(page)
        self._fills: dict[str, str] = {}

    def replace(self, placeholder: str, value: str) -> None:
        """From now on, read a placeholder of the page, such as `<cluster id>`, as this value."""
        self._fills[placeholder] = value

    def _take(self, word: str) -> str:
        assert self._commands, f"{self._page} has no command left, {word!r} was expected"
        command = self._commands.pop(0)
        assert word in command, f"{self._page}: {word!r} was expected, the next is: {command}"
        return command

    def use(self, shell: Shell) -> None:
        """Run what follows in another shell."""
        self._shell = shell

    def skip(self, word: str, reason: str) -> None:
        """Leave out the next command, which contains a word; the reason is printed."""
        print(f"{self._page}: not run, {reason}: {self._take(word)}")

    def leave(self, reason: str) -> None:
        """Leave out all remaining commands; the reason is printed."""
        while self._commands:
            self.skip("", reason)

    def prepare(self, word: str) -> str:
        """Return the next command, filled in, for a test that runs it in its own way."""
        command = self._take(word)
        if not self._fills:
            return command
        # In one pass: the value of one placeholder may be another's name.
        pattern = "|".join(map(re.escape, sorted(self._fills, key=len, reverse=True)))
        return re.sub(pattern, lambda found: self._fills[found[0]], command)

    def run(
        self,
        word: str,
        *,
        shows: str = "",
        fails: bool = False,
        instead: tuple[str, str] = ("", ""),
    ) -> str:
        """Run all commands up to the next one that contains a word, and return that one's output.

        The other arguments apply to that command. Both its output and the page must contain
        `shows`. `instead` replaces a part of it.
        """
        while self._commands and word not in self._commands[0]:
            self._execute(self.prepare(""), fails=False)
        command = self.prepare(word)
        assert instead[0] in command, command
        output = self._execute(command.replace(*instead), fails=fails)
        assert shows in output, f"{self._page}: {command} did not print {shows!r}"
        assert shows in (ROOT / self._page).read_text(), f"{self._page} does not show {shows!r}"
        return output

    def _execute(self, command: str, *, fails: bool) -> str:
        done = self._shell.run(command)
        print(f"$ {command}\n{done.stdout}", flush=True)
        # Juju's client exits with 0 after an action that reports its own failure.
        has_failed = done.returncode != 0 or _FAILED_ACTION.search(done.stdout) is not None
        assert has_failed is fails, f"{self._page}: {command}: {done.returncode}: {done.stdout}"
        return done.stdout

    def end(self) -> None:
        """Assert that nothing was left over."""
        assert not self._commands, f"{self._page}: never run: {self._commands}"
