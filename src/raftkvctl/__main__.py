"""``raftkvctl``: chooses the API mode, reads flags, turns errors into one line and a code."""

from __future__ import annotations

import gc
import io
import os
import signal
import sys
from collections.abc import Sequence

from raftkv.installation import exit_if_incomplete

IS_PROGRAM = __name__ == "__main__" or os.path.basename(sys.argv[0]) == "raftkvctl"  # noqa: PTH119
if IS_PROGRAM and signal.getsignal(signal.SIGINT) is signal.default_int_handler:
    # Python would answer Ctrl-C with a traceback while modules are loaded; ``main`` handles it.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
if IS_PROGRAM:
    # Modules are no garbage. To look for some in them, now and at the exit, takes a fifth of a ``get``.
    gc.disable()
    exit_if_incomplete("raftkvctl")

from kvclient import KvClientError, LoginError, tls  # noqa: E402
from kvclient.archive import ArchiveError  # noqa: E402
from raftkvctl import grammar, options, printing  # noqa: E402
from raftkvctl.grammar import EXIT_BAD_ARGUMENTS, EXIT_ERROR  # noqa: E402
from raftkvctl.streams import give_up_output, guard_streams  # noqa: E402
from raftkvctl.v2.errors import V2CommandError  # noqa: E402

EXIT_BAD_CONNECTION = 2
EXIT_BAD_INPUT = 3
EXIT_BAD_FORMAT = 4
EXIT_INTERRUPTED = 130


def main() -> None:
    """Run the command line."""
    if IS_PROGRAM:
        gc.freeze()
        gc.enable()
        guard_streams()
        # While SIGCHLD is ignored, as a parent may have left it, a command seems to have succeeded.
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    if isinstance(sys.stdout, io.TextIOWrapper):  # as etcdctl, whatever the locale says
        sys.stdout.reconfigure(encoding="utf-8", errors="surrogateescape")
    tls.SETTINGS.update(ca="--cacert", cert="--cert and --key")
    try:
        if signal.getsignal(signal.SIGINT) is signal.SIG_DFL:
            signal.signal(signal.SIGINT, signal.default_int_handler)
        code = run(sys.argv[1:])
        sys.stdout.flush()
    except KeyboardInterrupt:  # before there was a command
        code = EXIT_INTERRUPTED
    except OSError as error:
        code = give_up_output(error)
    sys.exit(code)


def run(arguments: Sequence[str]) -> int:
    """Run one command; the exit code (etcdctl's)."""
    common = grammar.Parser(add_help=False, allow_abbrev=False)
    options.add_global_flags(common)
    mode = _mode(arguments)
    parser = _make_parser(mode, common, arguments)
    try:
        if arguments and arguments[0] == grammar.ASK_COMPLETION:
            print("\n".join(grammar.complete(parser, arguments[1:])))
            return 0
        unknown = EXIT_BAD_INPUT if mode == "2" else EXIT_ERROR
        parsed = grammar.parse(parser, arguments, unknown_code=unknown, allow_prefixes=mode == "3")
        chosen = options.resolve(parsed, os.environ)
        if mode == "3":
            printing.check_format(chosen.output)
        code: int = parsed.run(chosen, parsed)
    except grammar.GrammarError as error:
        print(f"Error: {error}", file=sys.stderr)
        return error.code
    except options.UsageError as error:
        print(f"Error: {error}", file=sys.stderr)
        return EXIT_BAD_ARGUMENTS
    except options.InputError as error:
        print(f"Error: {error}", file=sys.stderr)
        return EXIT_BAD_INPUT
    except LoginError as error:
        print(f"Error: {error.message}", file=sys.stderr)
        return EXIT_BAD_CONNECTION
    except KvClientError as error:
        print(f"Error: {error.message}", file=sys.stderr)
        if error.endpoint:
            print(f"       (asked {error.endpoint})", file=sys.stderr)
        return EXIT_ERROR
    except printing.UnsupportedFormatError as error:
        print(f"Error: {error}", file=sys.stderr)
        return EXIT_BAD_FORMAT
    except V2CommandError as error:
        print(f"{error.prefix}{error}", file=sys.stderr)
        return error.exit_code
    except BrokenPipeError:
        raise
    except (ArchiveError, OSError) as error:
        sys.stdout.flush()  # if that is what failed, ``main`` says it
        print(f"Error: {error}", file=sys.stderr)
        return EXIT_ERROR
    except UnicodeEncodeError as error:
        print(f"Error: {error.object!r} is not UTF-8, as a name has to be", file=sys.stderr)
        return EXIT_BAD_ARGUMENTS
    except OverflowError as error:  # a number that no message has room for
        print(f"Error: {error}", file=sys.stderr)
        return EXIT_BAD_ARGUMENTS
    except EOFError:
        print("Error: no password was typed", file=sys.stderr)
        return EXIT_BAD_ARGUMENTS
    except KeyboardInterrupt as error:
        return getattr(error, "exit_code", EXIT_INTERRUPTED)
    return code


def _make_parser(mode: str, common: grammar.Parser, words: Sequence[str]) -> grammar.Parser:
    """With the commands of one mode, or with one command where it is certain which: loading takes
    most of the time.
    """
    parser = grammar.Parser(
        prog="raftkvctl",
        allow_abbrev=False,
        description=f"Client for the v{mode} API. Select v2 or v3 with --api or ETCDCTL_API.",
        parents=[common],
    )
    parser.add_argument(
        "--version",
        action=options.PrintVersion,
        help="print the raftkvctl version and the API version",
    )
    if mode == "2":
        from raftkvctl.v2 import keys as v2  # noqa: PLC0415

        v2.add_commands(parser, common)
        return parser
    from raftkvctl import v3  # noqa: PLC0415

    wanted = grammar.first_command(common, words)
    is_known = wanted in v3.OWN or any(wanted in declared for declared in v3.MODULES.values())
    parser.groups = v3.GROUPS
    v3.add_commands(parser, common, wanted if is_known else "")
    return parser


def _mode(arguments: Sequence[str]) -> str:
    mode = os.environ.get("ETCDCTL_API", "3")
    for position, word in enumerate(arguments):
        if word == "--api" and position + 1 < len(arguments):
            mode = arguments[position + 1]
        elif word.startswith("--api="):
            mode = word[6:]
    return "2" if mode == "2" else "3"


if __name__ == "__main__":
    main()
