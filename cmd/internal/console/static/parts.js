// Small components that several pages use.
import { h } from "./preact.js";
import { feed } from "./source.js";
import { option, set, setOptions, toast } from "./state.js";
import { capital, count, duration, labelText } from "./words.js";

/** Paths in a square of 16. @type {Record<string, string>} */
export const SIGNS = {
  dot: "M8 3a5 5 0 1 0 0 10A5 5 0 0 0 8 3z",
  ring: "M8 2.6a5.4 5.4 0 1 0 0 10.8a5.4 5.4 0 1 0 0-10.8zm0 1.8a3.6 3.6 0 1 1 0 7.2a3.6 3.6 0 1 1 0-7.2z",
  half: "M8 2.6a5.4 5.4 0 1 0 0 10.8a5.4 5.4 0 1 0 0-10.8zm0 1.8v7.2a3.6 3.6 0 1 1 0-7.2z",
  bang: "M8 1.6 15 14H1zM7.1 6v4h1.8V6zm0 5.1v1.6h1.8v-1.6z",
  cross: "M4.2 2.6 8 6.4l3.8-3.8 1.6 1.6L9.6 8l3.8 3.8-1.6 1.6L8 9.6l-3.8 3.8-1.6-1.6L6.4 8 2.6 4.2z",
  check: "M6.4 12.9 1.9 8.4l1.7-1.7 2.8 2.8 6-6 1.7 1.7z",
  clock: "M8 1.8a6.2 6.2 0 1 0 0 12.4A6.2 6.2 0 0 0 8 1.8zM7.1 4.4h1.8v3.2l2.3 2.3-1.2 1.2L7.1 8.3z",
  square: "M3.4 3.4h9.2v9.2H3.4z",
  crown: "M1.8 4.4 5 7.2 8 2.6l3 4.6 3.2-2.8L13 13H3z",
  find: "M7 1.8a5.2 5.2 0 1 0 3 9.4l3 3 1.3-1.3-3-3A5.2 5.2 0 0 0 7 1.8zm0 1.8a3.4 3.4 0 1 1 0 6.8 3.4 3.4 0 0 1 0-6.8z",
  theme: "M8 1.5a6.5 6.5 0 1 0 0 13zM8 0a8 8 0 1 1 0 16A8 8 0 0 1 8 0z",
  user: "M8 1a3.3 3.3 0 1 0 0 6.6A3.3 3.3 0 0 0 8 1zM1.5 15a6.5 6 0 0 1 13 0z",
};

/** @param {{sign: string, kind?: Kind}} look */
export const sign = ({ sign, kind }) =>
  h("svg", { class: kind ? "sign ink " + kind : "sign", viewBox: "0 0 16 16", "aria-hidden": true }, h("path", { d: SIGNS[sign] }));

/** @param {Look} look */
export const state = look => h("span", { class: "state" }, sign(look), look.word);
/** @param {Look} look */
export const pill = look => h("span", { class: "pill fill " + look.kind }, sign({ sign: look.sign }), look.word);
/** @param {Children[]} text */
export const dim = (...text) => h("span", { class: "dim" }, text);
/** @param {string} href @param {Children} name */
export const link = (href, name) => h("a", { class: "mono", href }, name);
/** @param {Children} text @param {() => void} onClick */
export const button = (text, onClick, style = "") => h("button", { type: "button", class: "button " + style, onClick }, text);
/** @param {string} title @param {Children[]} body */
export const card = (title, ...body) => h("section", { class: "card" }, h("h2", null, title), body);
/** A card that few readers need. @param {string} title @param {Children[]} body */
export const folded = (title, ...body) => h("details", { key: title, class: "card folded" }, h("summary", null, title), body);
/** @param {Children} title @param {Children[]} lead */
export const head = (title, ...lead) => h("header", { class: "head" }, h("h1", null, title), h("p", { class: "lead" }, lead));
/** @param {string[]} [list] */
export const notes = list => list?.map(note => h("p", { class: "note" }, capital(note)));
/** Shows notes on missing data, and folds many away. @param {string} title @param {string[]} list */
export const gaps = (title, list = []) =>
  list.length > 2 ? h("details", { class: "note" }, h("summary", null, title), notes(list)) : notes(list);
