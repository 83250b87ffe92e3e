// The roll: the ranks of a world as squares on a canvas. Ranks in trouble stand out at any scale.
import { SIGNS } from "./parts.js";
import { Component, createRef, h } from "./preact.js";
import { go, rankLink } from "./state.js";
import { RANK, capital, count, isBad } from "./words.js";

/** Room for squares that are drawn larger than their place. */
const PAD = 7;
const PITCHES = [38, 30, 24, 18, 14, 10, 8, 6];
/** Smaller squares get no sign and no name of a machine. */
const DETAILED = 14;
/** A tap selects a small square in trouble from this distance. */
const REACH = 18;

/**
 * Chooses the largest squares that fit. They form blocks: the place on one host, or else a row. If
 * the smallest do not fit, a square stands for several ranks.
 * @param {Members} m @param {number} width @param {number} tall
 */
function layout(m, width, tall) {
  const longest = m.machines.reduce((n, { name }) => Math.max(n, name.length), 0);
  for (let unit = 1; ; unit *= 2) {
    const cells = Math.ceil(m.n / unit);
    for (const pitch of PITCHES.filter(p => unit === 1 || p < DETAILED)) {
      const named = m.places.length > 0 && longest > 0 && pitch >= DETAILED;
      const label = 10 + 7 * (named ? Math.min(14, longest) : String(m.n).length);
      const room = Math.max(1, Math.floor((width - label) / pitch));
      const columns = named ? Math.min(m.perHost, 2 ** Math.floor(Math.log2(room))) : room - (room > 8 ? room % 4 : 0);
      const block = named ? m.perHost : columns, blockWidth = label + columns * pitch + 16;
      const blockHeight = Math.ceil(block / columns) * pitch + (named ? 4 : 0);
      const across = named ? Math.max(1, Math.floor((width + 16) / blockWidth)) : 1;
      const blocks = named ? m.places.length : Math.ceil(cells / block), height = Math.ceil(blocks / across) * blockHeight;
      if (height > tall) continue;
      const firsts = named ? m.places : Array.from({ length: blocks }, (_, b) => b * block);
      const squares = Array.from({ length: cells }, (_, i) => {
        const b = firsts.findLastIndex(first => first <= i), k = i - firsts[b];
        return {
          x: PAD + b % across * blockWidth + label + k % columns * pitch,
          y: PAD + Math.floor(b / across) * blockHeight + Math.floor(k / columns) * pitch,
          rank: m.worst(i * unit, (i + 1) * unit),
        };
      });
      return { unit, pitch, named, label, firsts, blockHeight, height: height + 2 * PAD, squares };
    }
  }
}

/** @typedef {ReturnType<typeof layout>} Layout */
/** @typedef {{m: Members, selected?: number, only?: string}} Props */

/** @param {CanvasRenderingContext2D} g @param {Layout} l @param {Props} props */
function paint(g, l, { m, selected = -1, only }) {
  const style = getComputedStyle(g.canvas), css = (name = "") => style.getPropertyValue("--" + name);
  const side = l.pitch - (l.pitch < DETAILED ? 1 : 2), paper = css("card"), grey = css("dim");
  /** @type {(at: {x: number, y: number}, grow: number) => void} */
  const outline = ({ x, y }, grow) => {
    g.beginPath();
    g.roundRect(x - grow, y - grow, side + 2 * grow, side + 2 * grow, 3);
  };

  g.font = "11px " + css("mono");
  g.textBaseline = "middle";
  g.fillStyle = grey;
  for (let b = 0; l.label && b < l.firsts.length; b += l.named ? 1 : Math.ceil(24 / l.blockHeight)) {
    const i = l.firsts[b], text = l.named ? m.machine(i) || "–" : String(i * l.unit), { x, y } = l.squares[i];
    g.fillText(text.length > 14 ? text.slice(0, 13) + "…" : text, x - l.label, y + side / 2, l.label - 6);
  }

  g.textAlign = "center";
  for (const look of Object.values(RANK).reverse().filter(look => m.runs(look.kind).length)) {
    const squares = l.squares.filter(s => m.look(s.rank) === look), colour = css(look.kind), ink = css("on-" + look.kind);
    const hollow = ["missing", "waiting", "vacant"].includes(look.kind), path = new Path2D(SIGNS[look.sign]);
    const grow = isBad(look.kind) && l.pitch < DETAILED && squares.length < 100 ? (DETAILED - l.pitch) / 2 : 0;
    g.globalAlpha = only && only !== look.kind ? 0.2 : 1;
    g.fillStyle = colour;
    g.strokeStyle = hollow ? colour : paper;
    g.setLineDash(look.kind === "missing" ? [3, 2] : []);
    for (const s of squares) {
      if (l.pitch < DETAILED && !grow) {
        g.fillRect(s.x, s.y, side, side);
        continue;
      }
      outline(s, hollow ? -0.5 : grow);
      g.stroke();
      if (!hollow) g.fill();
      const signed = !hollow && look !== RANK.alive && look !== RANK.stopped;
      const numbered = l.pitch >= 30, size = numbered ? side * 0.42 : (side + 2 * grow) * 0.8;
      g.save();
      g.fillStyle = hollow ? grey : ink;
      if (numbered) g.fillText(String(s.rank), s.x + side / 2, s.y + side * (signed ? 0.76 : 0.53));
      g.transform(size / 16, 0, 0, size / 16, s.x + (side - size) / 2, s.y + (numbered ? 3 : (side - size) / 2));
      if (signed) g.fill(path, "evenodd");
      g.restore();
    }
  }

  const chosen = l.squares[Math.floor(selected / l.unit)];
  if (!chosen) return;
  Object.assign(g, { globalAlpha: 1, strokeStyle: css("ink"), lineWidth: 2 });
  g.setLineDash([]);
  outline(chosen, Math.max(1, (DETAILED + 4 - l.pitch) / 2));
  g.stroke();
}

