// The stacks of running ranks. A dump pauses their programs, so it is not polled.
import { call } from "./api.js";
import { button, copy, dim, gaps, notes, pending } from "./parts.js";
import { h } from "./preact.js";
import { PAGE, query } from "./source.js";
import { rankLink, setOptions } from "./state.js";
import { capital, duration, plain, plural, ranksText, timeText, union, unitOf } from "./words.js";

/** @param {World} w @param {number} [rank] Absent for all ranks. */
const dump = ({ world }, rank) => query(`stacks ${world} ${rank}`, { every: Infinity, retry: 10_000 },
  () => call("SystemService/Dump", { world, rank }));

/** @param {ReturnType<typeof dump>} q */
const again = q => button("Dump again", () => q.busy || q.refresh());

/** @param {RankDump} [rank] */
const processes = rank => rank?.processes?.map(p => h("div", { key: p.pid, class: "process" },
  h("p", null, h("b", { class: "mono" }, plain(p.command)),
    dim(` pid ${p.pid}, ${p.state}, CPU time ${duration(p.cpuNs)}`)),
  p.stack && h("pre", { class: "output", tabIndex: 0 }, plain(p.stack)),
  p.files && h("details", null,
    h("summary", null, plural(p.files.length, "open file")),
    h("pre", null, plain(p.files.join("\n"))))));

/** @param {World} w @param {number} rank */
export function stacks(w, rank) {
  const q = dump(w, rank);
  const found = q.data?.ranks?.[0];
  return [
    (q.error || !q.data) && pending(q),
    notes(q.data?.notes),
    h("div", { class: "line spread" },
      dim(found && (found.lastOutputUnixMs ? `Last output: ${timeText(found.lastOutputUnixMs)}` : "No output so far.")),
      again(q)),
    processes(found),
    copy(`muster world dump ${w.world}/${rank}`),
  ];
}

/** @param {{ranks?: number[], example?: RankDump}} group @param {number} index @param {string} unit */
const group = ({ ranks = [], example }, index, unit) => h("details", { key: ranks[0], class: "earlier", open: index === 0 },
  h("summary", null,
    h("b", null, capital(ranksText(union(ranks.map(rank => [rank, rank + 1])), unit))), " ",
    dim(ranks.length > 1 ? plural(ranks.length, "identical stack") : ["on ", example?.machine])),
  processes(example),
  h("a", { href: rankLink(ranks[0]) }, `Show ${unit} `, ranks[0]));

/** Shows the ranks with equal stacks together. The leader puts the odd ones first. @param {World} w */
export function groupedStacks(w) {
  const q = dump(w);
  const groups = q.data?.groups ?? [];
  return h("section", { class: "card focus stacks" },
    h("div", { class: "line" },
      h("h2", null, "Stacks, outliers first"),
      again(q),
      button("Close", () => setOptions({ tab: "" }))),
    (q.error || !q.data) && pending(q),
    gaps(`Some ${unitOf(w)}s are missing`, q.data?.notes),
    groups.slice(0, PAGE).map((one, i) => group(one, i, unitOf(w))),
    groups.length > PAGE && notes([plural(groups.length - PAGE, "more group follows.", "more groups follow.")]),
    copy("muster world dump " + w.world));
}
