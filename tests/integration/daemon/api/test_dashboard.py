"""The dashboard, in a real browser: it shows the cluster, and keys with the caller's own rights."""

from __future__ import annotations

import json
import os
import re
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdwire import messages as m
from kvclient import Client
from raftkv.replication.etcd_stop import StoppedEtcd, make_mark
from tests.integration.daemon.replica.test_faults import leader_of
from tests.integration.daemon.replication.test_standby import standby_command
from tests.kit.browser import PROGRAM, Browser
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

WAIT_S = 15.0
needs_browser = pytest.mark.skipif(PROGRAM is None, reason="chromium is not here")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster("raftkv", tmp_path_factory.mktemp("dashboard"), size=3) as made:
        with made.client() as client:
            for number in range(30):
                client.put(b"app/key%02d" % number, b"value %d" % number)
            client.put(b"<script>alert(1)</script>", b"<b>markup</b>")
        put_v2(made, "dir/one", "1")
        put_v2(made, "dir/two", "2")
        yield made


def put_v2(cluster: Cluster, key: str, value: str) -> None:
    url = f"{cluster.endpoints[0]}/v2/keys/{key}"
    wanted = urllib.request.Request(url, data=f"value={value}".encode(), method="PUT")
    with urllib.request.urlopen(wanted, timeout=5):
        pass


@pytest.fixture
def browser(cluster: Cluster) -> Iterator[Browser]:
    with Browser() as opened:
        opened.open(f"{cluster.endpoints[leader_of(cluster)]}/dashboard")
        wait_for(lambda: opened.text("#health") == "healthy", WAIT_S, "the page shows health")
        yield opened
        assert opened.problems == []


@needs_browser
def test_members_leader_and_latency(cluster: Cluster, browser: Browser, tmp_path: Path) -> None:
    leader = leader_of(cluster)
    assert browser.text("#role") == "leader"
    assert browser.text("#name") == f"m{leader}"
    assert browser.text("#members").split().count("follower") == 2
    statement = "The cluster has 3 voting members and can tolerate 1 failure."
    assert browser.text("#statement") == statement
    followers = "document.querySelectorAll('#latency path.usual').length"
    wait_for(lambda: browser.evaluate(followers) == 2, WAIT_S, "a line for each follower")
    drawn = "[...document.querySelectorAll('#latency path')].every(p => p.getTotalLength() > 20)"
    wait_for(lambda: browser.evaluate(drawn), WAIT_S, "the lines grow")
    assert browser.text("#latency-legend").split() == [f"m{i}" for i in range(3) if i != leader]
    with cluster.client([cluster.endpoints[leader]]) as client:

        def charts_latency() -> bool:
            client.put(b"app/key00", client.get(b"app/key00"))
            lines = "document.querySelectorAll('#request-latency path.usual').length"
            return browser.evaluate(lines) == 2

        wait_for(charts_latency, WAIT_S, "a line each for reads and writes")
    for scheme in ("light", "dark"):
        browser.prefer(scheme)
        target = Path(os.environ.get("SCREENSHOTS", tmp_path)) / f"dashboard-{scheme}.png"
        browser.screenshot(target)
        assert target.stat().st_size > 10_000
    back = "getComputedStyle(document.body).backgroundColor"
    dark = browser.evaluate(back)
    browser.click("#theme")
    assert browser.evaluate(back) != dark


@needs_browser
def test_a_follower_points_to_the_leader(cluster: Cluster, browser: Browser) -> None:
    leader = leader_of(cluster)
    browser.open(f"{cluster.endpoints[(leader + 1) % 3]}/dashboard")
    wait_for(lambda: browser.text("#role") == f"follower of m{leader}", WAIT_S, "it follows")
    assert f"Open m{leader}" in browser.text("#latency-note")


