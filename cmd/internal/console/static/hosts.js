// The pool of hosts, and one host.
import { finishDrain, schedule, returnGPU } from "./acts.js";
import { bar, button, card, chip, copy, dim, facts, filter, head, labels, link, notes, pending, pill, state, table } from "./parts.js";
import { h } from "./preact.js";
import { hostFilter, hosts, me, nameOf, status } from "./source.js";
import { hostLink, option, route, worldLink } from "./state.js";
import { RANK, bytes, capital, count, gpusOut, hostLook, jobName, plain, plural, processors, ranksText, since, timeText } from "./words.js";

/** GPUs run out before slots do, so a host that has some shows them. @param {Host} host */
function load(host) {
  const { usedSlots = 0, spec: { slots = 0, devices } = {} } = host;
  if (!devices) return [bar([["done", usedSlots], ["vacant", slots - usedSlots]]), `${usedSlots} / ${slots} slots`];
  const used = host.usedDevices?.length ?? 0, out = gpusOut(host).length, usable = devices.length - out;
  return [bar([["done", used], ["vacant", usable - used], ["hurt", out]]), `${used} / ${usable} GPUs`];
}

/** The error of a program is no mark on its host. @param {Host} host */
const ownFailures = ({ failures = [], programFailures = 0 }) => failures.length - programFailures;
/** @param {Host} host */
const isTroubled = host => hostLook(host) !== RANK.alive || ownFailures(host) > 0;
/** @param {Host} host */
const cpus = ({ usedMilliCpus, spec }) => spec?.milliCpus && `${processors(usedMilliCpus)} / ${processors(spec.milliCpus)}`;
/** @param {Host} host */
const memory = ({ usedMemoryBytes, spec }) => spec?.memoryBytes && `${usedMemoryBytes ? bytes(usedMemoryBytes) : 0} / ${bytes(spec.memoryBytes)}`;
/** Jobs that request no memory still use some. @param {Host} host */
const measured = ({ measuredMemoryBytes }) => measuredMemoryBytes && bytes(measuredMemoryBytes);
/** @param {Host} host */
const problem = host => host.cause ?? host.unwell ?? [
  host.scheduling?.state && host.scheduling.reason, host.scheduling?.cordon && `cordoned: ${host.scheduling.cordon.reason}`,
  ...gpusOut(host).slice(0, 2).map(g => `GPU ${g.gpu?.device} is out: ${plain(g.whyOut)}`),
  host.expectedGpus && `it has fewer GPUs than before: ${host.spec?.devices?.length ?? 0} of ${host.expectedGpus}`,
  host.slowJobs && `it ran the slow rank of ${plural(host.slowJobs, "job")} within a week`,
].filter(Boolean).join("; ");

/** @param {Host} host */
const gpus = ({ name = "", gpus }) => gpus && card("GPUs", gpus.map(({ gpu: { device = "", model, outsider } = {}, out, cordon, whyOut }) =>
  h("p", { class: "item" }, h("b", null, "GPU ", device), " ", model && dim(model, " "),
    whyOut ? h("span", { class: "ink hurt" }, "is out", out && " since " + timeText(out.atUnixMs), ": ", plain(whyOut))
      : outsider && "is used by a process outside Muster: " + plain(outsider), " ",
    me().mayScheduleHosts && (out || cordon) && button(`Return GPU ${device}…`, () => returnGPU(name, device)))));

/** @param {NonNullable<Host["places"]>[0]} place */
const jobOf = ({ world, jobGeneration }, rank = "") => world ? link(worldLink(world) + rank, nameOf(world)) : jobName(world, jobGeneration);

/** @param {Host} host */
function row(host) {
  const jobs = new Map(host.places?.map(place => [place.world ?? place.jobGeneration, place]));
  return h("tr", { key: host.name },
    h("td", null, link(hostLink(host.name), host.name)),
    h("td", { class: "text" }, state(hostLook(host)), " ", problem(host) && dim(problem(host))),
    h("td", { class: "num" }, load(host)),
    h("td", { class: "num ink failed" }, ownFailures(host) > 0 && plural(ownFailures(host), "failure")),
    h("td", { class: "text" }, [...jobs.values()].map(place => [jobOf(place), place.owner && dim(` (${place.owner})`), " "])),
    h("td", { class: "labels" }, labels(host.labels?.slice(0, 4), "#/hosts")),
    h("td", { class: "num" }, cpus(host)),
    h("td", { class: "num" }, memory(host)),
    h("td", { class: "num" }, measured(host)));
}

