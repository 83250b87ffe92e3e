// The search for a world, a rank, a machine or a label. The server searches, so it covers any fleet.
import { closeDialog, dialog, dim, field, notes, sign } from "./parts.js";
import { h } from "./preact.js";
import { hostFilter, hosts, joinedOn, nameOf, worlds } from "./source.js";
import { go, hostLink, set, worldLink } from "./state.js";
import { hostLook, rankLook, worldLook } from "./words.js";

const MAX_RESULTS = 6;

/** @param {string} text */
function search(text) {
  const [, name = text, rank] = /^([^=/[]+)[/[](\d*)\]?$/.exec(text) ?? [], suffix = rank ? "/" + rank : "";
  const ofWorlds = worlds(name), ofHosts = hosts("found hosts", hostFilter(text), MAX_RESULTS);
  const ofRanks = joinedOn(/[=/[]/.test(text) ? "" : text, MAX_RESULTS);
  const results = [
    ...(ofWorlds.data?.list ?? []).filter(w => Number(rank ?? 0) < (w.wanted ?? Infinity))
      .map(w => ({ name: nameOf(w.world) + suffix, type: "job", look: worldLook(w), link: worldLink(w.world) + suffix })),
    ...(ofHosts.data?.list ?? []).map(host => ({ name: host.name, type: "host", look: hostLook(host), link: hostLink(host.name) })),
    ...(ofRanks.data ?? []).map(p => {
      const { world, rank = 0 } = p.proc ?? {};
      return { name: p.machine, type: `machine of ${world}/${rank}`, look: rankLook(p), link: `${worldLink(world)}/${rank}` };
    }),
  ].sort((a, b) => Number(b.name === name + suffix) - Number(a.name === name + suffix));
  return { results: results.slice(0, 2 * MAX_RESULTS), complete: ofWorlds.current && ofHosts.current && ofRanks.current };
}

/** @param {string} link */
function open(link) {
  closeDialog();
  go(link);
}

export function find() {
  let text = "", picked = 0, entered = false;

  /** @param {KeyboardEvent} e */
  function onKeyDown(e) {
    if (e.key === "ArrowDown") picked++;
    else if (e.key === "ArrowUp") picked--;
    else if (e.key === "Enter") entered = true;
    else return;
    e.preventDefault();
    set({});
  }

  function view() {
    const { results, complete } = search(text.trim());
    picked = Math.max(0, Math.min(picked, results.length - 1));
    if (entered && complete) { // Enter may come before the results of the last letter
      entered = false;
      if (results.length) queueMicrotask(() => open(results[picked].link));
    }
    return dialog("Find",
      field("Job, job/rank, machine or label=value", text, value => { [text, picked] = [value, 0]; set({}); }, {
        onKeyDown, role: "combobox", "aria-expanded": true, "aria-controls": "results", "aria-activedescendant": results.length ? "result" + picked : undefined,
      }),
      h("ul", { id: "results", role: "listbox", "aria-label": "Results" }, results.map((r, i) =>
        h("li", { id: "result" + i, role: "option", "aria-selected": i === picked, onClick: () => open(r.link) },
          sign(r.look), h("b", { class: "mono" }, r.name), dim(r.type, ": ", r.look.word)))),
      complete && !results.length && notes(["Nothing matches."]));
  }
  set({ dialog: view });
}
