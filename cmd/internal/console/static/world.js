// One world: its state and output, its curves, its account and ranks, and its history.
import { accountCard } from "./account.js";
import { restart, runAgain, stop, stopJob } from "./acts.js";
import { call } from "./api.js";
import { curves } from "./curves.js";
import { eventList, lines } from "./events.js";
import { members } from "./members.js";
import { causeLines } from "./wording.js";
import { atFlag, lastLines, output } from "./output.js";
import { button, card, chip, copy, dim, facts, folded, head, labels, link, next, pending, pill, prose, sign, state } from "./parts.js";
import { h } from "./preact.js";
import { turn } from "./queue.js";
import { machine, rankCard } from "./rank.js";
import { Roll } from "./roll.js";
import {
  about, hasLeader, isConcealed, mayChange, mayReadCurves, mayReadOutput, mayRestartSome, mayRunAgain, me, nameOf, query, readWorlds,
  troubledProcs, worldEvents,
} from "./source.js";
import { groupedStacks } from "./stacks.js";
import { ALL_JOBS, jobLink, option, rankLink, route, setOptions, worldLink } from "./state.js";
import { record } from "./summary.js";
import { worldTimeline } from "./timeline.js";
import {
  STATUS, bytes, capital, causeOf, causeText, count, duration, ended, inUnits, labelText, limit, plain, plural, procCause, processors, program, rankLook,
  ranksText, since, size, statusOf, timeText, union, unitOf, worldLook,
} from "./words.js";

/** The ranks in trouble are shown in at most this many lines. */
const MAX_GROUPS = 6;
const MAX_RUNS = 10;
/** Headings for causes that are no failure of a rank. @type {Record<string, string>} */
const FAULTS = { FAULT_PREEMPTION: "Preempted by another job", FAULT_TIME_LIMIT: "Time limit", FAULT_GROWTH: "Scaled up" };
/** Names of the signals that usually warn, by their numbers on Linux. @type {Record<number, string>} */
const SIGNALS = { 1: "HUP", 2: "INT", 10: "USR1", 12: "USR2", 15: "TERM" };

/** @typedef {Methods["SystemService/Explain"][1]} Explanation */

/** @param {Cause} cause */
const isAround = cause => option("around") === cause.atUnixMs;

/** The rank of an earlier cause has run again since. @param {World} w @param {Cause} cause */
const causeLink = (w, cause) => rankLink(cause.rank ?? 0) + (cause === w.firstCause || !w.spec?.exec ? "" : "?at=" + cause.atUnixMs);

/** @param {World} w @param {Cause} cause @param {boolean} load Whether output is loaded if the cause has no last lines. */
function evidence(w, cause, load = false) {
  const { world, generation } = w, { atUnixMs = "", rank = 0 } = cause, at = atFlag(atUnixMs);
  if (!mayReadOutput(w)) return lastLines(cause.exit);
  return [
    h("div", { class: "line" }, h("div", { class: "chips" },
      chip("around", isAround(cause) ? "" : option("around"), "Its last lines"), chip("around", atUnixMs, `All ${unitOf(w)}s at that time`))),
    isAround(cause) ? output({ world, generation, aroundFailure: true, atUnixMs }, 0, `muster logs ${world} --around-failure ${at}`)
      : lastLines(cause.exit) || (load && output({ world, generation, rank, atUnixMs }, 0, `muster logs ${world}/${rank} ${at}`)),
  ];
}

/** Whether a world may have curves for this user. @param {World} w */
function hasCurves(w) {
  const awaitsFirstStart = statusOf(w) === "STATUS_PENDING" && !w.earlierCauses && !w.account;
  return mayReadCurves(w) && !awaitsFirstStart;
}

/** @param {World} w */
const hasOutput = w => hasCurves(w) && mayReadOutput(w);

/** @param {World} w */
const isWholeJob = w => w.replica?.job === nameOf(w.world);
/** @param {World} w */
const hasStacks = w => mayReadOutput(w) && !ended(w) && (w.healthy ?? 0) > 0;

