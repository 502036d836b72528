// The dashboard: polls this member's state, hands it to the parts of the page, and logs users in.

import { drawActivity } from "./charts.js";
import { clear, follow, reload } from "./keys.js";
import { judge, showCluster } from "./members.js";
import { POLL_MS, ask, byId, make, post, size, useToken } from "./page.js";
import "./requests.js";

let last = null;
let answeredAt = null;

async function poll() {
  try {
    last = await ask("/dashboard/state");
    answeredAt = new Date(Date.now());
    show(last);
    showAs("");
    follow(Boolean(leaderOf(last)));
  } catch (error) {
    const mustLogIn = error.status === 401 || error.status === 403 || error.status === 400;
    showAs(mustLogIn ? "locked" : "stale");
    if (mustLogIn) setHealth("log in", "");
    else setHealth(answeredAt ? `unreachable since ${answeredAt.toLocaleTimeString("en-GB")}` : "unreachable", "bad");
  }
  setTimeout(poll, POLL_MS);
}

// "locked": nothing but the form; "stale": what is shown is not current; or neither.
function showAs(condition) {
  document.body.className = condition;
  byId("login").hidden = condition !== "locked";
}

const leaderOf = (state) => state.members.find((member) => member.id === state.leader);

function setHealth(text, kind) {
  byId("health").textContent = text;
  byId("health").className = `badge ${kind}`;
}

function show(state) {
  const leader = leaderOf(state);
  const { badge, kind } = judge(state);
  setHealth(badge, kind);
  byId("name").textContent = state.name;
  byId("role").textContent = state.isLeader ? "leader" : leader ? `follower of ${leader.name}` : "";
  byId("user").textContent = state.user ? `${state.user}${state.hasToken ? "" : " (client certificate)"}` : "";
  byId("logout").hidden = !state.hasToken;
  showCluster(state);
  showTiles(state);
  drawActivity(state, leader);
}

function showTiles(state) {
  const { reads, writes, syncs } = state.minute;
  const share = state.usedBytes / state.quotaBytes;
  const rows = [
    ["reads per second", reads.length ? reads[reads.length - 1][1] : "–"],
    ["writes per second", writes.length ? writes[writes.length - 1][1] : "–"],
    ["median WAL sync latency", syncs.length ? `${syncs[syncs.length - 1][1].toFixed(2)} ms` : "–"],
    ["keys", state.keys],
    [`used of the ${size(state.quotaBytes)} quota`, size(state.usedBytes), share > 0.8],
    ["database size", size(state.sizeBytes)],
    ["watchers", state.watchers],
    ["leases", state.leases],
    [`revision (Raft term ${state.term})`, state.revision],
    [`version (etcd API ${state.api})`, state.version],
  ];
  byId("tiles").replaceChildren(...rows.map(([text, value, warns]) => {
    const tile = make("div", undefined, { class: warns ? "tile warn" : "tile" });
    tile.append(make("b", String(value)), make("span", text));
    return tile;
  }));
}

byId("theme").addEventListener("click", () => {
  const root = document.documentElement;
  const isDark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  root.dataset.theme = isDark ? "light" : "dark";
});
byId("logout").addEventListener("click", () => {
  useToken("");
  clear();
  showAs("locked");
  setHealth("log in", "");
});
byId("login").addEventListener("submit", async (event) => {
  event.preventDefault();
  const form = new FormData(event.target);
  try {
    const answer = await post("/v3/auth/authenticate", { name: form.get("name"), password: form.get("password") });
    useToken(answer.token);
    event.target.reset();
    byId("login-error").textContent = "";
    showAs("");
    await reload();
  } catch (error) {
    byId("login-error").textContent = error.message;
  }
});

poll().then(reload);
