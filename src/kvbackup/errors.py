"""Errors of backups, and the words with which they name a remedy."""

from etcdwire.data_classes import frozen
from kvclient.archive.errors import ArchiveError


class BackupError(ArchiveError):
    """A backup cannot be read or written. The message says what to do."""


class UnreadableError(BackupError):
    """An object is damaged, or the key does not open it. Other objects may still be readable."""

    def __init__(self, name: str, reason: str, root: str = "") -> None:
        super().__init__(f"{root}{name} {reason}")
        self.name = name


class BeyondEndError(BackupError):
    """A revision is later than the last archived one."""


class ColdError(BackupError):
    """An object is in cold storage. Only its metadata can be read."""


class DeniedError(BackupError):
    """The storage does not allow a request with these credentials."""


class RetiredKeyError(BackupError):
    """Another writer has changed the repository's key."""


@frozen
class Terms:
    """What a front end calls its settings and commands. Messages use them to name the remedy."""

    key: str = "key"
    set_key: str = "give its key"
    listing: str = "the list of snapshots"
    ranges: str = "the restorable ranges"
    snapshot: str = "{}"
    """How to name a snapshot, given its ID."""
    time: str = "the time {}"
    revision: str = "a revision"
    access_key: str = "the access key"
    secret_key: str = "the secret key"  # noqa: S105 - the name of a setting
    bucket: str = "the bucket's name"
    region: str = "the region"
    authority: str = "the CA bundle"
    settings: str = "the bucket's settings"
    add_key: str = ""
    """How to read an object that has an earlier key, if not by `set_key`."""
    restore: str = "restore {}"
    """The command that restores a state, given the words that name it."""
    root: str = ""
    """What makes a URL of an object's name."""


PLAIN_TERMS = Terms()
