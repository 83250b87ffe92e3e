// The frame around the pages, the keys, and the start.
import { Cluster } from "./cluster.js";
import { Events, togglePause } from "./events.js";
import { find } from "./find.js";
import { Hosts } from "./hosts.js";
import { Jobs } from "./jobs.js";
import { Login, account, logIn } from "./login.js";
import { button, closeDialog, dialog, facts, sign } from "./parts.js";
import { h, render } from "./preact.js";
import { Queue } from "./queue.js";
import { feed, invalidate, me, nameOf, present, pump, status, track } from "./source.js";
import { ALL_JOBS, go, onDraw, rankLink, redraw, route, set, ui } from "./state.js";
import { troubledJobs } from "./summary.js";
import { Usage } from "./usage.js";
import { WorldPage } from "./world.js";

const HOME = "#/jobs";
const alarms = () => status().data?.alarms ?? [];
const lostHosts = () => status().data?.state?.pool?.lost ?? 0;
/** Counts what needs an operator now. Only that is red: a failed job is a matter for its owner. */
const urgent = () => alarms().length + lostHosts();
/** @param {Kind} kind @param {number} n */
const badge = (kind, n) => n > 0 && h("span", { class: "badge fill " + kind }, n);

const TABS = [
  { page: "jobs", name: "Jobs", view: Jobs, badge: () => badge("hurt", troubledJobs(true).length) },
  { page: "queue", name: "Queue", view: Queue },
  { page: "usage", name: "Usage", view: Usage },
  { page: "hosts", name: "Hosts", view: Hosts, badge: () => badge("failed", lostHosts()) },
  { page: "events", name: "Events", view: Events },
  { page: "cluster", name: "Cluster", view: Cluster, badge: () => badge("failed", alarms().length) },
];

const prefersDark = matchMedia("(prefers-color-scheme: dark)");
const theme = () => ui.theme || (prefersDark.matches ? "dark" : "light");
const toggleTheme = () => set({ theme: theme() === "dark" ? "light" : "dark" });
const worst = () => urgent() ? "failed" : status().error ? "hurt" : "done";

/** Warns when the page may not show the present. */
function banner() {
  const { data, error } = status(), others = data?.nodes?.filter(n => n.address && n.address !== location.host) ?? [];
  if (feed.locked) return null;
  if (error) {
    return h("p", { class: "banner fill lost", role: "alert" }, `This page is out of date: ${error.message}. Retrying… `,
      others.length > 0 && ["Other servers:", others.map(n => [" ", h("a", { href: `//${n.address}/${location.hash}` }, n.name)])]);
  }
  return data && !data.leader?.node && h("p", { class: "banner fill lost", role: "alert" },
    "There is no leader. Programs keep running; changes and deadlines wait until a majority of the servers is connected.");
}

function frame() {
  const { page } = route(), tab = TABS.find(t => t.page === page) ?? TABS[0], stranger = !present().data && feed.locked, { name } = me();
  return [
    h("nav", { class: "top" }, h("div", null,
      h("a", { class: "mark", href: HOME }, h("span", { class: "logo " + (stranger ? "done" : worst()) }, Array.from({ length: 9 }, () => h("i", null))), "muster"),
      !stranger && h("div", { class: "tabs" }, TABS.map(t =>
        h("a", { href: "#/" + t.page, "aria-current": t === tab && "page" }, t.name, t.badge?.()))),
      !stranger && h("button", { class: "search", onClick: find }, sign({ sign: "find" }), h("span", null, "Find"), h("kbd", null, "/")),
      h("button", { class: "quiet", "aria-label": "Toggle dark mode", onClick: toggleTheme }, sign({ sign: "theme" })),
      name && h("button", { class: "quiet account", "aria-label": "Account: " + name, onClick: account }, sign({ sign: "user" }), h("span", null, name)))),
    h("main", null, banner(), feed.locked && h(Login, { again: !stranger }), !stranger && h(page === "w" ? WorldPage : tab.view, null)),
    !stranger && h("footer", null, h("button", { class: "quiet", onClick: help }, "Keys ", h("kbd", null, "?"))),
    ui.dialog?.(),
    h("div", { class: "toast", role: "status" }, ui.toast),
  ];
}

