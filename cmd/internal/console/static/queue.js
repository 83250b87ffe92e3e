// The worlds that wait for hosts, and the teams that share the pool.
import { call } from "./api.js";
import { bar, card, copy, dim, grid, head, link, notes, pending, prose, table } from "./parts.js";
import { h } from "./preact.js";
import { PAGE, hasLeader, me, nameOf, query, status } from "./source.js";
import { ALL_JOBS, worldLink } from "./state.js";
import { capital, count, duration, plural, teamName, timeText } from "./words.js";

const hasOldRules = () => status().data?.state?.machineVersion === 1;

/** Explains the absence of the scheduler, if that is why a query fails. @param {{error?: {code: string}}} q */
export const upgradeNote = q => q.error?.code === "unimplemented" &&
  "The cluster uses rules version 1, which has no queue, teams or usage. `muster status` shows what is blocking the upgrade. ";

/** Only the leader has the queue. A new order causes no event, so it is polled. @param {string[]} worlds */
const queue = (...worlds) => query("queue " + worlds, { on: e => Boolean(e.world), every: 5000, aside: worlds.length > 0 },
  () => call("SystemService/Queue", { worlds, pageSize: PAGE }));

/** @param {Queued} w */
const starts = w => w.startsByUnixMs && "by " + timeText(w.startsByUnixMs);

/** Returns the position of a waiting world and its reason, if they are known. @param {World} world */
export function turn({ world = "", generation, trouble }) {
  const answer = hasLeader() && !hasOldRules() ? queue(world).data : undefined, w = answer?.worlds?.find(w => w.generation === generation);
  return w && [h("a", { href: "#/queue" }, `Position ${count(w.position)} of ${count(answer?.total)}`), starts(w) && ", starts " + starts(w),
    w.why !== trouble?.text && h("p", null, prose(capital(w.why)))];
}

/** @param {Queued} w */
const row = w => h("tr", { key: w.generation },
  h("td", null, link(worldLink(w.world), [dim(w.position, " "), nameOf(w.world)])),
  h("td", null, w.gpus ? plural(w.gpus, "GPU") : plural(w.slots, "slot"), w.priority && dim(", priority ", w.priority)),
  h("td", { class: "name" }, w.owner),
  h("td", { class: "name" }, w.team),
  h("td", { class: "num" }, duration(w.waitedNs)),
  h("td", { class: "num" }, starts(w) || dim("–")),
  h("td", { class: "reason" }, prose(w.why)));

/** @param {number} [quota] @param {number} [most] @param {number} [perUser] */
const share = (held = 0, quota, most, perUser) => h("span", { class: "num" },
  quota === undefined ? count(held)
    : [bar([["done", Math.min(held, quota)], ["lost", held - quota], ["vacant", quota - held]]), count(held), " / ", count(quota)],
  held > (quota ?? held) && `, ${count(held - (quota ?? 0))} above its quota`, most !== undefined && dim(", at most ", count(most)),
  perUser !== undefined && dim(", ", count(perUser), " per user"));

function teams() {
  const q = query("teams", { on: e => Boolean(e.world), every: 10_000, aside: true }, () => call("SystemService/Teams", { stale: true }));
  const list = q.data?.teams ?? [];
  return !upgradeNote(q) && card("Teams", !q.data ? pending(q) : [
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
  const unknown = q ? upgradeNote(q) : "The queue order is unavailable because the cluster has no leader. ";
  if (!q || unknown) return head("Queue", prose(unknown || ""), h("a", { href: ALL_JOBS + "&status=STATUS_PENDING" }, "Show the pending jobs"));
  if (!q.data || q.error) return [head("Queue"), pending(q)];
  const { worlds = [], total = 0, fair, nextPageToken } = q.data;
  return [
    head(total ? plural(total, "job waits", "jobs wait") + " for hosts." : "No job waits for hosts.",
      pool?.gpus && `${count(pool.usedGpus)} of ${plural(pool.gpus, "GPU")} in use. `,
      pool?.slots && `${count(pool.usedSlots)} of ${plural(pool.slots, "slot")} in use. `,
      `Jobs are ordered by priority, then ${fair ? "recent usage, then " : ""}age.`),
    worlds.length > 0 && table("queue", ["Job", "Needs", "Owner", "Team", "Waited", "Starts", "Why"], worlds.map(row)),
    total > worlds.length && h("p", { class: "note" }, prose(nextPageToken ? "There are more jobs. `muster queue` lists them all."
      : plural(total - worlds.length, "waiting job belongs", "waiting jobs belong") + " to other teams.")),
  ];
}

export const Queue = () => [waiting(), teams()];
