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
    """Only a person can go on. In a hook its condition blocks the unit; an action fails with its text."""

    def __init__(self, code: Code, message: str, **names: object) -> None:
        self.condition = code.report(message, retry_after_s=None, **names)
        super().__init__(str(self.condition))
