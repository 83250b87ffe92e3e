// The data of the pages. While a page is drawn, it names the queries that it needs. They are loaded,
// loaded again after an event that concerns them, and dropped when no page names them.
import { call, refusal, watch } from "./api.js";
import { redraw } from "./state.js";
import { SOLE_WORLD, includes, isSingle, unpack } from "./words.js";

const MAX_EVENTS = 2000;
const MAX_WORLD_EVENTS = 300;
const MAX_LEADERS = 50;
/** A new page reads the events of this many numbers before the present one. */
const BACKLOG = 1000n;
/** The number of worlds or hosts in one read. Filters reach the others. */
export const PAGE = 100;

export const feed = {
  events: /** @type {ClusterEvent[]} */ ([]),
  /** All events up to this number have arrived. */
  number: "",
  /** The cluster clock. It stands still while there is no leader. */
  clockNs: 0,
  /** Whether the server demands a login. Nothing is loaded until then. */
  locked: false,
};

/**
 * @typedef {object} Options
 * @property {unknown} [args] If they change, the query is loaded again and keeps its data until then.
 * @property {number} [every] The greatest age of the data, in milliseconds.
 * @property {number} [retry] The pause after an error, in milliseconds.
 * @property {(e: ClusterEvent) => boolean} [on] Selects the events that make the data stale.
 * @property {boolean} [aside] Whether the data is secondary, and may lag by some seconds.
 * @property {boolean} [hidden] Whether a hidden page refreshes it, too, twice a minute.
 */

/** @template T */
class Query {
  /** @type {T | undefined} */ data;
  /** @type {import("./api.js").Refusal | undefined} */ error;
  /** The arguments of the last load that has ended. */
  args = "";
  used = true;
  busy = false;
  stale = false;
  loadedAt = 0;
  took = 0;
  /** The number of loads in a row that came soon after the one before. */
  streak = 0;
  /** The data includes the events up to this number. */
  number = 0;
  /** The number of the last event that concerns the data. */
  changed = 0;

  /** @param {(previous?: T) => Promise<T>} load @param {Options} options */
  constructor(load, options) {
    this.load = load;
    this.options = options;
  }

  /** Whether the data or the error belongs to the present arguments. */
  get current() {
    return this.args === JSON.stringify([this.options.args]);
  }

  get due() {
    const age = performance.now() - this.loadedAt;
    if (this.busy) return false;
    if (!this.current) return true;
    if (document.hidden) return this.options.hidden && age > 30_000;
    // Expensive and frequent queries wait longer, so that a storm of events does not load the server.
    const pause = 100 * Math.min(Math.max(this.streak, 3), 10) + 2 * this.took + 10 * (Object(this.data).list?.length ?? 0);
    if (this.stale || this.changed > this.number) return age > (this.options.aside ? 3000 : Math.min(3000, pause));
    return age > (this.error ? this.options.retry ?? 2000 : this.options.every ?? 60_000);
  }

  async refresh() {
    const began = performance.now(), args = JSON.stringify([this.options.args]), session = sessions;
    this.busy = true;
    this.streak = began - this.loadedAt < 1500 ? this.streak + 1 : 0;
    this.stale = false;
    this.number = latestNumber();
    try {
      this.data = await this.load(this.data);
      this.error = undefined;
      this.number = Number(Object(this.data).number ?? this.number);
    } catch (error) {
      this.error = refusal(error);
      if (this.error.code === "unauthenticated" && session === sessions) feed.locked = true;
      if (this.error.code === "not_found" || args !== this.args) this.data = undefined;
    }
    this.args = args;
    this.busy = false;
    this.loadedAt = performance.now();
    this.took = this.loadedAt - began;
    redraw();
  }
}

/** @type {Map<string, Query<any>>} */
const queries = new Map();
let sessions = 0;
let stream = /** @type {AbortController | null} */ (null);

/** @type {<T>(key: string, options: Options, load: (previous?: T) => Promise<T>) => Query<T>} */
export const query = (key, options, load) => {
  const q = queries.get(key) ?? new Query(load, options);
  queries.set(key, q);
  return Object.assign(q, { load, options, used: true });
};

/** Calls draw, and drops the queries that it did not name. @param {() => void} draw */
export function track(draw) {
  for (const q of queries.values()) q.used = false;
  draw();
  for (const [key, q] of queries) if (!q.used) queries.delete(key);
  pump();
}

/** Starts the loads that are due. Only a visible page has a stream: a browser has six connections. */
export function pump() {
  if (document.hidden || feed.locked) stream?.abort();
  if (feed.locked) return;
  for (const q of queries.values()) if (q.due) q.refresh();
  if (!stream && !document.hidden && present().data) follow();
}

export const latestNumber = () => Math.max(Number(feed.number), Number(queries.get("present")?.data?.number ?? 0));

export function invalidate() {
  for (const q of queries.values()) q.stale ||= Boolean(q.options.on);
}

/** Forgets all data, because the next identity may see other worlds. @param {boolean} locked */
export function newSession(locked) {
  sessions++;
  stream?.abort();
  queries.clear();
  Object.assign(feed, { events: [], number: "", locked });
  redraw();
}

