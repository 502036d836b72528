// The difference between two texts, line by line.

const CELLS_MAX = 4_000_000;
const CONTEXT_LINES = 3;

// Returns [sign, line] pairs. The sign is "-", "+", " ", or "…" for unchanged lines that are left out.
export function diffLines(oldText, newText) {
  const [before, after] = [oldText.split("\n"), newText.split("\n")];
  const shortest = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  while (head < shortest && before[head] === after[head]) head += 1;
  while (head + tail < shortest && before.at(-1 - tail) === after.at(-1 - tail)) tail += 1;
  const middle = align(before.slice(head, before.length - tail), after.slice(head, after.length - tail));
  return fold([...mark(" ", before.slice(0, head)), ...middle, ...mark(" ", before.slice(before.length - tail))]);
}

const mark = (sign, lines) => lines.map((line) => [sign, line]);

// By the longest common subsequence. If that needs too much memory, all lines count as replaced.
function align(before, after) {
  const width = after.length + 1;
  if ((before.length + 1) * width > CELLS_MAX) return [...mark("-", before), ...mark("+", after)];
  const common = new Uint16Array((before.length + 1) * width);
  for (let i = before.length - 1; i >= 0; i -= 1) {
    for (let j = after.length - 1; j >= 0; j -= 1) {
      const at = i * width + j;
      common[at] = before[i] === after[j] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }
  const lines = [];
  let [i, j] = [0, 0];
  while (i < before.length && j < after.length) {
    if (before[i] === after[j]) { lines.push([" ", before[i++]]); j += 1; }
    else if (common[(i + 1) * width + j] >= common[i * width + j + 1]) lines.push(["-", before[i++]]);
    else lines.push(["+", after[j++]]);
  }
  return [...lines, ...mark("-", before.slice(i)), ...mark("+", after.slice(j))];
}

function fold(lines) {
  const shown = [];
  lines.forEach((line, at) => {
    const near = lines.slice(Math.max(at - CONTEXT_LINES, 0), at + CONTEXT_LINES + 1);
    if (near.some(([sign]) => sign !== " ")) shown.push(line);
    else if (shown.at(-1)?.[0] !== "…") shown.push(["…", ""]);
  });
  return shown;
}
