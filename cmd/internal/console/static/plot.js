// One curve of a job as a picture.
//
// Its coordinates are percentages of a box that the style sheet stretches, so nothing is measured.
// The box holds no text, which would be stretched too.
import { h } from "./preact.js";

/** Saves are drawn as ticks of this height, in percent. */
const TICK = 9;
const COLOURS = 6;

/** Returns a round number for the top of an axis. @param {Curve} curve */
export function topOf({ kind, high = [] }) {
  if (kind === "KIND_GPU") return 100;
  const least = kind === "KIND_CPU" ? 0.09 : 0; // the noise of an idle program should not look like work
  const peak = 1.05 * Math.max(least, ...high.map(Number)) || 1;
  const unit = kind?.endsWith("_MEMORY") ? 1024 ** Math.floor(Math.log2(peak) / 10) : 1;
  const power = unit * 10 ** Math.floor(Math.log10(peak / unit));
  return power * ([1, 1.2, 1.5, 2, 3, 4, 5, 6, 8].find(n => n * power >= peak) ?? 10);
}

/** @param {Stats} stats */
export const pointsOf = stats => stats.curves?.[0].median?.length ?? 0;
/** Returns the start of a point in Unix milliseconds. @param {Stats} stats @param {number} point */
export const timeOf = (stats, point) => Number(stats.fromUnixMs) + point * Number(stats.intervalMs);

/** Returns the marks on the axis, with their positions. @param {Stats} stats @param {Stats["saves"]} marks */
function placed(stats, marks = []) {
  const from = timeOf(stats, 0);
  const length = timeOf(stats, pointsOf(stats)) - from;
  return marks
    .map(({ unixMs, attempt = 1 }) => ({ attempt, x: 100 * (Number(unixMs) - from) / length }))
    .filter(({ x }) => x >= 0 && x <= 100);
}

/** @param {Stats} stats */
export const restartsOf = stats => placed(stats, stats.attempts).filter(mark => mark.attempt > 1);

/** Returns a line of each rank that has any. Curves differ in their ranks. @param {Stats} stats */
export function ranksWithLines({ curves = [] }) {
  const byRank = new Map(curves.flatMap(curve => curve.lines ?? []).map(line => [line.rank, line]));
  return [...byRank.values()];
}

/** A rank has the same colour in all curves. @param {Stats} stats @param {{rank?: number}} line */
export const colourOf = (stats, { rank }) =>
  "series" + ranksWithLines(stats).findIndex(line => line.rank === rank) % COLOURS;

/** Splits a line at the points without a value, and returns the indexes of each part. @param {Values} values */
function stretches(values) {
  const parts = /** @type {number[][]} */ ([[]]);
  values.forEach((value, point) => Number(value) < 0 ? parts.push([]) : parts.at(-1)?.push(point));
  return parts.filter(part => part.length > 0);
}

/** @param {Stats} stats @param {Curve} curve @param {string} label @param {number} cursor A point, or -1. */
export function plot(stats, curve, label, cursor) {
  const { median = [], low = [], high = [], lines, outlier } = curve;
  const top = topOf(curve);
  const x = (point = 0) => 100 * (point + 0.5) / median.length;
  /** @type {(values: Values, points: number[]) => string} */
  const through = (values, points) => points
    .map(point => `${x(point).toFixed(2)},${(100 - 100 * Number(values[point]) / top).toFixed(2)}`).join(" ");
  /** @type {(style: string, parts: string[]) => Children} */
  const path = (style, parts) => parts.length > 0 && h("path", { class: style, d: parts.join("") });
  // The final stroke of length 0 turns a single point into a dot.
  /** @type {(style: string, values?: Values) => Children} */
  const trace = (style, values = []) =>
    path("trace " + style, stretches(values).map(part => `M${through(values, part)}h0`));

  return h("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": label },
    path("rule", [0, 50, 100].map(y => `M0,${y}H100`)),
    path("restart", restartsOf(stats).map(mark => `M${mark.x},0V100`)),
    path("save", placed(stats, stats.saves).map(mark => `M${mark.x},100v-${TICK}`)),
    lines ? lines.map(line => trace(colourOf(stats, line), line.values)) : [
      path("range", stretches(median).map(part => `M${through(high, part)} ${through(low, part.toReversed())}z`)),
      trace("outlier", outlier?.values),
      trace("median", median),
    ],
    cursor >= 0 && path("cursor", [`M${x(cursor)},0V100`]));
}