function pool() {
  const counts = status().data?.state?.pool, { open = 0, cordoned = 0, draining = 0, lost = 0, left = 0, slots, usedSlots, waitingWorlds } = counts ?? {};
  const search = option("q").trim(), onlyTrouble = Boolean(option("trouble")), total = open + cordoned + draining + lost + left;
  const troubled = hosts("troubled hosts", { ...hostFilter(search), inTrouble: true });
  const q = onlyTrouble ? troubled : hosts("hosts", hostFilter(search));
  const first = troubled.data?.list.filter(isTroubled) ?? [], rest = onlyTrouble ? [] : q.data?.list ?? [];
  const list = [...new Map([...first, ...rest].map(host => [host.name, host])).values()];
  return [
    head(total ? `${count(open)} of ${plural(total, "host accepts", "hosts accept")} work.` : "Hosts",
      counts?.gpus && `${count(counts.usedGpus)} of ${plural(counts.gpus, "GPU")} in use. `,
      slots && `${count(usedSlots)} of ${plural(slots, "slot")} in use. `,
      Object.entries({ lost, left, cordoned, draining }).map(([word, n]) => n > 0 && h("b", null, `${count(n)} ${word}. `)),
      waitingWorlds && h("a", { href: "#/queue" }, "Jobs are waiting for hosts.")),
    h("div", { class: "line" }, h("div", { class: "chips" }, chip("trouble", "", "All"), chip("trouble", "yes", "In trouble")), filter("Name or label=value")),
    !q.data ? pending(q)
      : list.length ? table("hosts", ["Host", "State", "In use", "Last 24 hours", "Jobs", "Labels", "CPUs requested", "Memory requested", "Memory used"], list.map(row))
        : search || onlyTrouble ? notes(["No host matches."]) : [notes(["The pool is empty. Run this on each machine:"]), copy("muster host")],
    q.data?.more && notes(["There are more hosts. Use a filter to find them."]),
  ];
}

/** @param {string} name */
function one(name) {
  const q = hosts("host " + name, { hosts: [name] }), host = q.data?.list[0];
  if (!q.data && q.error?.code !== "not_found") return [head(name), pending(q)];
  if (!host) return head(`There is no host ${name}.`, "It has left the pool, or has never joined. ", h("a", { href: "#/hosts" }, "Show all hosts"));
  const { state: closed, sinceUnixMs, caller } = host.scheduling ?? {};
  return [
    head([h("span", { class: "mono" }, name), " ", pill(hostLook(host))], capital(problem(host)), " ", labels(host.labels, "#/hosts")),
    h("div", { class: "split" },
      h("div", { class: "stack" }, card("Host",
        facts([
          ["In use", load(host)],
          ["Slots", host.spec?.devices && `${host.usedSlots ?? 0} / ${host.spec.slots ?? 0}`],
          ["GPUs", host.spec?.devices?.join(", ")],
          ["CPUs", cpus(host) && [cpus(host), dim(" requested")]],
          ["Memory", memory(host) && [memory(host), dim(" requested")]],
          ["Memory used", measured(host)],
          ["Limits", host.spec?.features?.includes("limits") ? "Enforced" : ["Only counted", host.noLimits && dim(": ", host.noLimits)]],
          ["Images", host.spec?.features?.includes("image") ? "Supported" : ["Not supported", host.noImages && dim(": ", host.noImages)]],
          ["Address", host.address],
          ["Reserved for", host.spec?.worlds?.map(w => w.world).join(", ")],
          ["Team", host.team],
          ["Closed", closed && [since(sinceUnixMs), " ago", caller && " by " + caller]],
        ]),
        me().mayScheduleHosts && h("div", { class: "acts" },
          closed ? button("Uncordon…", () => schedule(host, "uncordon")) : button("Cordon…", () => schedule(host, "cordon")),
          closed !== "STATE_DRAINING" && button("Drain…", () => schedule(host, "drain")),
          host.scheduling?.waits && host.places?.some(place => place.delaysDrain) && button("Stop its jobs…", () => finishDrain(host))))),
      h("div", { class: "stack" },
        gpus(host),
        card("Jobs", host.places?.map(({ firstRank = 0, ranks = 0, devices, owner, ...place }) => h("p", { class: "item" },
          jobOf(place, "/" + firstRank), " ", ranksText([[firstRank, firstRank + ranks]]), owner && dim(", owned by ", owner),
          devices && dim(", GPUs ", devices.join(", ")))) ?? notes(["None."])),
        card("Failures that began here in the last 24 hours", host.failures?.map(f => h("p", { class: "item" },
          h("time", null, timeText(f.atUnixMs)), " ", f.world ? link(worldLink(f.world), nameOf(f.world)) : "Another team's job", " ", plain(f.text))).reverse() ?? notes(["None."])))),
  ];
}

export const Hosts = () => route().name ? one(route().name) : pool();
