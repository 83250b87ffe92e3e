// States, times and causes in the words of the command line.
import { fromBase64, now, withoutBidi } from "./api.js";

export { inUnits } from "./wording.js";

/** @type {(kind: Kind, sign: string, word: string) => Look} */
export const look = (kind, sign, word) => ({ kind, sign, word });

/** The states of a rank, the most urgent first. Any two differ in colour, lightness and sign. */
export const RANK = {
  failed: look("failed", "cross", "Failed"),
  lost: look("lost", "clock", "Lost"),
  hurt: look("hurt", "bang", "Actors failed"),
  missing: look("missing", "ring", "Missing"),
  waiting: look("waiting", "half", "Waiting"),
  alive: look("alive", "dot", "Alive"),
  done: look("done", "check", "Completed"),
  stopped: look("stopped", "square", "Stopped"),
  vacant: look("vacant", "ring", "Vacant"),
};

/** @param {Kind} kind */
export const isBad = kind => kind === "failed" || kind === "lost" || kind === "hurt";

/** @type {Record<Health, Look>} */
const HEALTH = {
  HEALTH_UNSPECIFIED: RANK.waiting,
  HEALTH_ALIVE: RANK.alive,
  HEALTH_EXPIRED: look("lost", "clock", "Expired"),
  HEALTH_CONNECTION_FAILURE: look("lost", "clock", "Unreachable"),
  HEALTH_FAILED: RANK.failed,
  HEALTH_COMPLETED: RANK.done,
  HEALTH_STOPPED: RANK.stopped,
};

/** @param {{health?: Health, failedActors?: unknown}} p */
export const rankLook = p => p.health === "HEALTH_ALIVE" && p.failedActors ? RANK.hurt : HEALTH[p.health ?? "HEALTH_UNSPECIFIED"];

/** The states of a world. @type {Record<Status, Look>} */
export const STATUS = {
  STATUS_UNHEALTHY: look("lost", "bang", "Unhealthy"),
  STATUS_RESTARTING: look("lost", "half", "Restarting"),
  STATUS_FAILED: RANK.failed,
  STATUS_STOPPING: look("stopped", "half", "Stopping"),
  STATUS_PENDING: look("waiting", "ring", "Pending"),
  STATUS_STARTING: look("waiting", "half", "Starting"),
  STATUS_AWAITING_CREATION: look("waiting", "ring", "Awaiting creation"),
  STATUS_LIVE: look("alive", "dot", "Live"),
  STATUS_STOPPED: RANK.stopped,
  STATUS_COMPLETED: RANK.done,
  STATUS_UNSPECIFIED: look("stopped", "ring", "Unknown"),
};

/** Why a job needs its owner, the most urgent first. @type {Record<string, Look>} */
export const TROUBLE = {
  KIND_HUNG: look("hurt", "bang", "Hung"),
  KIND_IDLE: look("hurt", "clock", "Idle GPUs"),
  KIND_CRASH_LOOP: look("hurt", "half", "Keeps restarting"),
  KIND_SLOW: look("hurt", "clock", "Slow"),
  KIND_CANNOT_START: look("hurt", "ring", "Cannot start"),
  KIND_DRAIN: look("hurt", "clock", "Drain planned"),
};

/** Trouble takes the place of the status: a hung job is Live too. @param {{status?: Status, trouble?: Trouble}} job */
export const lookOf = job => TROUBLE[job.trouble?.kind ?? ""] ?? STATUS[job.status ?? "STATUS_UNSPECIFIED"];
/** @param {World | Job} w */
export const statusOf = w => w.condition?.status ?? "STATUS_UNSPECIFIED";
/** @param {World | Job} w */
export const worldLook = w => lookOf({ status: statusOf(w), trouble: w.trouble });
/** @param {Status} [status] */
export const isFinal = status => status === "STATUS_COMPLETED" || status === "STATUS_FAILED" || status === "STATUS_STOPPED";
/** @param {World | Job} w */
export const ended = w => isFinal(statusOf(w));

