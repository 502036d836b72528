"""Errors that the charm reports as a status."""

import errno

from etcd_charm.cluster.conditions import Code

FULL_DISK = (errno.ENOSPC, errno.EDQUOT, errno.EROFS)
"""What a disk answers that takes no files."""


class CharmError(Exception):
    """Base of the failures that the charm knows how to report."""


class Retry(CharmError):  # noqa: N818 - it asks for something rather than naming a defect
    """A short-lived obstacle: the hook ends well, the unit waits, a timer brings it back."""


class NeedsOperator(CharmError):  # noqa: N818 - named after what it asks for
    """Only a human can go on; the message says what to do and becomes a `blocked` status."""

    def __init__(self, message: str, code: Code = Code.NEEDS_OPERATOR) -> None:
        super().__init__(message)
        self.code = code
