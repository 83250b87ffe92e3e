// Requests that change something. A dialog first names their targets and their shell command.
import { call, refusal } from "./api.js";
import { firstRanks } from "./members.js";
import { button, closeDialog, copy, dialog, field, notes } from "./parts.js";
import { h } from "./preact.js";
import { invalidate, latestNumber, nameOf } from "./source.js";
import { go, set, toast, ui, worldLink } from "./state.js";
import { capital, limit, plural, quote, ranksText, size, unitOf } from "./words.js";

/** An act on more ranks is confirmed by typing the name of the world. */
const MANY = 1000;
/** The limit of RestartRequest.ranks. */
const MAX_RESTARTED = 10_000;

/**
 * @typedef {object} Act
 * @property {string} verb
 * @property {string} target
 * @property {string} effect
 * @property {string} command
 * @property {string | false} [type] The text that confirms the act.
 * @property {boolean} [harmful]
 * @property {(meta: Meta) => Promise<unknown>} send
 */

/** @returns {Meta} */
const newMeta = () => ({
  id: btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(16)))),
  issued: String(latestNumber()),
});

/** @param {Act} act */
function confirm(act) {
  const title = act.verb + " " + act.target;
  let typed = "", problem = "", busy = false, meta = /** @type {Meta | undefined} */ (undefined);

  /** @param {Event} e */
  async function onSubmit(e) {
    e.preventDefault();
    busy = true;
    set({});
    try {
      await act.send(meta ??= newMeta()); // a second try has the same id, so the act happens once
      invalidate();
      if (ui.dialog === view) closeDialog();
      toast(title + ": accepted.");
    } catch (error) {
      problem = capital(refusal(error).message);
      busy = false;
      if (ui.dialog === view) set({});
      else toast(problem);
    }
  }

  const view = () => dialog(title, h("form", { onSubmit },
    h("h2", null, title, "?"),
    h("p", null, act.effect),
    act.type && field(`Type ${act.type} to confirm`, typed, value => { typed = value; set({}); }),
    notes(["Equivalent command:"]),
    copy(act.command),
    problem && h("p", { class: "ink failed", role: "alert" }, problem),
    h("div", { class: "acts" },
      h("button", { class: act.harmful ? "button fill failed" : "button main", disabled: busy || typed !== (act.type || "") }, act.verb),
      button("Cancel", closeDialog))));
  set({ dialog: view });
}

/** @param {World} w @param {Run[]} [runs] Absent for all ranks. */
export function restart({ world, generation, spec, wanted = 0 }, runs) {
  const n = runs ? size(runs) : wanted, listed = runs && n <= MAX_RESTARTED; // without a list, the server selects the failed ranks
  const flag = !runs ? " --all" : listed ? " --ranks " + runs.map(([from, to]) => to - from > 1 ? `${from}-${to - 1}` : from).join() : "";
  confirm({
    verb: "Restart",
    target: `${runs ? ranksText(runs) : "all " + plural(n, unitOf({ spec }))} of ${nameOf(world)}`,
    effect: "Programs that are still running are stopped first. " + (runs ? "The other ranks continue." : "Then the next attempt begins."),
    command: `muster world restart ${world}${flag}`,
    type: n > MANY && world,
    send: meta => call("SystemService/Restart", { meta, world, generation, all: !runs, ranks: listed ? firstRanks(runs, n) : [] }),
  });
}

/** @param {World} w */
export const stop = ({ world = "", generation, wanted = 0, joined = 0, spec, timeouts }) => confirm({
  verb: "Stop",
  target: world,
  effect: `This ends the job and its ${plural(joined, unitOf({ spec }))}. Programs have ${limit(timeouts?.procTimeoutNs)} to exit before they are killed.`,
  command: "muster cancel " + world,
  type: Math.max(wanted, joined) > MANY && world,
  harmful: true,
  send: meta => call("SystemService/Stop", { meta, worlds: [world], generation }),
});

