"""What the machine's OpenSSL says of certificates. raftkv and the charm's own client go by it too."""

import re
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import Final

from kvclient.connections.memory_files import open_memory_file

TIMEOUT_S: Final = 30.0
VERIFY: Final = ("openssl", "verify", "-purpose", "sslserver", "-auth_level", "2")
_REFUSAL: Final = re.compile(r"error \d+ at \d+ depth lookup: *(.+)")
_WEAK: Final = ("EE_KEY_TOO_SMALL", "CA_MD_TOO_WEAK")


@contextmanager
def open_in_memory(text: str) -> Iterator[int]:
    """Give the descriptor of a file with this text. The disk may be full."""
    with open_memory_file() as file:
        file.write(f"{text}\n".encode())
        file.flush()
        yield file.fileno()


@cache
def is_readable(certificate: str) -> bool:
    """Whether it reads a certificate. Otherwise it refuses the whole file that holds it."""
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=certificate)
    except ssl.SSLError:
        return False
    return True


@cache
def is_weak(certificate: str) -> bool:
    """Whether no server starts with a certificate in its chain, even if no client needs it."""
    try:
        with open_in_memory(certificate) as number:
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(f"/proc/self/fd/{number}")
    except OSError as error:  # it judges the certificate before it misses the key
        return isinstance(error, ssl.SSLError) and error.reason in _WEAK
    return False


@cache  # a hook reads the relation several times
def find_refusal(certificate: str, authority: str) -> str:
    """Return why it refuses a certificate with its chain, times apart; empty if it does not say so.

    An authority may be limited to some names, and sign others all the same.
    """
    try:
        with open_in_memory(certificate) as first, open_in_memory(authority) as second:
            numbers = (first, second)
            chain, trusted = (f"/proc/self/fd/{number}" for number in numbers)
            rest = ("-no_check_time", "-partial_chain", "-trusted", trusted, "-untrusted", chain)
            done = subprocess.run(
                [*VERIFY, *rest, chain],
                check=False,
                capture_output=True,
                text=True,
                errors="replace",
                timeout=TIMEOUT_S,
                pass_fds=numbers,
            )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    found = _REFUSAL.search(done.stderr + done.stdout)
    return f"clients would refuse it: {found[1]}" if found else ""
