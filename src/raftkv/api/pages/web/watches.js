// The key browser's live list of changes.

import { toLabel } from "./bytes.js";
import { POLL_MS, byId, headers, make, readAnswer } from "./page.js";

const EVENTS_MAX = 200;
const EVENT_CHARS = 300;

let current = null;

// `target` is a v3 range or a v2 path. It replaces the former one; null only stops that.
// `onChange` is also called whenever a watch begins, because keys may have changed before.
export async function watch(target, onChange, onError) {
  current?.abort();
  const own = current = new AbortController();
  while (target && current === own) {
    try {
      await (typeof target === "string" ? watchV2 : watchV3)(target, own.signal, onChange);
    } catch (error) {
      if (own.signal.aborted) return;
      onError(error);
    }
    await new Promise((done) => setTimeout(done, POLL_MS));
  }
}

function addEvent(text) {
  const list = byId("events");
  list.hidden = byId("events-title").hidden = false;
  list.prepend(make("li", text.slice(0, EVENT_CHARS), { title: text.slice(0, EVENT_CHARS) }));
  while (list.children.length > EVENTS_MAX) list.lastChild.remove();
}

async function watchV3(range, signal, onChange) {
  const body = JSON.stringify({ create_request: range });
  const answer = await fetch("/v3/watch", { method: "POST", body, headers: headers(), signal });
  if (!answer.ok) await readAnswer(answer);
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { value, done } = await reader.read();
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const line of lines.filter(Boolean)) takeV3(JSON.parse(line), onChange);
  }
}

function takeV3({ error, result }, onChange) {
  if (error) throw new Error(error.message);
  if (result.canceled) throw new Error(result.cancel_reason || "the watch was cancelled");
  if (result.created) onChange();
  for (const { type, kv } of result.events || []) {
    const value = toLabel(atob(kv.value ?? "").slice(0, EVENT_CHARS));
    addEvent(`revision ${kv.mod_revision}: ${type === "DELETE" ? "deleted" : "put"} ${toLabel(atob(kv.key))} ${value}`);
    onChange();
  }
}

async function watchV2(path, signal, onChange) {
  const answer = await fetch(`${path}?wait=true&recursive=true`, { headers: headers(), signal });
  if (answer.ok) onChange();
  const event = await readAnswer(answer);
  addEvent(`index ${event.node.modifiedIndex}: ${event.action} ${event.node.key} ${event.node.value ?? ""}`);
  onChange();
}
