// The list of jobs, and the record that the history keeps of each.
//
// The servers decide which jobs need their owners, in JobSummary.trouble. Those come first, by the
// GPUs that they waste. A job that has ended needs nobody.
import { accountCard } from "./account.js";
import { call } from "./api.js";
import { bar, card, chip, copy, dim, facts, filter, head, labels, link, notes, pending, pill, prose, state, table } from "./parts.js";
import { h } from "./preact.js";
import { PAGE, hasLeader, hostFilter, query, readWorlds, status } from "./source.js";
import { ALL_JOBS, jobLink, option, worldLink } from "./state.js";
import {
  SOLE_WORLD, STATUS, TROUBLE, bytes, count, duration, inUnits, isFinal, jobName, lookOf, plain, plural, since, startText, timeText, unitOf,
} from "./words.js";

/** @typedef {Methods["JobService/ListJobs"][0]} JobFilter */

export const COUNTS = /** @type {const} */ (["waiting", "running", "completed", "failed", "stopped"]);
const KINDS = /** @type {const} */ (["vacant", "alive", "done", "failed", "stopped"]);
const STATUSES = /** @type {Status[]} */ (Object.keys(STATUS));
/** These have a chip. An address can name the others too. @type {Status[]} */
const USUAL = ["STATUS_PENDING", "STATUS_LIVE", "STATUS_FAILED", "STATUS_COMPLETED"];
const DAYS = ["7", "90"];
/** The looks that come first in the list, in their order. */
const URGENT = [...Object.values(TROUBLE), STATUS.STATUS_UNHEALTHY, STATUS.STATUS_RESTARTING];

/** Adds up the replicas of some roles by their states. @param {Role[]} roles @returns {Parts} */
export const sums = (roles = []) => Object.fromEntries(COUNTS.map(name => [name, roles.reduce((n, role) => n + (role[name] ?? 0), 0)]));
/** @param {Parts} parts */
export const partsBar = parts => bar(COUNTS.map((name, i) => [KINDS[i], parts[name] ?? 0]));
/** @param {Parts} parts */
export const partsText = parts => COUNTS.flatMap(name => parts[name] ? count(parts[name]) + " " + name : []).join(", ");
/** @param {Parts} parts */
const total = (parts = {}) => COUNTS.reduce((n, name) => n + (parts[name] ?? 0), 0);
/** Returns nothing for a job that is just one world. @param {Summary} job */
const partsOf = job => job.kind === "KIND_ROLES" && total(job.parts) === 1 ? undefined : job.parts;

/** @param {Summary} job */
function sizeOf(job) {
  const parts = partsOf(job);
  return parts ? [partsBar(parts), plural(total(parts), job.kind === "KIND_ARRAY" ? "task" : "part")] : plural(job.ranks, unitOf(job));
}

/** @param {Summary} job */
export function whereOrWhy(job) {
  const parts = partsOf(job), world = job.job + SOLE_WORLD;
  const told = plain(job.trouble?.text || (job.status === "STATUS_LIVE" && job.hosts) || job.reason);
  const text = parts ? told : told.replace(world + ": ", "").replaceAll(world, job.job ?? "");
  const hasBegun = parts?.waiting && (parts.running || parts.completed || parts.failed);
  const subject = hasBegun ? `next ${job.kind === "KIND_ARRAY" ? "task" : "part"} ` : "";
  return prose([
    parts && partsText(parts),
    startText(job) && subject + "starts " + startText(job),
    inUnits(unitOf(job), text),
    job.deferral?.hold?.reason && "reason for the hold: " + plain(job.deferral.hold.reason),
    !job.trouble && job.step && "step " + count(job.step),
    !job.trouble && job.restarts && plural(job.restarts, "restart"),
  ].filter(Boolean).join("; "));
}

/** A later job may have the name of an ended one. @param {Summary} job */
const linkOf = job => job.redacted ? dim(jobName(job.job, job.generation))
  : link((job.kind === "KIND_WORLD" ? worldLink : jobLink)(job.job, isFinal(job.status) ? job.generation : ""), job.job);

