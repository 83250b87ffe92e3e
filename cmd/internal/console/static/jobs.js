// One job with its roles, worlds and failed tasks.
import { accountCard } from "./account.js";
import { retry, stopJob } from "./acts.js";
import { call } from "./api.js";
import { lastLines } from "./output.js";
import { button, card, dim, facts, grid, head, link, notes, pending, pill, prose, state } from "./parts.js";
import { h } from "./preact.js";
import { PAGE, mayChange, query } from "./source.js";
import { route, worldLink } from "./state.js";
import { COUNTS, findJob, jobList, lookOf, record, shares, sums, whereOrWhy } from "./summary.js";
import { STATUS, capital, causeText, count, ended, program, since, statusOf, worldLook } from "./words.js";

/** @param {Job} job */
const age = job => since(job.condition?.sinceUnixMs);

/** Lists the tasks that have not completed, by outcome. @param {Job} job @param {number} n Their number. */
function failedTasks({ job, generation }, n) {
  const q = query("tasks " + generation, { on: e => e.job === job, aside: true },
    () => call("JobService/Tasks", { job, generation, onlyFailed: true }));
  const groups = /** @type {Map<string, number[]>} */ (new Map());
  for (const { index = 0, status = "STATUS_FAILED", code } of q.data?.tasks ?? []) {
    const outcome = code ? "Exit code " + code : STATUS[status].word, indexes = groups.get(outcome) ?? [];
    indexes.push(index);
    groups.set(outcome, indexes);
  }
  return card("Failed and stopped tasks", q.data ? facts([...groups].map(([outcome, indexes]) => [outcome, [
    indexes.length > 1 ? "Tasks" : "Task", indexes.slice(0, PAGE).map(i => [" ", link(worldLink(`${job}-${i}`), i)]),
    indexes.length > PAGE && dim(` and ${count(indexes.length - PAGE)} more`)]])) : pending(q),
  q.data?.nextIndex && notes([`These are the first of ${count(n)}.`]));
}

function page() {
  const { name, generation } = route();
  const q = query(`job ${name} ${generation}`, { on: e => e.job === name },
    () => call("JobService/Jobs", { job: name, generation: generation || "0", stale: true }));
  const job = q.data?.jobs?.[0];
  if (!q.data) return [head(name), pending(q)];
  if (!job) return record(name, generation) || head(`There is no job ${name}.`, h("a", { href: "#/jobs?all=1" }, "Show all jobs"));
  const { spec = {}, roles = [], firstCause: cause, failedWorld, isArray } = job, parts = sums(roles), { failed = 0, stopped = 0 } = parts;
  const summary = findJob(name, job.generation ?? "")?.data?.job;
  const worlds = roles.flatMap(role => role.worlds ?? []), toRetry = isArray ? failed + stopped : 0;
  const isWell = (/** @type {{status?: Status}} */ w) => Number(w.status === "STATUS_LIVE" || w.status === "STATUS_COMPLETED");
  return [
    head([h("span", { class: "mono" }, name), " ", pill(worldLook(job)), " ", h("small", null, ended(job) ? age(job) + " ago" : "for " + age(job))],
      shares(parts)),
    h("div", { class: "stack" },
      h("section", { class: "card focus why" },
        h("h2", null, "State"),
        h("p", { class: "say" }, prose(capital(job.condition?.reason ?? worldLook(job).word))),
        lastLines(cause?.exit),
        facts([
          ["First cause", cause && [link(worldLink(failedWorld), failedWorld), ": ", causeText(cause)]],
          ["Queue", statusOf(job) === "STATUS_PENDING" && summary?.status === "STATUS_PENDING" && whereOrWhy(summary)],
          ["Slow", capital(summary?.slow?.text)],
          ["Hosts", summary?.hosts],
          ["GPUs", summary?.gpus],
          ["Restarts", job.restarts],
          ["After", spec.after?.map(other => other.name).join(", ")],
          ["Primary", spec.primary?.join(", ")],
          ["At once", spec.array?.atOnce],
          ["Failure limit", spec.array?.maxFailed],
          ["Owner", job.owner],
          ["Team", job.team],
        ]),
        mayChange(job) && h("div", { class: "acts" },
          toRetry > 0 && button("Retry failed…", () => retry(job, toRetry)), !ended(job) && button("Stop…", () => stopJob(job)))),
      toRetry > 0 && failedTasks(job, toRetry),
      summary && accountCard(summary),
      card("Roles", grid("Roles", ["Role", ...COUNTS.map(name => capital(name)), "After", "Program"], roles.map((role, i) => [
        role.name, ...COUNTS.map(name => role[name] && count(role[name])),
        spec.roles?.[i].after?.map(other => other.role + (other.until === "UNTIL_LIVE" ? " live" : " completed")).join(", "),
        h("code", null, program({ spec: spec.roles?.[i].world }))]))),
      worlds.length > 0 && card("Replicas",
        h("ul", { class: "troubles" }, worlds.toSorted((a, b) => isWell(a) - isWell(b)).slice(0, PAGE).map(w => h("li", null,
          h("a", { href: worldLink(w.world, w.generation) }, h("b", { class: "mono" }, w.world), state(lookOf(w)))))),
        worlds.length > PAGE && notes([`There are ${count(worlds.length - PAGE)} more.`]))),
  ];
}

export const Jobs = () => route().name ? page() : jobList();
