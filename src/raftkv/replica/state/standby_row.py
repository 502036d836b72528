"""A standby's state as a row of the backend: its fields, then the version of the row.

| version | row |
| --- | --- |
| 1 | fields 1 to 6, and no version |
| 2 | also ``token`` and ``hand_over`` |

Version 1 opens as a state without a token, which the next promotion draws. A member that only knows
version 1 skips the rest and writes version 1 again, so an upgrade can be undone.
"""

from __future__ import annotations

from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.protobuf import Message, decode, encode, of
from raftkv.replica.state.standby import StandbyState

ROW_VERSION: Final = 2


@changeable
class _Trailer(Message):
    version: int = of(100, "uint64")


def encode_standby_row(state: StandbyState) -> bytes:
    """Return the row; it is empty for a cluster that never followed or handed over."""
    fields = encode(state)
    return fields + encode(_Trailer(ROW_VERSION)) if fields else b""


def decode_standby_row(row: bytes) -> StandbyState:
    """Return the state in a row of this version or an earlier one.

    Raises:
        ValueError: a newer version wrote it.
    """
    version = decode(_Trailer, row).version
    if version > ROW_VERSION:
        raise ValueError(
            f"the standby's state has version {version}, this version understands {ROW_VERSION}: "
            "start the newer version again"
        )
    return decode(StandbyState, row)