/** Follows rank 0, which prints the progress of most programs. @param {World} w */
function mainOutput(w) {
  const { world, generation, attempt, condition } = w;
  const command = `muster logs ${world}/0` + (ended(w) ? "" : " -f");
  return output({ world, generation, rank: 0 }, [attempt, condition?.sinceUnixMs], command);
}

/** Describes a world in which nothing has failed. @param {World} w */
function sentence(w) {
  if (w.trouble) return plain(w.trouble.text ?? worldLook(w).word);
  if (statusOf(w) !== "STATUS_LIVE" || !w.spec?.exec) return plain(w.condition?.reason);
  const restarts = (w.attempt ?? 1) - 1;
  return [
    plural(w.healthy, unitOf(w) + " is", unitOf(w) + "s are") + " running",
    w.gpus && " on " + plural(w.gpus, "GPU"),
    w.step && ", at step " + count(w.step),
    restarts && ", after " + plural(restarts, "restart"),
    ".",
  ].filter(Boolean).join("");
}

/** @param {World} w @param {boolean} isLatest @param {Members} [m] @param {Explanation} [explained] */
function why(w, isLatest, m, explained) {
  const cause = causeOf(w), unit = unitOf(w), reason = inUnits(unit, plain(w.condition?.reason));
  const [text, ...details] = causeLines(inUnits(unit, cause ? causeText(cause) : sentence(w)));
  const missing = m?.runs("missing") ?? [], broken = m ? union([...m.runs("failed"), ...m.runs("lost")]) : [];
  const mayAct = mayChange(w), exec = w.spec?.exec;
  const queued = (statusOf(w) === "STATUS_PENDING" || explained?.missingPlaces) && turn(w);
  // Only the leader's explanation has a note on the queue, so that has a row of its own.
  const notes = explained?.notes?.filter(note => !queued || note !== explained.queueNote)
    .filter(note => note !== w.trouble?.text).map(note => inUnits(unit, note));
  // A job that only reports its stall stays Live, so its notes must not hide below the output.
  const isLive = statusOf(w) === "STATUS_LIVE";
  return h("section", { key: "why", class: "card focus why" },
    h("h2", null, cause ? FAULTS[cause.fault ?? ""] ?? "First cause" : "State"),
    h("p", { class: "say" }, w.trouble && !cause ? prose(capital(text)) : capital(text)),
    details.map(line => h("p", { class: "detail" }, capital(line.trim()))),
    isLive && notes?.map(note => h("p", { class: "remark" }, prose(capital(note)))),
    cause && w.trouble?.text && h("p", { class: "remark" }, capital(plain(w.trouble.text))),
    cause?.machine ? evidence(w, cause, true) : lastLines(cause?.exit) || (hasOutput(w) && mainOutput(w)),
    isConcealed(w) && h("p", { class: "note" }, w.spec?.private
      ? "This job is private, so its output, stacks and charts are hidden."
      : "Only this job's owner and the administrators can see its output and stacks."),
    facts([
      ["Where", cause?.machine && [h("a", { href: causeLink(w, cause) }, capital(unit), " ", cause.rank ?? 0), " on ", machine(w, cause.machine)]],
      ["Slow", w.slow && [h("a", { href: rankLink(w.slow.rank ?? 0) }, capital(unit), " ", w.slow.rank ?? 0), " on ", machine(w, w.slow.machine)]],
      ["When", cause && [timeText(cause.atUnixMs), dim(`, ${since(cause.atUnixMs)} ago`)]],
      [ended(w) ? "Outcome" : "Now", cause && !reason.startsWith(text) && `${STATUS[statusOf(w)].word}: ${reason}`],
      ["Queue", queued],
      ["Missing", missing.length && capital(ranksText(missing, unit))],
      ["Note", !isLive && notes?.length && notes.map(note => h("p", null, prose(capital(note))))],
      ["Next", (explained?.next ?? (w.next && [w.next]))?.map(next)],
      ["Add a host", me().mayScheduleHosts && explained?.missingPlaces && copy("muster host" + (w.spec?.reservedOnly ? " --world " + w.world : ""))],
      ["Stopped by", w.stoppedBy],
    ]),
    mayRunAgain(w) && exec && ended(w) && isLatest && h("div", { class: "acts" }, button("Run again…", () => runAgain(w))),
    !ended(w) && h("div", { class: "acts" }, mayAct && [
      mayRestartSome(w) && broken.length > 0 && statusOf(w) !== "STATUS_RESTARTING" && button("Restart failed…", () => restart(w, broken), "main"),
      exec && statusOf(w) !== "STATUS_PENDING" && button("Restart all…", () => restart(w)),
      button("Stop…", () => isWholeJob(w) ? stopJob({ ...w.replica }) : stop(w)),
    ], hasStacks(w) && button("Compare stacks", () => setOptions({ tab: "stacks" }))));
}

