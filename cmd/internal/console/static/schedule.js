// The timeline of the pool: who has the GPUs, and who is expected to get them.
//
// The leader lays out the bars (system/queue_timeline.go). This module turns them into elements,
// and describes the bar that has the focus or the pointer. The picture is a single stop for the Tab
// key, and the arrow keys move between its jobs.
import { call } from "./api.js";
import { card, chip, dim, link, notes, pending } from "./parts.js";
import { h } from "./preact.js";
import { query } from "./source.js";
import { hostLink, jobLink, option, redraw, worldLink } from "./state.js";
import { clockText, count, jobName, plural, teamName } from "./words.js";

const SPANS = /** @type {const} */ ([["4", "4 hours"], ["24", "1 day"], ["192", "8 days"]]);
const CLASSES = { KIND_UNSPECIFIED: "runs", KIND_EXPECTED: "expected", KIND_DRAIN: "drain" };
/** In pixels: the least height of a bar with a name, and the bounds of a row. */
const LINE = 13, MIN_ROW = 24, MAX_ROW = 56;
/** The least distance between two times on the axis, in pixels. */
const TICK_ROOM = 60;

/** The key of the bar that is described. */
let selected = "";

/** @param {TimelineRow} row */
const unitOf = row => row.countsSlots ? "slot" : "GPU";
/** @param {TimelineRow} row */
const titleOf = ({ kind, name = "" }) =>
  kind === "KIND_TEAM" ? teamName(name) : kind === "KIND_OTHERS" ? "others" : kind === "KIND_DRAINS" ? "drains" : name;
/** @param {TimelineRow} row */
const isSum = ({ kind }) => Boolean(kind) && kind !== "KIND_OWN_JOB";
/** @param {TimelineBar} bar */
const nameOf = bar => bar.generation ? jobName(bar.job, bar.generation) : "others";
/** @param {TimelineRow} row @param {TimelineBar} bar */
const keyOf = (row, bar) => [row.kind, row.name, row.countsSlots, bar.kind, bar.generation].join(" ");

/** Returns the greatest amount that some bars have together. @param {TimelineBar[]} bars */
const peak = bars => Math.max(0, ...bars.map(({ left: at = 0 }) =>
  bars.reduce((n, { left = 0, width = 0, height = 0 }) => left <= at && at < left + width ? n + height : n, 0)));

/** Describes all bars of a row that have the same key. @param {TimelineRow} row @param {TimelineBar} bar */
function describe(row, bar) {
  const alike = row.bars?.filter(other => keyOf(row, other) === keyOf(row, bar)) ?? [];
  const amount = (alike.length > 1 || row.kind && bar.isJob ? "up to " : "") + plural(peak(alike), unitOf(row)), isExpected = bar.kind === "KIND_EXPECTED";
  const where = row.kind ? "" : " on " + row.name;
  if (bar.kind === "KIND_DRAIN") return row.kind ? `Planned drains take ${amount}.` : `${row.name} is drained at ${clockText(row.drainUnixMs)}.`;
  if (!bar.generation) return `${row.kind ? titleOf(row) : "others"}: ${isExpected ? "expected" : "running"} jobs, ${amount}${where}.`;
  return `${nameOf(bar)}${bar.isOwn ? " (yours)" : bar.owner ? ` (${bar.owner})` : ""}: ${amount}${where}, `
    + `${isExpected ? "starts about" : "running since"} ${clockText(bar.startUnixMs)}, `
    + (bar.endUnixMs ? `ends about ${clockText(bar.endUnixMs)}.` : "with no known end.");
}

/** @param {string} key */
function select(key) {
  selected = key;
  redraw();
}

/** Moves the focus within a row, or to the nearest bar of another row. @param {KeyboardEvent} e */
function onKeyDown(e) {
  const rows = [.../** @type {HTMLElement} */ (e.currentTarget).querySelectorAll(".track")]
    .map(track => [...track.querySelectorAll("button")]).filter(buttons => buttons.length > 0);
  const from = /** @type {HTMLButtonElement} */ (e.target), y = rows.findIndex(buttons => buttons.includes(from));
  if (y < 0 || !e.key.startsWith("Arrow")) return;
  e.preventDefault();
  const x = rows[y].indexOf(from), step = e.key === "ArrowLeft" || e.key === "ArrowUp" ? -1 : 1;
  const distance = (/** @type {HTMLElement} */ other) => Math.abs(other.offsetLeft - from.offsetLeft);
  const isSideways = e.key === "ArrowLeft" || e.key === "ArrowRight";
  (isSideways ? rows[y][x + step] : rows[y + step]?.toSorted((a, b) => distance(a) - distance(b))[0])?.focus();
}

/** @param {TimelineRow} row @param {number} largest The size of the largest sum. */
function heightOf(row, largest) {
  const { kind, size = 1, countsSlots } = row;
  if (isSum(row)) return Math.max(MIN_ROW, MAX_ROW * size / largest);
  return kind || countsSlots ? MIN_ROW : Math.min(MAX_ROW, Math.max(MIN_ROW, LINE * size));
}

/** @param {TimelineRow} row */
function heading(row) {
  const { kind, name = "", size = 0, isClosed, drainUnixMs } = row;
  const note = drainUnixMs ? "drains " + clockText(drainUnixMs) : isClosed ? "closed" : (isSum(row) ? "peak " : "") + plural(size, unitOf(row));
  return h("div", { class: "label-of" }, kind ? h("b", null, titleOf(row)) : link(hostLink(name), name), dim(note));
}

