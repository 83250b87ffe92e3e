// The curves of a job: how fast its ranks were over time, and what they used.
import { call } from "./api.js";
import { chip, dim, gaps, notes, pending, swatch } from "./parts.js";
import { colourOf, plot, pointsOf, ranksWithLines, restartsOf, timeOf, topOf } from "./plot.js";
import { Component, h } from "./preact.js";
import { query } from "./source.js";
import { option, rankLink } from "./state.js";
import { bytes, duration, ended, plural, timeText, unitOf } from "./words.js";

const POINTS = 120;
/** The latest periods that a user can choose, in minutes. */
const PERIODS = [1440, 60, 10];
const MINUTE = 60_000;
/** The name of an attempt needs this much of the axis, in percent. */
const LABEL_WIDTH = 22;

const figure = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 }).format;

/** @type {Record<string, {name: string, format: (value: number) => string}>} */
const QUANTITIES = {
  KIND_STEPS: { name: "Steps a second", format: figure },
  KIND_GPU: { name: "GPUs busy", format: percent => Math.round(percent) + "%" },
  KIND_GPU_MEMORY: { name: "GPU memory", format: bytes },
  KIND_CPU: { name: "CPUs", format: cores => figure(Number(cores.toFixed(3))) },
  KIND_MEMORY: { name: "Memory", format: bytes },
};

/** @param {{rank?: number, machine?: string}} line @param {string} unit */
const rankOf = ({ rank = 0, machine }, unit) => h("a", { href: rankLink(rank) }, unit, " ", rank, machine && " on " + machine);

/** Names the attempts that have room before the next one. @param {Stats} stats */
const attemptNames = stats => restartsOf(stats)
  .filter((mark, i, all) => (all[i + 1]?.x ?? Infinity) - mark.x > LABEL_WIDTH)
  .map(({ x, attempt }) => h("span", { class: "attempt", style: { left: x + "%" } }, "attempt ", attempt));

/** @param {Stats} stats @param {string} unit */
function legend(stats, unit) {
  const hasMedian = stats.curves?.some(curve => !curve.lines);
  /** @type {(style: string, name: Children) => Children} */
  const entry = (style, name) => h("li", null, swatch(style), name);
  return h("ul", { class: "legend" },
    ranksWithLines(stats).map(line => entry(colourOf(stats, line), rankOf(line, unit))),
    hasMedian && [entry("median", "median of " + plural(stats.ranks, unit)), entry("range", "range")],
    restartsOf(stats).length > 0 && entry("restart", "new attempt"),
    stats.saves && entry("save", "checkpoint"));
}

/**
 * Shows all curves with their latest values, or with those at the time under the pointer.
 * @extends {Component<{stats: Stats, unit: string}, {cursor?: number}>}
 */
class Plots extends Component {
  /** @param {PointerEvent} e */
  point = e => {
    const box = /** @type {Element} */ (e.currentTarget).getBoundingClientRect();
    this.setState({ cursor: Math.floor(pointsOf(this.props.stats) * (e.clientX - box.x) / box.width) });
  };

  /** A finger leaves after each tap, so its choice stays. @param {PointerEvent} e */
  leave = e => e.pointerType === "mouse" && this.setState({ cursor: -1 });

  /** @param {Curve} curve @param {number} cursor @param {boolean} isFirst */
  figure(curve, cursor, isFirst) {
    const { stats } = this.props;
    const { kind = "", median = [], low, high, lines, outlier } = curve;
    const { name, format } = QUANTITIES[kind];
    const point = cursor >= 0 ? cursor : median.findLastIndex(value => Number(value) >= 0);
    /** @param {Values} [values] */
    const read = values => Number(values?.[point]) >= 0 ? format(Number(values?.[point])) : "–";
    const range = `${read(low)} to ${read(high)}`;
    return h("figure", { key: kind },
      h("figcaption", null, name, " ", h("b", null, read(median)), " ",
        isFirst && !lines && read(low) !== read(high) && dim(`(${range})`)),
      h("div", { class: "axis" }, h("span", null, format(topOf(curve))), h("span", null, "0")),
      h("div", { class: "plot", onPointerMove: this.point, onPointerDown: this.point, onPointerLeave: this.leave },
        plot(stats, curve, `${name} over time, at ${timeText(timeOf(stats, point))} from ${range}`, cursor),
        isFirst && attemptNames(stats)),
      isFirst && h("p", { class: "times" },
        h("time", null, timeText(timeOf(stats, 0))),
        cursor >= 0 && h("b", null, timeText(timeOf(stats, cursor))),
        h("time", null, timeText(timeOf(stats, pointsOf(stats))))),
      outlier && h("p", { class: "odd" }, swatch("outlier"),
        rankOf(outlier, this.props.unit), cursor >= 0 ? ": " + read(outlier.values) : " stands out"));
  }

  render() {
    const { stats } = this.props;
    const cursor = Math.min(this.state.cursor ?? -1, pointsOf(stats) - 1);
    const known = stats.curves?.filter(({ kind = "" }) => kind in QUANTITIES);
    return [h("div", { class: "plots" }, known?.map((curve, i) => this.figure(curve, cursor, i === 0))), legend(stats, this.props.unit)];
  }
}

/**
 * Returns the milliseconds until the next read. The leader queries a host for each rank, so a large
 * job is read rarely. So is a large answer, which keeps the curves below 1 kB a second.
 * @param {Stats} stats @param {number} ranks
 */
function pauseAfter(stats, ranks) {
  const untilNextPoint = Math.min(Number(stats.intervalMs ?? 0), MINUTE);
  return Math.max(5000, untilNextPoint, JSON.stringify(stats).length, Math.min(30 * ranks, 2 * MINUTE));
}

/** @param {World} w @param {number} [rank] Absent for all ranks. */
export function curves(w, rank) {
  const { world, generation, wanted = 1 } = w;
  const minutes = PERIODS.find(n => n === Number(option("last"))) ?? 0;
  const options = { args: [minutes, w.attempt, ended(w)], retry: 15_000 };
  const q = query(`stats ${world} ${generation} ${rank}`, options, async () => {
    const withinNs = String(minutes * MINUTE * 1e6);
    const stats = await call("SystemService/Stats", { world, generation, rank, points: POINTS, withinNs });
    return { stats, pause: pauseAfter(stats, rank === undefined ? wanted : 1) };
  });
  const { stats, pause } = q.data ?? {};
  const pauseIfEnded = stats?.notes ? 2 * MINUTE : Infinity; // a missing host may return
  q.options.every = ended(w) ? pauseIfEnded : pause;

  const length = stats ? pointsOf(stats) * Number(stats.intervalMs) : 0;
  const periods = PERIODS.filter(n => minutes > 0 || n * MINUTE < length);
  const absence = ended(w) ? "No host has samples for this job." : "There are no samples yet.";
  return h("section", { class: "card curves" },
    h("div", { class: "line" },
      h("h2", null, "Charts", rank === undefined ? " per " + unitOf(w) : ` for ${unitOf(w)} ${rank}`),
      periods.length > 0 && h("div", { class: "chips" },
        chip("last", "", "Whole job"),
        periods.map(n => chip("last", String(n), "Last " + duration(n * MINUTE * 1e6))))),
    stats && (stats.curves ? h(Plots, { stats, unit: unitOf(w) }) : notes([absence])),
    gaps("Some samples are missing", stats?.notes),
    (!stats || q.error) && pending(q));
}