/** The title and the icon show among many tabs whether the cluster needs an operator. */
function markTab() {
  const n = urgent(), { name } = route(), icon = document.querySelector("link[rel=icon]");
  const colour = getComputedStyle(document.documentElement).getPropertyValue("--" + worst());
  const image = "data:image/svg+xml," + encodeURIComponent(
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16"><rect width="16" height="16" rx="4" fill="${colour}"/></svg>`);
  const title = (n ? `(${n}) ` : "") + (name && nameOf(name) + " · ") + "Muster";
  if (document.title !== title) document.title = title;
  if (icon?.getAttribute("href") !== image) icon?.setAttribute("href", image);
}

let shown = route();

function draw() {
  if (!location.hash || route().page === "login") {
    const code = route().name;
    history.replaceState(null, "", HOME);
    if (code) logIn(code);
  }
  // Earlier releases had a second list at "#/", with the jobs of all owners.
  const { page, options } = route();
  const isKnown = page === "w" || TABS.some(tab => tab.page === page);
  if (!isKnown) history.replaceState(null, "", ALL_JOBS + (String(options) && "&" + options));
  const before = shown, root = document.documentElement;
  shown = route();
  if (shown.path !== before.path) Object.assign(ui, { dialog: null, held: null });
  if (root.dataset.theme !== theme()) root.dataset.theme = theme();
  track(() => {
    render(frame(), document.body);
    markTab();
  });
  if (shown.page !== before.page || shown.name !== before.name || shown.generation !== before.generation) scrollTo(0, 0);
  else if (shown.rank !== before.rank) document.querySelector(".focus h2")?.scrollIntoView({ block: "nearest" });
}

function help() {
  set({
    dialog: () => dialog("Keys", h("h2", null, "Keys"), facts([
      ["/", "Find a job, rank, machine or label"],
      ["g, then j q u h e c", "Go to Jobs, Queue, Usage, Hosts, Events or Cluster"],
      ["j k Enter", "Move through a list, and open an entry"],
      ["n p", "Select the next or previous rank in trouble"],
      ["← ↑ → ↓", "Move around the rank grid"],
      ["Space", "Pause the event list"],
      ["t", "Switch between light and dark"],
      ["Esc", "Go back"],
    ]), h("div", { class: "acts" }, button("Close", closeDialog))),
  });
}

/** @param {number} by */
function moveFocus(by) {
  const links = /** @type {HTMLElement[]} */ ([...document.querySelectorAll(".list td:first-child a, .troubles a")]);
  links[links.findIndex(link => link === document.activeElement) + by]?.focus();
}

let lastKey = "";

/** @param {KeyboardEvent} e */
function onKey(e) {
  const target = /** @type {HTMLElement} */ (e.target), { page, name, rank } = route();
  if (ui.dialog || e.defaultPrevented || e.metaKey || e.ctrlKey || e.altKey) return;
  if (target.matches("input, select")) {
    if (e.key === "Escape") target.blur();
    return;
  }
  const tab = lastKey === "g" && TABS.find(t => t.name[0].toLowerCase() === e.key);
  const link = document.querySelector(`[aria-keyshortcuts="${CSS.escape(e.key)}"]`)?.getAttribute("href");
  lastKey = e.key;
  if (tab) go("#/" + tab.page);
  else if (link) go(link);
  else if (e.key === "Escape") go(rank >= 0 ? rankLink() : name && page !== "w" ? "#/" + page : HOME);
  else if (e.key === "/") find();
  else if (e.key === "?") help();
  else if (e.key === "t") toggleTheme();
  else if (e.key === "j" || e.key === "k") moveFocus(e.key === "j" ? 1 : -1);
  else if (e.key === " " && page === "events" && !target.matches("button")) togglePause();
  else return;
  e.preventDefault();
}

onDraw(draw);
addEventListener("keydown", onKey);
addEventListener("hashchange", draw);
addEventListener("resize", redraw);
prefersDark.addEventListener("change", redraw);
document.addEventListener("visibilitychange", () => {
  invalidate();
  redraw();
});
setInterval(pump, 200);
setInterval(() => document.hidden || redraw(), 1000);
document.body.replaceChildren();
draw();
