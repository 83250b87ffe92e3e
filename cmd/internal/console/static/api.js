// Calls to the server that has served the page, in the JSON form of the Connect protocol.

const CALL_TIMEOUT = 15_000;
/** A stream carries four messages a second, so one that is silent for this long is broken. */
const STREAM_TIMEOUT = 5_000;

export class Refusal extends Error {
  /** @param {string} code @param {string} message */
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

/** @param {unknown} error */
export const refusal = error => error instanceof Refusal ? error : new Refusal("unreachable", "the server is not responding");

/** Replaces the characters with which a text could reorder the text around it. */
export const withoutBidi = (text = "") => text.replace(/[\u202a-\u202e\u2066-\u2069]/g, "\ufffd");

export const fromBase64 = (text = "") => Uint8Array.from(atob(text), c => c.charCodeAt(0));

let skew = 0;

/** Returns the server's wall clock in milliseconds. The clock of the browser may be wrong. */
export const now = () => Date.now() + skew;

/** Sends a request, and throws unless it succeeds. @param {string} path @param {BodyInit} body */
export async function post(path, body, type = "application/json", signal = AbortSignal.timeout(CALL_TIMEOUT)) {
  const response = await fetch(path, { method: "POST", headers: { "content-type": type, "connect-protocol-version": "1" }, body, signal });
  const difference = Date.parse(response.headers.get("date") ?? "") + 500 - Date.now();
  if (Math.abs(difference - skew) > 3000) skew = difference; // the header has whole seconds
  if (response.ok) return response;
  const text = withoutBidi(await response.text()).trim();
  const { code = "unknown", message = text } = response.headers.get("content-type")?.includes("json") ? JSON.parse(text) : {};
  throw new Refusal(response.status === 401 ? "unauthenticated" : code, message);
}

/** @type {<M extends keyof Methods>(method: M, request: Methods[M][0]) => Promise<Methods[M][1]>} */
export const call = async (method, request) => {
  const response = await post("/muster.v1." + method, JSON.stringify(request));
  return JSON.parse(withoutBidi(await response.text()));
};

/**
 * Yields the messages of a watch. Each has a header of five bytes: flags, and its length.
 * @param {WatchRequest} filter @param {AbortController} control @returns {AsyncGenerator<WatchResponse>}
 */
export async function* watch(filter, control) {
  const request = new TextEncoder().encode("\0\0\0\0\0" + JSON.stringify(filter));
  new DataView(request.buffer).setUint32(1, request.length - 5);
  const arm = () => setTimeout(() => control.abort(), STREAM_TIMEOUT);
  let timer = arm();
  try {
    const response = await post("/muster.v1.SystemService/Watch", request, "application/connect+json", control.signal);
    const reader = response.body?.getReader(), decoder = new TextDecoder();
    for (let buffer = new Uint8Array(), part; (part = (await reader?.read())?.value);) {
      clearTimeout(timer);
      timer = arm();
      const rest = buffer;
      buffer = new Uint8Array(rest.length + part.length);
      buffer.set(rest);
      buffer.set(part, rest.length);
      while (buffer.length >= 5) {
        const end = 5 + new DataView(buffer.buffer, buffer.byteOffset).getUint32(1), last = buffer[0] & 2;
        if (buffer.length < end) break;
        const message = JSON.parse(withoutBidi(decoder.decode(buffer.subarray(5, end))));
        if (last && message.error) throw new Refusal(message.error.code, message.error.message);
        if (last) return;
        yield message;
        buffer = buffer.subarray(end);
      }
    }
  } finally {
    clearTimeout(timer);
    control.abort();
  }
}
