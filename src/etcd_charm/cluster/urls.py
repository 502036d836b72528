"""The parts of URLs."""


def has_login(url: str) -> bool:
    """Whether a URL names a user or a password: it would be shown wherever the URL is."""
    authority = url.partition("://")[2] or url
    return "@" in authority.partition("/")[0]


def host_of(url: str) -> str:
    """Return a URL without its port: `https://10.0.0.1`."""
    return url.rpartition(":")[0]
