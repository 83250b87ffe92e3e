// One rank of a world: its state, its output and its stacks.
import { restart } from "./acts.js";
import { atFlag, lastLines, output } from "./output.js";
import { button, chip, dim, facts, link, pending, sign } from "./parts.js";
import { h } from "./preact.js";
import { about, mayReadOutput, mayRestartSome, query, readProcs } from "./source.js";
import { stacks } from "./stacks.js";
import { hostLink, option, rankLink, setOptions } from "./state.js";
import { RANK, bytes, capital, duration, ended, inUnits, labelText, procCause, rankLook, since, timeText, unitOf } from "./words.js";

const MAX_ATTEMPTS = 50;

/** Only the machines of a world with a program are hosts. @param {World} w */
export const machine = (w, name = "") => name && (w.spec?.exec ? link(hostLink(name), name) : h("code", null, name));

/** What a rank uses, or has used in all. @param {World} w @param {Proc} p @returns {[string, any][]} */
function usage(w, p) {
  const used = p.usage ?? p.assignment?.exit?.usage, asked = w.spec?.resources?.memoryBytes;
  return !used ? [] : [
    ["Memory", p.usage && [bytes(used.memoryBytes ?? 0), asked && dim(" of ", bytes(asked))]],
    ["Peak memory", bytes(used.peakMemoryBytes ?? 0)],
    ["CPU time", duration(used.cpuNs ?? 0)],
    ["GPUs busy", used.gpus?.busyPercent !== undefined && [used.gpus.busyPercent + "%", used.gpus.idleNs && dim(" for ", duration(used.gpus.idleNs))]],
    ["GPU memory", used.gpus?.totalMemoryBytes && [bytes(used.gpus.memoryBytes ?? 0), dim(" of ", bytes(used.gpus.totalMemoryBytes))]],
  ];
}

/** @param {number} latest @param {number} shown */
const attempts = (latest, shown) => h("select", {
  class: "field", "aria-label": "Attempt", value: shown,
  onChange: (/** @type {Event} */ e) => {
    const { value } = /** @type {HTMLSelectElement} */ (e.target);
    setOptions({ attempt: Number(value) === latest ? "" : value });
  },
}, Array.from({ length: Math.min(latest, MAX_ATTEMPTS) }, (_, i) => h("option", { value: latest - i }, `Attempt ${latest - i}`, i === 0 && " (latest)")));

/** @param {World} w @param {number} rank @param {Proc} [p] */
function inside(w, rank, p) {
  const { world, generation, attempt: latest = 1 } = w, attempt = Number(option("attempt")) || 0;
  const runs = !ended(w) && p?.assignment?.state === "STATE_STARTED", dumps = runs && option("tab") === "stacks", command = `muster logs ${world}/${rank}`;
  const atUnixMs = option("at");
  if (atUnixMs) {
    return [
      h("div", { class: "line spread" }, dim("The run at ", timeText(atUnixMs), ":"), button("Show the latest run", () => setOptions({ at: "" }))),
      output({ world, generation, rank, atUnixMs }, 0, `${command} ${atFlag(atUnixMs)}`),
    ];
  }
  return [
    (runs || latest > 1) && h("div", { class: "line" },
      h("div", { class: "chips" }, runs && [chip("tab", "", "Output"), chip("tab", "stacks", "Stacks")]),
      !dumps && latest > 1 && attempts(latest, attempt || latest)),
    dumps ? stacks(w, rank)
      : attempt ? output({ world, generation, rank, attempt }, 0, `${command} --attempt ${attempt}`)
        : output({ world, generation, rank }, [p?.proc?.incarnation, p?.assignment?.order], command + (runs ? " -f" : ""), p?.assignment?.exit),
  ];
}

/** @param {World} w @param {number} rank @param {Members} [m] */
export function rankCard(w, rank, m) {
  // A report causes no event, so the rank is polled.
  const q = query(`rank ${w.world} ${w.generation} ${rank}`, { on: about(w.world), every: ended(w) ? undefined : 5000 }, () => readProcs(w, [rank]));
  const p = q.data?.[0], look = p ? rankLook(p) : m?.look(rank) ?? RANK.waiting, unit = unitOf(w);
  const first = w.firstCause?.machine && (w.firstCause.rank ?? 0) === rank;
  return h("section", { key: "rank", class: "card focus rank" },
    h("div", { class: "line" },
      h("h2", null, sign(look), ` ${capital(unit)} ${rank} `, h("span", { class: "ink " + look.kind }, look.word)),
      first && h("span", { class: "label" }, "first cause"),
      h("a", { class: "quiet close", href: rankLink(), "aria-label": "Close" }, sign({ sign: "cross" }))),
    !q.data ? pending(q) : h("p", { class: "say" }, p ? capital(inUnits(unit, procCause(p))) : ended(w) ? `The outcome of this ${unit} is not kept.` :
      rank < (w.wanted ?? 0) ? `This ${unit} has not joined.` : `The job has no such ${unit}.`),
    p && facts([
      ["Machine", machine(w, p.machine)],
      ["Since", p.sinceUnixMs && [timeText(p.sinceUnixMs), dim(`, ${since(p.sinceUnixMs)} ago`)]],
      ["Last report", p.health && p.reportUnixMs && [timeText(p.reportUnixMs), dim(`, ${since(p.reportUnixMs)} ago`)]],
      ...usage(w, p),
      ["Incarnation", !w.spec?.exec && p.proc?.incarnation],
      ["Address", p.address],
      ["Labels", p.labels?.map(labelText).join(", ")],
      ["Failed actors", p.failedActors?.map(actor => h("p", null, h("b", null, actor.actor), " ", actor.cause))],
    ]),
    (p || ended(w)) && w.spec?.exec && (mayReadOutput(w) ? inside(w, rank, p) : lastLines(p?.assignment?.exit)),
    h("div", { class: "acts" }, p && !ended(w) && mayRestartSome(w) && button("Restart this rank…", () => restart(w, [[rank, rank + 1]]))));
}