/** Midnight shows its date, so the other times need none. @param {number} unixMs */
function tickText(unixMs) {
  const date = new Date(unixMs);
  return date.getHours() + date.getMinutes() ? date.toTimeString().slice(0, 5) : date.toDateString().slice(4, 10);
}

/** @param {Timeline} timeline */
function axis({ fromUnixMs, spanNs }) {
  const from = Number(fromUnixMs), span = Number(spanNs) / 1e6, width = Math.min(innerWidth, 1360) - 160;
  const steps = [0.25, 0.5, 1, 2, 3, 6, 12, 24, 48, 96, 168].map(hours => hours * 3600e3);
  const step = steps.find(ms => ms / span * width >= Math.max(TICK_ROOM, width / 12)) ?? span;
  const local = from - new Date(from).getTimezoneOffset() * 60e3, first = step - local % Math.min(step, 86400e3);
  const ticks = Array.from({ length: Math.ceil((span - first) / step) }, (_, i) => first + i * step)
    .filter(ms => ms / span * width > 45 && (span - ms) / span * width > 15);
  return h("div", { class: "hours", "aria-hidden": true }, h("time", { class: "now" }, "now"),
    ticks.map(ms => h("time", { style: { left: 100 * ms / span + "%" } }, tickText(from + ms))));
}

/** @param {Timeline} timeline */
function picture(timeline) {
  const { rows = [], columns = 1 } = timeline, largest = Math.max(1, ...rows.filter(isSum).map(row => row.size ?? 0));
  const all = rows.flatMap(row => (row.bars ?? []).map(bar => ({ row, bar, key: keyOf(row, bar) })));
  const own = all.filter(({ bar }) => bar.isOwn).sort((a, b) => (a.bar.left ?? 0) - (b.bar.left ?? 0));
  const shown = all.find(({ key }) => key === selected) ?? own.find(({ bar }) => bar.kind) ?? own[0] ?? all[0];

  /** @param {TimelineRow} row */
  function track(row) {
    const pixels = heightOf(row, largest), seen = new Set();
    // All teams have one scale. A few drained hosts would be invisible on it.
    const size = isSum(row) && row.kind !== "KIND_DRAINS" ? largest * pixels / MAX_ROW : row.size ?? 1;
    return h("div", { class: row.isClosed ? "track closed" : isSum(row) ? "track sum" : "track", style: { height: pixels + "px" } }, row.bars?.map(bar => {
      const { left = 0, width = 0, bottom = 0, height = 0 } = bar, key = keyOf(row, bar), isFirst = !seen.has(key);
      seen.add(key);
      const isChosen = key === selected || bar.generation && bar.generation === shown.bar.generation && selected;
      const props = {
        class: [CLASSES[bar.kind ?? "KIND_UNSPECIFIED"], bar.isOwn && "own", !row.kind && !bar.generation && "hidden", isChosen && "chosen"].filter(Boolean).join(" "),
        style: { left: 100 * left / columns + "%", width: 100 * width / columns + "%", bottom: 100 * bottom / size + "%", height: 100 * height / size + "%" },
        onPointerEnter: () => select(key),
      };
      const fitsName = !isSum(row) && bar.kind !== "KIND_DRAIN" && pixels * height / size >= LINE && width / columns * innerWidth > 50;
      const text = fitsName && [nameOf(bar), !bar.isOwn && bar.owner && h("small", null, ` (${bar.owner})`)];
      // The further bars of a job are only for the eye and the pointer.
      return isFirst ? h("button", {
        ...props, key, type: "button", tabIndex: key === shown.key ? 0 : -1, "aria-label": describe(row, bar), onFocus: props.onPointerEnter,
      }, text) : h("span", { ...props, "aria-hidden": true }, text);
    }));
  }

  const { job, isJob } = shown?.bar ?? {};
  return [
    h("div", { class: "plan", role: "group", "aria-label": "Timeline. The arrow keys move between jobs.", onKeyDown },
      axis(timeline), rows.map(row => [heading(row), track(row)])),
    h("p", { class: "caption" }, shown ? describe(shown.row, shown.bar) : "No job runs or is expected.", " ",
      job && h("a", { href: (isJob ? jobLink : worldLink)(job) }, "Open the job")),
    h("div", { class: "legend" }, [["runs", "running"], ["expected", "expected"], ["runs own", "yours"], ["drain", "planned drain"]]
      .map(([style, word]) => h("span", null, h("i", { class: "swatch " + style }), word))),
    timeline.cut && notes([`Some jobs are left out. ${rows.some(isSum) ? `Your first ${count(rows.filter(row => !isSum(row)).length)} are shown.` : "A shorter span shows more."}`]),
  ];
}

export function schedule() {
  const request = { pageSize: 1, withPool: true, timeline: { spanNs: String(3600e9 * Number(SPANS.find(([hours]) => hours === option("hours"))?.[0] ?? 0)) } };
  const q = query("timeline", { args: request, aside: true }, () => call("SystemService/Queue", request)), timeline = q.data?.timeline;
  // A large pool changes all the time, and its sums hardly do. The first forecast may take a moment.
  const isLarge = timeline?.rows?.some(isSum);
  Object.assign(q.options, { every: !timeline ? 2000 : isLarge ? 30_000 : 10_000, on: isLarge ? undefined : () => true });
  if (timeline && !timeline.rows) return null;
  return card("Timeline",
    h("div", { class: "chips spans" }, chip("hours", "", "Auto"), SPANS.map(([hours, words]) => chip("hours", hours, words))),
    timeline ? picture(timeline) : pending(q));
}