/** A plain job with a dependency is stored as a job of one role. This ends the name of its world. */
export const SOLE_WORLD = "-main-0";
/** @param {Job} job */
export const isSingle = ({ isArray, roles = [] }) => !isArray && roles.length === 1 && roles[0].name === "main" && roles[0].replicas === 1;

/**
 * Each rank of a batch job holds a host. To its owner that is a node, and a rank is one of PyTorch.
 * A summary has no spec, but sbatch gives each job a title.
 * @param {Pick<World, "spec" | "labels">} job
 */
export function unitOf({ spec, labels }) {
  const isBatch = spec ? spec.exec?.steps : labels?.some(label => label.key === ".title");
  return isBatch ? "node" : "rank";
}

/** @param {Host} host */
export const gpusOut = host => host.gpus?.filter(g => g.whyOut) ?? [];

/** @param {Host} host */
export function hostLook(host) {
  if (host.health === "HEALTH_STOPPED") return look("hurt", "square", host.scheduling?.state ? "Left, cordoned" : "Left");
  if (host.health !== "HEALTH_ALIVE") return RANK.lost;
  if (host.drainInNs) return look("hurt", "clock", (host.scheduling?.backfill ? "Backfill, drains in " : "Drains in ") + duration(host.drainInNs));
  if (host.scheduling?.state === "STATE_CORDONED") return look("hurt", "square", "Cordoned");
  if (host.scheduling?.state === "STATE_DRAINING") return look("hurt", "half", host.usedSlots || host.usedAllowance ? "Draining" : "Drained");
  if (host.unwell) return look("hurt", "square", "Set aside");
  if (gpusOut(host).length) return look("hurt", "bang", plural(gpusOut(host).length, "GPU") + " out");
  if (host.expectedGpus) return look("hurt", "bang", "GPUs missing");
  return host.slowJobs ? look("hurt", "clock", "Slow") : RANK.alive;
}

/** @param {Int} ns */
export function duration(ns) {
  const s = Math.max(0, Math.floor(Number(ns ?? 0) / 1e9));
  /** @type {(n: number, base: number, large: string, small: string) => string} */
  const pair = (n, base, large, small) => Math.floor(n / base) + large + (n % base ? n % base + small : "");
  if (s < 60) return s + "s";
  if (s < 3600) return pair(s, 60, "m", "s");
  if (s < 86400) return pair(Math.floor(s / 60), 60, "h", "m");
  return pair(Math.floor(s / 3600), 24, "d", "h");
}

/** Formats a setting, which may be short or switched off. @param {Int} ns */
export const limit = (ns = 0) => Number(ns) < 0 ? "never" : Number(ns) < 1e10 ? Number(ns) / 1e9 + "s" : duration(ns);
/** @param {Int} unixMs */
export const since = unixMs => duration((now() - Number(unixMs ?? now())) * 1e6);

/** Formats a local time, with its day unless that is today. @param {Int} unixMs */
export function timeText(unixMs) {
  const date = new Date(Number(unixMs ?? 0)), day = date.toDateString();
  return (day === new Date(now()).toDateString() ? "" : day.slice(4, 11)) + date.toTimeString().slice(0, 8);
}

/** Formats a local time to the minute, rounded up. @param {Int} unixMs */
export const clockText = unixMs => timeText(Math.ceil(Number(unixMs) / 60e3) * 60e3).slice(0, -3);

/** A forecast says "about". Only a reservation is a promise, and says "by". @param {Queued | Summary} job */
export function startText({ forecast, startsByUnixMs }) {
  const about = forecast?.startUnixMs && Math.min(Number(forecast.startUnixMs), Number(startsByUnixMs ?? Infinity));
  const by = startsByUnixMs && clockText(startsByUnixMs);
  return [about && clockText(about) !== by && "about " + clockText(about), by && "by " + by].filter(Boolean).join(", ");
}

/** The job of another team has no name, and is shown by its number. @param {string} [name] @param {Int} [generation] */
export const jobName = (name, generation) => name || "#" + generation;

/** @param {Int} n */
export const count = (n = 0) => String(n).replace(/\B(?=(\d{3})+$)/g, ",");
/** @param {Int} n @param {string} one */
export const plural = (n, one, many = one + "s") => count(n) + " " + (Number(n) === 1 ? one : many);
export const teamName = (team = "") => team || "no team";
/** @param {Int} thousandths */
export const processors = thousandths => count(Number(thousandths ?? 0) / 1000);

