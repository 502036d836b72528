"""Users who are known by their certificates: whom it names, and what is served to nobody's."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from etcdwire.errors import Code
from kvclient import Client, ClientTLS, RequestError
from tests.conformance.api.test_api import NEWEST, skip_if_other
from tests.kit.authority import Authority
from tests.kit.servers import Cluster

Ask = Callable[..., int]


@pytest.fixture(params=["raftkv", NEWEST])
def ask(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[str, Ask]]:
    """The engine, and what asks it with a certificate; gives the code of the answer."""
    skip_if_other(request.param)
    authority = Authority(tmp_path, "ca")
    flags = ("--trusted-ca-file", str(authority.path), "--client-cert-auth", "--bcrypt-cost=4")
    server = authority.issue("server")
    with Cluster(request.param, tmp_path, flags=flags, certificate=server) as cluster:
        url = cluster.members[0].secure_url

        def ask_as(name: str, call: Callable[[Client], Any], *, before: str = "") -> int:
            pair = authority.issue(name, before=before)
            tls = ClientTLS(str(authority.path), *map(str, pair))
            with Client([url], tls=tls, timeout_s=10) as client:
                try:
                    call(client)
                except RequestError as error:
                    return int(error.code)
            return 0

        def prepare(client: Client) -> None:
            for name in ("root", "u0"):
                client.user_add(name, "p")
            client.role_add("root")
            client.user_grant_role("root", "root")
            client.auth_enable()

        assert ask_as("root", prepare) == 0
        yield request.param, ask_as


def test_whom_a_certificate_names(ask: tuple[str, Ask]) -> None:
    engine, ask_as = ask
    denied = int(Code.PERMISSION_DENIED)

    def put(client: Client) -> None:
        client.put("k", "v")

    assert ask_as("root", put) == 0
    assert ask_as("u0", put) == denied
    assert ask_as("u0", put, before="root") == denied
    assert ask_as("root", put, before="u0") == 0
    assert ask_as("nobody", put) == denied
    # docs/reference/limits-and-differences.md names this one.
    served = ask_as("nobody", lambda client: client.member_list())
    assert served == (denied if engine == "raftkv" else 0)
