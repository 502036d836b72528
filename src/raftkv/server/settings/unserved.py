"""Flags of etcd 3.4 to 3.7 that have another name here, no effect, or are refused.

What asks for something that is so anyway, or that only tunes etcd's own parts, is taken with a
warning: a command line that works with etcd starts this daemon too. What would have to change the
daemon's meaning and cannot is refused.
"""

from __future__ import annotations

from typing import Final

from raftkv.server.settings.flag_values import ConfigError, parse_switch

RENAMED: Final = {
    "watch-progress-notify-interval": "experimental-watch-progress-notify-interval",
    "corrupt-check-time": "experimental-corrupt-check-time",
    "warning-apply-duration": "experimental-warning-apply-duration",
    "log-output": "log-outputs",
}
"""Newer and older names of served flags."""

REFUSED: Final[dict[str, str]] = {
    "discovery": "bootstrap is static: list the members in --initial-cluster",
    "discovery-srv": "bootstrap is static: list the members in --initial-cluster",
    "discovery-endpoints": "bootstrap is static: list the members in --initial-cluster",
    "discovery-token": "bootstrap is static: list the members in --initial-cluster",
    "discovery-config": "bootstrap is static: list the members in --initial-cluster",
    "experimental-enable-v2v3": "v2 and v3 are separate stores here",
}

_STATIC: Final = "bootstrap is static"
_COMPARED: Final = "members always compare what they applied"
_LEASES: Final = "what is left of leases is always noted"
_OWN_SLICES: Final = "the backend chooses its own slices"
_TRACES: Final = "no traces are sent"
_WIRE: Final = "the protocol among members has limits of its own"
WITHOUT_EFFECT: Final[dict[str, str]] = {
    "backend-batch-interval": _OWN_SLICES,
    "backend-batch-limit": _OWN_SLICES,
    "backend-bbolt-freelist-type": "the backend is LMDB, not bbolt",
    "bootstrap-defrag-threshold-megabytes": "free pages are used again",
    "client-cert-file": "the member does not call itself",
    "client-key-file": "the member does not call itself",
    "compact-hash-check-enabled": _COMPARED,
    "compact-hash-check-time": _COMPARED,
    "compaction-batch-limit": "compaction chooses its own slices",
    "compaction-sleep-interval": "compaction chooses its own slices",
    "discovery-cacert": _STATIC,
    "discovery-cert": _STATIC,
    "discovery-dial-timeout": _STATIC,
    "discovery-fallback": _STATIC,
    "discovery-insecure-skip-tls-verify": _STATIC,
    "discovery-insecure-transport": _STATIC,
    "discovery-keepalive-time": _STATIC,
    "discovery-keepalive-timeout": _STATIC,
    "discovery-key": _STATIC,
    "discovery-password": _STATIC,
    "discovery-proxy": _STATIC,
    "discovery-request-timeout": _STATIC,
    "discovery-srv-name": _STATIC,
    "discovery-user": _STATIC,
    "distributed-tracing-address": _TRACES,
    "distributed-tracing-instance-id": _TRACES,
    "distributed-tracing-sampling-rate": _TRACES,
    "distributed-tracing-service-name": _TRACES,
    "downgrade-check-time": "members agree on a level by themselves",
    "enable-distributed-tracing": _TRACES,
    "enable-lease-checkpoint": _LEASES,
    "enable-lease-checkpoint-persist": _LEASES,
    "enable-pprof": "there is no Go runtime to profile",
    "feature-gates": "none of etcd's features is switched here",
    "grpc-additional-server-options": "there is no gRPC library to tune",
    "initial-corrupt-check": _COMPARED,
    "initial-election-tick-advance": "a start waits one election timeout at most",
    "log-package-levels": "use --log-level",
    "max-learners": "one learner at a time",
    "memory-mlock": "the kernel decides what stays in memory",
    "next-cluster-version-compatible": "members agree on a level by themselves",
    "peer-skip-client-san-verification": "addresses of peers are never compared",
    "raft-read-timeout": _WIRE,
    "raft-write-timeout": _WIRE,
    "snapshot-catch-up-entries": "see --snapshot-count",
    "snapshot-catchup-entries": "see --snapshot-count",
    "socket-options": "addresses are used again after a restart, never shared",
    "socket-reuse-address": "addresses are used again after a restart",
    "socket-reuse-port": "addresses are never shared",
    "stop-grpc-service-on-defrag": "a member serves while it is defragmented",
    "txn-mode-write-with-shared-buffer": "the backend is LMDB, not bbolt",
    "unsafe-no-fsync": "what is acknowledged is always on disk",
    "v2-deprecation": "v2 data stays, and --enable-v2 says whether it is served",
    "warning-unary-request-duration": "see --experimental-warning-apply-duration",
}
"""By the names without ``experimental-``: each is taken with and without it."""

_SWITCHES: Final = frozenset({
    "compact-hash-check-enabled", "debug", "discovery-insecure-skip-tls-verify",
    "discovery-insecure-transport", "enable-distributed-tracing", "enable-lease-checkpoint",
    "enable-lease-checkpoint-persist", "enable-log-rotation", "enable-pprof",
    "initial-corrupt-check", "initial-election-tick-advance", "memory-mlock",
    "next-cluster-version-compatible", "peer-skip-client-san-verification",
    "socket-reuse-address", "socket-reuse-port", "stop-grpc-service-on-defrag",
    "txn-mode-write-with-shared-buffer", "unsafe-no-fsync",
})  # fmt: skip
"""Those of them that take no value on a command line."""

FEATURE_GATES: Final = frozenset({
    "AllAlpha", "AllBeta", "CompactHashCheck", "FastLeaseKeepAlive", "InitialCorruptCheck",
    "LeaseCheckpoint", "LeaseCheckpointPersist", "PriorityRequest", "SetMemberLocalAddr",
    "StopGRPCServiceOnDefrag", "TxnModeWriteWithSharedBuffer",
})  # fmt: skip


def reason_without_effect(name: str) -> str:
    """Why this setting changes nothing; empty for one that does, or that is unknown."""
    return WITHOUT_EFFECT.get(name.removeprefix("experimental-"), "")


def is_switch(name: str) -> bool:
    """Whether this setting, which is not served, stands alone on a command line."""
    return name.removeprefix("experimental-") in _SWITCHES


def is_off(value: object) -> bool:
    """Whether a setting is only switched off."""
    return not value or str(value).strip().lower() in ("off", "false", "f", "0")


def check_feature_gates(text: str, where: str) -> None:
    """Look at ``Name=true,...`` as etcd does.

    Raises:
        ConfigError: an unknown name, or neither true nor false.
    """
    for item in filter(None, text.split(",")):
        name, _, value = (part.strip() for part in item.partition("="))
        if name not in FEATURE_GATES:
            known = ", ".join(sorted(FEATURE_GATES))
            raise ConfigError(f"{where}: unrecognized feature gate {name!r}: known are {known}")
        parse_switch(value, f"{where}: {name}")