async function follow() {
  const number = BigInt(present().data?.number ?? 0), session = sessions;
  let pause = 500 + 500 * Math.random();
  stream = new AbortController();
  feed.number ||= String(number > BACKLOG ? number - BACKLOG : 1);
  try {
    for await (const message of watch({ from: feed.number }, stream)) {
      if (session !== sessions) break;
      const resume = message.compacted ?? message.restored;
      feed.number = resume ?? message.number ?? feed.number;
      feed.clockNs = Number(message.clockNs ?? 0);
      if (message.events) receive(message.events);
      if (resume) {
        const wallMs = feed.events.at(-1)?.wallMs;
        if (wallMs) receive([{ number: resume, wallMs, text: "Events are missing here: the server no longer has them." }]);
        for (const key of queries.keys()) if (/^(events|troubles) /.test(key)) queries.delete(key);
        redraw();
        invalidate();
        pause = 0;
      }
    }
  } catch {
    status().stale = true; // its error shows whether the server or the session is gone
  }
  setTimeout(() => { stream = null; }, pause);
}

/** @param {ClusterEvent[]} events */
function receive(events) {
  feed.events = feed.events.concat(events).slice(-MAX_EVENTS);
  for (const q of queries.values()) if (q.options.on) q.changed = Number(events.findLast(q.options.on)?.number ?? q.changed);
  redraw();
}

export const me = () => query("me", { on: e => e.kind === "KIND_ACCESS" }, () => call("AccessService/WhoAmI", {})).data ?? {};
/** @param {World | Job} w */
const isMine = w => Boolean(w.owner) && w.owner === me().owner;
/** An operator changes all worlds that it sees, and a user its own. @param {World | Job} w */
export const mayChange = w => me().mayChangeWorlds || me().mayCreateWorlds && isMine(w);

/** A shell or an allocation needs its terminal, and a part of a job runs only with that job. @param {World} w */
export function mayRunAgain(w) {
  const isAttended = w.labels?.some(label => label.key === "muster-attended");
  const needsOwner = w.owner && (w.unixUser || w.spec?.environment);
  return mayChange(w) && !isAttended && !w.replica && (isMine(w) || !needsOwner);
}

/** The nodes of a batch job only start together. @param {World} w */
export const mayRestartSome = w => mayChange(w) && w.spec?.exec && !w.spec.exec.steps;
/** The server replaces the program of a job for those who may not read it. @param {World} w */
export const isConcealed = w => w.spec?.exec?.program === "(private)";
/** Only a private job hides its curves. @param {World} w */
export const mayReadCurves = w => Boolean(w.spec?.exec && me().mayReadOutput) && !(w.spec?.private && isConcealed(w));
/** Stacks need the same right as output. @param {World} w */
export const mayReadOutput = w => mayReadCurves(w) && !isConcealed(w);

export const status = () => query("status", { every: 4000, on: e => !e.world && !e.job, hidden: true }, () => call("ClusterService/Status", {}));
export const hasLeader = () => Boolean(status().data?.leader?.node);

/** @param {Methods["SystemService/View"][0]} filter */
export async function readWorlds(filter) {
  /** @type {World[]} */
  const list = [];
  let page = /** @type {Methods["SystemService/View"][1]} */ ({});
  do {
    page = await call("SystemService/View", { ...filter, omitProcs: true, stale: true, pageSize: PAGE - list.length, pageToken: page.nextPageToken });
    list.push(...page.worlds ?? []);
  } while (page.nextPageToken && list.length < PAGE);
  feed.clockNs = Number(page.clockNs ?? 0);
  return { list, more: Boolean(page.nextPageToken), number: page.number };
}

/** Queries the latest generation of each world that a search finds. @param {string} text */
export const worlds = text => query("found worlds", { args: text, on: e => Boolean(e.world) }, async () => {
  const { labels, nameContains } = hostFilter(text), filter = { worldLabels: labels, nameContains };
  const living = await readWorlds({ ...filter, order: "ORDER_TROUBLE" });
  const newest = await readWorlds({ ...filter, includeEnded: true, order: "ORDER_NEWEST" });
  const all = [...living.list, ...newest.list.toReversed()];
  return { list: [...new Map(all.map(w => [w.world, w])).values()], number: living.number };
});

/** Queries the number that the state of this server has reached. Each frame names it, for the stream. */
export const present = () => query("present", { on: e => !e.kind },
  () => call("SystemService/View", { omitProcs: true, stale: true, pageSize: 1 }));

/** Returns the name under which a world is shown. The only world of a job has that of the job. */
export function nameOf(world = "") {
  if (!world.endsWith(SOLE_WORLD)) return world;
  const job = world.slice(0, -SOLE_WORLD.length);
  const q = query("single " + job, { every: Infinity, on: e => e.job === job && !e.world, aside: true },
    async () => (await call("JobService/Jobs", { job, stale: true })).jobs?.some(isSingle) ?? false);
  return q.data === false ? world : job;
}