/** @extends {Component<Props>} */
export class Roll extends Component {
  /** @type {import("./preact.js").RefObject<HTMLCanvasElement | null>} */ canvas = createRef();
  /** @type {Layout | undefined} */ layout;
  /** @type {unknown[]} */ painted = [];

  componentDidMount() {
    this.componentDidUpdate();
  }

  componentDidUpdate() {
    const { m, selected, only } = this.props, canvas = this.canvas.current, g = canvas?.getContext("2d");
    if (!canvas?.clientWidth || !g) return;
    const width = canvas.clientWidth, inputs = [m, selected, only, width, devicePixelRatio, document.documentElement.dataset.theme];
    if (inputs.every((input, i) => input === this.painted[i])) return;
    const start = performance.now(), unit = this.layout?.unit ?? 1;
    this.painted = inputs;
    this.layout = layout(m, width - 2 * PAD, 300);
    canvas.width = Math.round(width * devicePixelRatio);
    canvas.height = Math.round(this.layout.height * devicePixelRatio);
    g.scale(devicePixelRatio, devicePixelRatio);
    paint(g, this.layout, this.props);
    performance.clearMeasures("roll");
    performance.measure("roll", { start });
    if (this.layout.unit !== unit) this.forceUpdate();
  }

  /** Returns the rank under the pointer, or -1. @param {MouseEvent} e */
  under(e) {
    const { squares = [], pitch = 0 } = this.layout ?? {};
    /** @param {{x: number, y: number}} s */
    const distance = s => Math.max(Math.abs(s.x + pitch / 2 - e.offsetX), Math.abs(s.y + pitch / 2 - e.offsetY));
    const near = squares.filter(s => distance(s) <= (pitch < DETAILED ? REACH : pitch / 2)).sort((a, b) => distance(a) - distance(b));
    return (near.find(s => isBad(this.props.m.look(s.rank).kind)) ?? near[0])?.rank ?? -1;
  }

  /** @param {MouseEvent} e */
  onClick = e => {
    const rank = this.under(e);
    if (rank >= 0) go(rankLink(rank));
  };

  /** @param {MouseEvent} e */
  onMouseMove = e => {
    const rank = this.under(e), { m } = this.props;
    this.canvas.current?.setAttribute("title", rank < 0 ? "" : [`${capital(m.unit)} ${rank}`, m.look(rank).word, m.machine(rank)].filter(Boolean).join(" · "));
  };

  /** @param {KeyboardEvent} e */
  onKeyDown = e => {
    if (!e.key.startsWith("Arrow") || e.altKey || !this.layout) return;
    e.preventDefault();
    const { squares, unit } = this.layout, { m, selected = -1 } = this.props, at = squares[Math.floor(selected / unit)];
    const rank = !at ? 0 : {
      ArrowLeft: Math.max(0, selected - 1),
      ArrowRight: Math.min(m.n - 1, selected + 1),
      ArrowUp: squares.findLast(s => s.x === at.x && s.y < at.y)?.rank,
      ArrowDown: squares.find(s => s.x === at.x && s.y > at.y)?.rank,
    }[e.key];
    go(rankLink(rank ?? selected));
  };

  render() {
    const { canvas: ref, onClick, onMouseMove, onKeyDown } = this, unit = this.layout?.unit ?? 1;
    const name = this.props.m.unit + "s";
    return [
      h("canvas", { ref, onClick, onMouseMove, onKeyDown, tabIndex: 0, role: "application", "aria-label": capital(name) + "; the arrow keys select one" }),
      unit > 1 && h("p", { class: "note" }, `Each square shows the worst of ${count(unit)} ${name}.`),
    ];
  }
}
