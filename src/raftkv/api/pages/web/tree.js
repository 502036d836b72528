// The v3 keys as a tree of folders. It uses only Range calls, so the user's permissions apply.

import { prefixEnd, prefixRange, toLabel } from "./bytes.js";
import { count, make, makeButton, readRange } from "./page.js";

const PAGE_ROWS = 200;
const PAGE_MS = 1000;
const REVEAL_ROWS_MAX = 5000;

// Lists one level from `start`, at one revision: { rows: [{ key, count }], next, total, revision }.
//
// It skips over large folders. Each response counts the keys from its start to the end of the level, so
// the size of a skipped folder is the difference between two responses. Only folders have a count.
// It lists more rows than `wanted` to reach the key `target`.
async function listLevel(prefix, start, wanted, untilMs, target) {
  const level = { rows: [], next: start };
  const isTargetAhead = () => target.startsWith(prefix) && target >= level.next && level.rows.length < REVEAL_ROWS_MAX;
  const isEnough = () => !isTargetAhead() && (level.rows.length >= wanted || performance.now() > untilMs);
  let skipped = null;
  for (;;) {
    const page = await readRange({
      ...prefixRange(prefix), key: btoa(level.next || "\0"), limit: PAGE_ROWS, keys_only: true, revision: level.revision,
    });
    const remaining = Number(page.count ?? 0);
    level.revision ??= page.header.revision;
    level.total ??= remaining;
    if (skipped) skipped.count = skipped.remaining - remaining;
    if (!remaining) return { ...level, next: null };
    if (skipped && isEnough()) return level;
    page.kvs.forEach((kv, at) => {
      const key = atob(kv.key);
      const folder = key.slice(0, key.indexOf("/", prefix.length) + 1);
      if (!folder) level.rows.push({ key });
      else if (level.rows.at(-1)?.key === folder) level.rows.at(-1).count += 1;
      else level.rows.push({ key: folder, count: 1, remaining: remaining - at });
    });
    if (!page.more) return { ...level, next: null };
    const last = level.rows.at(-1);
    skipped = last.count ? last : null;
    level.next = skipped ? prefixEnd(last.key) : `${last.key}\0`;
    if (!skipped && isEnough()) return level;
  }
}

export class Tree {
  // `linkTo` returns a key's link. `opened` says how many rows each open folder shows.
  constructor(linkTo, onError) {
    this.linkTo = linkTo;
    this.onError = onError;
    this.opened = new Map();
    this.target = "";
  }

  // Opens the folders that lead to a key, at the next `list`.
  reveal(key) {
    this.target = key;
    for (let at = key.indexOf("/"); at >= 0; at = key.indexOf("/", at + 1)) {
      const folder = key.slice(0, at + 1);
      if (!this.opened.has(folder)) this.opened.set(folder, 0);
    }
  }

  // Returns the level with its `items`, and with as many rows as it showed before.
  async list(prefix, start = prefix) {
    const shown = this.opened.get(prefix) ?? 0;
    const isAgain = start === prefix && shown > 0;
    const level = await listLevel(prefix, start, isAgain ? shown : PAGE_ROWS, isAgain ? Infinity : performance.now() + PAGE_MS, this.target);
    this.opened.set(prefix, level.rows.length + (start === prefix ? 0 : shown));
    const items = await Promise.all(level.rows.map((row) => this.makeItem(prefix, row)));
    if (level.next !== null) items.push(this.makeMore(prefix, level.next));
    return { ...level, items };
  }

  async makeItem(prefix, row) {
    const item = make("li");
    const name = toLabel(row.key.slice(prefix.lastIndexOf("/") + 1) || row.key);
    if (!row.count) {
      item.append(make("a", name, { class: "row", href: this.linkTo(row.key), "data-key": btoa(row.key) }));
      return item;
    }
    const folder = makeButton(name, () => this.toggle(folder, row.key).catch(this.onError), {
      class: "row", "aria-expanded": "false", "data-folder": btoa(row.key),
    });
    folder.append(make("span", row.count.toLocaleString("en-GB"), { class: "count", "aria-label": count(row.count, "key") }));
    item.append(folder);
    if (this.opened.has(row.key)) await this.toggle(folder, row.key);
    return item;
  }

  async toggle(folder, prefix) {
    const opens = folder.ariaExpanded === "false";
    folder.ariaExpanded = String(opens);
    folder.nextSibling?.remove();
    if (!opens) {
      this.opened.delete(prefix);
      return;
    }
    if (!this.opened.has(prefix)) this.opened.set(prefix, 0); // a refresh may end before this listing
    const children = make("ul");
    folder.after(children);
    children.append(...(await this.list(prefix)).items);
  }

  makeMore(prefix, start) {
    const item = make("li");
    const showMore = async () => {
      const { items } = await this.list(prefix, start);
      item.replaceWith(...items);
      items[0]?.firstChild.focus();
    };
    item.append(makeButton("Show more", ({ target }) => {
      target.disabled = true;
      showMore().catch(this.onError).finally(() => { target.disabled = false; });
    }, { class: "row more" }));
    return item;
  }
}

// The arrow keys move between rows, and open and close folders.
export function moveInTree(event) {
  const row = event.target;
  const rows = [...event.currentTarget.querySelectorAll(".row")];
  const at = rows.indexOf(row);
  const moves = {
    ArrowDown: () => rows[at + 1]?.focus(),
    ArrowUp: () => rows[at - 1]?.focus(),
    Home: () => rows[0].focus(),
    End: () => rows.at(-1).focus(),
    ArrowRight: () => (row.ariaExpanded === "false" ? row.click() : row.nextSibling?.querySelector(".row")?.focus()),
    ArrowLeft: () => (row.ariaExpanded === "true" ? row.click() : row.closest("ul").previousElementSibling?.focus()),
  };
  if (at < 0 || !moves[event.key] || event.altKey) return;
  event.preventDefault();
  moves[event.key]();
}
