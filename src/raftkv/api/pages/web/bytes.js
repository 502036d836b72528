// Keys and values are byte strings, as atob returns them: one character per byte.

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const INVISIBLE = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

export const hex = (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0");
export const fromText = (text) => Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");
const escapeBytes = (bytes) => Array.from(bytes, (byte) => `\\x${hex(byte)}`).join("");

// Returns null if the bytes are not UTF-8.
export function toText(bytes) {
  const array = new Uint8Array(bytes.length);
  for (let at = 0; at < bytes.length; at += 1) array[at] = bytes.charCodeAt(at);
  try {
    return decoder.decode(array);
  } catch {
    return null;
  }
}

// Text in which invalid and invisible characters appear as \xNN, except those in `kept`.
export function toLabel(bytes, kept = "") {
  const text = toText(bytes) ?? bytes.replace(/[\x80-\xff]+/g, (run) => toText(run) ?? escapeBytes(run));
  return text.replace(INVISIBLE, (character) => (kept.includes(character) ? character : escapeBytes(fromText(character))));
}

// The first key after all those with this prefix; "\0" stands for the end of the key space.
export function prefixEnd(prefix) {
  const stem = prefix.replace(/\xff+$/, "");
  return stem ? stem.slice(0, -1) + String.fromCharCode(stem.charCodeAt(stem.length - 1) + 1) : "\0";
}

export const prefixRange = (prefix) => ({ key: btoa(prefix || "\0"), range_end: btoa(prefixEnd(prefix)) });

// A link's fragment is never sent to the server, so keys stay out of its logs.
export function makeLink(fields) {
  const encode = (bytes) => bytes.replace(/[^\w/.~-]/g, (byte) => `%${hex(byte).toUpperCase()}`);
  return `#${Object.entries(fields).filter(([, bytes]) => bytes).map(([name, bytes]) => `${name}=${encode(bytes)}`).join("&")}`;
}

export function readLink(fragment) {
  const decode = (text) => fromText(text).replace(/%([0-9a-f]{2})/gi, (_, digits) => String.fromCharCode(parseInt(digits, 16)));
  const pairs = [...fragment.matchAll(/[#&](\w+)=([^&]*)/g)];
  return Object.fromEntries(pairs.map(([, name, text]) => [name, decode(text)]));
}
