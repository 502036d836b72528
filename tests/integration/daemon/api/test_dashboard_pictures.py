"""What the dashboard looks like in each condition, on a wide and a narrow screen, light and dark.

The page gets recorded answers, so that a picture depends on the page alone. It is compared with a small one in
``tests/fixtures/dashboard``, coarsely enough for other fonts. ``UPDATE_PICTURES=1`` writes these anew: look at
them before you commit them.
"""

from __future__ import annotations

import base64
import json
import os
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from raftkv.api.pages import dashboard
from tests.kit.browser import PROGRAM, Browser
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.long, pytest.mark.skipif(PROGRAM is None, reason="chromium is not here")]

PICTURES = Path(__file__).resolve().parents[3] / "fixtures/dashboard"
SCREENS = {"wide": (1200, 1500), "narrow": (390, 2400)}
NOW = 1_766_000_000
POLLS = 20
"""After these the answers stay the same."""
SHRINK = 6
AREA = 10
"""Pixels of a small picture, in each direction, over which differences are averaged."""
DIFFERENCE_MAX = 12.0
"""Of 255."""
HURRY = f"""
const wait = window.setTimeout;
window.setTimeout = (action, ms) => wait(action, ms / 40);
Date.now = () => {NOW}000;
"""
SHRUNK = """
const read = async (data) => {
  const image = new Image();
  image.src = 'data:image/png;base64,' + data;
  await image.decode();
  return image;
};
const shrink = (image, factor) => {
  const canvas = document.createElement('canvas');
  canvas.width = image.width / factor;
  canvas.height = image.height / factor;
  const context = canvas.getContext('2d');
  context.imageSmoothingQuality = 'high';
  context.drawImage(image, 0, 0, canvas.width, canvas.height);
  return canvas;
};
"""
DIFFERENCE = """
const [width, height] = [then.width, then.height];
const pixels = (canvas) => canvas.getContext('2d').getImageData(0, 0, width, height).data;
const [a, b] = [pixels(now), pixels(shrink(then, 1))];
let most = 0;
for (let top = 0; top + AREA <= height; top += AREA) {
  for (let left = 0; left + AREA <= width; left += AREA) {
    let sum = 0;
    for (let i = 0; i < AREA * AREA; i += 1) {
      const at = 4 * ((top + Math.floor(i / AREA)) * width + left + i % AREA);
      sum += a[at] + a[at + 1] + a[at + 2] - b[at] - b[at + 1] - b[at + 2];
    }
    most = Math.max(most, Math.abs(sum) / (3 * AREA * AREA));
  }
}
return most;
"""


def make_state(
    polls: int,
    *,
    silent: tuple[int, ...] = (),
    leader: int = 1,
    alarm: str = "",
    user: str = "",
) -> dict[str, Any]:
    """A cluster of three that writes, as its first member shows it; ``silent`` ones do not answer."""
    now = NOW + min(polls, POLLS)
    members = [
        {
            "id": str(number),
            "name": f"m{number}",
            "isLearner": False,
            "clientURLs": [f"http://10.0.0.{number}:2379"],
            "trouble": "the connection broke" if number in silent else "",
            "silentSince": NOW - 1500 if number in silent else 0,
            "match": 1000,
        }
        for number in (1, 2, 3)
    ]
    return {
        "now": now, "version": "0.1.0", "api": "3.7.0", "name": "m1", "id": "1", "cluster": "c",
        "isLeader": leader == 1, "leader": str(leader), "term": 3, "commit": 1000,
        "applied": 1000, "pending": 0, "revision": 5000, "keys": 1200, "watchers": 4, "leases": 2,
        "sizeBytes": 9 << 20, "usedBytes": (2000 if alarm else 5) << 20, "quotaBytes": 2 << 30,
        "members": members, "user": user, "hasToken": bool(user),
        "alarms": [{"member": "1", "type": alarm}] if alarm else [],
        "minute": make_minute(now, {2, 3} - set(silent) if leader == 1 else set()),
    }  # fmt: skip


def make_minute(now: int, measured: set[int]) -> dict[str, Any]:
    seconds = range(now - 60, now + 1)
    return {
        "reads": [(at, 900 + 50 * (at % 5)) for at in seconds],
        "readLatency": [(at, 0.4, 0.9) for at in seconds],
        "writeLatency": [(at, 2.5, 80 if at % 30 == 0 else 4 + at % 2) for at in seconds],
        "writes": [(at, 400 + 30 * (at % 7)) for at in seconds],
        "syncs": [(at, 0.8 + at % 3 / 10, 9 if at % 20 == 0 else 1.9) for at in seconds],
        "roundTrips": {
            str(one): [(at, one / 2 + at % 3 / 10, one + at % 4 / 5) for at in seconds]
            for one in sorted(measured)
        },
    }