/** @param {Summary} job */
const row = job => h("tr", { key: job.generation, class: job.trouble && "needy" },
  h("td", null, linkOf(job)),
  h("td", null, state(lookOf(job)), job.endedUnixMs && dim(` ${since(job.endedUnixMs)} ago`)),
  h("td", { class: "num" }, sizeOf(job)),
  h("td", { class: "num" }, job.gpus && plural(job.gpus, "GPU")),
  h("td", { class: "reason dim" }, whereOrWhy(job)),
  h("td", { class: "num" }, job.ranNs ? duration(job.ranNs) : "–",
    job.timeLimitNs && dim(job.kind === "KIND_ARRAY" ? ", each task up to " : " of ", duration(job.timeLimitNs))),
  h("td", { class: "name" }, job.owner),
  h("td", { class: "name" }, job.team));

/** @param {Summary} job */
const urgency = job => URGENT.includes(lookOf(job)) ? URGENT.indexOf(lookOf(job)) : URGENT.length;
/** @param {Summary} a @param {Summary} b */
const byUrgency = (a, b) => (b.trouble?.gpus ?? 0) - (a.trouble?.gpus ?? 0) || urgency(a) - urgency(b);

/** Returns null without a leader. @param {JobFilter} request */
async function readSummaries(request) {
  for (let list = [], pageToken; hasLeader();) {
    /** @type {Methods["JobService/ListJobs"][1]} */
    const page = await call("JobService/ListJobs", { ...request, pageToken });
    list.push(...page.jobs ?? []);
    pageToken = page.nextPageToken;
    if (!pageToken || list.length > PAGE) return { list, more: Boolean(pageToken) };
  }
  return null;
}

/** Reads the active jobs from the state of this server. @param {JobFilter} request */
async function readWithoutLeader({ statuses = [] }) {
  const { jobs = [] } = await call("JobService/Jobs", { stale: true });
  const page = await readWorlds({ statuses, order: "ORDER_TROUBLE" });
  const worlds = page.list.filter(w => !w.replica);
  /** @type {Summary[]} */
  const list = [
    ...jobs.map(job => ({ ...job, ...job.condition, parts: sums(job.roles) })),
    ...worlds.map(w => ({ ...w, ...w.condition, job: w.world, kind: /** @type {const} */ ("KIND_WORLD"), ranks: w.wanted ?? w.joined })),
  ].filter(job => statuses.every(status => status === job.status));
  return { list: list.sort(byUrgency), more: page.more, partial: true };
}

/** @param {JobFilter} request @returns {Promise<{list: Summary[], more?: boolean, partial?: boolean}>} */
async function read(request) {
  const first = await readSummaries(request);
  if (!first) return readWithoutLeader(request);
  // However long the list is, it must hide no trouble.
  const troubled = first.more ? await readSummaries({ ...request, onlyTroubled: true, endedWithinNs: "0" }) : null;
  const distinct = new Map([...first.list, ...troubled?.list ?? []].map(job => [job.generation, job]));
  return { list: [...distinct.values()].sort(byUrgency), more: first.more };
}

/** Returns the jobs that need their owners. Trouble can begin without an event. @param {boolean} mine */
export function troubledJobs(mine) {
  const q = query("troubled " + mine, { args: hasLeader() }, () => readSummaries({ mine, onlyTroubled: true, brief: true }));
  const list = q.data?.list ?? [];
  q.options.every = list.length > PAGE ? 60_000 : 5000;
  return list;
}

/** @param {boolean} mine @param {number} days */
function listHead(mine, days) {
  const own = troubledJobs(true).length, others = troubledJobs(false).length - own;
  return head(own ? plural(own, "job needs", "jobs need") + " you." : mine ? "My jobs" : "All jobs",
    `Active jobs, and jobs that ended in the last ${days > 1 ? days + " days" : "day"}. `,
    others > 0 && h("a", { href: ALL_JOBS }, plural(others, "job owned by someone else is", "jobs owned by others are"), " in trouble."));
}

