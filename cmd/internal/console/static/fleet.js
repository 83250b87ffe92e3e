// The worlds that need attention, and then all of them.
import { now } from "./api.js";
import { members } from "./members.js";
import { bar, chip, copy, dim, filter, head, labels, link, next, notes, pending, sign, state, table } from "./parts.js";
import { h } from "./preact.js";
import { Roll } from "./roll.js";
import { PAGE, fleet, me, status, worldFilter, worlds } from "./source.js";
import { option, set, ui, worldLink } from "./state.js";
import { STATUS, capital, causeOf, causeText, count, ended, lastLine, plural, program, since, statusOf, worldLook } from "./words.js";

/** A world may start or stop for this long before it needs attention, in milliseconds. */
const PATIENCE = 60_000;
const MAX_CARDS = 8;
const ORDER = /** @type {Status[]} */ (Object.keys(STATUS));

/** @param {World} w */
const changed = w => Number(w.condition?.sinceUnixMs ?? 0);
/** @param {World} w */
const deadline = w => ended(w) ? 0 : Number(w.next?.atNs ?? Number.MAX_VALUE);
/** @param {World} w */
const failure = w => w.world + "@" + changed(w);
/** @param {World} a @param {World} b */
const byUrgency = (a, b) => ORDER.indexOf(statusOf(a)) - ORDER.indexOf(statusOf(b)) || deadline(a) - deadline(b) || changed(b) - changed(a);

/** @param {World} w */
function needsAttention(w) {
  if (ended(w)) return statusOf(w) === "STATUS_FAILED" && !ui.seen.includes(failure(w));
  if (statusOf(w) === "STATUS_LIVE") return false;
  return statusOf(w) === "STATUS_UNHEALTHY" || Boolean(causeOf(w)?.machine) || now() - changed(w) > PATIENCE;
}

export const needy = () => fleet().data?.list.filter(needsAttention).sort(byUrgency) ?? [];
export const alarms = () => status().data?.alarms ?? [];

/** @param {World} w */
function need(w) {
  const look = worldLook(w), cause = causeOf(w), m = members(w).data, line = lastLine(cause?.exit);
  return h("li", { key: w.generation, class: "need " + look.kind },
    h("a", { href: worldLink(w.world) },
      h("span", { class: "need-who" }, sign(look), h("b", { class: "mono" }, w.world),
        h("span", { class: "ink" }, look.word, " ", dim(ended(w) ? since(changed(w)) + " ago" : "for " + since(changed(w))))),
      h("span", { class: "need-why" }, h("span", null, capital(cause ? causeText(cause) : w.condition?.reason)), line && h("code", null, line)),
      h("span", { class: "need-roll" }, m && h(Roll, { m, small: true })),
      !ended(w) && w.next && next(w.next)),
    ended(w) && h("button", { class: "quiet", onClick: () => set({ seen: [...ui.seen.slice(-999), failure(w)] }) }, "Dismiss"));
}

/** @param {World} w */
function row(w) {
  const { wanted = 0, joined = 0, healthy = 0, attempt = 1 } = w, cause = w.firstCause ?? w.earlierCauses?.at(-1);
  return h("tr", { key: w.generation },
    h("td", null, link(worldLink(w.world, ended(w) && option("status") ? w.generation : ""), w.world)),
    h("td", null, state(worldLook(w)), attempt > 1 && dim(" attempt ", attempt)),
    h("td", { class: "num" }, ended(w) ? dim(plural(wanted, "rank")) : [
      bar([["alive", healthy], ["failed", joined - healthy], ["vacant", wanted - joined]]), count(healthy), " / ", wanted ? count(wanted) : "open"]),
    h("td", { class: "num" }, since(changed(w))),
    h("td", { class: "text dim" }, cause ? `${since(cause.atUnixMs)} ago: ${causeText(cause)}` : h("code", null, program(w))),
    h("td", { class: "labels" }, labels(w.labels?.slice(0, 4), "#/")),
    h("td", { class: "name" }, w.owner),
    h("td", { class: "name" }, w.team));
}

/** @param {{list: World[], more: boolean}} all */
function worldList(all) {
  const text = option("q").trim(), statuses = ORDER.filter(s => s === option("status"));
  const shown = text || statuses.length ? worlds("filtered", { ...worldFilter(text), statuses }) : fleet();
  return h("section", null,
    h("div", { class: "line" }, h("h2", null, "Jobs"),
      h("div", { class: "chips" }, ORDER.slice(0, -1).map(s => {
        const n = all.list.filter(w => statusOf(w) === s).length;
        return (n > 0 || all.more || statuses.includes(s)) && chip("status", s, state(STATUS[s]), all.more ? 0 : n);
      })),
      filter("Name or label=value")),
    !shown.data ? pending(shown) : !shown.data.list.length ? notes(["No job matches."])
      : table("worlds", ["Job", "State", "Healthy ranks", "Since", "Last failure, or program", "Labels", "Owner", "Team"],
        [...shown.data.list].sort(byUrgency).map(row)),
    shown.data?.more && notes(["There are more jobs. Use a filter to find them."]));
}

export function Fleet() {
  const all = fleet().data, needs = needy(), pool = status().data?.state?.pool;
  if (!all) return [head("Fleet"), pending(fleet())];
  const running = all.list.filter(w => !ended(w)), bound = all.more ? "At least " : "";
  const title = needs.length ? (needs.length >= PAGE ? bound : "") + plural(needs.length, "job needs", "jobs need") + " you."
    : status().error ? "The present state is unknown." : alarms().length ? "The cluster needs you."
      : all.moreWaiting ? `More than ${PAGE} jobs are waiting.` : all.list.length ? "All is well." : "No jobs yet.";
  return [
    head(title, running.length >= PAGE && bound, plural(running.length, "active job"), " with ", plural(running.reduce((n, w) => n + (w.joined ?? 0), 0), "rank"), ". ",
      pool && plural(pool.open, "host accepts", "hosts accept") + " work."),
    h("ul", { class: "needs" },
      needs.slice(0, MAX_CARDS).map(need),
      alarms().map(alarm => h("li", { class: "need hurt" }, h("a", { href: "#/cluster" },
        h("span", { class: "need-who" }, sign({ sign: "bang", kind: "hurt" }), h("b", null, "Cluster")), h("span", { class: "need-alarm" }, capital(alarm.text)))))),
    needs.length > MAX_CARDS && notes([`The list below has ${needs.length - MAX_CARDS} more.`]),
    all.list.length ? worldList(all)
      : (me().mayChangeWorlds || me().mayCreateWorlds) && h("section", null, "Create one:", copy("muster submit --procs 2 -- sh -c 'echo hello from $RANK; sleep 60'")),
  ];
}