CONDITIONS: dict[str, dict[str, Any]] = {
    "healthy": {},
    "member-down": {"silent": (3,)},
    "no-leader": {"silent": (2, 3), "leader": 0},
    "follower": {"leader": 2},
    "database-full": {"alarm": "NOSPACE"},
    "server-gone": {"fails_after": POLLS},
    "log-in": {"fails_after": 0},
    "limited-user": {"is_limited": True, "user": "alice"},
}


class Recorded(BaseHTTPRequestHandler):
    """Answers of a member in one condition."""

    condition: dict[str, Any]
    polls = 0
    asked = 0

    def do_GET(self) -> None:
        if self.path == "/favicon.ico":
            self.send_error(404)
            return
        if self.path != dashboard.STATE:
            name, kind = dashboard._FILES[self.path]
            self._answer(200, (dashboard._WEB / name).read_bytes(), kind.decode())
            return
        type(self).asked += 1
        rest = dict(self.condition)
        fails_after, _ = rest.pop("fails_after", None), rest.pop("is_limited", None)
        if fails_after is not None and type(self).polls >= fails_after:
            self._answer(503 if fails_after else 401, b'{"message": "no"}')
            return
        type(self).polls += 1
        self._answer(200, json.dumps(make_state(min(type(self).polls, POLLS), **rest)).encode())

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        if self.condition.get("is_limited"):
            self._answer(403, b'{"message": "etcdserver: permission denied"}')
            return
        keys = [{"key": base64.b64encode(b"app%d/%d" % (i // 10, i)).decode()} for i in range(100)]
        answer = {"header": {"revision": "5000"}, "kvs": keys, "count": "100"}
        self._answer(200, json.dumps(answer).encode())

    def _answer(self, status: int, body: bytes, kind: str = "application/json") -> None:
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with Browser() as opened:
        opened.call("Page.addScriptToEvaluateOnNewDocument", source=HURRY)
        opened.call("Emulation.setTimezoneOverride", timezoneId="UTC")
        yield opened


def is_settled(browser: Browser, condition: str) -> bool:
    """Whether the page shows the last of the recorded answers."""
    wanted = {"log-in": "log in", "server-gone": "unreachable since 19:33:20"}.get(condition)
    if wanted is not None:
        return browser.text("#health") == wanted
    return Recorded.polls > POLLS + 2 and browser.text("#browser-note") != ""


@pytest.mark.parametrize("condition", CONDITIONS)
def test_every_condition_looks_right_on_every_screen(browser: Browser, condition: str) -> None:
    Recorded.condition, Recorded.polls = CONDITIONS[condition], 0
    with ThreadingHTTPServer(("127.0.0.1", 0), Recorded) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            taken = take_pictures(browser, condition, f"http://127.0.0.1:{server.server_port}")
        finally:
            server.shutdown()
    spikes = (
        "[...document.querySelectorAll('#request-latency .clipped')].map(one => one.textContent)"
    )
    assert browser.evaluate(spikes) == ([] if condition == "log-in" else ["writes: 80 ms"] * 2)
    browser.open("about:blank")
    different = {name: compare(browser, name, data) for name, data in taken.items()}
    assert all(difference <= DIFFERENCE_MAX for difference in different.values()), different


def take_pictures(browser: Browser, condition: str, url: str) -> dict[str, str]:
    taken = {}
    browser.open(f"{url}/dashboard")
    for screen, (width, height) in SCREENS.items():
        browser.call(
            "Emulation.setDeviceMetricsOverride",
            width=width, height=height, deviceScaleFactor=1, mobile=screen == "narrow",
        )  # fmt: skip
        drawn = Recorded.asked + 2  # by then it has been drawn at this width
        wait_for(
            lambda: is_settled(browser, condition) and Recorded.asked > drawn,  # noqa: B023
            20,
            "the page has settled",
        )
        assert browser.evaluate("document.documentElement.scrollWidth") <= width
        for scheme in ("light", "dark"):
            browser.prefer(scheme)
            taken[f"{condition}-{screen}-{scheme}"] = browser.call("Page.captureScreenshot")[
                "data"
            ]
    return taken


def compare(browser: Browser, name: str, data: str) -> float:
    """How much the most different area differs from the picture that was accepted."""

    def run(script: str) -> Any:
        found = browser.call(
            "Runtime.evaluate", expression=f"(async () => {{ {SHRUNK} {script} }})()",
            returnByValue=True, awaitPromise=True,
        )  # fmt: skip
        return found["result"]["value"]

    now = f"const now = shrink(await read({json.dumps(data)}), {SHRINK});"
    path = PICTURES / f"{name}.png"
    if os.environ.get("UPDATE_PICTURES"):
        PICTURES.mkdir(exist_ok=True)
        path.write_bytes(base64.b64decode(run(f"{now} return now.toDataURL().split(',')[1];")))
    then = json.dumps(base64.b64encode(path.read_bytes()).decode())
    difference = DIFFERENCE.replace("AREA", str(AREA))
    return float(run(f"{now} const then = await read({then}); {difference}"))
