// Jobs of all kinds, one line each, and the record that the history keeps of them.
import { accountCard } from "./account.js";
import { call, refusal } from "./api.js";
import { bar, card, chip, copy, dim, facts, filter, head, labels, link, notes, pending, pill, prose, state, table } from "./parts.js";
import { h } from "./preact.js";
import { PAGE, fleet, hasLeader, hostFilter, query, status } from "./source.js";
import { jobLink, option, worldLink } from "./state.js";
import { STATUS, bytes, count, duration, isFinal, plain, plural, since, timeText } from "./words.js";

export const COUNTS = /** @type {const} */ (["waiting", "running", "completed", "failed", "stopped"]);
const KINDS = /** @type {const} */ (["vacant", "alive", "done", "failed", "stopped"]);
const STATUSES = /** @type {const} */ (["STATUS_PENDING", "STATUS_LIVE", "STATUS_FAILED", "STATUS_COMPLETED"]);
const DAYS = ["1", "7", "90"];

/** Adds up the replicas of some roles by their states. @param {Role[]} roles @returns {Parts} */
export const sums = (roles = []) => Object.fromEntries(COUNTS.map(name => [name, roles.reduce((n, role) => n + (role[name] ?? 0), 0)]));
/** @param {Parts} parts */
export const shares = parts => [bar(COUNTS.map((name, i) => [KINDS[i], parts[name] ?? 0])),
  COUNTS.flatMap(name => parts[name] ? count(parts[name]) + " " + name : []).join(", ")];
/** @param {{status?: Status}} job */
export const lookOf = job => STATUS[job.status ?? "STATUS_UNSPECIFIED"];
/** @param {Summary} job */
const sizeOf = job => job.parts ? shares(job.parts) : plural(job.ranks, "rank");

/** @param {Summary} job */
export const whereOrWhy = job => prose([
  job.startsByUnixMs && "starts by " + timeText(job.startsByUnixMs),
  job.status === "STATUS_LIVE" && job.hosts || plain(job.reason),
  job.step && "step " + count(job.step),
  job.restarts && plural(job.restarts, "restart"),
].filter(Boolean).join("; "));

/** @param {Summary} job */
const idleMark = ({ idleGpus, gpus = 0, gpusIdleNs }) => idleGpus
  && h("b", { class: "ink hurt" }, idleGpus < gpus && `${count(idleGpus)} of ${count(gpus)} `, `GPUs idle for ${duration(gpusIdleNs)}; `);

/** @param {Summary} job */
const slowMark = ({ slow }) => slow
  && h("b", { class: "ink hurt", title: plain(slow.text) }, `rank ${slow.torchRank ?? 0} on ${slow.machine} is slow; `);

/** A later job may have the name of an ended one. @param {Summary} job */
function linkOf(job) {
  const isLatest = !isFinal(job.status) || fleet().data?.list.some(w => w.generation === job.generation);
  return link((job.kind === "KIND_WORLD" ? worldLink : jobLink)(job.job, isLatest ? "" : job.generation), job.job);
}

/** @param {Summary} job */
const row = job => h("tr", { key: job.generation },
  h("td", null, linkOf(job)),
  h("td", null, state(lookOf(job)), job.endedUnixMs && dim(` ${since(job.endedUnixMs)} ago`)),
  h("td", null, sizeOf(job)),
  h("td", { class: "num" }, job.gpus && plural(job.gpus, "GPU")),
  h("td", { class: "reason dim" }, idleMark(job), slowMark(job), whereOrWhy(job)),
  h("td", { class: "num" }, job.ranNs ? duration(job.ranNs) : "–",
    job.timeLimitNs && dim(job.kind === "KIND_ARRAY" ? ", each task up to " : " of ", duration(job.timeLimitNs))),
  h("td", { class: "name" }, job.owner),
  h("td", { class: "name" }, job.team));

/**
 * Only a leader has summaries, and not one of an older release. Without them, the list has the
 * living arrays and jobs of roles that this server knows.
 * @param {Methods["JobService/ListJobs"][0]} request @returns {Promise<{list: Summary[], partial?: boolean}>}
 */
