// The hours for which teams and their users have held GPUs and slots.
import { PARTS, breakdown } from "./account.js";
import { call, now } from "./api.js";
import { card, chip, dim, grid, head, notes, pending, swatch } from "./parts.js";
import { h } from "./preact.js";
import { query } from "./source.js";
import { option } from "./state.js";
import { capital, teamName } from "./words.js";

const DAY = 86_400_000;
const HOUR = 3_600_000;
const PERIODS = [7, 30, 90, 400];
const USUAL_PERIOD = 30;
/** The chart has this many colours. Further teams share a grey. */
const MAX_SERIES = 6;
const OTHERS = "other teams";
/** The height of the tallest bar, and the room above it, in pixels. */
const TALL = 200, TOP = 10;

/** @typedef {"gpuMs" | "slotMs" | "lostGpuMs" | "lostSlotMs" | "sampledGpuMs" | "busyGpuMs"} Measure */

const decimal = new Intl.NumberFormat("en", { maximumFractionDigits: 2, maximumSignificantDigits: 2, roundingPriority: "morePrecision" });
const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
/** @param {number} n */
const hours = n => (n < 100 ? decimal : whole).format(n);
/** Returns hours. @param {Usage[]} list @param {Measure} measure */
const sum = (list, measure) => list.reduce((n, u) => n + Number(u[measure] ?? 0), 0) / HOUR;
/** @param {number} day */
const date = day => new Date(day * DAY).toISOString().slice(0, 10);

/** @type {<K>(list: Usage[], key: (u: Usage) => K) => Map<K, Usage[]>} */
const group = (list, key) => {
  const groups = new Map();
  for (const u of list) groups.get(key(u))?.push(u) ?? groups.set(key(u), [u]);
  return groups;
};

/**
 * Draws a stack of bars for each day.
 * @param {Map<number, number[]>} days The hours of each series. @param {string[]} series
 * @param {number} first @param {number} length @param {string} unit
 */
function chart(days, series, first, length, unit) {
  const peak = Math.max(...[...days.values()].map(stack => stack.reduce((a, b) => a + b))), power = 10 ** Math.floor(Math.log10(peak / 5));
  const step = power * ([1, 2, 5].find(n => 5 * n * power >= peak) ?? 10), lines = Math.ceil(peak / step);
  const y = (n = 0) => TOP + TALL * (1 - n / (step * lines)), x = (day = 0) => 100 * (day - first) / length + "%";
  const label = `${unit} by day and team, up to ${hours(peak)} a day. The table below has the numbers.`;
  return h("div", { class: "chart" }, h("svg", { role: "img", "aria-label": label, height: y() + 24 },
    Array.from({ length: lines + 1 }, (_, i) => [
      h("line", { x2: "100%", y1: y(i * step), y2: y(i * step) }),
      h("text", { x: -8, y: y(i * step) + 4, "text-anchor": "end" }, hours(i * step)),
    ]),
    [...days].map(([day, stack]) => {
      let below = 0;
      return stack.map((n, i) => n > 0 && h("rect", {
        class: "series" + i, x: x(day + 0.1), width: x(first + 0.8), y: y(below += n), height: Math.max(1, y() - y(n) - 1),
      }, h("title", null, `${date(day)}, ${series[i]}: ${hours(n)} ${unit}`)));
    }),
    ["start", "middle", "end"].map((anchor, i) => {
      const day = first + Math.floor(i * (length - 1) / 2);
      return h("text", { x: x(day + 0.1 + 0.4 * i), y: y() + 18, "text-anchor": anchor }, date(day));
    })));
}

/** @param {Usage[]} list @param {Measure} measure @param {Measure} lost */
function cells(list, measure, lost) {
  const all = sum(list, measure), part = sum(list, lost);
  return [hours(all), part > 0 && [hours(part), dim(` (${(100 * part / all).toFixed(1)}%)`)]];
}

/** @param {Usage[]} list */
const busy = list => sum(list, "sampledGpuMs") > 0 && whole.format(100 * sum(list, "busyGpuMs") / sum(list, "sampledGpuMs")) + "%";

/** Shows the sum of the accounts, and then each. Old records have none. @param {Usage[]} totals */
function accounts(totals) {
  const list = totals.filter(u => u.gpuAccount?.totalMs);
  if (!list.length) return null;
  /** @param {keyof Account} field */
  const total = field => list.reduce((ms, u) => ms + Number(u.gpuAccount?.[field] ?? 0), 0);
  const parts = PARTS.filter(part => total(part.field) > 0);
  const all = /** @type {Account} */ ({ totalMs: String(total("totalMs")) });
  for (const { field } of parts) all[field] = String(total(field));
  /** @param {Int} ms */
  const cell = ms => ms && hours(Number(ms) / HOUR);
  const rows = list.map(u => [teamName(u.team), u.owner, ...parts.map(part => cell(u.gpuAccount?.[part.field]))]);
  return card("Where the GPU hours went",
    breakdown(all, ms => cell(ms) + " h"),
    grid("Accounts", ["Team", "User", ...parts.map(part => capital(part.name))], rows, "figures users"),
    all.runningMs && notes(["Running time is from programs that do not report steps, so its productive share is unknown."]));
}

