// The key browser. The URL's fragment says what it shows, so every view has a link.

import { fromText, makeLink, prefixRange, readLink, toLabel, toText } from "./bytes.js";
import { describeV2, describeV3 } from "./detail.js";
import { ask, byId, cluster, count, isForbidden, make } from "./page.js";
import { Tree, moveInTree } from "./tree.js";
import { watch } from "./watches.js";

const REFRESH_MS = 500;

const readPlace = () => ({ api: "", prefix: "", key: "", ...readLink(location.hash) });
const linkTo = (key) => makeLink({ ...place, key });
const isV2 = () => place.api === "v2";
const pathV2 = (bytes) => `/v2/keys/${(toText(bytes) ?? "").split("/").filter(Boolean).map(encodeURIComponent).join("/")}`;
const tree = new Tree(linkTo, (error) => say(error.message, true));

let place = readPlace();
let isNewKey = true;
let shown = null;
// A response is dropped if a later request has been made.
let lastList = 0;
let lastDetail = 0;
let isRefreshing = false;
let isOutdated = false;

// Reload when the cluster has found or lost its leader.
export function follow(hasLeader) {
  const hadLeader = cluster.hasLeader;
  cluster.hasLeader = hasLeader;
  if (hasLeader !== hadLeader) reload();
}

export async function reload() {
  byId("tab-v3").ariaSelected = String(!isV2());
  byId("tab-v2").ariaSelected = String(isV2());
  byId("where-label").textContent = isV2() ? "Directory" : "Prefix";
  if (document.activeElement !== byId("where")) byId("where").value = toLabel(place.prefix);
  tree.reveal(place.key);
  shown = null;
  await update();
}

// The key comes second, so that its row is there to scroll to.
async function update() {
  const number = ++lastList;
  await list(number);
  if (number === lastList) await showKey();
}

// Leave nothing of one user's keys for the next.
export function clear() {
  lastList += 1;
  lastDetail += 1;
  shown = null;
  byId("live").checked = false;
  followChanges();
  for (const id of ["keys", "detail", "events"]) byId(id).replaceChildren();
}

function say(text, isError = false) {
  const note = byId("browser-note");
  note.textContent = text;
  note.className = isError ? "note error" : "note";
}

async function list(number) {
  try {
    const { items, note } = await (isV2() ? listV2() : listV3());
    if (number !== lastList) return;
    const { key, folder } = document.activeElement.dataset;
    byId("keys").replaceChildren(...items);
    byId("keys").querySelector(`[data-key="${key}"], [data-folder="${folder}"]`)?.focus({ preventScroll: true });
    markChosen();
    say(note);
  } catch (error) {
    if (number !== lastList) return;
    byId("keys").replaceChildren();
    say(isForbidden(error) ? `${error.message}: enter a ${isV2() ? "directory" : "prefix"} that you have permission to read` : error.message, true);
  }
}

async function listV3() {
  const { items, total, revision } = await tree.list(place.prefix);
  const warning = cluster.hasLeader ? "" : ". This list may be stale, because the cluster has no leader.";
  return { items, note: `${count(total, "key")} at revision ${revision}${warning}` };
}

async function listV2() {
  const { node } = await ask(`${pathV2(place.prefix)}?sorted=true`);
  const nodes = node.dir ? node.nodes || [] : [node];
  const items = nodes.map(({ key, dir }) => {
    const [item, bytes] = [make("li"), fromText(key)];
    const href = dir ? makeLink({ api: "v2", prefix: bytes }) : linkTo(bytes);
    item.append(make("a", toLabel(bytes) + (dir ? "/" : ""), { class: "row", href, "data-key": btoa(bytes) }));
    return item;
  });
  return { items, note: count(nodes.length, "node") };
}

function markChosen() {
  byId("keys").querySelector("[aria-current]")?.removeAttribute("aria-current");
  byId("keys").querySelector(`[data-key="${btoa(place.key)}"]`)?.setAttribute("aria-current", "true");
}

async function showKey() {
  const number = ++lastDetail;
  const view = await describeKey().catch((error) => ({ parts: [make("p", error.message, { class: "note error" })] }));
  if (number !== lastDetail || view === shown) return;
  shown = view;
  const [detail, focused] = [byId("detail"), document.activeElement];
  detail.replaceChildren(...view.parts);
  if (!focused.isConnected) (byId(focused.id) ?? detail).focus({ preventScroll: true });
  if (!isNewKey || !place.key || !detail.offsetParent) return; // it is hidden until the user logs in
  byId("keys").querySelector("[aria-current]")?.scrollIntoView({ block: "nearest" });
  detail.scrollIntoView({ block: "nearest" });
  isNewKey = false;
}

async function describeKey() {
  if (!place.key) return { parts: [make("p", "Select a key to see its value.", { class: "note" })] };
  if (!isV2()) return describeV3(place.key, linkTo(place.key), shown);
  const { node } = await ask(pathV2(place.key));
  return describeV2(node, fromText(node.value ?? ""), shown);
}

// One listing at a time, however fast the keys change.
async function refresh() {
  isOutdated = true;
  if (isRefreshing) return;
  isRefreshing = true;
  while (isOutdated) {
    await new Promise((done) => setTimeout(done, REFRESH_MS));
    isOutdated = false;
    await update();
  }
  isRefreshing = false;
}

function followChanges() {
  const target = isV2() ? pathV2(place.prefix) : prefixRange(place.prefix);
  watch(byId("live").checked ? target : null, refresh, (error) => say(error.message, true));
}

function go(fields) {
  location.hash = makeLink(fields) === "#" ? "#api=v3" : makeLink(fields);
}

addEventListener("hashchange", () => {
  const former = place;
  place = readPlace();
  markChosen();
  const isListed = !place.key || byId("keys").querySelector("[aria-current]");
  const isSameList = place.api === former.api && place.prefix === former.prefix;
  if (!isSameList) {
    tree.opened.clear();
    followChanges();
  }
  isNewKey = true;
  shown = null;
  lastDetail += 1;
  if (isSameList && isListed) showKey();
  else reload();
});
byId("tab-v3").addEventListener("click", () => go({}));
byId("tab-v2").addEventListener("click", () => go({ api: "v2" }));
byId("to-keys").addEventListener("click", () => {
  byId("browser").scrollIntoView();
  byId("where").focus({ preventScroll: true });
});
byId("reload").addEventListener("click", reload);
byId("where").addEventListener("change", ({ target }) => go({ api: place.api, prefix: fromText(target.value) }));
byId("live").addEventListener("change", followChanges);
byId("keys").addEventListener("keydown", moveInTree);
// Enter on a key moves the focus to its details. Escape there moves it back.
byId("keys").addEventListener("click", ({ target, detail }) => {
  if (detail === 0 && target.dataset.key) byId("detail").focus({ preventScroll: true });
});
byId("detail").addEventListener("keydown", ({ key }) => {
  if (key === "Escape") byId("keys").querySelector("[aria-current]")?.focus();
});
