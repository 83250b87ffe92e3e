// The state of the page: its address, the open dialog, and the preferences of this browser.

function storedTheme() {
  try {
    return String(JSON.parse(localStorage.getItem("muster.theme") ?? '""'));
  } catch {
    return "";
  }
}

export const ui = {
  dialog: /** @type {(() => Children) | null} */ (null),
  toast: "",
  /** The events at the moment at which the user paused the list. */
  held: /** @type {ClusterEvent[] | null} */ (null),
  theme: storedTheme(),
};

/** @param {Partial<typeof ui>} changes */
export function set(changes) {
  Object.assign(ui, changes);
  try {
    if (changes.theme) localStorage.setItem("muster.theme", JSON.stringify(ui.theme));
  } catch {
    // Without storage, preferences last as long as the page.
  }
  draw();
}

let draw = () => {};
let scheduled = false;

/** Registers the function that draws the page. @param {() => void} f */
export function onDraw(f) {
  draw = f;
}

/** Draws the page with the next frame. A hidden page gets no frames, but its title must follow. */
export function redraw() {
  if (document.hidden) return queueMicrotask(draw);
  if (scheduled) return;
  scheduled = true;
  requestAnimationFrame(() => {
    scheduled = false;
    draw();
  });
}

/** @param {string} text */
export function toast(text) {
  set({ toast: text });
  setTimeout(() => ui.toast === text && set({ toast: "" }), 4000);
}

/** @param {string} part */
function decode(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/** Parses the address: #/PAGE/NAME@GENERATION/RANK?OPTIONS. */
export function route() {
  const [path, options] = location.hash.slice(1).split("?");
  const [, page = "", subject = "", rank = ""] = path.split("/");
  const [name, generation = ""] = subject.split("@");
  return { path, page, name: decode(name), generation, rank: /^\d{1,8}$/.test(rank) ? Number(rank) : -1, options: new URLSearchParams(options) };
}

/** @param {string} name */
export const option = name => route().options.get(name) ?? "";

/**
 * Changes options in the address, without an entry in the browser's history.
 * @param {Record<string, string>} changes
 */
export function setOptions(changes) {
  const { path, options } = route();
  for (const [name, value] of Object.entries(changes)) {
    if (value) options.set(name, value);
    else options.delete(name);
  }
  history.replaceState(null, "", "#" + (path || "/") + (String(options) && "?" + options));
  draw();
}

/** @param {string} link */
export function go(link) {
  location.hash = link;
  draw();
}

export const ALL_JOBS = "#/jobs?all=1";
export const worldLink = (name = "", generation = "") => "#/w/" + encodeURIComponent(name) + (generation && "@" + generation);
export const jobLink = (name = "", generation = "") => "#/jobs/" + encodeURIComponent(name) + (generation && "@" + generation);
export const hostLink = (name = "") => "#/hosts/" + encodeURIComponent(name);

/** Returns the address of a rank of the open world, or of that world. */
export const rankLink = (rank = -1) => worldLink(route().name, route().generation) + (rank < 0 ? "" : "/" + rank);
