// The servers. Each has a column, so that a difference is easy to see.
import { releaseBrake, transferLeader } from "./acts.js";
import { now } from "./api.js";
import { button, card, copy, dim, facts, head, notes, pending, sign, state } from "./parts.js";
import { h } from "./preact.js";
import { leaders, me, status } from "./source.js";
import { leaderLane, timeline } from "./timeline.js";
import { capital, count, limit, look, plural, since } from "./words.js";

/** More leaders than this within five minutes deserve a warning. */
const RESTLESS = 5;

/** Digests are comparable only at the same index. @param {Server} n @param {Server[]} nodes */
const diverges = (n, nodes) => nodes.some(other => n.digest && other.digest && other.appliedIndex === n.appliedIndex && other.digest !== n.digest);

/** @param {Server} n */
function role(n) {
  if (!n.role) return look("failed", "cross", "Unreachable");
  const word = capital(n.role.replace("NODE_ROLE_", "").toLowerCase());
  return n.role === "NODE_ROLE_LEADER" ? look("done", "crown", word) : n.ready ? look("alive", "dot", word) : look("lost", "half", word);
}

/** @param {Server[]} nodes */
function columns(nodes) {
  const committed = Math.max(0, ...nodes.map(n => Number(n.commitIndex ?? 0)));
  /** @type {(from: Int, to: Int) => string} */
  const entries = (from = 0, to = 0) => plural(Math.max(0, Number(to) - Number(from)), "entry", "entries");
  /** @type {[string, (n: Server) => Children][]} */
  const rows = [
    ["Role", n => state(role(n))],
    ["Address", n => h("code", null, n.address)],
    ["Problem", n => n.problem ?? (n.flagsDiffer && "flags differ from the settings: " + n.flagsDiffer.join(", "))],
    ["Leader contact", n => n.role && n.role !== "NODE_ROLE_LEADER" && (Number(n.lastContactMs) < 0 ? "never" : count(n.lastContactMs) + " ms ago")],
    ["Not yet applied", n => n.role && entries(n.appliedIndex, committed)],
    ["Digest", n => n.digest && [h("code", null, n.digest.slice(0, 8)), dim(" at ", count(n.appliedIndex), " "), diverges(n, nodes) && state(look("failed", "bang", "differs"))]],
    ["Since last snapshot", n => n.role && entries(n.snapshotIndex, n.appliedIndex)],
    ["Free disk space", n => n.diskFreeBytes ? (Number(n.diskFreeBytes) / 2 ** 30).toFixed(1) + " GiB" : n.role && "none, or unknown"],
    ["Log write, p99", n => n.logWriteP99Ns && (Number(n.logWriteP99Ns) / 1e6).toFixed(1) + " ms"],
    ["Sessions", n => n.role && count(n.sessions)],
    ["Uptime", n => n.startedUnixMs && since(n.startedUnixMs)],
    ["Version", n => n.version],
  ];
  return h("div", { class: "scroll", tabIndex: 0, role: "group", "aria-label": "Servers" }, h("table", { class: "nodes" },
    h("thead", null, h("tr", null, h("td", null), nodes.map(n => h("th", { class: "mono", scope: "col" }, n.name)))),
    h("tbody", null, rows.map(([name, cell]) => h("tr", null, h("th", { scope: "row" }, name),
      nodes.map(n => h("td", { class: n.role === "NODE_ROLE_LEADER" ? "leads" : "" }, cell(n) || dim("–"))))))));
}

export function Cluster() {
  const cluster = status().data;
  if (!cluster) return [head("Cluster"), pending(status())];
  const { nodes = [], leader } = cluster, { settings = {}, brake } = cluster.state ?? {}, t = settings.timeouts ?? {};
  const recent = leaders().filter(e => Number(e.wallMs) > now() - 300_000).length, engaged = brake?.state === "STATE_ON";
  const agreement = nodes.some(n => diverges(n, nodes)) ? "but the states differ" : `${nodes.filter(n => n.ready).length} of ${plural(nodes.length, "server is", "servers are")} ready`;
  return [
    head(leader?.node ? `${leader.node} is the leader, ${agreement}.` : "There is no leader.",
      leader?.node && `Term ${leader.raftTerm}. ${plural(cluster.failureTolerance, "more server")} may fail. `, "Cluster ", h("code", null, cluster.clusterId), "."),
    h("ul", { class: "needs" }, cluster.alarms?.map(alarm => h("li", { class: "need hurt" }, h("div", null,
      sign({ sign: "bang", kind: "hurt" }), " ", capital(alarm.text), alarm.sinceUnixMs && dim(" (for ", since(alarm.sinceUnixMs), ")"), alarm.command && copy(alarm.command))))),
    leaders().length > 0 && leader?.node && card("Leaders", timeline([leaderLane()], Number(leaders()[0].wallMs)),
      recent > RESTLESS && notes([`The leader has changed ${recent} times in five minutes. Check the servers' disks, CPUs and network.`])),
    h("section", { class: "card" },
      h("div", { class: "line spread" }, h("h2", null, "Servers"), me().mayChangeCluster && leader?.node && nodes.length > 1 && button("Transfer leadership…", transferLeader)),
      columns(nodes)),
    cluster.state?.settings && h("div", { class: "split" },
      card("Mass-expiry brake",
        h("p", { class: "say" }, state(engaged ? look("lost", "bang", `Engaged: ${count(brake.silent)} of ${count(brake.agents)} agents are silent`)
          : look("done", "check", brake?.state ? "Released" : "Armed"))),
        notes([`Leases stop expiring when more than ${count(settings.brakePercent)}% of the agents, and at least ${count(settings.brakeMinimum)}, stop reporting at once.`]),
        engaged && me().mayChangeCluster && h("div", { class: "acts" }, button("Release…", releaseBrake))),
      card("Settings", facts([
        ["Report interval", limit(t.reportIntervalNs)], ["Lease", limit(t.leaseNs)], ["Start timeout", limit(t.startNs)],
        ["Eviction", limit(t.evictionNs)], ["Delivery", limit(t.deliveryNs)], ["Retention", limit(settings.retentionNs)],
        ["Topology", settings.topology], ["Minimum run", settings.minRunNs && limit(settings.minRunNs)],
        ["Preempt wait", settings.preemptWaitNs && limit(settings.preemptWaitNs)],
      ]))),
  ];
}