/** Lists the ranks in trouble by machine and cause, the earliest first. @param {World} w @param {Members} m */
function troubles(w, m) {
  const procs = troubledProcs(w, m.troubled).toSorted((a, b) => Number(a.sinceUnixMs ?? Infinity) - Number(b.sinceUnixMs ?? Infinity) || 0);
  const groups = /** @type {Map<string, {p: Proc, runs: Run[]}>} */ (new Map());
  for (const p of procs) {
    const key = [p.machine, procCause(p)].join(), rank = p.proc?.rank ?? 0, group = groups.get(key) ?? { p, runs: [] };
    group.runs.push([rank, rank + 1]);
    groups.set(key, group);
  }
  const shown = [...groups.values()].slice(0, MAX_GROUPS);
  const others = size(m.bad) - size(shown.flatMap(group => group.runs));
  /** @type {(text: string, key: string, by: 1 | -1) => Children} */
  const step = (text, key, by) => h("a", { class: "button", href: rankLink(m.nextBad(route().rank, by)), "aria-keyshortcuts": key }, text);
  return [
    h("ul", { class: "troubles" }, shown.map(({ p, runs }) => h("li", null, h("a", { href: rankLink(runs[0][0]) },
      sign(rankLook(p)), h("b", null, ranksText(union(runs), m.unit, 2)), h("code", null, p.machine), dim(procCause(p)))))),
    h("div", { class: "acts", hidden: size(m.bad) === 1 }, step("Previous", "p", -1), step("Next", "n", 1),
      dim(plural(size(m.bad), m.unit), " in trouble", others > 0 && shown.length > 0 && `, ${count(others)} of them not listed`)),
  ];
}

/** @param {World} w @param {{data?: Members, error?: Error}} q */
function roll(w, q) {
  const m = q.data;
  return h("section", { class: "card roll" },
    h("div", { class: "line" }, h("h2", null, capital(unitOf(w)), "s"),
      h("div", { class: "chips" }, m?.byState.map(({ look, runs }) => runs.length > 0 && chip("only", look.kind, state(look), size(runs))))),
    !m ? pending(q) : m.n ? h(Roll, { m, selected: route().rank, only: option("only") }) : dim(`No ${m.unit} has joined.`),
    m && m.bad.length > 0 && troubles(w, m));
}

/** @param {World} w */
function attempts(w) {
  const policy = w.spec?.restart, causes = [...w.earlierCauses ?? []].reverse();
  const frame = causes.length > 0 || causeOf(w) ? card : folded;
  return (policy?.ranks || causes.length > 0) && frame("Attempts and earlier failures",
    facts([
      ["Attempt", w.attempt],
      ["Restarts", policy?.ranks && [`${w.restarts ?? 0} of ${policy.maxRestarts ?? 0} used`, dim("; lost hosts and requested restarts do not count")]],
      ["Time lost", !w.account && w.lostNs && duration(w.lostNs)],
    ]),
    causes.map((cause, i) => h("details", { key: cause.atNs, class: "earlier", open: isAround(cause) || (i === 0 && !causeOf(w) && route().rank < 0) },
      h("summary", null, h("time", null, timeText(cause.atUnixMs)), " ", capital(inUnits(unitOf(w), causeText(cause)))),
      cause.machine ? evidence(w, cause) : lastLines(cause.exit),
      cause.machine && h("a", { href: causeLink(w, cause) }, `Show ${unitOf(w)} `, cause.rank ?? 0))));
}

