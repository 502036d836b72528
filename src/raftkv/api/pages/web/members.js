// The members, and what their condition means for writes.

import { byId, make } from "./page.js";

const nameOf = (member) => member.name || member.id;
const failures = (count) => `${count} failure${count === 1 ? "" : "s"}`;
const clock = (seconds) => new Date(1000 * seconds).toLocaleTimeString("en-GB", { hour: "2-digit", minute: "2-digit" });

function listed(names, word) {
  return names.length < 2 ? names.join("") : `${names.slice(0, -1).join(", ")} ${word} ${names[names.length - 1]}`;
}

// A few words for the head of the page, how bad it is, and what follows and what to do.
export function judge(state) {
  const voters = state.members.filter((member) => !member.isLearner);
  const silent = voters.filter((member) => member.trouble);
  const names = silent.map(nameOf);
  const spare = voters.length - silent.length - (Math.floor(voters.length / 2) + 1);
  if (!state.members.some((member) => member.id === state.leader)) {
    const remedy = spare < 0 ? `To restore the quorum, start ${listed(names, "or")}.` : "Electing a new leader usually takes one or two seconds.";
    return { badge: "no leader", kind: "bad", text: `The cluster has no leader and rejects writes. ${remedy}` };
  }
  if (state.isStoppedByStandby) {
    return { badge: "writes stopped by a standby", kind: "warn", text: "A standby cluster is being promoted, and has raised an alarm that stops writes to this cluster. Run raftkvctl standby status before you disarm the alarm." };
  }
  if (state.alarms.some((alarm) => alarm.type === "CORRUPT")) {
    return { badge: "corrupt", kind: "bad", text: "The members do not all have the same data. Run raftkvctl endpoint hashkv --cluster, and replace the member whose hash differs." };
  }
  if (state.alarms.some((alarm) => alarm.type === "NOSPACE")) {
    return { badge: "database full", kind: "bad", text: "The database is full: only reads and deletions work. Delete keys and compact the history, or raise the quota." };
  }
  if (silent.length) {
    const since = Math.min(...silent.map((member) => member.silentSince || state.now));
    const rest = spare ? `The cluster can tolerate ${spare} more failure${spare === 1 ? "" : "s"}.` : "If one more member fails, writes will stop.";
    return {
      badge: `${listed(names, "and")} ${names.length > 1 ? "are" : "is"} down`, kind: "warn",
      text: `${listed(names, "and")} ${names.length > 1 ? "have" : "has"} been down since ${clock(since)}. ${rest}`,
    };
  }
  if (state.part) {
    return { badge: "rejects writes", kind: "warn", text: `This cluster rejects writes because it is not the primary (${state.part}). For details, run raftkvctl standby status.` };
  }
  const text = voters.length < 2 ? "The cluster has 1 voting member and cannot tolerate a failure."
    : spare ? `The cluster has ${voters.length} voting members and can tolerate ${failures(spare)}.`
      : `The cluster has ${voters.length} voting members and cannot tolerate a failure. Add a third member.`;
  return { badge: "healthy", kind: "good", text };
}

export function showCluster(state) {
  const { text, kind } = judge(state);
  byId("statement").textContent = text;
  byId("statement").className = kind;
  byId("members").replaceChildren(...state.members.map((member) => describe(state, member)));
}

function describe(state, member) {
  const isHere = member.id === state.id;
  const card = make("li", undefined, { class: member.trouble ? "down" : "", title: `member ${member.id}` });
  const role = member.trouble ? "down" : member.id === state.leader ? "leader" : member.isLearner ? "learner" : "follower";
  const head = make("div", undefined, { class: "head" });
  head.append(make("b", member.name || "not started yet"), make("span", role, { class: `role ${role}` }));
  card.append(head);
  for (const url of member.clientURLs) {
    card.append(make("a", url.replace(/^https?:\/\//, ""), { href: `${url}/dashboard` }));
  }
  const facts = [];
  if (isHere) facts.push("serves this page");
  if (member.version) facts.push(member.version);
  if (member.trouble) {
    if (member.silentSince) facts.push(`down since ${clock(member.silentSince)}`);
    facts.push(member.trouble.replace(/^cannot reach peer .*?: (?=\D)/, "").replace(/\[Errno \d+\] /, ""));
  } else if (member.match !== undefined && !isHere) {
    const behind = Math.max(0, state.commit - member.match);
    const trips = state.minute.roundTrips[member.id] || [];
    if (trips.length) facts.push(`round trip ${trips[trips.length - 1][1].toFixed(2)} ms`);
    facts.push(behind ? `${behind} log entries behind` : "up to date");
  }
  card.append(make("p", facts.join(", "), { class: "note" }));
  return card;
}
