"""What a newcomer types first: help in all its spellings, commands that do not exist, the Tab key."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftkvctl import grammar, options, v3
from raftkvctl.__main__ import _make_parser, run


@pytest.mark.parametrize(
    ("words", "told"),
    [
        ("", "print changes as they happen"),
        ("help", "print changes as they happen"),
        ("--help", "print changes as they happen"),
        ("--api 2 help", "list a directory"),
        ("lease", "revoke a lease and delete its keys"),
        ("help lease", "revoke a lease and delete its keys"),
        ("lease help", "revoke a lease and delete its keys"),
        ("help lease grant", "grant a lease"),
        ("put --help", "write a key"),
    ],
)
def test_help(words: str, told: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        run(words.split())
    assert ended.value.code == 0
    shown = capsys.readouterr().out
    assert told in shown
    assert shown.startswith("usage: raftkvctl ")
    assert len(shown.splitlines()[0]) < 80


@pytest.mark.parametrize(
    ("words", "code", "told"),
    [
        ("putt a b", 1, 'unknown command "putt" for "raftkvctl" (did you mean put?)'),
        ("member lst", 1, 'unknown command "lst" for "raftkvctl member" (did you mean list?)'),
        ("frobnicate", 1, 'unknown command "frobnicate" for "raftkvctl" (see raftkvctl --help)'),
        ("--api=2 putt", 3, 'unknown command "putt" for "raftkvctl"'),
    ],
)
def test_unknown_commands(
    words: str, code: int, told: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(words.split()) == code
    assert told in capsys.readouterr().err


@pytest.fixture
def parser() -> grammar.Parser:
    common = grammar.Parser(add_help=False, allow_abbrev=False)
    options.add_global_flags(common)
    made = grammar.Parser(prog="raftkvctl", allow_abbrev=False, parents=[common])
    v3.add_commands(made, common)
    return made


@pytest.mark.parametrize(
    ("words", "command", "values"),
    [
        ("--endpoints get put k v", "put", {"endpoints": "get", "key": "k", "value": "v"}),
        ("--user help get k", "get", {"user": "help", "key": "k"}),
        ("-w get get k", "get", {"write_out": "get", "key": "k"}),
        ("get -wjson k", "get", {"write_out": "json", "key": "k"}),
        ("-wjson get --prefix k", "get", {"write_out": "json", "prefix": True, "key": "k"}),
        ("--lease 7 put k v", "put", {"lease": "7", "key": "k"}),
        ("--lease=7 put k v", "put", {"lease": "7", "key": "k"}),
        ("--prefix get k", "get", {"prefix": True, "key": "k"}),
        ("--prefix a make-mirror e", "make-mirror", {"prefix": "a"}),
        ("--prefix=get make-mirror e", "make-mirror", {"prefix": "get"}),
        ("endpoint --cluster status", "endpoint", {"cluster": True}),
        ("get k --sort-by version", "get", {"sort_by": "version"}),
        ("compact 5", "compaction", {"revision": 5}),
        ("mem l", "member", {"member_command": "list"}),
        ("au status", "auth", {}),
        ("r list", "role", {}),
        ("us list", "user", {}),
        ("s re f", "snapshot", {"snapshot_command": "restore"}),
        ("snap sa f", "snapshot", {"snapshot_command": "save"}),
    ],
)
def test_flags_stand_anywhere_and_prefixes_name_commands(
    parser: grammar.Parser, words: str, command: str, values: dict[str, object]
) -> None:
    found = vars(grammar.parse(parser, words.split(), allow_prefixes=True))
    assert found["command"] == command
    assert found | values == found


@pytest.mark.parametrize(
    ("words", "told"),
    [
        ("l list", 'unknown command "l"'),  # lease or lock
        ("get k --prefx", "unknown flag: --prefx; did you mean --prefix?"),
        ("--endpoint-s a:1 get k", "did you mean --endpoints"),
    ],
)
def test_what_is_ambiguous_or_mistyped(parser: grammar.Parser, words: str, told: str) -> None:
    with pytest.raises(grammar.GrammarError) as caught:
        grammar.parse(parser, words.split(), allow_prefixes=True)
    assert told in str(caught.value)


def test_a_mistyped_format_names_the_others(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["get", "k", "-w", "tabel"]) == 4
    assert "'tabel': choose from simple, json, fields, protobuf, table" in capsys.readouterr().err


def test_version_is_a_flag_and_a_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["version"]) == 0
    told = capsys.readouterr().out
    assert told.startswith("raftkvctl version: ")
    with pytest.raises(SystemExit) as ended:
        run(["--version"])
    assert ended.value.code == 0
    assert capsys.readouterr().out == told


@pytest.mark.long
@pytest.mark.parametrize(
    ("typed", "offered"),
    [
        (["sn"], "snapshot"),
        (["member", "pro"], "promote"),
        (["get", "k", "--pre"], "--prefix"),
        (["--endpoints", "a:1", "lease", "time"], "timetolive"),
        (["put", "a"], ""),
        (["--nonsense", "p"], ""),
    ],
)
def test_bash_completes(typed: list[str], offered: str) -> None:
    program = Path(sys.executable).with_name("raftkvctl")
    script = (
        'eval "$(raftkvctl completion bash)"; '
        'COMP_WORDS=(raftkvctl "$@"); COMP_CWORD=$#; _raftkvctl; echo "${COMPREPLY[*]}"'
    )
    done = subprocess.run(
        ["bash", "-c", script, "bash", *typed],
        env={**os.environ, "PATH": f"{program.parent}:{os.environ['PATH']}"},
        capture_output=True, text=True, timeout=30, check=True,
    )  # fmt: skip
    assert done.stdout == f"{offered}\n", done.stderr


def test_a_reader_that_has_had_enough_is_no_error() -> None:
    reading, writing = os.pipe()
    os.close(reading)
    done = subprocess.run(
        [sys.executable, "-m", "raftkvctl", "completion", "bash"],
        stdout=writing, stderr=subprocess.PIPE, timeout=30, check=False,
    )  # fmt: skip
    os.close(writing)
    assert (done.returncode, done.stderr) == (141, b"")


@pytest.mark.parametrize(
    ("typed", "code"), [("get 2>&-", 128), ("get 2>/dev/full", 128), ("completion bash >&-", 0)]
)
def test_a_closed_stream_changes_neither_the_code_nor_the_other_stream(
    typed: str, code: int
) -> None:
    command = ["sh", "-c", f'"$0" -m raftkvctl {typed}', sys.executable]
    done = subprocess.run(command, capture_output=True, timeout=30, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (code, b"", b"")


def test_a_table_is_utf_8_in_every_locale() -> None:
    words = ["endpoint", "health", "-w", "table"]
    words += ["--endpoints", "127.0.0.1:1", "--command-timeout", "100ms"]
    done = subprocess.run(
        [sys.executable, "-m", "raftkvctl", *words],
        env={**os.environ, "PYTHONIOENCODING": "latin-1"}, capture_output=True, timeout=30, check=False,
    )  # fmt: skip
    assert done.returncode == 1
    assert done.stdout.decode().startswith("┌──")


def test_a_refused_connection_is_reported_while_the_command_waits() -> None:
    words = ["get", "k", "--endpoints", "127.0.0.1:1", "--command-timeout", "1500ms"]
    done = subprocess.run(
        [sys.executable, "-m", "raftkvctl", *words], capture_output=True, text=True, timeout=30, check=False
    )  # fmt: skip
    notice, _, end = done.stderr.partition("Retrying for up to 1.5 s (--command-timeout).")
    assert "connection refused" in notice
    assert "Error: cannot connect: connection refused" in end
    assert done.returncode == 1


def commands_of(wanted: str) -> set[str]:
    common = grammar.Parser(add_help=False, allow_abbrev=False)
    made = grammar.Parser(parents=[common])
    v3.add_commands(made, common, wanted)
    return set(grammar._subcommands(made))


def test_one_command_is_loaded_with_the_others_of_its_module() -> None:
    known = {"own": v3.OWN, **v3.MODULES}
    assert commands_of("") == {name for declared in known.values() for name in declared}
    for declared in known.values():
        for name in declared:
            assert commands_of(name) == set(declared)


@pytest.mark.parametrize(
    ("line", "command"),
    [
        ("get a", "get"),
        ("--endpoints x get a", "get"),
        ("--endpoints=x -w json get a", "get"),
        ("--prefix get a", ""),
        ("--hex", ""),
        ("d del", "d"),
    ],
)
def test_the_command_is_known_before_the_commands_are(line: str, command: str) -> None:
    common = grammar.Parser(add_help=False, allow_abbrev=False)
    options.add_global_flags(common)
    assert grammar.first_command(common, line.split()) == command


def test_a_number_without_room_in_a_message_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["get", "k", "--rev", "9" * 20]) == grammar.EXIT_BAD_ARGUMENTS
    assert capsys.readouterr().err == f"Error: revision: {'9' * 20} has more than 64 bits\n"


def list_parsers(parser):
    yield parser
    for command in grammar._subcommands(parser).values():
        yield from list_parsers(command)


@pytest.mark.parametrize("api", ["2", "3"])
def test_help_describes_every_flag(api):
    parser = _make_parser(api, grammar.Parser(add_help=False), [])
    flags = [(one.prog, action) for one in list_parsers(parser) for action in one._actions]
    assert [
        (name, *a.option_strings) for name, a in flags if a.option_strings and not a.help
    ] == []


def test_help_lists_every_command_in_one_group():
    parser = _make_parser("3", grammar.Parser(add_help=False), [])
    grouped = [name for names in parser.groups.values() for name in names]
    assert sorted(grouped) == sorted(grammar._subcommands(parser))
    assert "\ncoordination:\n  lease " in parser.format_help()
