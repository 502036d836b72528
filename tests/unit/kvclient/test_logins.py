"""After which errors a new login helps."""

from __future__ import annotations

import threading
import time
from typing import Any

import pytest

from etcdwire.errors import Code
from kvclient import RequestError, Unavailable
from kvclient.connections import shared_login
from kvclient.connections.login import Doubt, is_overtaken, is_to_be_renewed, metadata_before_login
from kvclient.connections.shared_login import SharedLogin
from tests.kit.interrupts import interrupt_everywhere

SENT = ((b"token", b"old"),)


@pytest.mark.parametrize(
    ("code", "message"),
    [
        (Code.UNAUTHENTICATED, "etcdserver: invalid auth token"),
        (Code.INVALID_ARGUMENT, "etcdserver: user name is empty"),
        # With JWT, after any change of users or roles:
        (Code.INVALID_ARGUMENT, "etcdserver: revision of auth store is old"),
    ],
)
def test_a_token_that_has_ended_is_renewed(code: int, message: str) -> None:
    assert is_to_be_renewed(RequestError(code, message), SENT)
    quoted = RequestError(Code.FAILED_PRECONDITION, f"raftkv: not promoted: {message}")
    assert not is_to_be_renewed(quoted, SENT)
    assert not is_overtaken(quoted, ())


def test_a_right_that_is_missing_is_not_asked_for_again() -> None:
    error = RequestError(Code.PERMISSION_DENIED, "etcdserver: permission denied")
    assert not is_to_be_renewed(error, SENT)
    assert is_to_be_renewed(error, ())


def test_a_name_is_text_or_missing() -> None:
    unset: Any = None  # as ``os.environ.get`` has it
    assert metadata_before_login(unset, unset) == ()
    wrong: Any = b"root"
    with pytest.raises(TypeError, match="`username` takes str, not bytes"):
        metadata_before_login(wrong, "")


def test_an_interrupt_leaves_the_login_to_the_next_thread() -> None:
    login, tokens, number = SharedLogin(None), [SENT], 0

    def log_in() -> None:
        tokens.append(login.get(lambda: SENT, time.monotonic() + 5))

    for number in interrupt_everywhere(log_in, shared_login):
        login.forget(SENT)
        tokens.clear()
        thread = threading.Thread(target=log_in)
        thread.start()
        thread.join()
        assert tokens == [SENT], f"moment {number}"
        login.forget(SENT)
    assert number > 5


def test_silence_leads_to_one_login_in_a_while() -> None:
    doubt, silence = Doubt(), Unavailable("no answer within 5.0 s")
    doubt.note(Unavailable("etcdserver: no leader"), SENT, 0)
    assert not doubt.take(SENT)
    doubt.note(silence, SENT, 0)
    assert [doubt.take(SENT), doubt.take(SENT)] == [True, False]
    doubt.end(1)
    doubt.note(silence, SENT, 6)
    assert not doubt.take(SENT)
    doubt.note(silence, SENT, 12)
    assert doubt.take(SENT)
