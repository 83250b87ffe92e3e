// The output and the stacks of ranks.
import { call, fromBase64 } from "./api.js";
import { button, copy, gaps, notes, pending } from "./parts.js";
import { Component, createRef, h } from "./preact.js";
import { query } from "./source.js";
import { plain, timeText } from "./words.js";

const LAST_LINES = 200;
/** The page keeps this many characters of output, and of those this many lines. */
const MAX_TEXT = 200_000, MAX_LINES = 2000;
/** A rank that is still ahead after this many responses is followed from its last lines again. */
const MAX_PARTS = 4;

/**
 * Shows the end of a text. While the user scrolls back or selects, the text stays as it is.
 * @extends {Component<{text: string, name: string}, {held?: string}>}
 */
export class Terminal extends Component {
  /** @type {import("./preact.js").RefObject<HTMLPreElement | null>} */ pre = createRef();
  shown = "";

  componentDidMount() {
    this.componentDidUpdate();
  }

  componentDidUpdate() {
    const pre = this.pre.current;
    if (pre && !this.state.held && pre.textContent !== this.shown) pre.scrollTop = pre.scrollHeight;
    this.shown = this.state.held ? "" : pre?.textContent ?? "";
  }

  onScroll = () => {
    const pre = this.pre.current, back = pre && pre.scrollHeight - pre.scrollTop - pre.clientHeight > 4;
    this.setState({ held: back ? pre.textContent : undefined });
  };

  render() {
    const pre = this.pre.current, selection = getSelection(), { name, text } = this.props;
    const held = selection?.type === "Range" && pre?.contains(selection.anchorNode) ? pre.textContent : this.state.held;
    const follow = () => {
      selection?.removeAllRanges();
      this.setState({ held: undefined });
    };
    return h("div", { class: "terminal" },
      h("pre", { ref: this.pre, class: "output", tabIndex: 0, role: "group", "aria-label": name, onScroll: this.onScroll }, held ?? text),
      held && held !== text && button("Show new output", follow));
  }
}

/** @param {Exit} [exit] */
export const lastLines = exit => plain(exit?.lastLines) && h(Terminal, { name: "Last lines", text: plain(exit?.lastLines) });

/** Returns the flag of `muster logs` that selects a time. @param {string} unixMs */
export const atFlag = unixMs => "--at " + new Date(Number(unixMs)).toJSON();

/** The end of the output that a request selects. */
class Tail {
  raw = "";
  text = "";
  decoder = new TextDecoder();
  /** @type {Methods["SystemService/Logs"][1]} */ last = {};
  /** @type {string[]} */ notes = [];

  /** Appends the output that was written since the last call. @param {Methods["SystemService/Logs"][0]} request */
  async read(request) {
    if (this.last.ended && !this.last.more) return this;
    for (let part = 0; part === 0 || (this.last.more && part < MAX_PARTS); part++) {
      const { chunks = [], ...rest } = await call("SystemService/Logs", { ...request, cursor: this.last.cursor });
      for (const { data, rank = 0, unixMs } of chunks) {
        const text = this.decoder.decode(fromBase64(data), { stream: !request.aroundFailure });
        this.raw += request.aroundFailure ? plain(text).replace(/^/gm, `${timeText(unixMs)} [${rank}] `) + "\n" : text;
      }
      this.raw = this.raw.slice(-MAX_TEXT);
      if (chunks.length) this.text = plain(this.raw.split("\n").slice(-MAX_LINES).join("\n"));
      if (chunks.length || rest.notes) this.notes = rest.notes ?? [];
      this.last = rest;
    }
    if (this.last.more && !request.aroundFailure) {
      this.raw += "\n[The rank is writing too fast for this page. Skipping to its latest lines.]\n";
      this.last = {};
    }
    return this;
  }
}

/**
 * Follows output. If none can be read, it shows the last lines that the cluster has recorded.
 * @param {Methods["SystemService/Logs"][0]} request @param {unknown} run Distinguishes runs of one request.
 * @param {string} command @param {Exit} [exit]
 */
export function output(request, run, command, exit) {
  const key = JSON.stringify([request, run]), full = request.aroundFailure ? request : { ...request, lastLines: LAST_LINES };
  const q = query(key, { args: Boolean(exit), every: exit ? 10_000 : 750 }, (/** @type {Tail | undefined} */ tail) => (tail ?? new Tail()).read(full));
  const text = q.data?.text || plain(exit?.lastLines);
  return [
    text && h(Terminal, { key, name: "Output", text }),
    gaps("Some output is missing", q.data?.notes),
    q.error || !q.data ? pending(q) : notes([!text ? "No output." : exit || q.data.last.ended ? "End of the output." : "Following…"]),
    copy(`${command} --generation ${request.generation}`),
  ];
}