/** @param {Int} n */
export function bytes(n) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, Number(n) || 1)) / 10));
  return Number((Number(n) / 1024 ** power).toFixed(1)) + " " + ["B", "KiB", "MiB", "GiB", "TiB"][power];
}

export const capital = (text = "") => text.charAt(0).toUpperCase() + text.slice(1);
/** Quotes a word for a shell. */
export const quote = (word = "") => /^[\p{L}\d_@%+=:,./-]+$/u.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
/** @param {World} w */
export const program = ({ spec: { exec } = {} }) => exec?.program ? [exec.program, ...exec.args ?? []].map(quote).join(" ")
  : exec?.image ? "(the entry point of its image)" : "";
/** @param {Label} label */
export const labelText = ({ key, value = "" }) => key + "=" + value;

/** Decodes ranks: pairs of varints, the gap before a run and its length. */
export function unpack(text = "") {
  const numbers = [], runs = /** @type {Run[]} */ ([]);
  let n = 0, weight = 1;
  for (const byte of fromBase64(text)) {
    n += (byte & 127) * weight;
    weight *= 128;
    if (byte < 128) {
      numbers.push(n);
      [n, weight] = [0, 1];
    }
  }
  for (let i = 0, end = 0; i + 1 < numbers.length; i += 2) {
    const from = end + numbers[i];
    end = from + numbers[i + 1];
    runs.push([from, end]);
  }
  return runs;
}

/** Sorts runs and joins those that touch. @param {Run[]} runs */
export function union(runs) {
  const out = /** @type {Run[]} */ ([]);
  for (const [from, to] of [...runs].sort((a, b) => a[0] - b[0])) {
    const last = out.at(-1);
    if (last && from <= last[1]) last[1] = Math.max(last[1], to);
    else out.push([from, to]);
  }
  return out;
}

/** @param {Run[]} runs */
export const size = runs => runs.reduce((n, [from, to]) => n + to - from, 0);
/** @param {Run[]} runs @param {number} rank */
export const includes = (runs, rank) => runs.some(([from, to]) => from <= rank && rank < to);

/** Returns, for example, "ranks 0–2, 5 and 7 more". @param {Run[]} runs */
export function ranksText(runs, unit = "rank", most = 4, unlisted = 0) {
  const more = size(runs.slice(most)) + unlisted;
  const list = runs.slice(0, most).map(([from, to]) => to - from === 1 ? from : `${from}–${to - 1}`).join(", ");
  return unit + (size(runs) === 1 ? " " : "s ") + list + (more ? ` and ${count(more)} more` : "");
}

/** Returns output as a terminal would leave it, without colours and redrawn progress bars. */
export function plain(output = "") {
  return withoutBidi(output)
    .replace(/\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b\n]*(\x07|\x1b\\))/g, "")
    .split("\n").map(line => line.split("\r").findLast(Boolean) ?? "").join("\n")
    .replace(/[\0-\x08\x0b-\x1f\x7f-\x9f]/g, "\ufffd").trimEnd();
}

/** Returns a cause without the last line of output, which is shown apart. @param {Cause} cause */
export function causeText({ text, exit }) {
  const line = plain(exit?.lastLines).split("\n").at(-1)?.trim();
  const all = plain(text), at = line ? all.indexOf(": " + line.slice(0, 40)) : -1;
  return at > 0 ? all.slice(0, at) : all;
}

/** @param {Proc} p */
export const procCause = p => causeText({ text: p.cause ?? p.failedActors?.[0].cause, exit: p.assignment?.exit });

/**
 * Returns the cause of a world's present trouble. A restart moves it to the earlier causes before
 * the world is Live again.
 * @param {World} w
 */
export function causeOf(w) {
  const recovering = ["STATUS_RESTARTING", "STATUS_PENDING", "STATUS_STARTING"].includes(statusOf(w));
  return w.firstCause ?? (recovering ? w.earlierCauses?.at(-1) : undefined);
}
