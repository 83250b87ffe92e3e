// One job with its roles, worlds and failed tasks.
import { accountCard } from "./account.js";
import { retry, stopJob } from "./acts.js";
import { call } from "./api.js";
import { lastLines, output } from "./output.js";
import { button, card, dim, facts, grid, head, link, notes, pending, pill, prose, state } from "./parts.js";
import { h } from "./preact.js";
import { PAGE, mayChange, mayReadOutput, query } from "./source.js";
import { ALL_JOBS, route, worldLink } from "./state.js";
import { COUNTS, findJob, jobList, partsBar, partsText, record, sums, whereOrWhy } from "./summary.js";
import { STATUS, capital, causeText, count, ended, inUnits, isFinal, isSingle, lookOf, plain, program, since, statusOf, unitOf, worldLook } from "./words.js";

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

/** Follows the part that is in trouble, or else the first that has run. @param {Job} job */
function sampleOutput({ roles = [], spec, trouble }) {
  const readable = roles.filter((_, i) => mayReadOutput({ spec: spec?.roles?.[i].world }));
  const started = readable.flatMap(role => role.worlds ?? []).filter(w => w.status === "STATUS_LIVE" || w.status === "STATUS_COMPLETED");
  const { world, generation } = started.find(w => w.world === trouble?.world) ?? started[0] ?? {};
  return world && [h("p", null, "Output of ", link(worldLink(world, generation), world)),
    output({ world, generation, rank: 0 }, 0, `muster logs ${world}/0`)];
}

function page() {
  const { name, generation } = route();
  const q = query(`job ${name} ${generation}`, { on: e => e.job === name },
    () => call("JobService/Jobs", { job: name, generation: generation || "0", stale: true }));
  const view = q.data?.jobs?.[0];
  if (!q.data) return [head(name), pending(q)];
  if (!view) return record(name, generation) || head(`There is no job ${name}.`, h("a", { href: ALL_JOBS }, "Show all jobs"));
  const summary = findJob(name, view.generation ?? "")?.data?.job;
  const job = { ...view, trouble: ended(view) ? undefined : (summary ?? view).trouble }; // the summary is polled
  const { spec = {}, roles = [], firstCause: cause, failedWorld, isArray } = job, parts = sums(roles), { failed = 0, stopped = 0 } = parts;
  const worlds = roles.flatMap(role => role.worlds ?? []), toRetry = isArray ? failed + stopped : 0;
  const isAllInWorld = isSingle(job) && worlds.length === 1 && isFinal(worlds[0].status) === ended(job);
  if (isAllInWorld) {
    location.replace(worldLink(worlds[0].world, generation && worlds[0].generation));
    return [head(name), pending(q)];
  }
  const unit = unitOf({ spec: spec.roles?.[0].world });
  const isWell = (/** @type {{status?: Status}} */ w) => Number(w.status === "STATUS_LIVE" || w.status === "STATUS_COMPLETED");
  return [
    head([h("span", { class: "mono" }, name), " ", pill(worldLook(job)), " ", !job.trouble && h("small", null, ended(job) ? age(job) + " ago" : "for " + age(job))],
      !isSingle(job) && [partsBar(parts), partsText(parts)]),
    h("div", { class: "stack" },
      h("section", { class: "card focus why" },
        h("h2", null, "State"),
        h("p", { class: "say" }, prose(capital(plain((job.trouble ? job.trouble.text : job.condition?.reason) ?? worldLook(job).word)))),
        cause ? lastLines(cause.exit) : sampleOutput(job),
        facts([
          ["First cause", cause && [link(worldLink(failedWorld), failedWorld), ": ", inUnits(unit, causeText(cause))]],
          ["Queue", !job.trouble && statusOf(job) === "STATUS_PENDING" && summary?.status === "STATUS_PENDING" && whereOrWhy(summary)],
          ["Program", isSingle(job) && h("code", null, program({ spec: spec.roles?.[0].world }))],
          ["Hosts", summary?.hosts],
          ["GPUs", summary?.gpus],
          ["Restarts", job.restarts],
          ["After", spec.after?.map(other => other.name).join(", ")],
          ["Primary", !isSingle(job) && spec.primary?.join(", ")],
          ["Concurrency limit", spec.array?.atOnce],
          ["Failure limit", spec.array?.maxFailed],
          ["Owner", job.owner],
          ["Team", job.team],
        ]),
        mayChange(job) && h("div", { class: "acts" },
          toRetry > 0 && button("Retry failed…", () => retry(job, toRetry)), !ended(job) && button("Stop…", () => stopJob(job)))),
      toRetry > 0 && failedTasks(job, toRetry),
      summary && accountCard(summary),
      !isSingle(job) && card("Roles", grid("Roles", ["Role", ...COUNTS.map(name => capital(name)), "After", "Program"], roles.map((role, i) => [
        role.name, ...COUNTS.map(name => role[name] && count(role[name])),
        spec.roles?.[i].after?.map(other => other.role + (other.until === "UNTIL_LIVE" ? " live" : " completed")).join(", "),
        h("code", null, program({ spec: spec.roles?.[i].world }))]))),
      worlds.length > 0 && card(isArray ? "Active tasks" : "Replicas",
        h("ul", { class: "troubles" }, worlds.toSorted((a, b) => isWell(a) - isWell(b)).slice(0, PAGE).map(w => h("li", null,
          h("a", { href: worldLink(w.world, w.generation) }, h("b", { class: "mono" }, w.world), state(lookOf(w)))))),
        worlds.length > PAGE && notes([`There are ${count(worlds.length - PAGE)} more.`]))),
  ];
}

export const Jobs = () => route().name ? page() : jobList();
