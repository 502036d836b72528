"""What the machine's OpenSSL says of a server's certificate. The charm's own client goes by it too."""

import os
import re
import subprocess
from contextlib import ExitStack
from functools import cache
from typing import Final

TIMEOUT_S: Final = 30.0
VERIFY: Final = ("openssl", "verify", "-purpose", "sslserver", "-auth_level", "2")
_REFUSAL: Final = re.compile(r"error \d+ at \d+ depth lookup: *(.+)")


@cache  # a hook reads the relation several times
def find_refusal(certificate: str, authority: str) -> str:
    """Return why it refuses a certificate with its chain, times apart; empty if it does not say so.

    An authority may be limited to some names, and sign others all the same. The files are in memory,
    because the disk may be full.
    """
    try:
        with ExitStack() as stack:
            numbers = []
            for text in (certificate, authority):
                file = stack.enter_context(os.fdopen(os.memfd_create("pem"), "w"))
                print(text, file=file, flush=True)
                numbers.append(file.fileno())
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