/** @param {Methods["SystemService/Usage"][1]} usage @param {number} first @param {number} length */
function report({ totals = [], days = [], truncated }, first, length) {
  const hasGPUs = sum(totals, "gpuMs") > 0, measure = hasGPUs && !option("of") ? "gpuMs" : "slotMs";
  const unit = measure === "gpuMs" ? "GPU hours" : "slot hours";
  /** @type {<K>(groups: Map<K, Usage[]>) => [K, Usage[]][]} */
  const largestFirst = groups => [...groups].sort((a, b) => sum(b[1], measure) - sum(a[1], measure));
  const teams = largestFirst(group(totals, u => teamName(u.team)));
  // Colours follow the names, so that they do not swap when one team overtakes another.
  const series = teams.slice(0, MAX_SERIES).map(([name]) => name).sort().concat(teams.length > MAX_SERIES ? OTHERS : []);
  /** @param {Usage} u */
  const seriesOf = u => series.includes(teamName(u.team)) ? teamName(u.team) : OTHERS;
  /** @param {Usage} u */
  const chosen = u => !series.includes(option("team")) || option("team") === seriesOf(u);
  const stacks = new Map([...group(days.filter(u => chosen(u) && u[measure] && (u.day ?? 0) >= first), u => u.day ?? 0)]
    .map(([day, list]) => [day, series.map(name => sum(list.filter(u => seriesOf(u) === name), measure))]));
  /** @param {Usage[]} list */
  const numbers = list => [...cells(list, "gpuMs", "lostGpuMs"), ...cells(list, "slotMs", "lostSlotMs"), busy(list)];
  return [
    h("section", { class: "card" },
      h("div", { class: "line" }, h("h2", null, "By day"),
        h("div", { class: "chips" }, hasGPUs ? [chip("of", "", "GPU hours"), chip("of", "slots", "Slot hours")] : dim(unit))),
      stacks.size ? chart(stacks, series, first, length, unit) : notes([`There are no ${unit}.`]),
      h("div", { class: "chips" }, series.map((name, i) => chip("team", name, [swatch("series" + i), name]))),
      h("details", { class: "earlier" }, h("summary", null, "Show the numbers"),
        grid("Days", ["Day", ...series], [...stacks].reverse().map(([day, stack]) => [date(day), ...stack.map(n => n > 0 && hours(n))]), "figures"))),
    card("By team and user", grid("Usage", ["Team", "User", "GPU hours", "GPU hours lost", "Slot hours", "Slot hours lost", "GPUs busy"],
      teams.filter(([, list]) => chosen(list[0])).flatMap(([name, list]) => [
        ...list.length > 1 ? [[name, h("b", null, "all users"), ...numbers(list).map(n => n && h("b", null, n))]] : [],
        ...largestFirst(group(list, u => u.owner)).map(([owner, own]) => [name, owner, ...numbers(own)]),
      ]), "figures users"),
    notes(["Lost hours are the time from a failure until the job is Live again. They are included in the totals."]),
    truncated && notes(["This period has too many teams or users to show, so some are missing. Choose a shorter period."])),
    accounts(teams.flatMap(([, list]) => list).filter(chosen)),
  ];
}

export function Usage() {
  // As for `muster usage --since`, the day on which the period begins counts whole.
  const period = PERIODS.find(n => n === Number(option("days"))) ?? USUAL_PERIOD, first = Math.floor(now() / DAY) - period;
  const q = query("usage " + period, { args: first }, () => call("SystemService/Usage", { sinceUnixMs: String(first * DAY), stale: true }));
  const totals = q.data?.totals ?? [], gpus = sum(totals, "gpuMs");
  return [
    head(totals.length ? `${gpus ? hours(gpus) + " GPU hours and " : ""}${hours(sum(totals, "slotMs"))} slot hours.` : "Usage",
      `Since ${date(first)}. Days are in UTC.`),
    h("div", { class: "chips" }, PERIODS.map(n => chip("days", n === USUAL_PERIOD ? "" : String(n), n + " days"))),
    !q.data ? pending(q) : totals.length ? report(q.data, first, period + 1)
      : notes(["No jobs used the pool's hosts in this period. Jobs on reserved hosts do not count."]),
  ];
}
