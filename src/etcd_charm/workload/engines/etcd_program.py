"""What a program of etcd needs to run here, and which certificates it reads.

That depends on the Go that built it and on the settings of the build, so its version does not tell.
"""

import datetime as dt
import platform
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
_UNSUPPORTED: Final = {"aarch64": "arm64", "s390x": "s390x", "riscv64": "riscv64"}
"""Architectures that etcd 3.4 calls unsupported unless a variable names them."""


def list_variables() -> dict[str, str]:
    """Return the environment without which it may refuse this machine."""
    name = _UNSUPPORTED.get(platform.machine())
    return {"ETCD_UNSUPPORTED_ARCH": name} if name else {}


@cache  # a hook asks several times
def can_read(program: Path, certificate: str) -> bool:
    """Whether it starts with a certificate among the trusted ones. One that does not run reads none.

    etcd loads them before it makes its data directory. There this trial ends, having served nobody.

    Raises:
        Retry: the trial was cut short. A guess could cut an application off, or stop the member.
    """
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
        return False
    if -done.returncode in (signal.SIGKILL, signal.SIGTERM):
        raise unknown
    return f"mkdir {_NO_FOLDER}".encode() in done.stderr
