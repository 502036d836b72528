"""Compile the engine's request path with mypyc, for this machine's Python and architecture (ADR 19).

`pack_mypyc.py TREE` compiles a copy of the packages in place. It needs its own process,
because importing pip breaks the distutils that mypyc uses.
"""

import io
import os
import signal
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, redirect_stdout
from pathlib import Path

from mypyc.build import mypycify
from pack_rewrite import list_bases, list_modules, rewrite

LIBRARY = "raftkv"
MYPY_OPTIONS = (
    "--follow-imports=silent",
    "--ignore-missing-imports",
    # The rewritten source has lost its `type: ignore` comments.
    *(f"--disable-error-code={code}" for code in ("arg-type", "assignment", "attr-defined")),
)
C_OPTIONS = ("-O2", "-DNDEBUG", "-fPIC", "-fwrapv", "-fno-semantic-interposition", "-w")


def compile_tree(tree: Path, scratch: Path) -> None:
    """Put an extension module beside each source file, which stays for tracebacks."""
    modules = list_modules(tree)
    others = set(tree.rglob("*.py")) - set(modules)
    extended = {name for file in others for name in list_bases(file.read_text())}
    for file in modules:
        file.write_text(rewrite(file.read_text(), extended))
    print(f"translating {len(modules)} modules to C", flush=True)
    names = [str(file.relative_to(tree)) for file in modules]
    with _working_in(tree), _silent_unless_failing():
        extensions = mypycify(
            [*MYPY_OPTIONS, f"--cache-dir={os.devnull}", *names],
            target_dir=str(scratch),
            group_name=LIBRARY,
            multi_file=True,
        )
    includes = [f"-I{one}" for one in (sysconfig.get_path("include"), *extensions[0].include_dirs)]
    sources = [source for extension in extensions for source in extension.sources]

    def compile_file(source: str) -> None:
        _run("gcc", *C_OPTIONS, *includes, "-c", source, "-o", f"{source}.o")

    with ThreadPoolExecutor(os.cpu_count()) as pool:
        for count, _ in enumerate(pool.map(compile_file, sources), 1):
            if count % 10 == 0:
                print(f"compiled {count} of {len(sources)} files", flush=True)
    for extension in extensions:
        file = tree / (extension.name.replace(".", "/") + sysconfig.get_config_var("EXT_SUFFIX"))
        objects = [f"{source}.o" for source in extension.sources]
        _run("gcc", "-shared", "-Wl,-Bsymbolic", *objects, "-o", file)
    _run(sys.executable, "-B", "-c", "import raftkv.raft.core", cwd=tree)


@contextmanager
def _working_in(folder: Path) -> Iterator[None]:
    former = Path.cwd()
    os.chdir(folder)
    try:
        yield
    finally:
        os.chdir(former)


@contextmanager
def _silent_unless_failing() -> Iterator[None]:
    """Hide the warning that mypyc prints for each generator expression."""
    try:
        with redirect_stdout(io.StringIO()) as output:
            yield
    except SystemExit:
        print(output.getvalue(), end="", file=sys.stderr)
        raise


def _run(*command: str | Path, cwd: Path | None = None) -> None:
    done = subprocess.run(command, cwd=cwd, check=False, capture_output=True, text=True)
    if done.returncode != 0:
        lines = done.stderr.strip().splitlines()[-12:]
        sys.exit("\n".join([f"pack: {command[0]} ended with {done.returncode}:", *lines]))


if __name__ == "__main__":
    try:
        with tempfile.TemporaryDirectory() as directory:
            compile_tree(Path(sys.argv[1]).resolve(), Path(directory))
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
