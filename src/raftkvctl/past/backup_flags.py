"""Flags that name a backup. This module loads fast, because ``get`` declares them too."""

from __future__ import annotations

import argparse
import os
import sys
from pathlib import Path


def parse_source(text: str) -> Path | str:
    """Return the URL of a repository as it is, and anything else as a path.

    A mistyped URL is refused, unless an earlier release has already made a local backup of that name.
    """
    if "://" in text:
        return text
    if text.lower().startswith(("s3:", "file:/")):
        problem = (
            f"{text} is neither s3://BUCKET/PREFIX nor file:///FOLDER: correct the URL, or write "
            f"./{text} for a local path"
        )
        if not os.path.lexists(text):
            raise argparse.ArgumentTypeError(problem)
        print(f"Warning: using a local path. {problem}", file=sys.stderr)
    return Path(text)


def add_key_flags(command: argparse.ArgumentParser, *, writes: bool = False) -> None:
    """Declare the key of a repository."""
    command.add_argument(
        "--encryption-key-file", default=None, metavar="FILE",
        help="file with the encryption key of the backup repository (environment variable: "
        "ETCDCTL_ENCRYPTION_KEY_FILE)",
    )  # fmt: skip
    if writes:
        command.add_argument(
            "--new-key", action="store_true",
            help="write to the repository even if its newest backup uses a different encryption "
            "key",
        )  # fmt: skip
    else:
        command.add_argument(
            "--old-key-file", action="append", default=None, metavar="FILE",
            help="file with an earlier encryption key of the repository; repeat it for each key",
        )  # fmt: skip


def warn_of_unused_key(target: Path) -> None:
    """Say that a backup outside a repository is plain text, if the environment names a key."""
    if os.environ.get("ETCDCTL_ENCRYPTION_KEY_FILE"):
        name = "standard output" if str(target) == "-" else target
        print(
            f"Warning: {name} is not encrypted. ETCDCTL_ENCRYPTION_KEY_FILE applies only to a "
            "repository: name s3://… or file://…",
            file=sys.stderr,
        )


def add_backup_flags(command: argparse.ArgumentParser) -> None:
    """Declare the backup from which a command reads keys."""
    command.add_argument(
        "--backup", type=parse_source, default=None, metavar="FILE|URL",
        help="read the keys from a snapshot file, or from a backup repository (s3://… or "
        "file://…)",
    )  # fmt: skip
    add_key_flags(command)


def add_get_flags(command: argparse.ArgumentParser) -> None:
    """Declare the flags with which ``get`` reads a backup."""
    add_backup_flags(command)
    command.add_argument(
        "--time", default=None, metavar="TIME",
        help="read the keys as they were at this time (UTC unless you add an offset); requires "
        "--backup with a repository URL",
    )  # fmt: skip