export function jobList() {
  if (!status().data) return [head("Jobs"), pending(status())];
  const mine = !option("all"), { labels, nameContains } = hostFilter(option("q").trim());
  const days = DAYS.includes(option("days")) ? Number(option("days")) : 1;
  const statuses = STATUSES.filter(s => s === option("status"));
  const request = {
    mine, labels, statuses, patterns: nameContains ? [`*${nameContains}*`] : [], endedWithinNs: String(days * 86_400e9),
    forecast: true, withPool: true,
  };
  // Steps and the reasons of the scheduler cause no events, so the list is also polled.
  const q = query("jobs", { args: [request, hasLeader()], on: e => Boolean(e.job || e.world), every: 5000 }, () => read(request));
  const { list = [], more, partial } = q.data ?? {};
  // The server's pages can have megabytes, so a long list is read rarely.
  if (list.length > 5 * PAGE) Object.assign(q.options, { on: undefined, every: 30_000 });
  const shown = [false, true].flatMap(hasEnded => list.filter(job => isFinal(job.status) === hasEnded).slice(0, PAGE));
  return [
    partial ? head("Jobs", "The full list needs a leader. Showing only active jobs, for all owners.") : [
      listHead(mine, days),
      h("div", { class: "line" },
        h("div", { class: "chips" }, chip("all", "", "Mine"), chip("all", "1", "All")),
        h("div", { class: "chips" }, chip("days", days === 1 ? option("days") : "", "1 day"), DAYS.map(n => chip("days", n, n + " days"))),
        h("div", { class: "chips" }, [...new Set([...USUAL, ...statuses])].map(s => chip("status", s, state(STATUS[s])))),
        filter("Name or label=value"))],
    (!q.data || q.error) && pending(q),
    list.length ? table("jobs", ["Job", "State", "Size", "GPUs", "Where or why", "Ran", "Owner", "Team"], shown.map(row))
      : q.data && [notes(["No job matches."]), copy("muster submit -- echo hello")],
    (more || list.length > shown.length) && notes([`There are more jobs. Use ${partial ? "the search" : "a filter"} to find them.`]),
  ];
}

/** Queries what a name means. @param {string} name @param {string} generation */
export const findJob = (name, generation) => hasLeader()
  ? query(`find ${name} ${generation}`, { every: 5000 },
    () => call("JobService/FindJob", { name, generation: generation || "0", forecast: true })) : null;

/**
 * Shows a job or a task that has no page of its own, or else nothing.
 * @param {string} name @param {string} generation
 */
export function record(name, generation) {
  const q = findJob(name, generation), { job, part } = q?.data ?? {};
  if (!job) return q && !q.error && [head(name), pending(q)];
  const title = [h("span", { class: "mono" }, (partsOf(job) && part?.world) || job.job), " ", pill(lookOf(part ?? job))];
  if (part && partsOf(job)) {
    return head(title, "Part of job ", linkOf(job), ". ", part.exitCode && `Exit code ${part.exitCode}. `,
      part.generation ? link(worldLink(part.world), "Show its output") : "It has not started, or its output has been deleted.");
  }
  return [
    head(title, job.onlyHistory ? "Only this history record remains. The output is no longer available." : ["See ", linkOf(job), "."]),
    card("Record", facts([
      ["Why", whereOrWhy(job)],
      ["Program", job.command],
      ["Size", sizeOf(job)],
      ["GPUs", job.gpus],
      ["GPU hours", job.gpuSeconds && (Number(job.gpuSeconds) / 3600).toFixed(1)],
      ["Peak memory", job.peakMemoryBytes && bytes(job.peakMemoryBytes)],
      ["Hosts", job.hosts],
      ["Submitted", job.submittedUnixMs && timeText(job.submittedUnixMs)],
      ["Ran", job.ranNs && duration(job.ranNs)],
      ["Ended", job.endedUnixMs && timeText(job.endedUnixMs)],
      ["Labels", labels(job.labels, ALL_JOBS)],
      ["Owner", job.owner],
      ["Team", job.team],
    ])),
    accountCard(job),
  ];
}