async function read(request) {
  try {
    for (let list = [], pageToken; hasLeader();) {
      /** @type {Methods["JobService/ListJobs"][1]} */
      const page = await call("JobService/ListJobs", { ...request, pageToken });
      list.push(...page.jobs ?? []);
      pageToken = page.nextPageToken;
      if (!pageToken || list.length > PAGE) return { list: [...new Map(list.map(job => [job.generation, job])).values()] };
    }
  } catch (error) {
    if (refusal(error).code !== "unimplemented") throw error;
  }
  const { jobs = [] } = await call("JobService/Jobs", { stale: true });
  return { list: jobs.map(job => ({ ...job, ...job.condition, parts: sums(job.roles) })), partial: true };
}

export function jobList() {
  if (!status().data) return [head("Jobs"), pending(status())];
  const mine = !option("all"), { labels, nameContains } = hostFilter(option("q").trim());
  const hours = DAYS.includes(option("days")) ? 24 * Number(option("days")) : 1;
  const request = {
    mine, labels, patterns: nameContains ? [`*${nameContains}*`] : [], statuses: STATUSES.filter(s => s === option("status")),
    endedWithinNs: String(hours * 3600e9),
  };
  // Steps and the reasons of the scheduler cause no events, so the list is also polled.
  const q = query("jobs", { args: [request, hasLeader()], on: e => Boolean(e.job || e.world), every: 5000 }, () => read(request));
  const { list = [], partial } = q.data ?? {};
  // The server's pages can have megabytes, so a long list is read rarely.
  if (list.length > 5 * PAGE) Object.assign(q.options, { on: undefined, every: 30_000 });
  return [
    partial ? head("Jobs", "This list needs a leader of this release. For now it has only active arrays and jobs of roles, of all owners. ",
      h("a", { href: "#/" }, "Show all jobs")) : [
      head(mine ? "My jobs" : "All jobs", `Active jobs, and those that have ended within ${duration(hours * 3600e9)}.`),
      h("div", { class: "line" },
        h("div", { class: "chips" }, chip("all", "", "Mine"), chip("all", "1", "All")),
        h("div", { class: "chips" }, chip("days", "", "1 hour"), DAYS.map(n => chip("days", n, plural(n, "day")))),
        h("div", { class: "chips" }, STATUSES.map(s => chip("status", s, state(STATUS[s])))),
        filter("Name or label=value"))],
    (!q.data || q.error) && pending(q),
    list.length ? table("jobs", ["Job", "State", "Ranks or tasks", "GPUs", "Where or why", "Ran", "Owner", "Team"], list.slice(0, PAGE).map(row))
      : q.data && [notes(["No job matches."]), copy("muster submit -- echo hello")],
    list.length > PAGE && notes(["There are more jobs. Use a filter to find them."]),
  ];
}

/** Queries what a name means. @param {string} name @param {string} generation */
export const findJob = (name, generation) => hasLeader()
  ? query(`find ${name} ${generation}`, { every: 5000 }, () => call("JobService/FindJob", { name, generation: generation || "0" })) : null;

/**
 * Shows a job or a task that has no page of its own, or else nothing.
 * @param {string} name @param {string} generation
 */
export function record(name, generation) {
  const q = findJob(name, generation), { job, part } = q?.data ?? {};
  if (!job) return q && !q.error && [head(name), pending(q)];
  const title = [h("span", { class: "mono" }, part?.world ?? job.job), " ", pill(lookOf(part ?? job))];
  if (part) {
    return head(title, "A part of job ", linkOf(job), ". ", part.exitCode && `Exit code ${part.exitCode}. `,
      part.generation ? link(worldLink(part.world), "Show its output") : "It has not started, or its output is forgotten.");
  }
  return [
    head(title, job.onlyHistory ? "The history has only this record, and no output." : ["See ", linkOf(job), "."]),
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
      ["Labels", labels(job.labels, "#/jobs")],
      ["Owner", job.owner],
      ["Team", job.team],
    ])),
    accountCard(job),
  ];
}
