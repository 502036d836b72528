"""The sandbox of the charm's services: systemd's settings, which a unit drops if they prevent a start.

They stand in the unit files, not in drop-ins, so that an earlier charm removes them after a rollback.
systemd 249 knows them all. Settings that mount over /proc or /sys fail in unprivileged containers, and
`SystemCallArchitectures` kills a process instead of returning an error.
"""

from typing import Final

from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import StateStore

LOW_PORTS: Final = "CAP_NET_BIND_SERVICE"
"""Only a bound: the member gets this capability if one of its ports is below 1024."""
OPEN_FILES: Final = "CAP_DAC_READ_SEARCH CAP_SYS_PTRACE"
"""To see which files another user's process has open."""
_RESTRICTIONS: Final = (
    "SystemCallFilter=@system-service",
    "SystemCallErrorNumber=EPERM",
    "RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK",  # resolvers use netlink
    "RestrictNamespaces=true",
    "RestrictRealtime=true",
    "RestrictSUIDSGID=true",
    "LockPersonality=true",
    "MemoryDenyWriteExecute=true",
    "PrivateMounts=true",
    "DevicePolicy=closed",
)


def list_settings(capabilities: str = "") -> tuple[str, ...]:
    """Return the settings of a service that may have these capabilities and no others."""
    return (f"CapabilityBoundingSet={capabilities}", *_RESTRICTIONS)


def render(paths: Paths, capabilities: str = "") -> str:
    """Return them as lines of a unit file; none if this unit runs without its sandbox."""
    if StateStore(paths.memory).sandbox.load().sandbox_problem:
        return ""
    return "".join(f"{setting}\n" for setting in list_settings(capabilities))
