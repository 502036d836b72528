"""The TLS 1.2 cipher suites that both engines support, by Go's names."""

from typing import Final

_AES: Final = ("128_GCM_SHA256", "256_GCM_SHA384", "128_CBC_SHA", "256_CBC_SHA")
_ECDHE: Final = ("ECDHE_ECDSA", "ECDHE_RSA")
SUPPORTED: Final = frozenset(
    [f"TLS_{exchange}_WITH_AES_{mode}" for exchange in (*_ECDHE, "RSA") for mode in _AES]
    + [f"TLS_{exchange}_WITH_CHACHA20_POLY1305" for exchange in _ECDHE]
)
NEEDED_BY_ETCD: Final = tuple(f"TLS_{exchange}_WITH_AES_128_GCM_SHA256" for exchange in _ECDHE)
"""Older versions of etcd lack TLS 1.3, and their HTTP/2 server demands one of these.

The charm's certificates have ECDSA keys, and a provider's usually have RSA keys. With both suites, members
also have one in common while a new list rolls out.
"""


def parse_suites(text: str) -> tuple[str, ...]:
    """Return the suites in a list, in its order.

    Raises:
        ValueError: one is not supported.
    """
    names = text.replace(",", " ").replace("POLY1305_SHA256", "POLY1305").split()  # Go's alias
    for name in names:
        if name not in SUPPORTED:
            raise ValueError(
                f"{name!r} is not a supported TLS 1.2 suite: remove it, or use a name such as "
                f"{NEEDED_BY_ETCD[0]}"
            )
    return tuple(dict.fromkeys(names))
