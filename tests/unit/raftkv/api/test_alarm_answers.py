"""What the end of an alarm answers, whatever the header of the answer ends with."""

from __future__ import annotations

import pytest

from etcdwire.hot import HeaderEncoder
from raftkv.api.v3.maintenance import has_matched_alarm


@pytest.mark.parametrize("term", [1, 2, 127, 128, 255, 256, 16384])
def test_header_term_is_not_mistaken_for_an_alarm_result(term: int) -> None:
    header = HeaderEncoder(2**64 - 1, 2**64 - 1).encode(2**41, term)
    assert not has_matched_alarm(header)
    assert has_matched_alarm(header + b"\1")
