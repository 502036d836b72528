// One key: its value, lease and revisions, and the difference between two of them.

import { toLabel } from "./bytes.js";
import { diffLines } from "./difference.js";
import { POLL_MS, ask, count, make, makeButton, post, readRange, size } from "./page.js";
import { FORMATS, describeKubernetes, guessFormat, parseJson } from "./values.js";

const PAGE_REVISIONS = 10;
const SHOWN_CHARS = 100_000;

const valueOf = (row) => atob(row.value ?? "");

function listFacts(facts) {
  const list = make("dl");
  for (const [name, fact] of facts) {
    const cell = make("dd");
    cell.append(fact);
    list.append(make("dt", name), cell);
  }
  return list;
}

// A value or a difference, with buttons that choose the format.
class Viewer {
  constructor(format) {
    this.format = format;
    this.title = make("span", "", { class: "note", id: "shown", role: "status" });
    this.text = make("pre", "", { tabindex: "0", "aria-labelledby": "shown" });
    this.all = makeButton("Show all", () => this.draw(Infinity));
    this.buttons = Object.keys(FORMATS).map((name) => makeButton(name, () => {
      this.format = name;
      this.draw();
    }, { id: `format-${name.toLowerCase()}` }));
    const bar = make("div", undefined, { class: "title" });
    bar.append(...this.buttons, this.title);
    this.parts = [bar, this.text, this.all];
  }

  // With `former` it shows what has changed since then.
  show(title, value, former) {
    Object.assign(this, { value, former });
    this.format ??= guessFormat(value);
    this.title.textContent = title;
    this.draw();
  }

  draw(limit = SHOWN_CHARS) {
    const isJson = [this.value, this.former ?? ""].some(parseJson);
    const format = this.format === "JSON" && !isJson ? "Text" : this.format;
    for (const button of this.buttons) {
      button.ariaPressed = String(button.textContent === format);
      button.hidden = button.textContent === "JSON" && !isJson;
    }
    const text = FORMATS[format](this.value);
    this.text.className = format.toLowerCase();
    this.text.textContent = "";
    let left = limit;
    const lines = this.former === undefined ? [["", text]] : diffLines(FORMATS[format](this.former), text);
    for (const [sign, line] of lines) {
      if (left <= 0) { left = -1; break; }
      const part = sign ? `${sign} ${line}\n` : line;
      this.text.append(make({ "+": "ins", "-": "del" }[sign] ?? "span", part.slice(0, left)));
      left -= part.length;
    }
    if (this.former === this.value) this.text.textContent = "The values are the same.";
    else if (lines.length === 1 && lines[0][0] === "…") this.text.textContent = "This format hides the difference between the values. Choose another format.";
    this.all.hidden = left >= 0;
  }
}

// The revisions of a key, newest first. Each is read at the revision before the next newer one.
class History {
  // It keeps an older revision or a difference that the user has chosen in `former`.
  constructor(latest, viewer, former) {
    Object.assign(this, { viewer, latest, rows: [], older: latest, chosen: latest });
    this.body = make("tbody");
    this.note = make("p", "", { class: "note", id: "history-note" });
    this.more = makeButton("Show older revisions", () => this.load(), { id: "older", hidden: "" });
    const [table, head] = [make("table", undefined, { id: "revisions" }), make("thead")];
    head.insertRow().append(...["Revision", "Time written", "Size", "Difference"].map((text) => make("th", text)));
    table.append(head, this.body);
    this.parts = [make("h3", "History"), table, this.note, this.more];
    if (former && (former.other || former.chosen !== former.latest)) this.choose(former.chosen, former.other);
    else this.choose(latest);
  }

  async load() {
    if (this.isLoading) return;
    this.isLoading = true;
    const first = this.rows.length;
    while (this.older && this.rows.length < first + PAGE_REVISIONS) {
      this.rows.push(this.older);
      this.older = await this.readFormer(this.older);
    }
    const rows = this.rows.slice(first);
    const times = await ask(`/dashboard/times/${rows.map((row) => row.mod_revision)}`).catch(() => ({}));
    for (const row of rows) this.addRow(row, times[row.mod_revision]);
    this.mark();
    this.more.hidden = !this.older;
    this.isLoading = false;
  }