/** @param {World} w @param {Members} [m] @param {Explanation} [explained] */
function placement(w, m, explained) {
  // The ranks of a world that has given up its places still name their former hosts.
  const waits = explained?.places && explained.missingPlaces === explained.places, machines = !waits && m?.machines || [];
  const spec = w.spec, unit = unitOf(w), { gpus, milliCpus, memoryBytes, maxProcesses } = spec?.resources ?? {};
  const sizes = [...new Set(m?.places.map((first, i, all) => (all[i + 1] ?? m.n) - first))].sort((a, b) => a - b);
  return spec?.exec && folded("Placement", facts([
    ["Hosts", machines.length ? h("ul", { class: "places" }, machines.map(({ name, runs }) => h("li", null, machine(w, name), " ", dim(ranksText(runs, unit)))))
      : m && !waits && size(m.runs("missing")) < m.n ? `Select a ${unit} to see its host` : "None"],
    ["Ranks per host", !spec.exec.steps && (!waits && sizes.length > 1 ? `${sizes[0]} to ${sizes.at(-1)}` : spec.procsPerHost)],
    ["Distinct hosts", spec.distinctHosts && "Yes"],
    ["GPUs", [gpus !== undefined && gpus + " per " + unit, w.gpus && count(w.gpus) + " held"].filter(Boolean).join(", ")],
    ["Own GPUs", spec.exec.devicesPerProc && spec.exec.devicesPerProc + " per " + unit],
    ["CPUs", milliCpus && processors(milliCpus) + " per " + unit],
    ["Memory", memoryBytes && bytes(memoryBytes) + " per " + unit],
    ["Processes", maxProcesses && "at most " + count(maxProcesses) + " per " + unit],
    ["Host labels", labels(spec.on, "#/hosts")],
    ["Same label", spec.same],
    ["Priority", spec.priority],
    ["Preemptible", spec.preemptible && "It may be preempted by other jobs, and then returns to the queue"],
    ["Master", w.masterPort && `${w.masterAddress}:${w.masterPort}`],
  ]));
}

/** @param {World} w */
function specification(w) {
  const { exec, shape, elastic, restart, onFailure, timeLimitNs, warn } = w.spec ?? {}, t = w.timeouts ?? {};
  const stops = onFailure ? onFailure === "FAILURE_POLICY_STOP" : exec;
  return folded("Specification", facts([
    ["Program", exec && h("code", null, program(w))],
    ["Image", exec?.image?.name],
    ["Digest", exec?.image?.digest],
    ["Mounts", exec?.image?.mounts?.map(m => h("p", { class: "mono" }, m.source, m.target && ":" + m.target, m.readOnly && ":ro"))],
    ["Private", w.spec?.private && "Yes"],
    ["Directory", exec?.workingDirectory],
    ["Log file", w.spec?.logFile],
    ["Environment", exec?.variables?.map(v => h("p", { class: "mono" }, v.value ? labelText(v) : v.key))],
    ["Secrets", exec?.secrets?.map(secret => secret.name).filter(name => name !== "MUSTER_IMAGE_CREDENTIALS").join(", ")],
    ["Shape", shape && (shape.open ? "open" : shape.dims?.join(" × ") ?? "1")],
    ["Elastic", elastic && `${count(elastic.minProcs)} to ${plural(elastic.maxProcs, "rank")}${w.growsTo ? `, grows to ${count(w.growsTo)}` : ""}`],
    ["After a failure", restart?.ranks ? `${restart.ranks === "RANKS_ALL" ? "All" : "Failed"} ${unitOf(w)}s restart after ${limit(restart.pauseNs)} to ${limit(restart.maxPauseNs)}`
      : stops ? `All ${unitOf(w)}s are stopped` : `The other ${unitOf(w)}s continue`],
    ["Standby", exec?.standby && (restart?.firstAtOnce ? "yes, and the first restart is immediate" : "yes")],
    ["Collectives", exec?.watchCollectives && "Watched"],
    ["Timeouts", `lease ${limit(t.leaseNs)}, start ${limit(t.startNs)}, eviction ${limit(t.evictionNs)}, grace ${limit(t.procTimeoutNs)}`],
    ["Time limit", timeLimitNs && `${duration(w.timeUsedNs)} of ${limit(timeLimitNs)} used`],
    ["At the limit", w.spec?.requeueAtLimit && `It is requeued, up to ${plural(w.spec.requeueAtLimit, "time")}`],
    ["Warning", warn && `Signal ${SIGNALS[warn.signal ?? 0] ?? warn.signal}, ${limit(warn.beforeNs)} before the limit`],
    ["Owner", w.owner],
    ["Unix user", w.unixUser],
    ["Team", w.team],
    ["Generation", w.generation],
  ]));
}

