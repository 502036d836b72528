"""What a program of etcd needs to run here, and which certificates it reads.

That depends on the Go that built it and on the settings of the build, so its version does not tell.
"""

import datetime as dt
import platform
import re
import signal
import subprocess
from functools import cache
from pathlib import Path
from typing import Final

from etcd_charm.cluster.errors import Retry
from etcd_charm.workload.certificates import make_authority
from etcd_charm.workload.machine.openssl import open_in_memory

TIMEOUT_S: Final = 60.0
_NO_FOLDER: Final = "/proc/none"
"""Not even root can make it."""
_TRIAL: Final = (
    f"--data-dir={_NO_FOLDER}",
    "--listen-peer-urls=https://127.0.0.1:0",
    "--listen-client-urls=http://127.0.0.1:0",
    "--advertise-client-urls=http://127.0.0.1:0",
)
_COMPLAINT: Final = re.compile(rb"\b(?:x509|asn1): (\w[\w :-]{0,80})")
"""How Go's errors about a certificate begin."""
_UNSUPPORTED: Final = {"aarch64": "arm64", "s390x": "s390x", "riscv64": "riscv64"}
"""Architectures that etcd 3.4 calls unsupported unless a variable names them."""


def list_variables() -> dict[str, str]:
    """Return the environment without which it may refuse this machine."""
    name = _UNSUPPORTED.get(platform.machine())
    return {"ETCD_UNSUPPORTED_ARCH": name} if name else {}


@cache  # a hook asks several times
def find_complaint(program: Path, certificate: str) -> str | None:
    """Return why it does not start with these trusted certificates; empty if it does.

    etcd loads them before it makes its data directory. There this trial ends, having served nobody.
    `None`: it is not installed, or has ended for another reason.

    Raises:
        Retry: the trial was cut short. A guess could cut an application off, or stop the member.
    """
    if not program.is_file():
        return None
    own = make_authority("trial", dt.datetime.now(dt.timezone.utc))
    unknown = Retry("etcd has not said yet whether it reads a certificate")
    try:
        with open_in_memory(own.certificate + own.key) as pair, open_in_memory(certificate) as one:
            files = {"cert": pair, "key": pair, "trusted-ca": one}
            flags = [f"--peer-{name}-file=/proc/self/fd/{files[name]}" for name in files]
            done = subprocess.run(
                [program, *_TRIAL, *flags],
                check=False,
                capture_output=True,
                env=list_variables(),
                timeout=TIMEOUT_S,
                pass_fds=(pair, one),
            )
    except subprocess.TimeoutExpired:
        raise unknown from None
    except OSError:
        return None
    if -done.returncode in (signal.SIGKILL, signal.SIGTERM):
        raise unknown
    if f"mkdir {_NO_FOLDER}".encode() in done.stderr:
        return ""
    found = _COMPLAINT.search(done.stderr)
    return found[1].decode().strip() if found else None
