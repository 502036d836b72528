// Who keeps this member busy.

import { toLabel } from "./bytes.js";
import { POLL_MS, byId, isForbidden, make, post, size } from "./page.js";

// What `raftkvctl top` shows. A member counts only while somebody asks, since that costs it time: so does the page.
const COUNTED = [["client", "Client"], ["user", "User"], ["method", "Method"], ["prefix", "Key prefix"]];
const ROWS_MAX = 10;
let counts = null;
let isCounting = false;

async function countRequests() {
  isCounting = byId("requests").open;
  if (!isCounting) { counts = null; return; }
  try {
    const latest = readCounts(await post("/v3/usage/requests", {}));
    if (counts && latest.sinceMs > counts.sinceMs) showRequests(counts, latest);
    else byId("requests-note").textContent = "Counting requests…";
    counts = latest;
  } catch (error) {
    counts = null;
    byId("requests-note").textContent = isForbidden(error) ? "Request statistics require the root role." : error.message;
    byId("requests-tables").replaceChildren();
  }
  setTimeout(countRequests, 2 * POLL_MS);
}

function readCounts(answer) {
  const tables = {};
  for (const table of answer.tables || []) {
    tables[table.by] = new Map((table.rows || []).map((row) => [row.name || "", {
      requests: Number(row.requests || 0) - Number(row.error || 0),
      bytes: Number(row.received_bytes || 0) + Number(row.sent_bytes || 0),
      ms: Number(row.took_us || 0) / 1000,
    }]));
  }
  return { sinceMs: Number(answer.since_ms || 0), tables };
}

function showRequests(former, latest) {
  const seconds = (latest.sinceMs - former.sinceMs) / 1000;
  byId("requests-note").textContent = `Requests to this member in the last ${seconds.toFixed(0)} seconds.`;
  byId("requests-tables").replaceChildren(...COUNTED.map(([by, title]) => {
    const table = make("table", undefined, { id: `requests-${by}` });
    const head = make("tr");
    head.append(...[title, "Requests/s", "Bytes/s", "Mean latency"].map((text) => make("th", text)));
    const rows = [...latest.tables[by] || []].map(([name, row]) => {
      const known = former.tables[by]?.get(name);
      const before = known && known.ms <= row.ms ? known : { requests: 0, bytes: 0, ms: 0 };
      return [name, row.requests - before.requests, row.bytes - before.bytes, row.ms - before.ms];
    }).filter((row) => row[1] > 0).sort((a, b) => b[1] - a[1]).slice(0, ROWS_MAX);
    table.append(head, ...rows.map(([name, requests, bytes, ms]) => {
      const line = make("tr");
      line.append(make("td", toLabel(atob(name)) || "–"), make("td", (requests / seconds).toFixed(1)),
        make("td", size(Math.round(bytes / seconds))), make("td", `${(ms / requests).toFixed(2)} ms`));
      return line;
    }));
    const frame = make("div", undefined, { class: "scroll" });
    frame.append(table);
    return frame;
  }));
}

byId("requests").addEventListener("toggle", () => { if (!isCounting) countRequests(); });