export function WorldPage() {
  const { name: world, generation, rank } = route(), on = about(world);
  const history = query("runs " + world, { on }, () => readWorlds({ worlds: [world], includeEnded: true, order: "ORDER_NEWEST" }));
  const runs = history.data?.list ?? [], run = runs.find(w => !generation || w.generation === generation);
  if (!run) {
    if (!history.data) return [head(nameOf(world)), pending(history)];
    return record(world, generation) || head(`There is no job ${world}${generation && "@" + generation}.`,
      "It was never created, or its retention period has expired. ", h("a", { href: ALL_JOBS }, "Show all jobs"));
  }
  // Progress causes no event, so the explanation is polled. Only the leader knows whether a
  // job idles on its GPUs, or can never start.
  const stale = !hasLeader() || (!run.gpus && statusOf(run) !== "STATUS_PENDING");
  const explained = ended(run) ? undefined
    : query(`explain ${world} ${run.generation}`, { args: [statusOf(run), run.attempt, stale], on, aside: true, every: 15_000 },
      () => call("SystemService/Explain", { world, omitEvents: true, stale })).data;
  const { step, lostNs, timeUsedNs, account, slow, trouble } = explained?.world ?? run;
  const w = { ...run, step, lostNs, timeUsedNs, account, slow, trouble }, unit = unitOf(w);
  const showsRank = rank >= 0;
  const age = since(w.condition?.sinceUnixMs);
  const ranks = members(w), m = ranks.data, events = worldEvents(w).data?.events;
  return [
    head([h("span", { class: "mono" }, nameOf(world)), " ", pill(worldLook(w)), " ", !trouble && h("small", null, ended(w) ? age + " ago" : "for " + age)],
      ended(w) || trouble ? plural(w.wanted ?? m?.n, unit) : [h("b", null, count(w.healthy)), " of ", plural(w.wanted ?? w.joined, unit), " healthy"],
      (w.attempt ?? 1) > 1 && ", attempt " + w.attempt, step && ", step " + count(step), ". ",
      w.replica && !isWholeJob(w) && [w.replica.isTask ? "A task" : "A replica", " of job ", link(jobLink(w.replica.job), w.replica.job), ". "],
      w.preemptedAtNs && h("b", null, "It is about to be preempted. "), labels(w.labels, ALL_JOBS)),
    h("div", { key: w.generation, class: "split job" },
      h("div", { class: "stack" },
        showsRank ? rankCard(w, rank, m) : why(w, run === runs[0], m, explained),
        !showsRank && option("tab") === "stacks" && hasStacks(w) && groupedStacks(w),
        attempts(w),
        placement(w, m, explained),
        events && folded("Timeline and events", worldTimeline(w, lines(events)), eventList(lines(events), 10, false, unit),
          h("a", { class: "more", href: "#/events?q=" + encodeURIComponent(world) }, "More events")),
        specification(w)),
      h("div", { class: "stack" },
        !showsRank && hasCurves(w) && curves(w),
        roll(w, ranks),
        showsRank && hasCurves(w) && rank < (w.wanted ?? 0) && curves(w, rank),
        !showsRank && accountCard(w),
        runs.length > 1 && card("Runs with this name", h("ul", { class: "troubles" }, runs.slice(0, MAX_RUNS).map(other => h("li", null,
          h("a", { href: worldLink(world, other.generation), "aria-current": other === run },
            state(worldLook(other)), h("time", null, timeText(other.condition?.sinceUnixMs)), dim(inUnits(unit, other.condition?.reason))))))))),
  ];
}