/** Returns the filter for a part of a name, or for KEY=VALUE. @param {string} text */
export function hostFilter(text) {
  const [, key, value] = /^([^=]+)=(.*)$/s.exec(text) ?? [];
  return key ? { labels: [{ key, value }] } : { nameContains: text };
}

/** @param {string} key @param {Methods["SystemService/Hosts"][0]} filter */
export const hosts = (key, filter, most = PAGE) => query(key, { args: filter, on: () => true }, async () => {
  /** @type {Host[]} */
  const list = [];
  let page = /** @type {Methods["SystemService/Hosts"][1]} */ ({});
  do {
    page = await call("SystemService/Hosts", { ...filter, withPool: true, stale: true, pageSize: most - list.length, pageToken: page.nextPageToken });
    list.push(...page.hosts ?? []);
  } while (page.nextPageToken && list.length < most);
  return { list, more: Boolean(page.nextPageToken) };
});

/** Queries ranks that have joined by themselves, one of each world on each machine. @param {string} text @param {number} most */
export const joinedOn = (text, most) => query("joined", { args: text }, async () => {
  const found = /** @type {Map<string, Proc>} */ (new Map());
  for (let pageToken = "", pages = 0; text && (pageToken || !pages) && found.size < most; pages++) {
    const page = await call("SystemService/View", { machineContains: text, omitEmpty: true, stale: true, pageSize: PAGE, pageToken });
    for (const p of page.worlds?.flatMap(w => w.procs ?? []) ?? []) {
      const key = p.proc?.world + "/" + p.machine;
      if (!found.has(key)) found.set(key, p);
    }
    pageToken = page.nextPageToken ?? "";
    if (page.worlds?.reduce((n, w) => n + (w.procs?.length ?? 0), 0) === PAGE) break; // a longer text finds the others
  }
  return [...found.values()].slice(0, most);
});

/** Selects the events of a world. @returns {(e: ClusterEvent) => boolean} */
export const about = (world = "") => e => e.world === world;

/** Returns the events after a number, or null if some are missing. @param {number} number */
function eventsAfter(number) {
  const later = feed.events.filter(e => Number(e.number) > number);
  return later.length < MAX_EVENTS && later.every(e => e.kind) ? later : null;
}

/** Queries the events of a world. Its history is large, so later ones come from the stream. @param {World} w */
export const worldEvents = ({ world, generation, wanted = 0 }) => query(`events ${world} ${generation}`, { on: about(world) },
  async (/** @type {{events: ClusterEvent[], number: number} | undefined} */ known) => {
    const later = known && eventsAfter(known.number);
    if (later) {
      const events = known.events.concat(later.filter(e => e.generation === generation)).slice(-MAX_WORLD_EVENTS);
      return { events, number: Math.max(known.number, Number(feed.number)) };
    }
    // The events of a large world are large, and most of them only report starts.
    const { generations, number } = await call("SystemService/History", { world, generation, lastEvents: wanted > 4096 ? 40 : MAX_WORLD_EVENTS, stale: true });
    return { events: generations?.[0].events ?? [], number: Number(number) };
  });

/** Returns the leader changes among all events that the server keeps. */
export const leaders = () => query("leaders", { every: Infinity, on: e => e.kind === "KIND_LEADER" }, async () => {
  const events = /** @type {ClusterEvent[]} */ ([]);
  // The server ends a watch that begins too early, and names the number from which to retry.
  for (let from = "1", tries = 0; tries < 5; tries++) {
    for await (const message of watch({ from, kinds: ["KIND_LEADER"] }, new AbortController())) {
      const resume = message.compacted ?? message.restored;
      events.push(...message.events ?? []);
      from = resume ?? message.number ?? from;
      if (!resume && !message.events) return events.slice(-MAX_LEADERS); // the watch is idle
    }
  }
  throw new Error("the event stream ended too early");
}).data ?? [];

/** @param {World} w @param {number[]} ranks */
export async function readProcs({ world = "", generation }, ranks) {
  if (!ranks.length) return [];
  const view = await call("SystemService/View", { worlds: [world], generation, ranks, includeEnded: true, stale: true });
  return view.worlds?.[0].procs ?? [];
}

/** Queries ranks in trouble. After events, it reads only those that may have changed. @param {World} w @param {number[]} ranks */
export const troubledProcs = (w, ranks) => query(`troubles ${w.world} ${w.generation}`, { args: ranks, on: about(w.world) },
  async (/** @type {{procs: Proc[], number: number} | undefined} */ known) => {
    const number = Number(feed.number), later = known?.number ? eventsAfter(known.number)?.filter(about(w.world)) : null;
    const named = later?.map(e => unpack(e.ranks)) ?? [];
    const procs = new Map(later?.every(e => e.ranks) ? known?.procs.map(p => [p.proc?.rank ?? 0, p]) : []);
    for (const rank of ranks) if (named.some(runs => includes(runs, rank))) procs.delete(rank);
    for (const p of await readProcs(w, ranks.filter(rank => !procs.has(rank)))) procs.set(p.proc?.rank ?? 0, p);
    return { procs: ranks.flatMap(rank => procs.get(rank) ?? []), number };
  }).data?.procs ?? [];
