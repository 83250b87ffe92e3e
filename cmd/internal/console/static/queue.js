// The worlds that wait for hosts, and the teams that share the pool.
import { call } from "./api.js";
import { bar, card, copy, dim, grid, head, link, notes, pending, prose, table } from "./parts.js";
import { h } from "./preact.js";
import { schedule } from "./schedule.js";
import { PAGE, hasLeader, me, nameOf, query, status } from "./source.js";
import { ALL_JOBS, jobLink, worldLink } from "./state.js";
import { capital, count, duration, jobName, plain, plural, startText, teamName } from "./words.js";

const MAX_HOLDERS = 8;

/** Only the leader has the queue. A new order causes no event, so it is polled. @param {string[]} worlds */
function queue(...worlds) {
  const whole = worlds.length ? {} : { overview: true, foldArrays: true, withPool: true };
  const request = { worlds, pageSize: PAGE, forecast: true, ...whole };
  return query("queue " + worlds, { args: request, on: e => Boolean(e.world || e.job), every: 5000, aside: worlds.length > 0 },
    () => call("SystemService/Queue", request));
}

/** Returns the position of a waiting world and its reason, if they are known. @param {World} world */
export function turn({ world = "", generation, trouble, deferral }) {
  if (deferral?.hold?.reason) return "Reason for the hold: " + plain(deferral.hold.reason);
  const answer = hasLeader() ? queue(world).data : undefined, w = answer?.worlds?.find(w => w.generation === generation);
  return w && [h("a", { href: "#/queue" }, `Position ${count(w.position)} of ${count(answer?.total)}`), startText(w) && ", starts " + startText(w),
    w.why !== trouble?.text && h("p", null, prose(capital(w.why)))];
}

/** A row with tasks stands for an array. A row without a position waits outside the queue. @param {Queued} w */
function rowName({ position, world, generation, array, jobGeneration, waitingTasks, isJob, redacted }) {
  const name = redacted ? jobName("", jobGeneration ?? generation) : waitingTasks ? array : isJob ? world : nameOf(world);
  const words = [dim(position ?? "–", " "), name, waitingTasks && dim(` (${plural(waitingTasks, "task")})`)];
  return redacted ? h("span", { class: "mono" }, words) : link(waitingTasks || isJob ? jobLink(name) : worldLink(world), words);
}

/** @param {Queued} w */
const row = w => h("tr", { key: `${w.generation} ${w.obstacle}`, class: w.owner && w.owner === me().owner && "own" },
  h("td", null, rowName(w)),
  h("td", null, w.gpus ? plural(w.gpus, "GPU") : plural(w.slots, "slot"), (w.waitingTasks ?? 0) > 1 && " each", w.priority && dim(", priority ", w.priority)),
  h("td", { class: "name" }, w.owner),
  h("td", { class: "name" }, w.team),
  h("td", { class: "num" }, w.position ? duration(w.waitedNs) : dim("–")),
  h("td", { class: "num" }, startText(w) || dim("–")),
  h("td", { class: "reason" }, prose(plain(w.why))));

/** Says who has the GPUs. @param {Methods["SystemService/Queue"][1]["holders"]} pool */
function holdersText({ gpus, usedGpus, holders = [], othersGpus = 0 } = {}) {
  const others = holders.slice(MAX_HOLDERS).reduce((n, holder) => n + (holder.gpus ?? 0), othersGpus);
  const shares = [...holders.slice(0, MAX_HOLDERS), ...others ? [{ owner: "others", gpus: others }] : []]
    .map(share => `${share.owner || "no owner"} ${count(share.gpus)}`).join(", ");
  return gpus && `${count(usedGpus)} of ${plural(gpus, "GPU")} in use${shares && ": "}${shares}. `;
}

/** Says how often recent forecasts were right. @param {Methods["SystemService/Queue"][1]["forecastStatus"]} score */
const scoreText = ({ scored, near, showsLate } = {}) => scored &&
  `${count(near)} of ${plural(scored, "recent forecast")} came within a factor of two, or ten minutes, of the real wait`
  + (showsLate ? ", so the times in the list assume that all jobs use their whole time limit." : ".");

/** @param {number} [quota] @param {number} [most] @param {number} [perUser] */
const share = (held = 0, quota, most, perUser) => h("span", { class: "num" },
  quota === undefined ? count(held)
    : [bar([["done", Math.min(held, quota)], ["lost", held - quota], ["vacant", quota - held]]), count(held), " / ", count(quota)],
  held > (quota ?? held) && `, ${count(held - (quota ?? 0))} above its quota`, most !== undefined && dim(", at most ", count(most)),
  perUser !== undefined && dim(", ", count(perUser), " per user"));

function teams() {
  const q = query("teams", { on: e => Boolean(e.world), every: 10_000, aside: true }, () => call("SystemService/Teams", { stale: true }));
  const list = q.data?.teams ?? [];
  return card("Teams", !q.data ? pending(q) : [
    list.length > 0 && grid("Teams", ["Team", "GPUs held / quota", "Slots held / quota", "Weight", "Default time", "Maximum time", "Idle jobs stop after"],
      list.map(({ team, gpus, slots, limits: l = {} }) => {
        const time = l.defaultTimeNs ?? l.maxTimeNs;
        return [teamName(team), share(gpus, l.gpus, l.maxGpus, l.maxGpusPerUser), share(slots, l.slots, l.maxSlots, l.maxSlotsPerUser),
          count(l.weight ?? 1), time && duration(time), l.maxTimeNs && duration(l.maxTimeNs), l.stopIdleAfterNs && duration(l.stopIdleAfterNs)];
      })),
    !list.some(t => t.limits) && [notes(["No limits are set."]), me().mayChangeCluster && copy("muster team set TEAM --gpus 64 --max-gpus 128")],
  ]);
}

function waiting() {
  if (!status().data) return [head("Queue"), pending(status())];
  const q = hasLeader() ? queue() : null, pool = status().data?.state?.pool;
  if (!q) {
    return head("Queue", "The queue order is unavailable because the cluster has no leader. ",
      h("a", { href: ALL_JOBS + "&status=STATUS_PENDING" }, "Show the pending jobs"));
  }
  if (!q.data || q.error) return [head("Queue"), pending(q)];
  const { worlds = [], deferred = [], totalDeferred = 0, fair, nextPageToken, holders, forecastStatus } = q.data;
  const total = q.data.totalFolded ?? q.data.total ?? 0, rows = [...worlds, ...deferred];
  const hasMore = nextPageToken || totalDeferred > deferred.length, score = scoreText(forecastStatus);
  return [
    head(total ? plural(total, "job waits", "jobs wait") + " for hosts." : "No job waits for hosts.",
      holdersText(holders ?? { gpus: Number(pool?.gpus ?? 0), usedGpus: Number(pool?.usedGpus ?? 0) }),
      pool?.slots && `${count(pool.usedSlots)} of ${plural(pool.slots, "slot")} in use. `,
      totalDeferred > 0 && `${plural(totalDeferred, "job is", "jobs are")} held or delayed. `,
      `Jobs are ordered by priority, then ${fair ? "recent usage, then " : ""}age.`),
    schedule(),
    rows.length > 0 && table("queue", ["Job", "Needs", "Owner", "Team", "Waited", "Starts", "Why"], rows.map(row)),
    (hasMore || total > worlds.length) && h("p", { class: "note" }, prose(hasMore ? "There are more jobs. `muster queue` lists them."
      : plural(total - worlds.length, "waiting job belongs", "waiting jobs belong") + " to other teams.")),
    score && notes([score]),
  ];
}

export const Queue = () => [waiting(), teams()];
