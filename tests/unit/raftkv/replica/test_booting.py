"""What a member learns from its log before anything is applied."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest

from raftkv.replica.booting import find_known_ms
from raftkv.replica.codecs.batch import encode_batch
from raftkv.replica.codecs.commands import (
    CommandV2,
    MethodV2,
    encode_as_user,
    encode_v2,
    encode_v2_checked,
)
from raftkv.replica.inputs import Boot
from raftkv.values import Entry, EntryKind, Index, MemberId, Term


@pytest.mark.parametrize(
    "wrap",
    [bytes, partial(encode_v2_checked, 3), partial(encode_as_user, "root", 3)],
    ids=["nobody", "user of version 2", "user of version 3"],
)
def test_a_ttl_tells_the_time_whoever_wrote_it(wrap: Callable[[bytes], bytes]) -> None:
    command = encode_v2(CommandV2(MethodV2.SET, "/key", "value", expires_ms=9000, now_ms=5000))
    entry = Entry(Term(1), Index(1), EntryKind.COMMANDS, encode_batch(1, 1, 1, [wrap(command)]))
    assert find_known_ms(Boot(MemberId(1), 2, entries=[entry])) == 5000