  async readFormer({ key, version, mod_revision: revision }) {
    if (version === "1") {
      this.note.textContent = `The key was created at revision ${revision}.`;
      return null;
    }
    try {
      return (await readRange({ key, revision: String(BigInt(revision) - 1n) })).kvs?.[0];
    } catch (error) {
      this.note.textContent = error.message.includes("compacted") ? "Older revisions have been compacted." : error.message;
      return null;
    }
  }

  addRow(row, time) {
    const line = this.body.insertRow();
    line.insertCell().append(makeButton(row.mod_revision, () => this.choose(row), { class: "revision" }));
    line.insertCell().append(describeTime(time));
    line.insertCell().append(size(valueOf(row).length));
    line.insertCell().append(makeButton("Compare", () => this.choose(this.chosen, row), { class: "compare" }));
  }

  choose(row, other) {
    Object.assign(this, { chosen: row, other });
    if (other) {
      const [older, newer] = BigInt(row.mod_revision) < BigInt(other.mod_revision) ? [row, other] : [other, row];
      this.viewer.show(`Changes from revision ${older.mod_revision} to ${newer.mod_revision}`, valueOf(newer), valueOf(older));
    } else {
      this.viewer.show(`Value at revision ${row.mod_revision}`, valueOf(row));
    }
    this.mark();
    this.viewer.text.scrollIntoView({ block: "nearest" });
  }

  mark() {
    [...this.body.rows].forEach((line, at) => {
      const [revision, compare] = line.querySelectorAll("button");
      const is = (row) => row?.mod_revision === this.rows[at].mod_revision;
      revision.ariaPressed = String(is(this.chosen));
      compare.ariaPressed = String(is(this.other));
      compare.hidden = is(this.chosen);
      compare.title = `Compare with revision ${this.chosen.mod_revision}`;
    });
  }
}

function describeTime({ at, after, before } = {}) {
  const format = (second) => new Date(1000 * second).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "long" });
  if (at) return format(at);
  if (after && before) return `between ${format(after)} and ${format(before)}`;
  if (before) return `${format(before)} or earlier`;
  return after ? `${format(after)} or later` : "unknown";
}

// Asks for the time left for as long as the element is on the page.
async function followLease(element, id) {
  const name = BigInt.asUintN(64, BigInt(id)).toString(16).padStart(16, "0");
  do {
    try {
      const { TTL: left = 0, grantedTTL: granted } = await post("/v3/lease/timetolive", { ID: id });
      element.textContent = left < 0 ? `${name}, expired or revoked` : `${name}, ${left} of ${granted} s left`;
      if (left < 0) return;
    } catch (error) {
      element.textContent = `${name} (${error.message})`;
    }
    await new Promise((done) => setTimeout(done, POLL_MS));
  } while (element.isConnected);
}

// Returns a view with the `parts` to show. That is `former`, an earlier view, if the key has not changed.
export async function describeV3(key, link, former) {
  const title = make("h3");
  title.append(make("a", toLabel(key), { href: link, title: "Link to this key" }));
  const row = (await readRange({ key: btoa(key) })).kvs?.[0];
  if (!row) return { parts: [title, make("p", "This key does not exist. If it was deleted, run raftkvctl history to see its earlier values.", { class: "note" })] };
  if (row.mod_revision === former?.revision) return former;
  const lease = make("span", row.lease ? "…" : "none", { id: "lease" });
  if (row.lease) followLease(lease, row.lease);
  const facts = listFacts([
    ...describeKubernetes(valueOf(row)),
    ["Created", `revision ${row.create_revision}`],
    ["Modified", `revision ${row.mod_revision} (written ${count(row.version, "time")})`],
    ["Lease", lease],
  ]);
  const viewer = new Viewer(former?.viewer?.format);
  const history = new History(row, viewer, former?.history);
  history.load();
  return { parts: [title, facts, ...viewer.parts, ...history.parts], revision: row.mod_revision, viewer, history };
}

export function describeV2(node, value, former) {
  if (former?.viewer && node.modifiedIndex === former.revision) return former;
  const viewer = new Viewer(former?.viewer?.format);
  viewer.show("", value);
  const facts = listFacts([
    ["Created", `index ${node.createdIndex}`], ["Modified", `index ${node.modifiedIndex}`],
    ["TTL", node.ttl ? `${node.ttl} s` : "none"],
  ]);
  return { parts: [make("h3", node.key), facts, ...viewer.parts], revision: node.modifiedIndex, viewer };
}
