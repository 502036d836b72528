"""The dashboard's key browser, in Chromium. ``SCREENSHOTS=DIR`` keeps pictures of it."""

import base64
import json
import os
import random
import re
import urllib.request
from collections import Counter
from pathlib import Path

import pytest

from etcdwire.hot import encode_field
from kvclient import put
from tests.kit.browser import PROGRAM, Browser
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.long, pytest.mark.skipif(PROGRAM is None, reason="chromium is not here")]

WAIT_S = 15
SETTINGS = '{"id":12345678901234567890,"colour":"%s","tags":[],"note":"<b>a, \\"b\\"</b>"}'
POD = (
    b"k8s\0"
    + encode_field(b"\x0a", b"\x0a\x02v1\x12\x03Pod")
    + encode_field(
        b"\x12", encode_field(b"\x0a", b"\x0a\x05web-0\x12\0\x1a\x04shop\x38\0") + bytes(200)
    )
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster("raftkv", tmp_path_factory.mktemp("browser")) as started:
        yield started


@pytest.fixture
def client(cluster):
    with cluster.client() as connected:
        connected.delete_prefix("")
        yield connected


class Page(Browser):
    url = ""

    def visit(self, fragment=""):
        self.open(f"{self.url}{fragment}")

    def expect(self, selector, text):
        wait_for(lambda: text in self.text(selector), WAIT_S, f"{selector} shows {text!r}")

    def list_rows(self, selector="#keys > li > .row"):
        return self.evaluate(f"[...document.querySelectorAll('{selector}')].map(r => r.innerText)")

    def keep_picture(self, name):
        if "SCREENSHOTS" in os.environ:
            picture = base64.b64decode(self.call("Page.captureScreenshot")["data"])
            (Path(os.environ["SCREENSHOTS"]) / f"{name}.png").write_bytes(picture)


@pytest.fixture(scope="module")
def browser(cluster):
    with Page() as opened:
        opened.url = f"{cluster.endpoints[0]}/dashboard"
        yield opened


@pytest.fixture
def page(browser):
    browser.open("about:blank")
    browser.problems.clear()
    yield browser
    assert [text for text in browser.problems if "Failed to load resource" not in text] == []


def test_folders_have_exact_counts_and_every_row_can_be_reached(client, page):
    chance = random.Random(1)
    sizes = [chance.choice([0, 0, 0, 1, 2, 3]) for _ in range(450)]
    sizes[7:11], sizes[-1] = [199, 200, 201, 900], 333
    keys = [
        key
        for number, size in enumerate(sizes)
        for key in [f"{number:03}/{i}/x" for i in range(size)] or [f"{number:03}"]
    ]
    for at in range(0, len(keys), 100):
        client.txn(then=[put(key, "") for key in keys[at : at + 100]])
    page.visit()
    page.expect("#browser-note", f"{len(keys):,} keys")
    while (rows := page.list_rows())[-1] == "Show more":
        page.click("#keys .more")
        wait_for(lambda: len(page.list_rows()) > len(rows), WAIT_S, "more rows")
    counts = Counter(key[:4] for key in keys)
    assert rows == [f"{name}\n{n}" if "/" in name else name for name, n in counts.items()]


@pytest.mark.parametrize("width", [1200, 390])
def test_a_previous_value_is_found_with_the_keyboard(client, page, width):
    lease = client.lease_grant(600).lease_id
    client.put("registry/pods/shop/web-0", POD)
    client.put("app/version", "7")
    first = client.put("app/settings", SETTINGS % "blue")
    last = client.put("app/settings", SETTINGS % "red", lease=lease)
    page.call(
        "Emulation.setDeviceMetricsOverride",
        width=width, height=900, deviceScaleFactor=1, mobile=width < 700,
    )  # fmt: skip
    page.visit()
    page.expect("#browser-note", "3 keys")
    page.evaluate("document.querySelector('#reload').focus()")
    page.press("Tab", "ArrowRight")
    page.expect("#keys", "settings")
    page.press("ArrowDown", "Enter")
    page.expect("#revisions", f"\n{first}")
    assert page.text("#detail pre") == json.dumps(json.loads(SETTINGS % "red"), indent=2)
    page.expect("#lease", "of 600 s left")
    assert page.text("#lease").startswith(f"{lease:016x}, ")
    assert len(re.findall(r"\d\d:\d\d:\d\d", page.text("#revisions"))) >= 2
    page.keep_picture(f"value-{width}")

    for _ in range(10):
        page.press("Tab")
        if page.evaluate("document.activeElement.innerText") == str(first):
            break
    page.press("Enter")
    page.expect("#detail pre", '"blue"')
    page.click("#revisions .compare:not([hidden])")
    page.expect("#shown", f"Changes from revision {first} to {last}")
    changes = [line.split() for line in page.list_rows("#detail del, #detail ins")]
    assert changes == [["-", '"colour":', '"blue",'], ["+", '"colour":', '"red",']]
    assert page.evaluate("document.documentElement.scrollWidth") <= width
    page.keep_picture(f"difference-{width}")
    page.press("Escape", "ArrowLeft", "ArrowLeft")
    assert page.list_rows("#keys .row") == ["app/\n2", "registry/\n1"]

    client.lease_revoke(lease)
    page.expect("#lease", "expired or revoked")
    page.visit("#key=registry/pods/shop/web-0")
    page.expect("#detail dl", "Kind\nPod (v1)\nName\nweb-0\nNamespace\nshop")
    assert page.text("#detail pre").startswith("000000  6b 38 73 00")
    assert page.evaluate("document.documentElement.scrollWidth") <= width
    page.keep_picture(f"kubernetes-{width}")


@pytest.mark.parametrize(
    ("key", "label"),
    [
        (b"a/<img src=x>&key=%41 #?", "<img src=x>&key=%41 #?"),
        ("a/Zürich\u202e".encode(), "Zürich\\xe2\\x80\\xae"),
        (b"a/\xff\0", "\\xff\\x00"),
        (b"a/", "a/"),
    ],
)
def test_any_key_has_a_link_and_stays_text(client, page, key, label):
    client.put(key, "<script>alert(1)</script>")
    page.visit("#prefix=a/")
    page.expect("#keys", label)
    link = page.evaluate("document.querySelector('#keys a').href")
    page.open("about:blank")
    page.open(link)
    page.expect("#detail pre", "<script>alert(1)</script>")
    assert page.text("#keys [aria-current]") == label


def test_history_is_paged_and_ends_at_a_compaction(client, page):
    revisions = [client.put("k", str(number)) for number in range(15)]
    client.compact(revisions[2])
    page.visit("#key=k")
    page.expect("#revisions", str(revisions[5]))
    page.click("#older")
    page.expect("#revisions", f"\n{revisions[2]}\t")
    assert page.list_rows(".revision") == [str(revision) for revision in revisions[:1:-1]]
    assert page.text("#history-note") == "Older revisions have been compacted."
    client.delete("k")
    page.click("#reload")
    page.expect("#detail", "This key does not exist")


def test_a_large_value_is_cut_until_all_is_asked_for(client, page):
    client.put("large", "x" * 1_000_000 + "end")
    page.visit("#key=large")
    page.expect("#detail", "Show all")
    assert len(page.text("#detail pre")) == 100_000
    page.click("#detail pre + button")
    page.expect("#detail pre", "xend")


def test_the_open_key_follows_its_changes_and_keeps_what_the_user_chose(client, page):
    client.put("k", "first")
    page.visit("#key=k")
    page.expect("#detail pre", "first")
    page.click("#live")
    client.put("k", "second")
    page.expect("#detail pre", "second")
    page.expect("#revisions", "Compare")
    page.click("#revisions tr:last-child .revision")
    page.expect("#revisions", str(client.put("k", "third")))
    page.expect("#detail dl", "written 3 times")
    assert page.text("#detail pre") == "first"
    client.delete("k")
    page.expect("#detail", "does not exist")


def test_an_open_v2_key_follows_its_changes(cluster, page):
    def write(value):
        url = f"{cluster.endpoints[0]}/v2/keys/k?value={value}"
        urllib.request.urlopen(urllib.request.Request(url, method="PUT")).close()

    write("first")
    page.visit("#api=v2&key=/k")
    page.expect("#detail pre", "first")
    page.click("#live")
    for value in ("second", "third", "fourth"):
        write(value)
        page.expect("#detail pre", value)


def test_the_v2_tab_says_that_v2_is_off(page, tmp_path):
    with Cluster("raftkv", tmp_path, flags=["--enable-v2=false"]) as without:
        page.open(f"{without.endpoints[0]}/dashboard#api=v2")
        page.expect("#browser-note", "The v2 API is off")
        page.open("about:blank")


def test_a_link_scrolls_to_its_key(client, page):
    for at in range(0, 500, 100):
        client.txn(then=[put(f"app/{number:03}", "v") for number in range(at, at + 100)])
    page.visit("#key=app/333")
    is_visible = """(() => {
        const row = document.querySelector('#keys [aria-current]'), box = row.getBoundingClientRect();
        return document.elementFromPoint(box.x + 20, box.y + box.height / 2) === row;
    })()"""
    wait_for(lambda: page.evaluate(is_visible), WAIT_S, "the key's row is on the screen")
    assert page.text("#keys [aria-current]") == "333"
