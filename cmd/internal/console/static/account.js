// The account of a job's time.
import { card, dim, notes, swatch } from "./parts.js";
import { h } from "./preact.js";
import { duration } from "./words.js";

/** The parts that add up to the whole. @type {{field: keyof Account, name: string, style: string, hint: string}[]} */
export const PARTS = [
  { field: "productiveMs", name: "productive", style: "series0", hint: "Steps that were kept" },
  { field: "runningMs", name: "running", style: "unknown", hint: "The program ran but did not report steps" },
  { field: "savingMs", name: "saving", style: "series2", hint: "Writing checkpoints (the save phase)" },
  { field: "startingMs", name: "starting", style: "series5", hint: "From the start of an attempt to its first step" },
  { field: "repeatedMs", name: "repeated", style: "series1", hint: "Steps that were repeated after a restart" },
  { field: "stuckMs", name: "stuck", style: "stuck", hint: "From the last progress until a failure was noticed" },
  { field: "restartingMs", name: "restarting", style: "series4", hint: "From a failure until the next attempt or the end" },
  { field: "waitingMs", name: "waiting for hosts", style: "series6", hint: "In the queue, after the first start" },
];

/** @param {Account} account @param {keyof Account} field */
export function shareOf(account, field) {
  const percent = Math.round(100 * Number(account[field] ?? 0) / Number(account.totalMs));
  return (percent || "<1") + "%";
}

/** Shows the parts as one bar with a legend. @param {Account} account @param {(ms: number) => string} format */
export function breakdown(account, format) {
  const parts = PARTS.map(part => ({ ...part, ms: Number(account[part.field] ?? 0) })).filter(part => part.ms > 0);
  return [
    h("div", { class: "portions" },
      parts.map(({ name, style, ms }) => h("i", { class: style, title: name, style: { flexGrow: ms } }))),
    h("ul", { class: "legend" }, parts.map(({ field, name, style, hint, ms }) =>
      h("li", { title: hint }, swatch(style), h("b", null, shareOf(account, field)), ` ${name} `, dim(format(ms))))),
  ];
}

/** @param {number} ms */
const length = ms => ms < 1000 ? ms + "ms" : duration(ms * 1e6);

/** Names what the account of a job sums up. @type {Record<string, string>} */
const SUMS = { KIND_ARRAY: " in all tasks", KIND_ROLES: " in all replicas" };

/** A job has no account before its start, or if its record is old. @param {{account?: Account, kind?: string}} job */
export function accountCard({ account, kind = "" }) {
  if (!account?.totalMs) return null;
  const hasSteps = account.productiveMs || account.repeatedMs;
  return h("div", { class: "spent" }, card("Where the time went",
    h("p", null, length(Number(account.totalMs)), SUMS[kind] ?? " since the first start",
      account.productiveMs && [", of which ", h("b", null, shareOf(account, "productiveMs"), " productive")], "."),
    breakdown(account, length),
    !hasSteps && notes(["Useful time cannot be measured until the program reports steps to $MUSTER_PROGRESS."])));
}