/** @param {World} w */
export const runAgain = ({ world, generation, spec, wanted = 0 }) => confirm({
  verb: "Run",
  target: world + " again",
  effect: `A new generation starts ${plural(wanted, unitOf({ spec }))} with the same program and settings.`,
  command: "muster again " + world,
  type: wanted > MANY && world,
  send: meta => call("SystemService/UpsertWorld", { meta, again: true, endedGeneration: generation, spec: { world } })
    .then(() => go(worldLink(world))), // the address may name the run that has ended
});

/** @param {Job} j */
export const stopJob = ({ job = "", generation }) => confirm({
  verb: "Stop",
  target: job,
  effect: "This stops the whole job.",
  command: "muster job stop " + job,
  type: job, // a job ends whole worlds, of any size
  harmful: true,
  send: meta => call("JobService/ChangeJob", { meta, job, generation, stop: {} }),
});

/** @param {Job} j @param {number} tasks */
export const retry = ({ job, generation }, tasks) => confirm({
  verb: "Retry",
  target: `${plural(tasks, "task")} of ${job}`,
  effect: "Failed and stopped tasks will run again.",
  command: "muster job retry " + job,
  send: meta => call("JobService/ChangeJob", { meta, job, generation, retry: {} }),
});

/** @param {Host} host @param {"cordon" | "uncordon" | "drain"} verb */
export function schedule(host, verb) {
  const { name = "" } = host, moved = jobsOn(host, false), awaited = jobsOn(host, true);
  const [state, effect] = /** @type {const} */ ({
    uncordon: ["STATE_UNSPECIFIED", "The host accepts new work again."],
    cordon: ["STATE_CORDONED", "The host gets no new work. Its programs continue."],
    drain: ["STATE_DRAINING", "The host gets no new work." +
      (moved && ` These jobs stop, and restart elsewhere if they have a restart policy: ${moved}.`) +
      (awaited && ` The drain waits for these jobs to end: ${awaited}.`)],
  })[verb];
  const interrupts = verb === "drain" && moved !== "";
  confirm({
    verb: capital(verb), target: name, effect, command: `muster ${verb} ${quote(name)}`,
    type: interrupts && name, // a drain interrupts whole worlds, of any size
    harmful: interrupts,
    send: meta => call("SystemService/ScheduleHost", { meta, host: name, state }),
  });
}

/** Names the jobs of a host that a drain waits for, or else the others. @param {Host} host @param {boolean} areAwaited */
const jobsOn = ({ places = [] }, areAwaited) =>
  [...new Set(places.filter(place => Boolean(place.delaysDrain) === areAwaited).map(place => nameOf(place.world)))].join(", ");

/** @param {Host} host */
export const finishDrain = host => confirm({
  verb: "Stop",
  target: `the jobs of ${host.name}`,
  effect: `These jobs end, or start again from the beginning if they can be requeued: ${jobsOn(host, true)}.`,
  command: `muster drain ${quote(host.name ?? "")} --yes`,
  type: host.name,
  harmful: true,
  send: meta => call("SystemService/ScheduleHost", { meta, host: host.name, state: "STATE_DRAINING", stopAll: true }),
});

/** @param {string} host @param {string} gpu */
export const returnGPU = (host, gpu) => confirm({
  verb: "Return",
  target: `GPU ${gpu} of ${host}`,
  effect: "Ranks can be scheduled on this GPU again. Muster does not check that it works.",
  command: `muster uncordon ${quote(host)} --gpu ${quote(gpu)}`,
  send: meta => call("SystemService/ScheduleHost", { meta, host, gpus: [gpu] }),
});

export const releaseBrake = () => confirm({
  verb: "Release",
  target: "the brake",
  effect: "Members that have been silent for longer than their lease expire at once, and their jobs may fail.",
  command: "muster alarm release",
  harmful: true,
  send: meta => call("ClusterService/ReleaseAlarm", { meta }),
});

export const transferLeader = () => confirm({
  verb: "Transfer",
  target: "leadership",
  effect: "The server with the longest log becomes the leader. Writes pause for a few milliseconds, and programs keep running.",
  command: "muster cluster transfer-leader",
  send: () => call("ClusterService/TransferLeader", {}),
});
