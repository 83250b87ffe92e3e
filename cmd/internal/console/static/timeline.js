// Lanes on one time axis: the leaders, a world, and its ranks that were in trouble.
import { now } from "./api.js";
import { notes, sign } from "./parts.js";
import { h } from "./preact.js";
import { leaders } from "./source.js";
import { rankLink } from "./state.js";
import { STATUS, duration, ended, includes, isBad, isFinal, look, ranksText, timeText, unitOf } from "./words.js";

const MAX_RANK_LANES = 6;

/** @typedef {{at: number, look: Look, text?: string, end?: boolean}} Change An end is drawn as a sign. */
/** @typedef {{name: string, href?: string, changes: Change[]}} Lane */

/** @returns {Lane} */
export const leaderLane = () => ({
  name: "leader",
  changes: leaders().map(e => ({ at: Number(e.wallMs), look: look("vacant", "crown", e.machine ?? ""), text: "term " + e.raftTerm })),
});

/**
 * Draws lanes. The width of a stretch grows with the logarithm of its length, so that a burst stays
 * readable beside a quiet week.
 * @param {Lane[]} lanes @param {number} from @param {number} [until] Absent for the present.
 */
export function timeline(lanes, from, until) {
  const all = lanes.flatMap(lane => lane.changes.map(c => c.at)), to = Math.max(from + 1, until ?? Math.max(now(), ...all) + 1);
  const clamp = (at = to) => Math.max(from, Math.min(to, at));
  const times = [...new Set([from, to, ...all.map(clamp)])].sort((a, b) => a - b);
  let total = 0, lastTick = -100;
  const offsets = new Map(times.map((at, i) => [at, total += i && Math.log(1.2 + (at - times[i - 1]) / 1000)]));
  const x = (at = to) => 100 * (offsets.get(clamp(at)) ?? 0) / total;

  /** @type {(change: Change, i: number, changes: Change[]) => Children} */
  const segment = ({ at, look, text = "", end }, i, changes) => {
    const next = clamp(changes[i + 1]?.at), left = x(at) + "%", width = x(next) - x(at), title = `${timeText(at)} ${look.word}: ${text}`;
    if (end) return h("span", { class: "end", title, style: { left } }, sign(look));
    return width > 0 && h("span", { class: "segment fill " + look.kind, title, style: { left, width: width + "%" } },
      width > 2 * look.word.length && look.word, width > 30 && at >= from && " " + duration((next - at) * 1e6));
  };
  const ticks = times.map(at => {
    if (x(at) - lastTick < 35 || x(at) > 55) return null;
    lastTick = x(at);
    return h("time", { style: { left: x(at) + "%" } }, timeText(at));
  });
  return h("div", { class: "timeline" },
    lanes.filter(lane => lane.changes.some(c => c.at <= to)).map(({ name, href, changes }) => [
      href ? h("a", { href }, name) : h("span", null, name),
      h("div", { class: href ? "lane thin" : "lane" }, changes.map(segment)),
    ]),
    h("div", { class: "lane ticks" }, ticks, h("time", { class: "last" }, until ? timeText(until) : "now")));
}

/** @param {World} w @param {import("./events.js").Line[]} lines */
export function worldTimeline(w, lines) {
  if (!lines.length) return notes(["The cluster has no events for this job."]);
  const statuses = lines.filter(({ e }) => e.kind === "KIND_WORLD_STATUS" || e.kind === "KIND_WORLD_CREATED")
    .map(line => ({ ...line, look: STATUS[line.e.status ?? "STATUS_STARTING"] }))
    .filter((line, i, all) => line.look !== all[i - 1]?.look).map(line => ({ ...line, end: isFinal(line.e.status) }));
  const troubled = [...new Map(lines.filter(line => line.runs.length && isBad(line.look.kind)).map(({ runs }) => [ranksText(runs, unitOf(w), 1), runs[0][0]]))];
  const lanes = troubled.slice(0, MAX_RANK_LANES).map(([name, rank]) => ({
    name,
    href: rankLink(rank),
    changes: lines.filter(line => line.look.kind !== "waiting" && includes(line.runs, rank)).map(line => ({ ...line, end: line.look.kind !== "alive" })),
  }));
  return [
    timeline([leaderLane(), { name: "job", changes: statuses }, ...lanes], lines[0].at, ended(w) ? lines.at(-1)?.at : undefined),
    troubled.length > lanes.length && notes([`More ${unitOf(w)}s were in trouble later.`]),
  ];
}