@needs_browser
def test_keys_of_v3_are_listed_read_and_watched(cluster: Cluster, browser: Browser) -> None:
    browser.type("#where", "app/")
    wait_for(lambda: browser.text("#browser-note").startswith("30 keys"), WAIT_S, "the list")
    browser.click("#keys li:nth-child(3)")
    wait_for(lambda: browser.text("#detail pre") == "value 2", WAIT_S, "the value")
    browser.click("#live")
    with cluster.client() as client:
        seen = lambda: "put app/live fresh" in browser.text("#events")  # noqa: E731 - one condition
        wait_for(lambda: client.put(b"app/live", b"fresh") and seen(), WAIT_S, "the event")
        wait_for(lambda: "31 keys" in browser.text("#browser-note"), WAIT_S, "the list follows")
        client.delete(b"app/live")
        wait_for(lambda: "deleted app/live" in browser.text("#events"), WAIT_S, "the deletion")
    browser.type("#where", "<script>")
    wait_for(lambda: browser.text("#browser-note").startswith("1 key "), WAIT_S, "odd keys")
    assert browser.text("#keys li") == "<script>alert(1)</\n1"
    browser.click("#keys button")
    wait_for(lambda: browser.text("#keys a") == "script>", WAIT_S, "the folder opens")
    browser.click("#keys a")
    wait_for(lambda: browser.text("#detail pre") == "<b>markup</b>", WAIT_S, "markup is text")


@needs_browser
def test_who_keeps_it_busy(cluster: Cluster, browser: Browser) -> None:
    browser.click("#requests summary")
    rows = "#requests-tables table"

    def is_seen() -> bool:
        with cluster.client([cluster.endpoints[leader_of(cluster)]]) as client:
            client.put(b"<i>busy/key", b"value")
        text = browser.evaluate(f"[...document.querySelectorAll('{rows}')].map(t => t.innerText)")
        return bool(text) and "<i>busy/" in text[3] and "Put" in text[2]

    wait_for(is_seen, WAIT_S, "the tables")
    assert "127.0.0.1" in browser.text("#requests-client")
    assert "User" in browser.text("#requests-user")


@needs_browser
def test_directories_of_v2_are_entered_and_watched(cluster: Cluster, browser: Browser) -> None:
    browser.click("#tab-v2")
    wait_for(lambda: "/dir/" in browser.text("#keys"), WAIT_S, "the root")
    browser.click("#keys li")
    wait_for(lambda: browser.text("#keys").split() == ["/dir/one", "/dir/two"], WAIT_S, "inside")
    browser.click("#keys li")
    wait_for(lambda: browser.text("#detail pre") == "1", WAIT_S, "the value")
    browser.click("#live")

    def is_seen() -> bool:
        put_v2(cluster, "dir/three", "3")
        return "set /dir/three 3" in browser.text("#events")

    wait_for(is_seen, WAIT_S, "the event")


