// Charts of the last minute, hour or day. The member keeps what they show, so they begin with the past.

import { ask, byId, make } from "./page.js";

const SVG = "http://www.w3.org/2000/svg";
const HEIGHT = 190;
const [LEFT, RIGHT, TOP, BOTTOM] = [52, 12, 10, 24];
const SPANS = { minute: 60, hour: 3600, day: 86400 };
const AGAIN_S = { hour: 20, day: 300 };

let span = "minute";
let past = null;
let askedAt = 0;

export function drawActivity(state, leader) {
  if (span !== "minute" && Math.abs(state.now - askedAt) > AGAIN_S[span]) readPast(state.now);
  const shown = span === "minute" ? { now: Math.floor(state.now), ...state.minute } : past;
  if (!shown) return;
  const colours = new Map(state.members.map((member, position) => [member.id, `var(--c${position % 6})`]));
  const names = new Map(state.members.map((member) => [member.id, member.name]));
  const trips = state.members.filter((member) => shown.roundTrips[member.id])
    .map((member) => [member.id, shown.roundTrips[member.id]]);
  const byKind = (reads, writes) => [["reads", "var(--c1)", reads], ["writes", "var(--c0)", writes]];
  drawChart("traffic", shown.now, "/s", 10, byKind(shown.reads, shown.writes));
  drawChart("request-latency", shown.now, "ms", 1, byKind(shown.readLatency, shown.writeLatency));
  drawChart("syncs", shown.now, "ms", 1, [["sync", "var(--accent)", shown.syncs]]);
  byId("latency-figure").hidden = !trips.length;
  drawChart("latency", shown.now, "ms", 1, trips.map(([id, points]) => [names.get(id), colours.get(id), points]));
  const note = byId("latency-note");
  note.hidden = trips.length > 0 || state.members.length < 2 || state.isLeader || !leader;
  if (!note.hidden) {
    note.replaceChildren("Only the leader measures round-trip times. ");
    if (leader.clientURLs.length) note.append(make("a", `Open ${leader.name}`, { href: `${leader.clientURLs[0]}/dashboard` }));
  }
}

async function readPast(now) {
  askedAt = now;
  const wanted = span;
  try {
    const answer = await ask(`/dashboard/history/${SPANS[wanted]}`);
    if (span === wanted) past = answer;
  } catch {
    askedAt = 0; // with the next state
  }
}

function draw(name, attributes, text) {
  const element = document.createElementNS(SVG, name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  if (text !== undefined) element.textContent = text;
  return element;
}

// Lines of [name, colour, [[time, usual value, longest], ...]], in the pixels that the chart has. The scale follows
// the usual values: a spike is cut off at the edge and marked, so that it does not flatten the rest.
function drawChart(id, now, unit, least, lines) {
  const length = SPANS[span];
  const values = lines.flatMap(([, , points]) => points.flatMap((point) => point.slice(1))).sort((a, b) => a - b);
  const top = niceTop(Math.max(least, 1.1 * (values[Math.floor(0.95 * (values.length - 1))] || 0)));
  const width = byId(id).clientWidth || 380;
  byId(id).setAttribute("viewBox", `0 0 ${width} ${HEIGHT}`);
  const x = (at) => LEFT + (width - LEFT - RIGHT) * (1 - (now - at) / length);
  const y = (value) => HEIGHT - BOTTOM - (HEIGHT - TOP - BOTTOM) * Math.min(1, value / top);
  const parts = [];
  for (const value of [0, top / 2, top]) {
    parts.push(draw("line", { class: "grid", x1: LEFT, x2: width - RIGHT, y1: y(value), y2: y(value) }));
    parts.push(draw("text", { x: LEFT - 6, y: y(value) + 4, "text-anchor": "end" }, value ? `${short(value)} ${unit}` : "0"));
  }
  const steps = width < 330 ? 2 : 4;
  for (let step = 0; step <= steps; step += 1) {
    const at = now - length * (1 - step / steps);
    const anchor = step === steps ? "end" : step ? "middle" : "start";
    parts.push(draw("text", { x: x(at), y: HEIGHT - 6, "text-anchor": anchor }, timeText(now, at)));
  }
  for (const [name, colour, points] of lines) {
    const inside = points.filter((point) => now - point[0] <= length);
    for (const [column, kind] of [[2, "longest"], [1, "usual"]]) {
      if (inside.some((point) => point.length > column)) {
        const path = draw("path", { d: pathOf(inside, column, x, y, length), class: kind, "data-member": name });
        path.style.stroke = colour;
        parts.push(path);
      }
    }
    for (const [at, ...measured] of inside) {
      const peak = Math.max(...measured);
      if (peak > top) parts.push(markSpike(x(at), colour, `${name}: ${short(peak)} ${unit}`));
    }
  }
  byId(id).replaceChildren(...parts);
  byId(`${id}-legend`)?.replaceChildren(...lines.map(([name, colour]) => nameLine(name, colour)));
}

// An arrow above the chart. Pointing at it shows the value.
function markSpike(x, colour, text) {
  const arrow = draw("polygon", { class: "clipped", points: `${x - 4},${TOP - 2} ${x + 4},${TOP - 2} ${x},0` });
  arrow.style.fill = colour;
  arrow.append(draw("title", {}, text));
  return arrow;
}

function nameLine(name, colour) {
  const item = make("li");
  const dot = make("i");
  dot.style.background = colour;
  item.append(dot, name);
  return item;
}

// A line with gaps where nothing was measured.
function pathOf(points, column, x, y, length) {
  const gap = length === SPANS.minute ? 3 : length / 40;
  let before = -Infinity;
  return points.map((point) => {
    const place = `${x(point[0]).toFixed(1)} ${y(point[column]).toFixed(1)}`;
    const isNew = point[0] - before > gap;
    before = point[0];
    return isNew ? `M${place}h0` : `L${place}`; // a lone point is a dot
  }).join("");
}

function timeText(now, at) {
  if (span === "minute") return at === now ? "now" : `−${Math.round(now - at)} s`;
  return new Date(1000 * at).toLocaleTimeString("en-GB", { hour: "2-digit", minute: "2-digit" });
}

const short = (value) => (value >= 1000 ? `${+(value / 1000).toPrecision(3)}k` : String(+value.toPrecision(3)));

function niceTop(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 4, 6, 10].map((factor) => factor * power).find((candidate) => candidate >= value);
}

for (const name of Object.keys(SPANS)) {
  byId(`span-${name}`).addEventListener("click", () => {
    span = name;
    past = null;
    askedAt = 0;
    // The member's samples, from which the longer charts come, hold means.
    for (const word of document.querySelectorAll(".statistic")) word.textContent = name === "minute" ? "median" : "mean";
    for (const other of Object.keys(SPANS)) byId(`span-${other}`).setAttribute("aria-pressed", String(other === name));
  });
}
