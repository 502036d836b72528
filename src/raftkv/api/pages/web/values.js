// A value as text, indented JSON or hex, and what Kubernetes keeps in it.

import { hex, toLabel, toText } from "./bytes.js";

const DEPTH_MAX = 40;

export const FORMATS = {
  Text: (bytes) => toLabel(bytes, "\t\n\r"),
  JSON: (bytes) => (parseJson(bytes) ? indent(toText(bytes)) : FORMATS.Text(bytes)),
  Hex: dump,
};

export function guessFormat(bytes) {
  if (parseJson(bytes)) return "JSON";
  return toText(bytes) === null || /[\0-\x08\x0e-\x1f]/.test(bytes) ? "Hex" : "Text";
}

// Returns null unless the value is a JSON object or array.
export function parseJson(bytes) {
  try {
    const parsed = JSON.parse(toText(bytes));
    return typeof parsed === "object" ? parsed : null;
  } catch {
    return null;
  }
}

// It only adds white space. JSON.stringify would round large numbers and reorder fields.
function indent(json) {
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, DEPTH_MAX))}`;
  return json.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|[{[]\s*[}\]]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") { depth += 1; return token + newLine(); }
    if (token === "}" || token === "]") { depth -= 1; return newLine() + token; }
    if (token === ",") return `,${newLine()}`;
    if (token === ":") return ": ";
    return token[0] === '"' ? token : token.replace(/\s+/g, "");
  });
}

function dump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const row = bytes.slice(at, at + 16);
    lines.push(`${at.toString(16).padStart(6, "0")}  ${Array.from(row, hex).join(" ").padEnd(47)}  ${row.replace(/[^ -~]/g, ".")}`);
  }
  return lines.join("\n");
}

// Returns [name, text] pairs; none if the value is not a Kubernetes object.
export function describeKubernetes(bytes) {
  if (bytes.startsWith("k8s:enc:")) return [["Kind", "encrypted by Kubernetes"]];
  let apiVersion, kind, name, namespace;
  if (bytes.startsWith("k8s\0")) { // runtime.Unknown: a TypeMeta, and an object that starts with its ObjectMeta
    const envelope = readFields(bytes.slice(4));
    const [type, metadata] = [readFields(envelope[1]), readFields(readFields(envelope[2])[1])];
    [apiVersion, kind, name, namespace] = [type[1], type[2], metadata[1], metadata[3]].map((field = "") => toLabel(field));
  } else { // custom resources are stored as JSON
    const object = parseJson(bytes);
    [apiVersion, kind, name, namespace] = [object?.apiVersion, object?.kind, object?.metadata?.name, object?.metadata?.namespace];
  }
  const isText = (field) => typeof field === "string" && field !== "";
  if (!isText(apiVersion) || !isText(kind)) return [];
  return [["Kind", `${kind} (${apiVersion})`], ["Name", name], ["Namespace", namespace]].filter(([, text]) => isText(text));
}

// The length-delimited fields of a protobuf message, by number. It stops at anything unexpected.
function readFields(bytes = "") {
  const fields = {};
  let at = 0;
  const readVarint = () => {
    let value = 0;
    for (let scale = 1; at < bytes.length; scale *= 128) {
      const byte = bytes.charCodeAt(at++);
      value += (byte & 127) * scale;
      if (byte < 128) break;
    }
    return value;
  };
  while (at < bytes.length) {
    const [tag, number] = [readVarint(), readVarint()];
    if (tag % 8 === 2) fields[(tag - 2) / 8] = bytes.slice(at, at += number);
    else if (tag % 8 !== 0) break;
  }
  return fields;
}
