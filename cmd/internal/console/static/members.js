// The ranks of a world, as one byte each.
import { call } from "./api.js";
import { about, query } from "./source.js";
import { RANK, includes, isBad, rankLook, union, unitOf, unpack } from "./words.js";

const LOOKS = Object.values(RANK);
const KINDS = Object.keys(RANK);
/** A larger world is loaded without the names of its machines. */
const MAX_PLACED = 4096;
/** The causes of this many ranks in trouble are loaded. */
const MAX_TROUBLED = 48;

export class Members {
  /**
   * @param {World} w
   * @param {Methods["SystemService/Ranks"][1][]} pages
   */
  constructor(w, pages) {
    const groups = pages.flatMap(page => page.groups ?? []).map(g => ({ kind: rankLook(g).kind, runs: unpack(g.ranks) }));
    this.unit = unitOf(w);
    this.n = groups.reduce((n, g) => Math.max(n, g.runs.at(-1)?.[1] ?? 0), w.wanted ?? 0);
    /** An index into RANK for each rank, so the least is the most urgent. */
    this.states = new Uint8Array(this.n).fill(KINDS.indexOf("vacant")).fill(KINDS.indexOf("missing"), 0, w.wanted ?? 0);
    for (const { kind, runs } of groups) for (const run of runs) this.states.fill(KINDS.indexOf(kind), ...run);

    this.byState = LOOKS.map(look => ({ look, runs: /** @type {Run[]} */ ([]) }));
    for (let from = 0, to = 0; from < this.n; from = to) {
      while (to < this.n && this.states[to] === this.states[from]) to++;
      this.byState[this.states[from]].runs.push([from, to]);
    }
    this.bad = union(this.byState.flatMap(s => isBad(s.look.kind) ? s.runs : []));
    const earliest = pages.flatMap(page => page.earliest ?? []);
    /** The ranks in trouble that failed first, ascending. Those with failed actors have no time. */
    this.troubled = [...new Set([...earliest, ...firstRanks(this.runs("hurt"), MAX_TROUBLED - earliest.length)])].sort((a, b) => a - b);
    this.machines = pages.flatMap(page => page.machines ?? []).map(({ name = "", ranks }) => ({ name, runs: unpack(ranks) }));
    /** The number of ranks in the largest place, or 0 if the ranks join by themselves. */
    this.perHost = w.spec?.exec ? w.spec.procsPerHost ?? 0 : 0;
    /** The first rank of each place, if the machines are known. A smaller place ends with its host. */
    this.places = /** @type {number[]} */ ([]);
    const borders = new Set(this.machines.flatMap(m => m.runs.flat()));
    for (let rank = 0, first = 0; this.perHost && borders.size && rank < this.n; rank++) {
      if (rank === 0 || rank === first + this.perHost || borders.has(rank)) this.places.push(first = rank);
    }
  }

  /** @param {number} rank */
  look(rank) {
    return LOOKS[this.states[rank]] ?? RANK.vacant;
  }

  /** @param {Kind} kind */
  runs(kind) {
    return this.byState[KINDS.indexOf(kind)].runs;
  }

  /** @param {number} rank */
  machine(rank) {
    return this.machines.find(m => includes(m.runs, rank))?.name ?? "";
  }

  /** Returns the most urgent rank of a range. @param {number} from @param {number} to */
  worst(from, to) {
    const { states } = this, end = Math.min(to, this.n);
    let worst = from;
    for (let rank = from + 1; rank < end; rank++) if (states[rank] < states[worst]) worst = rank;
    return worst;
  }

  /** Returns the rank in trouble after or before another one, in a circle. @param {number} rank @param {1 | -1} by */
  nextBad(rank, by) {
    const run = by > 0 ? this.bad.find(([, to]) => to > rank + 1) : this.bad.findLast(([from]) => from < rank);
    if (run) return Math.max(run[0], Math.min(run[1] - 1, rank + by));
    return by > 0 ? this.bad[0][0] : this.bad[this.bad.length - 1][1] - 1;
  }
}

/** Returns the first ranks of runs. @param {Run[]} runs @param {number} most */
export function firstRanks(runs, most) {
  const ranks = [];
  for (const [from, to] of runs) for (let rank = from; rank < to && ranks.length < most; rank++) ranks.push(rank);
  return ranks;
}

/** @param {World} w */
export function members(w) {
  const { world, generation } = w, earliest = MAX_TROUBLED, machines = (w.wanted ?? w.joined ?? 0) <= MAX_PLACED;
  return query(`ranks ${world} ${generation}`, { args: [machines, w.wanted], on: about(world) }, async () => {
    const pages = /** @type {Methods["SystemService/Ranks"][1][]} */ ([]);
    do pages.push(await call("SystemService/Ranks", { world, generation, machines, earliest, stale: true, fromRank: pages.at(-1)?.nextRank }));
    while (pages.at(-1)?.nextRank);
    return new Members(w, pages);
  });
}
