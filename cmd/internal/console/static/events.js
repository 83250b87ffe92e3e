// Lists of events, and the page with those of all worlds.
import { withoutExpiredRanks } from "./wording.js";
import { button, chip, dim, filter, head, link, notes, sign } from "./parts.js";
import { h } from "./preact.js";
import { feed, nameOf } from "./source.js";
import { jobLink, option, set, ui, worldLink } from "./state.js";
import { RANK, STATUS, count, inUnits, isBad, look, plain, plural, rankLook, ranksText, timeText, union, unpack } from "./words.js";

const MAX_LINES = 200;
/** Similar events within this many milliseconds share a line. */
const MOMENT = 2000;

/** @param {ClusterEvent} e @returns {Look} */
function eventLook(e) {
  const word = (e.kind ?? "").replace(/^KIND_(PROC_|WORLD_)?/, "").replaceAll("_", " ").toLowerCase();
  switch (e.kind) {
    case "KIND_WORLD_STATUS": return STATUS[e.status ?? "STATUS_UNSPECIFIED"];
    case "KIND_JOB": return e.status ? STATUS[e.status] : look("stopped", "dot", word + ":");
    case "KIND_LEADER": return look("done", "crown", word);
    case "KIND_PREEMPTION": return look("stopped", "half", word + ":");
    case "KIND_SIZE": return look("waiting", "half", word + ":");
    case "KIND_TIME_LIMIT": return look("waiting", "clock", word + ":");
    case "KIND_IDLE": case "KIND_SLOW": return look("hurt", "clock", word + ":");
    case "KIND_GPU": return look("hurt", "bang", "GPU:");
    case "KIND_EXEC": return look("stopped", "dot", word + ":");
    case "KIND_STARTED": case "KIND_PROC_JOINED": return { ...RANK.alive, word };
    case "KIND_PROC_EXPIRED": case "KIND_UNDELIVERABLE": return { ...RANK.lost, word };
    case "KIND_ACTOR_FAILED": case "KIND_RULE_BROKEN": case "KIND_STALLED": case "KIND_BRAKE": case undefined: return { ...RANK.hurt, word };
    default: return { ...rankLook(e), word };
  }
}

/** @typedef {{e: ClusterEvent, at: number, look: Look, runs: Run[], more: number, text: string}} Line */

/** @type {WeakMap<ClusterEvent[], Line[]>} */
const merged = new WeakMap();

/** Returns a line for each event, but only one for ranks that share a fate. @param {ClusterEvent[]} events */
export function lines(events) {
  let out = merged.get(events);
  if (out) return out;
  merged.set(events, out = []);
  const open = /** @type {Map<string, Line>} */ (new Map());
  for (const e of events) {
    const runs = e.role === "ROLE_HOST" ? [] : unpack(e.ranks);
    const line = { e, at: Number(e.wallMs ?? 0), look: eventLook(e), runs, more: e.moreRanks ?? 0, text: plain(e.text) };
    if (runs.length) line.text = withoutExpiredRanks(line.text); // the line begins with that
    const key = [e.generation, e.kind, e.health, e.caller, isBad(line.look.kind) && e.text].join(), same = open.get(key);
    if (e.kind === "KIND_RESTARTED") open.clear(); // later events belong to other incarnations
    if (same && runs.length && line.at - same.at < MOMENT && e.kind !== "KIND_RESTARTED") {
      same.runs = union(same.runs.concat(runs));
      same.more += line.more;
      if (same.text !== line.text) same.text = e.kind === "KIND_ENDED" ? "as " + rankLook(e).word : "";
      continue;
    }
    if (runs.length) open.set(key, line);
    out.push(line);
  }
  return out;
}

/** Shows the latest lines first. @param {Line[]} list @param {number} most */
export const eventList = (list, most, withWorld = false, unit = "rank") => h("ol", { class: "events" }, list.slice(-most).reverse().map(({ e, at, look, runs, more, text }) =>
  h("li", { key: e.number + look.word },
    h("time", null, timeText(at)),
    sign(look),
    withWorld && h("span", { class: "who" }, e.world ? link(worldLink(e.world, e.generation), nameOf(e.world))
      : e.job ? link(jobLink(e.job), e.job) : dim(e.role === "ROLE_HOST" ? "pool" : "cluster")),
    h("span", { class: "what" }, e.role === "ROLE_HOST" || e.kind === "KIND_LEADER" ? text : [
      runs.length > 0 && h("b", null, ranksText(runs, unit, 4, more), " "), h("span", { class: "ink " + look.kind }, look.word), " ", dim(inUnits(unit, text)),
    ], e.caller && dim(` (by ${e.caller})`)))));

/** @type {[string, (line: Line) => unknown][]} */
const KINDS = [
  ["Trouble", line => isBad(line.look.kind)],
  ["Jobs", line => (line.e.world ?? line.e.job) && !line.runs.length],
  ["Ranks", line => line.runs.length],
  ["Hosts", line => line.e.role === "ROLE_HOST"],
  ["Cluster", line => !line.e.world && !line.e.job && line.e.role !== "ROLE_HOST"],
];

export const togglePause = () => set({ held: ui.held ? null : feed.events });

export function Events() {
  const events = ui.held ?? feed.events, words = option("q").trim().toLowerCase();
  const ofKind = KINDS.find(([name]) => name === option("kind"))?.[1] ?? Boolean;
  const matching = words ? events.filter(e => [e.world, e.job, e.machine, e.caller, eventLook(e).word, e.text].join(" ").toLowerCase().includes(words)) : events;
  const shown = lines(matching).filter(ofKind), unseen = feed.events.length - 1 - feed.events.lastIndexOf(events[events.length - 1]);
  return [
    head("Events", plural(events.length, "event"), events.length > 0 && " since " + timeText(events[0].wallMs), ", newest first."),
    h("div", { class: "line" },
      h("div", { class: "chips" }, chip("kind", "", "All"), KINDS.map(([name]) => chip("kind", name, name))),
      filter("Job, machine or text"),
      button(ui.held ? `Resume (${count(unseen)} new)` : "Pause", togglePause)),
    eventList(shown, MAX_LINES, true),
    shown.length === 0 && notes(["No event matches."]),
    shown.length > MAX_LINES && notes(["There are earlier events. Use a filter to find them."]),
  ];
}
