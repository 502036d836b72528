// What all parts of the page use: elements, and requests with the user's token.
// Text from the cluster only ever becomes text, never markup.

export const POLL_MS = 1000;
let token = "";

export const byId = (id) => document.getElementById(id);

export function useToken(text) { token = text; }

export function make(name, text, attributes = {}) {
  const element = document.createElement(name);
  if (text !== undefined) element.textContent = text;
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  return element;
}

export function makeButton(text, act, attributes = {}) {
  const button = make("button", text, { type: "button", ...attributes });
  button.addEventListener("click", act);
  return button;
}

export const count = (number, noun) => `${Number(number).toLocaleString("en-GB")} ${noun}${Number(number) === 1 ? "" : "s"}`;

export function headers(extra = {}) {
  return token ? { ...extra, Authorization: token } : extra;
}

export async function ask(path, options = {}) {
  return readAnswer(await fetch(path, { ...options, headers: headers(options.headers) }));
}

function describeStatus({ status, url }) {
  const api = status === 404 && new URL(url).pathname.split("/")[1];
  if (api === "v2") return "The v2 API is off on this member. To use it, start raftkvd with --enable-v2.";
  if (api === "v3") return "The JSON gateway is off on this member. To use it, start raftkvd with --enable-grpc-gateway.";
  return `HTTP status ${status}`;
}

export async function readAnswer(answer) {
  const body = await answer.json().catch(() => ({}));
  if (!answer.ok) {
    const error = new Error(body.message || body.error || describeStatus(answer));
    error.status = answer.status;
    throw error;
  }
  return body;
}

export const post = (path, data) => ask(path, { method: "POST", body: JSON.stringify(data) });

// Without a leader this member answers from its own copy, which may be stale.
export const cluster = { hasLeader: false };
export const readRange = (range) => post("/v3/kv/range", { ...range, serializable: !cluster.hasLeader });

export const isForbidden = (error) => error.status === 403 || error.message.includes("permission denied");

export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  while (bytes >= 1024 && unit < units.length - 1) { bytes /= 1024; unit += 1; }
  return `${unit ? bytes.toFixed(1) : bytes} ${units[unit]}`;
}