/** Shows a colour in a legend. @param {string} style */
export const swatch = style => h("i", { class: "swatch " + style });
/** Shows the commands that the server has put between backquotes as code. */
export const prose = (text = "") => text.split("`").map((part, i) => i % 2 ? h("code", null, part) : part);
/** Stands in for data that has not arrived. @param {{error?: Error}} query */
export const pending = ({ error }) => h("p", { class: error ? "note" : "note loading" }, error ? capital(error.message) : "Loading…");

/** Lists names with their values, except for empty ones. @param {[string, Children][]} rows */
export const facts = rows => h("dl", { class: "facts" },
  rows.map(([name, value]) => value ? h("div", null, h("dt", null, name), h("dd", null, value)) : null));

/** @param {string} name @param {string[]} columns @param {Children} rows */
export const table = (name, columns, rows) => h("table", { class: "list " + name },
  h("thead", null, h("tr", null, columns.map(column => h("th", null, column)))), h("tbody", null, rows));

/**
 * A table that keeps its columns on a phone. The first cell of a row is its heading.
 * @param {string} name @param {string[]} columns @param {Children[][]} rows
 */
export const grid = (name, columns, rows, style = "") => h("div", { class: "scroll", tabIndex: 0, role: "group", "aria-label": name },
  h("table", { class: "grid " + style }, h("thead", null, h("tr", null, columns.map(column => h("th", null, column)))),
    h("tbody", null, rows.map(([first, ...cells]) => h("tr", null, h("th", { scope: "row" }, first), cells.map(cell => h("td", null, cell || dim("–"))))))));

/** Links labels to a page that filters by them, except for Muster's own. @param {Label[] | undefined} list @param {string} page */
export function labels(list = [], page) {
  const search = page + (page.includes("?") ? "&q=" : "?q=");
  const texts = list.filter(({ key = "" }) => !/^\.|^muster-(attended|order)$/.test(key)).map(labelText);
  return texts.length > 0 && texts.map(text => h("a", { class: "label", href: search + encodeURIComponent(text) }, text));
}

/** A bar in which even the smallest share is visible. @param {[Kind, number][]} shares */
export function bar(shares) {
  const least = 0.04 * shares.reduce((sum, [, n]) => sum + n, 0);
  return h("span", { class: "bar" }, shares.map(([kind, n]) => n > 0 && h("i", { class: "fill " + kind, style: { flexGrow: Math.max(n, least) } })));
}

/** Toggles an option of the address. @param {string} name @param {string} value @param {Children} text */
export function chip(name, value, text, n = 0) {
  const on = option(name) === value;
  return h("button", { key: value, class: "chip", "aria-pressed": on, onClick: () => setOptions({ [name]: on ? "" : value }) }, text, n > 0 && dim(count(n)));
}

/** @param {string} name @param {string} value @param {(value: string) => void} change */
export const field = (name, value, change, more = {}) => h("input", {
  class: "field", placeholder: name, "aria-label": name, value, autocomplete: "off", autocapitalize: "off", spellcheck: false,
  onInput: e => change(e.currentTarget.value), ...more,
});

/** @param {string} name */
export const filter = name => field(name, option("q"), q => setOptions({ q }));

/** Shows a text that a click copies. @param {string} text */
export function copy(text) {
  /** @param {MouseEvent} e */
  async function onClick(e) {
    getSelection()?.selectAllChildren(/** @type {Node} */ (e.currentTarget));
    try {
      await navigator.clipboard.writeText(text);
      toast("Copied.");
    } catch {
      // A page without TLS has no clipboard. The text is selected for the user to copy.
    }
  }
  return h("button", { type: "button", class: "copy mono", onClick }, text);
}

/** Deadlines count in cluster time. @param {NextAction} action */
export function next({ atNs, what }) {
  const left = Number(atNs ?? 0) - feed.clockNs;
  return h("span", { class: "next" }, h("b", null, left >= 1e9 ? "In " + duration(left) : "Now"), " ", prose(what));
}

export const closeDialog = () => set({ dialog: null });

/** @param {HTMLDialogElement | null} element */
function showModal(element) {
  const opener = /** @type {HTMLElement | null} */ (document.activeElement);
  element?.showModal();
  return () => queueMicrotask(() => opener?.focus({ preventScroll: true }));
}

/** @param {string} name @param {Children[]} body */
export const dialog = (name, ...body) => h("dialog", {
  key: name, ref: showModal, "aria-label": name, onCancel: closeDialog,
  onMouseDown: (/** @type {MouseEvent} */ e) => e.target === e.currentTarget && closeDialog(),
}, h("div", null, body));