@needs_browser
def test_a_dead_member_is_shown_as_dead(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster, Browser() as browser:
        leader = leader_of(cluster)
        with Client(cluster.endpoints[leader : leader + 1]) as client:
            for number in range(9):
                client.put(b"key%d" % number, b"value")
            client.delete(b"key0")
        cluster.members[(leader + 1) % 3].kill()
        browser.open(f"{cluster.endpoints[leader]}/dashboard")
        dead = f"m{(leader + 1) % 3}"
        said = f"{dead} is down"
        wait_for(lambda: browser.text("#health") == said, WAIT_S, "it names the member")
        assert re.fullmatch(
            rf"{dead} has been down since \d\d:\d\d\. "
            r"If one more member fails, writes will stop\.",
            browser.text("#statement"),
        )
        assert dead in browser.text("#members .down")
        assert "8 keys" in " ".join(browser.text("#tiles").split()), "without the deleted one"
        axis = "document.querySelector('#traffic').textContent"
        wait_for(lambda: "60 s" in browser.evaluate(axis), WAIT_S, "the last minute")
        for span in ("hour", "day"):
            browser.click(f"#span-{span}")
            drawn = (
                "/\\d\\d:\\d\\d/.test(document.querySelector('#traffic').textContent)"
                " && document.querySelectorAll('#traffic path[data-member=writes]').length === 1"
            )
            wait_for(lambda: browser.evaluate(drawn), WAIT_S, f"the last {span}")  # noqa: B023
        browser.click("#span-minute")
        browser.screenshot(Path(os.environ.get("SCREENSHOTS", tmp_path)) / "dashboard-dead.png")


@needs_browser
def test_the_alarm_of_a_promotion_is_no_damage(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client, Browser() as browser:
        stop = StoppedEtcd(client, make_mark(1, (), 1))
        browser.open(f"{cluster.endpoints[0]}/dashboard")
        stopped = "writes stopped by a standby"
        wait_for(lambda: browser.text("#health") == stopped, WAIT_S, "the stop")
        stop.go_on()
        alarm = m.AlarmRequest(m.AlarmAction.ACTIVATE, 1, m.AlarmType.CORRUPT)
        client.call(b"/etcdserverpb.Maintenance/Alarm", alarm, m.AlarmResponse, is_write=True)
        wait_for(lambda: browser.text("#health") == "corrupt", WAIT_S, "the damage")


@needs_browser
def test_a_retired_cluster_is_not_called_healthy(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, Browser() as browser:
        browser.open(f"{cluster.endpoints[0]}/dashboard")
        wait_for(lambda: browser.text("#health") == "healthy", WAIT_S, "it is healthy")
        assert standby_command(cluster, "retire") == 0
        wait_for(lambda: browser.text("#health") == "rejects writes", WAIT_S, "it has retired")
        assert "retired for another cluster" in browser.text("body")


@needs_browser
def test_with_auth_on_it_asks_who_you_are_and_shows_what_you_may(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        for key in (b"mine/a", b"other/b"):
            client.put(key, b"v")
        client.user_add("root", "secret")
        client.role_add("root")
        client.user_grant_role("root", "root")
        client.user_add("alice", "pass")
        client.role_add("mine")
        client.role_grant_permission("mine", b"mine/", b"mine0", "read")
        client.user_grant_role("alice", "mine")
        client.auth_enable()
        with Browser() as browser:
            browser.open(f"{cluster.endpoints[0]}/dashboard")
            wait_for(lambda: browser.text("#health") == "log in", WAIT_S, "it asks")
            assert not browser.evaluate("document.querySelector('main').offsetHeight"), (
                "only a form"
            )
            browser.click("#login input[name=name]")
            browser.call("Input.insertText", text="alice")
            browser.type("#login input[name=password]", "wrong")
            wait_for(lambda: "invalid" in browser.text("#login-error"), WAIT_S, "a refusal")
            browser.type("#login input[name=password]", "pass")
            wait_for(lambda: browser.text("#health") == "healthy", WAIT_S, "it shows")
            wait_for(lambda: "enter a prefix" in browser.text("#browser-note"), WAIT_S, "a hint")
            browser.type("#where", "mine/")
            wait_for(lambda: browser.text("#keys") == "a", WAIT_S, "own keys")
            browser.click("#keys a")
            wait_for(lambda: browser.text("#detail pre") == "v", WAIT_S, "the value")
            browser.open(f"{cluster.endpoints[0]}/dashboard#key=other/b")
            wait_for(
                lambda: "permission denied" in browser.text("#detail"), WAIT_S, "nor by a link"
            )
            browser.type("#where", "other/")
            note = lambda: browser.text("#browser-note")  # noqa: E731 - one condition
            wait_for(lambda: "permission denied" in note(), WAIT_S, "no others")
            browser.click("#requests summary")
            refusal = lambda: browser.text("#requests-note")  # noqa: E731 - one condition
            wait_for(
                lambda: "require the root role" in refusal(), WAIT_S, "only root sees requests"
            )
            assert browser.text("#user") == "alice"
            browser.click("#logout")
            wait_for(lambda: browser.text("#health") == "log in", WAIT_S, "it asks again")
        with pytest.raises(urllib.error.HTTPError, match="400"):  # as without a user in etcd
            urllib.request.urlopen(f"{cluster.endpoints[0]}/dashboard/times/2", timeout=5)


def test_the_root_leads_a_browser_there_and_nobody_else(cluster: Cluster) -> None:
    root = f"{cluster.endpoints[0]}/"
    asked = urllib.request.Request(root, headers={"Accept": "text/html,*/*"})
    with urllib.request.urlopen(asked, timeout=5) as answer:
        assert answer.url == f"{root}dashboard"
    with pytest.raises(urllib.error.HTTPError, match="404"):  # as etcd answers
        urllib.request.urlopen(root, timeout=5)


def test_the_page_asks_nobody_else_and_carries_its_rules(cluster: Cluster) -> None:
    for path in ("/dashboard", "/dashboard/app.js", "/dashboard/style.css"):
        with urllib.request.urlopen(f"{cluster.endpoints[0]}{path}", timeout=5) as answer:
            body = answer.read().decode()
            assert "default-src 'none'" in answer.headers["Content-Security-Policy"]
        assert "https://" not in body
    with urllib.request.urlopen(f"{cluster.endpoints[0]}/dashboard/state", timeout=5) as answer:
        assert len(json.load(answer)["members"]) == 3
