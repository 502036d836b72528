"""Versions of the row with a standby's state."""

from dataclasses import fields

import pytest

from raftkv.replica.state.standby import Phase, StandbyState
from raftkv.replica.state.standby_row import ROW_VERSION, decode_standby_row, encode_standby_row

RELEASED = bytes.fromhex("080210071a08687474703a2f2f70200928033005")
"""Written by 47ef7f0."""


def test_version_1_opens_whole_and_is_written_as_version_2():
    state = decode_standby_row(RELEASED)
    assert state == StandbyState(Phase.FOLLOWING, 7, "http://p", 9, 3, 5, token=0, hand_over=0)
    assert encode_standby_row(state) == RELEASED + b"\xa0\x06\x02"
    state.token, state.hand_over = 11, 12
    assert decode_standby_row(encode_standby_row(state)) == state


def test_a_newer_version_is_refused():
    with pytest.raises(ValueError, match="has version 3, this version understands 2"):
        decode_standby_row(RELEASED + b"\xa0\x06\x03")


def test_a_plain_cluster_has_no_row():
    assert encode_standby_row(StandbyState()) == b""
    assert decode_standby_row(b"") == StandbyState()


def test_a_new_field_needs_a_new_version():
    assert (ROW_VERSION, len(fields(StandbyState))) == (2, 8)
