// The list of jobs, and one job with its roles, worlds and failed tasks.
import { retry, stopJob } from "./acts.js";
import { call } from "./api.js";
import { lastLines } from "./output.js";
import { bar, button, card, dim, facts, grid, head, link, notes, pending, pill, prose, state, table } from "./parts.js";
import { h } from "./preact.js";
import { PAGE, mayChange, query } from "./source.js";
import { jobLink, route, worldLink } from "./state.js";
import { STATUS, capital, causeText, count, ended, plural, program, ranksText, since, size, union, worldLook } from "./words.js";

const COUNTS = /** @type {const} */ (["waiting", "running", "completed", "failed", "stopped"]);
const KINDS = /** @type {const} */ (["vacant", "alive", "done", "failed", "stopped"]);
const MAX_RUNS = 20;

/** Adds up the replicas of some roles by their states. @param {Role[]} roles */
const sums = (roles = []) => COUNTS.map(name => roles.reduce((n, role) => n + (role[name] ?? 0), 0));
/** @param {Job} job */
const shares = job => bar(sums(job.roles).map((n, i) => [KINDS[i], n]));
/** @param {Job} job */
const countsText = job => sums(job.roles).flatMap((n, i) => n ? count(n) + " " + COUNTS[i] : []).join(", ");
/** @param {Job} job */
const age = job => since(job.condition?.sinceUnixMs);

function list() {
  /** @type {(includeEnded: boolean) => Promise<Methods["JobService/Jobs"][1]>} */
  const read = includeEnded => call("JobService/Jobs", { includeEnded, stale: true });
  const q = query("jobs", { on: e => Boolean(e.job), aside: true }, async () => {
    const all = await read(true), jobs = all.jobs ?? [];
    // Many ended jobs must not hide the living ones.
    return all.nextPageToken ? { ...all, jobs: [...(await read(false)).jobs ?? [], ...jobs.filter(ended)] } : all;
  });
  if (!q.data) return [head("Jobs"), pending(q)];
  const jobs = (q.data.jobs ?? []).toSorted((a, b) => Number(ended(a)) - Number(ended(b)) || Number(b.generation) - Number(a.generation));
  return [
    head(plural(jobs.filter(job => !ended(job)).length, "active job") + ".",
      prose("`muster submit` creates a job with `-f`, `--array` or `--after`. Single worlds are on the page Fleet.")),
    jobs.length > 0 && table("jobs", ["Job", "State", "Replicas or tasks", "Since", "Why", "Owner", "Team"], jobs.slice(0, PAGE).map(job =>
      h("tr", { key: job.generation },
        h("td", null, link(jobLink(job.job), job.job)),
        h("td", null, state(worldLook(job))),
        h("td", null, shares(job), countsText(job)),
        h("td", { class: "num" }, age(job)),
        h("td", { class: "text dim" }, job.condition?.reason),
        h("td", { class: "name" }, job.owner),
        h("td", { class: "name" }, job.team)))),
    (q.data.nextPageToken || jobs.length > PAGE) && h("p", { class: "note" }, prose("`muster job list --ended` lists more.")),
  ];
}

/** Lists the tasks that have not completed, by outcome. @param {Job} job @param {number} n Their number. */
function failedTasks({ job, generation }, n) {
  const q = query("tasks " + generation, { on: e => e.job === job, aside: true },
    () => call("JobService/Tasks", { job, generation, onlyFailed: true }));
  const groups = /** @type {Map<string, Run[]>} */ (new Map());
  for (const { index = 0, status = "STATUS_FAILED", code } of q.data?.tasks ?? []) {
    const outcome = code ? "Exit code " + code : STATUS[status].word, runs = groups.get(outcome) ?? [];
    runs.push([index, index + 1]);
    groups.set(outcome, runs);
  }
  return card("Failed and stopped tasks", q.data ? facts([...groups].map(([outcome, runs]) =>
    [outcome, [ranksText(union(runs), MAX_RUNS).replace("rank", "Task"), dim(` (${count(size(runs))})`)]])) : pending(q),
  q.data?.nextIndex && notes([`These are the first of ${count(n)}.`]));
}

/** @param {string} name */
function page(name) {
  const q = query("job " + name, { on: e => e.job === name }, () => call("JobService/Jobs", { job: name, stale: true }));
  const job = q.data?.jobs?.[0];
  if (!job) return q.data ? head(`There is no job ${name}.`, h("a", { href: "#/jobs" }, "Show all jobs")) : [head(name), pending(q)];
  const { spec = {}, roles = [], firstCause: cause, failedWorld, isArray } = job, [, , , failed, stopped] = sums(roles);
  const worlds = roles.flatMap(role => role.worlds ?? []), toRetry = isArray ? failed + stopped : 0;
  const isWell = (/** @type {{status?: Status}} */ w) => Number(w.status === "STATUS_LIVE" || w.status === "STATUS_COMPLETED");
  return [
    head([h("span", { class: "mono" }, name), " ", pill(worldLook(job)), " ", h("small", null, ended(job) ? age(job) + " ago" : "for " + age(job))],
      shares(job), countsText(job)),
    h("div", { class: "stack" },
      h("section", { class: "card focus why" },
        h("h2", null, "State"),
        h("p", { class: "say" }, prose(capital(job.condition?.reason ?? worldLook(job).word))),
        lastLines(cause?.exit),
        facts([
          ["First cause", cause && [link(worldLink(failedWorld), failedWorld), ": ", causeText(cause)]],
          ["Restarts", job.restarts],
          ["After", spec.after?.map(other => other.name).join(", ")],
          ["Primary", spec.primary?.join(", ")],
          ["At once", spec.array?.atOnce],
          ["Owner", job.owner],
          ["Team", job.team],
        ]),
        mayChange(job) && h("div", { class: "acts" },
          toRetry > 0 && button("Retry failed…", () => retry(job, toRetry)), !ended(job) && button("Stop…", () => stopJob(job)))),
      toRetry > 0 && failedTasks(job, toRetry),
      card("Roles", grid("Roles", ["Role", ...COUNTS.map(name => capital(name)), "After", "Program"], roles.map((role, i) => [
        role.name, ...sums([role]).map(n => n && count(n)),
        spec.roles?.[i].after?.map(other => other.role + (other.until === "UNTIL_LIVE" ? " live" : " completed")).join(", "),
        h("code", null, program({ spec: spec.roles?.[i].world }))]))),
      worlds.length > 0 && card("Worlds",
        h("ul", { class: "troubles" }, worlds.toSorted((a, b) => isWell(a) - isWell(b)).slice(0, PAGE).map(w => h("li", null,
          h("a", { href: worldLink(w.world, w.generation) }, h("b", { class: "mono" }, w.world), state(STATUS[w.status ?? "STATUS_UNSPECIFIED"]))))),
        worlds.length > PAGE && notes([`There are ${count(worlds.length - PAGE)} more.`]))),
  ];
}

export const Jobs = () => route().name ? page(route().name) : list();
