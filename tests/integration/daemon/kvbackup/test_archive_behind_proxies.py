"""Reading all changes through etcd's gRPC proxy, which merges, loses and drops watches."""

from __future__ import annotations

import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from itertools import islice
from pathlib import Path
from typing import Any

import pytest

from kvbackup.archiver.plain_folder import StartError, resume
from kvbackup.revert import live_history
from kvbackup.revert.live_history import ALL_KEYS, read_changes
from kvclient import Client, KvClientError
from kvclient.archive.chain import find_end
from kvclient.archive.collector import Collector
from kvclient.archive.folder import list_spans
from kvclient.archive.following import NAMESPACE, _CheckedCursor, look_at
from kvclient.archive.proxies import watch_unmerged
from raftkvctl.__main__ import run
from tests.integration.daemon.kvbackup.test_archive import start_archive
from tests.integration.daemon.replication.test_standby_behind_proxies import run_proxy
from tests.kit.engines import engine
from tests.kit.servers import SOURCES, Cluster, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


class Site:
    """A cluster, the address of its proxy, and a folder for changes."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        self.urls = [f"http://{self.address}"]
        self.changes = cluster.directory / "changes"

    def run_proxy(self, *flags: str) -> AbstractContextManager[None]:
        cluster = self.cluster
        flags += (f"--endpoints={cluster.endpoints[0]}",)
        return run_proxy(cluster.engine, self.address, cluster.directory, *flags)

    @contextmanager
    def archive(self, *flags: str) -> Iterator[subprocess.Popen[str]]:
        with start_archive(self.urls, self.changes, *flags) as archiver:
            try:
                yield archiver
            finally:
                archiver.kill()

    def wait_archived(self, revision: int) -> None:
        wait_for(lambda: find_end(list_spans(self.changes)) >= revision, 60, "it is archived")


@pytest.fixture(params=[engine("etcd"), engine("newest")])
def site(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Site]:
    monkeypatch.setattr(live_history, "PROGRESS_S", 0.5)
    with Cluster(request.param, tmp_path) as cluster:
        yield Site(cluster)


def test_a_namespace_is_refused_whenever_it_comes(site: Site) -> None:
    with ExitStack() as stack, site.cluster.client(site.urls) as client:
        with site.run_proxy():
            client.status()
            archiver = stack.enter_context(site.archive())
            site.wait_archived(client.put("a", "1"))
        with site.run_proxy("--namespace=team/"):
            client.status()
            client.put("a", "2")
            assert NAMESPACE in archiver.communicate(timeout=30)[1]
            with pytest.raises(StartError, match="has a namespace"):
                resume(client, site.changes, 0)
    assert list_spans(site.changes) == [(2, 2)]


def test_nothing_is_skipped_beside_another_watch_of_all_keys(site: Site) -> None:
    """A member sends 1,000 revisions at a time, and the proxy merges watches after the first."""
    with site.run_proxy(), site.cluster.client(site.urls) as client:
        revisions = [client.put(b"\xff\xff", "") for _ in range(1100)]
        with closing(client.watch(*ALL_KEYS)) as other:
            next(other)
            with site.archive("--rev=2"):
                site.wait_archived(revisions[-1])
            changes = read_changes(client, b"\xff\xff", b"", 2, revisions[-1])
            assert [event.kv and event.kv.mod_revision for event in changes] == revisions


class FailingOver(Client):
    """Its calls go to the first endpoint, as when its idle connections to the others are dead."""

    def call(self, *given: Any, endpoint: str | None = None, **options: Any) -> Any:
        return super().call(*given, endpoint=endpoint or self.endpoints[0], **options)


def test_an_archiver_asks_the_endpoint_of_its_watch_whether_it_is_a_proxy(site: Site) -> None:
    with site.run_proxy(), FailingOver([*site.cluster.endpoints, *site.urls]) as client:
        cursor = _CheckedCursor(Collector(2), client)
        for endpoint in client.endpoints:
            cursor.move_to(endpoint)
            assert cursor.is_proxied == (endpoint in site.urls)


def test_a_watch_that_moves_from_a_member_to_the_proxy_skips_nothing(site: Site) -> None:
    with (
        site.run_proxy(),
        site.cluster.client(site.urls) as proxied,
        FailingOver([*site.cluster.endpoints, *site.urls]) as client,
    ):
        revisions = [proxied.put("a/1", "") for _ in range(1100)]
        watch = watch_unmerged(client, b"a/", b"a0", revisions[0])
        watch.cursor.move_to(client.endpoints[0])
        client.next_endpoint()
        with closing(proxied.watch("a/", "a0")) as other, closing(watch.events()) as events:
            next(other)
            watch.until_s = time.monotonic() + 30
            found = islice(events, len(revisions))
            assert [event.kv and event.kv.mod_revision for event in found] == revisions


@pytest.mark.weekly
@pytest.mark.parametrize("merging", [engine("etcd")])
@pytest.mark.parametrize("begins_at_proxy", [False, True])
def test_a_history_that_moves_to_etcds_proxy_is_whole_and_ends(
    merging: str, begins_at_proxy: bool, tmp_path: Path
) -> None:
    """It begins where progress is told, and its last revision is another key's."""
    ours, theirs = (f"127.0.0.1:{port}" for port in free_ports(2))
    with Cluster("raftkv", tmp_path, 3) as cluster, ExitStack() as first_proxy:
        member, flag = cluster.members[0], f"--endpoints={cluster.endpoints[1]}"
        first_proxy.enter_context(run_proxy("raftkv", ours, tmp_path, flag))
        first = f"http://{ours}" if begins_at_proxy else cluster.endpoints[0]
        with (
            run_proxy(merging, theirs, tmp_path, flag),
            cluster.client([first]) as writer,
            cluster.client([f"http://{theirs}"]) as proxied,
            cluster.client([first, f"http://{theirs}"]) as client,
        ):
            revisions = [writer.put("a/1", bytes(20_000)) for _ in range(3500)]
            changes = read_changes(client, b"a/", b"a0", revisions[0], writer.put("b", ""))
            with closing(proxied.watch("a/", "a0")) as other, closing(changes):
                next(other)
                found = [next(changes).kv.mod_revision]
                first_proxy.close() if begins_at_proxy else member.kill()
                found += [event.kv.mod_revision for event in changes]
    assert found == revisions


def test_a_history_that_moves_between_our_proxies_ends(tmp_path: Path) -> None:
    """Its last revision is outside their namespace, so only progress tells of it."""
    first, second = (f"127.0.0.1:{port}" for port in free_ports(2))
    with Cluster("raftkv", tmp_path) as cluster, ExitStack() as first_proxy:
        flags = f"--endpoints={cluster.endpoints[0]}", "--namespace=team/"
        first_proxy.enter_context(run_proxy("raftkv", first, tmp_path, *flags))
        with (
            run_proxy("raftkv", second, tmp_path, *flags),
            cluster.client() as writer,
            cluster.client([f"http://{first}", f"http://{second}"]) as client,
        ):
            revisions = [writer.put("team/a", bytes(20_000)) for _ in range(3500)]
            changes = read_changes(client, b"a", b"", revisions[0], writer.put("b", ""))
            with closing(changes):
                found = [next(changes).kv.mod_revision]
                first_proxy.close()
                found += [event.kv.mod_revision for event in changes]
    assert found == revisions


def test_a_mirror_skips_nothing_beside_another_watch_of_its_prefix(site: Site) -> None:
    command = [
        sys.executable, "-m", "raftkvctl", "--endpoints", *site.urls, "make-mirror",
        *site.cluster.endpoints, "--prefix=a/", "--dest-prefix=b/", "--rev=2",
    ]  # fmt: skip
    with site.run_proxy(), site.cluster.client(site.urls) as client:
        for number in range(1100):
            client.put(f"a/{number}", "1")
        with closing(client.watch("a/", "a0")) as other:
            next(other)
            with subprocess.Popen(command, env={"PYTHONPATH": SOURCES}) as mirror:
                try:
                    wait_for(lambda: client.get("b/1099"), 30, "the last key is copied")
                finally:
                    mirror.kill()
        assert len(client.get_prefix("b/")) == 1100


@pytest.mark.parametrize("site", [engine("newest")], indirect=True)
def test_a_watch_that_was_lost_with_its_token_begins_anew(site: Site) -> None:
    """The proxy of 3.4.23 serves no watch at all after that."""
    cluster = site.cluster
    with site.run_proxy():
        with cluster.client(site.urls) as client:
            client.user_add("root", "secret")
            client.role_add("root")
            client.user_grant_role("root", "root")
            client.auth_enable()
        with (
            cluster.client(username="root", password="secret") as root,
            site.archive("--user=root:secret") as archiver,
        ):
            site.wait_archived(root.put("a", "1"))
            cluster.kill()
            cluster.start_members()
            root.get("a")
            site.wait_archived(root.put("a", "2"))
            assert archiver.poll() is None


def test_an_archiver_that_was_too_slow_for_the_proxy_goes_on(site: Site) -> None:
    with site.run_proxy(), site.cluster.client(site.urls) as client:
        client.status()
        with site.archive() as archiver:
            site.wait_archived(client.put("a", "1"))
            archiver.send_signal(signal.SIGSTOP)
            last = max(client.put("a", bytes(10_000)) for _ in range(2000))
            archiver.send_signal(signal.SIGCONT)
            site.wait_archived(last)


def test_a_revert_names_the_oldest_revision(
    site: Site, capsys: pytest.CaptureFixture[str]
) -> None:
    with site.run_proxy(), site.cluster.client(site.urls) as client:
        client.put("a", "1")
        client.compact(client.put("a", "2"))
        assert run(["--endpoints", *site.urls, "revert", "a", "--to-revision=2", "-y"]) == 1
    assert "the oldest that can be used is 3" in capsys.readouterr().err


def test_a_history_does_not_wait_for_ever_for_what_a_namespace_hides(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(live_history, "STALL_S", 0)
    with (
        site.run_proxy("--namespace=team/"),
        site.cluster.client(site.urls) as inside,
        site.cluster.client() as outside,
    ):
        first, last = inside.put("a", "1"), outside.put("b", "1")
        assert len(list(read_changes(inside, b"a", b"", first, first))) == 1
        inside.timeout_s = 2
        with pytest.raises(KvClientError, match=r"outside its namespace.*--command-timeout"):
            list(read_changes(inside, b"a", b"", first, last))


def test_the_revision_does_not_come_from_the_cache_of_a_leasing_proxy(site: Site) -> None:
    with (
        site.run_proxy("--experimental-leasing-prefix=leasing/"),
        site.cluster.client() as direct,
        site.cluster.client(site.urls) as client,
    ):
        for value in "123":
            revision = direct.put("a/1", value)
            assert live_history.read_header(client, b"a/").revision == revision
            assert look_at(client)[1].revision == revision
