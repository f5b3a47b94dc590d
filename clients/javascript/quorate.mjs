// A client of Quorate's HTTP API, for Node 18 or later and for browsers. Copy this file into your
// program. SPDX-License-Identifier: Apache-2.0

/**
 * @typedef {{type: string, id?: string, data?: any, data_base64?: string, metadata?: object,
 *   tags?: string[], time?: string}} NewEvent
 * @typedef {NewEvent & {id: string, stream: string, version: number, position: number,
 *   time: string, incarnation?: number, attempt?: number}} Event
 * @typedef {{stream?: string, query?: object, after?: number, from?: number, incarnation?: number,
 *   from_time?: string, signal?: AbortSignal}} Selection
 */

/** Expected versions other than a stream's last version. */
export const NO_STREAM = -1, ANY = -2, STREAM_EXISTS = -4;

/** The JSON text of a value that is too deep, or of a number that is too long or out of range. */
export class RawJson {
  /** @param {string} text */
  constructor(text) { this.text = text; }
}

export class QuorateError extends Error {
  /** @param {{code: number, name: string, description: string} & Record<string, any>} details */
  constructor(details, cause = undefined) {
    super(details.description, cause === undefined ? {} : { cause });
    this.code = details.code;
    this.name = details.name;
    this.description = details.description;
    /** @type {number | undefined} */
    this.actualVersion = details.actual_version;
    /** The whole error as the node sent it. */
    this.details = details;
    /** @type {NewEvent[] | undefined} Of an append: its events with their ids, to send again. */
    this.events = undefined;
  }
}

export class Quorate {
  #urls; #node = 0; #tokenSource; #token; #timeout; #tryTimeout; #silence; #onRetry;

  /**
   * @param {string[]} urls of the nodes; the first is used until it fails
   * @param {object} [options]
   * @param {string | (() => string | Promise<string>)} [options.token] a function is called for the
   *   first request, and again after a 401
   * @param {number} [options.timeoutMs] for a request with all its tries
   * @param {number} [options.tryTimeoutMs] for the first try of a request that is safe to repeat
   * @param {number} [options.silenceMs] after which follow takes a connection for dead
   * @param {(error: QuorateError, url: string) => void} [options.onRetry] for your log
   */
  constructor(urls, { token, timeoutMs = 30e3, tryTimeoutMs = 3e3, silenceMs = 45e3, onRetry } = {}) {
    if (!Array.isArray(urls) || !urls.length) throw new TypeError("urls must list at least one node");
    this.#urls = urls.map((url) => {
      if (!/^https?:$/.test(new URL(url).protocol)) throw new TypeError(`${url} is not an HTTP URL`);
      return url.trim().replace(/\/+$/, "");
    });
    this.#tokenSource = token;
    this.#timeout = timeoutMs;
    this.#tryTimeout = tryTimeoutMs;
    this.#silence = silenceMs;
    this.#onRetry = onRetry;
  }

  /**
   * Appends the events atomically. Events without an id get one, so that retries never write twice.
   * @param {string} store
   * @param {string} stream
   * @param {NewEvent[]} events
   * @param {{conditions?: object[], signal?: AbortSignal}} [options]
   * @returns {Promise<{first_version: number, version: number, first_position: number,
   *   position: number, duplicate: boolean, ids: string[]}>}
   */
  async append(store, stream, events, expectedVersion = ANY, { conditions, signal } = {}) {
    if (!Number.isInteger(expectedVersion) && typeof expectedVersion !== "bigint") {
      throw failure(400, "bad_request", `the expected version is ${expectedVersion}; give an integer, or ANY`);
    }
    events = events.map((event) => ({ ...event, id: event.id || randomId() }));
    const body = { events, expected_version: expectedVersion, conditions };
    try {
      const subject = subjectOf(store, `write.append.${nameOf("stream", stream)}`);
      const reply = await this.#call(subject, body, "repeat", signal);
      return { ...reply, ids: events.map((event) => event.id) };
    } catch (error) {
      if (error instanceof QuorateError) error.events = events;
      throw error;
    }
  }

  /**
   * Yields the events of a stream or of the store, one page after the other.
   * @param {string} store
   * @param {Selection & {limit?: number, backward?: boolean}} [selection] limit is a page's size
   * @returns {AsyncGenerator<Event>}
   */
  async *read(store, { stream, signal, ...fields } = {}) {
    const subject = readSubject(store, stream, fields);
    for (;;) {
      const page = await this.#call(subject, fields, "read", signal);
      for (const event of page.events ?? []) yield { ...event, incarnation: page.incarnation };
      if (page.end) return;
      fields[stream == null ? "after" : "from"] = page.next;
      fields.incarnation = page.incarnation;
    }
  }

  /**
   * Yields past events and then new ones, until you leave the loop or the signal aborts.
   * @param {string} store
   * @param {Selection} [selection]
   * @returns {AsyncGenerator<Event>}
   */
  async *follow(store, { stream, signal, ...fields } = {}) {
    const subject = readSubject(store, stream, fields), body = encode(fields);
    const tries = { failures: 0, deadline: Infinity, signal }, headers = { Accept: "text/event-stream" };
    while (!signal?.aborted) {
      await this.#choose(tries);
      const exchange = new Exchange(signal);
      try {
        const response = await exchange.within(this.#silence, exchange.post(tries, subject, body, headers));
        if (!response.ok || !response.headers.get("Content-Type")?.startsWith("text/event-stream")) {
          throw refusal(response, tryParse(await exchange.within(this.#silence, exchange.text())));
        }
        tries.renewed = false;
        for await (const message of exchange.messages(this.#silence)) {
          if (signal?.aborted) return;
          if (message.event === "error") throw refusal(response, tryParse(message.data));
          if (message.id) headers["Last-Event-ID"] = message.id;
          if (!message.data) continue;
          tries.failures = 0;
          yield { ...parse(message.data), incarnation: parse(message.id.split("-")[0]) };
        }
        throw failure(504, "no_answer", "the node ended the stream");
      } catch (error) {
        exchange.close();
        if (!signal?.aborted && !(await this.#retry(tries, error))) throw error;
      } finally {
        exchange.close();
      }
    }
  }

  /**
   * Calls the handler for each event of a subscription, until the signal aborts. An event is
   * acknowledged when the handler returns, and delivered again when it throws.
   * @param {string} store
   * @param {string} subscription
   * @param {(event: Event) => unknown} handler
   * @param {{limit?: number, signal?: AbortSignal}} [options] limit is how many events a fetch gets
   */
  async consume(store, subscription, handler, { limit = 10, signal } = {}) {
    const subject = (verb) => subjectOf(store, `write.subscription.${verb}.${nameOf("subscription", subscription)}`);
    // An outage here is no error: the subscription delivers the event again.
    const settle = (verb, body, kind = "repeat") => this.#call(subject(verb), body, kind).catch((error) => {
      if (!passing(error)) throw error;
    });
    while (!signal?.aborted) {
      let batch;
      try {
        batch = await this.#call(subject("fetch"), { limit, wait_ms: 10e3 }, "read", signal, Infinity);
      } catch (error) {
        if (signal?.aborted) return;
        throw error;
      }
      const { id } = batch, events = batch.events ?? [];
      while (events.length && !signal?.aborted) {
        const event = events.shift(), positions = [event.position], attempts = [event.attempt];
        try {
          await handler(event);
        } catch (error) {
          await settle("nack", { id, positions, attempts, reason: cut(String(error), 256) });
          continue;
        }
        await settle("ack", { id, positions });
      }
      if (events.length) {
        const positions = events.map((e) => e.position), attempts = events.map((e) => e.attempt);
        await settle("nack", { id, positions, attempts, unseen: true }, "once");
      }
    }
  }

  /**
   * Sends any request, such as "orders.read.info". A write is repeated only if it had no effect.
   * @param {string} subject without the prefix "es."
   * @param {object} [body]
   * @param {{signal?: AbortSignal}} [options]
   * @returns {Promise<any>}
   */
  request(subject, body = {}, { signal } = {}) {
    return this.#call(subject, body, subject.split(".")[1] === "read" ? "read" : "once", signal);
  }

  /** @param {"read" | "repeat" | "once"} kind "repeat" is a write that is safe to repeat */
  async #call(subject, fields, kind, signal = undefined, timeout = this.#timeout) {
    const body = encode(fields), wait = fields.wait_ms ?? 0;
    const tries = { failures: 0, deadline: performance.now() + timeout + wait, signal };
    let patience = kind === "once" ? timeout : this.#tryTimeout, unknown = false;
    try {
      for (;;) {
        await this.#choose(tries);
        signal?.throwIfAborted();
        const exchange = new Exchange(signal);
        const ms = Math.min(patience + wait, Math.max(tries.deadline - performance.now(), this.#tryTimeout));
        try {
          const [response, text] = await exchange.within(ms,
            exchange.post(tries, subject, body).then(async (r) => [r, await exchange.text()]));
          const reply = tryParse(text);
          if (response.ok && reply?.type && !reply.error) return reply;
          throw refusal(response, reply);
        } catch (error) {
          if (error.code === 504 && kind !== "read") unknown = true;
          if (exchange.timedOut) patience = Math.min(2 * patience, this.#timeout);
          signal?.throwIfAborted();
          if ((unknown && kind === "once") || !(await this.#retry(tries, error))) throw error;
        } finally {
          exchange.close();
        }
      }
    } catch (error) {
      if (!unknown || CONFLICTS.includes(error?.name)) throw error;
      throw failure(504, "outcome_unknown", `${subject} may or may not take effect: ${error}`, error);
    }
  }

  /** Chooses the node and the token of the next try. */
  async #choose(tries) {
    const source = this.#tokenSource;
    const asked = (this.#token ??= (async () => (typeof source === "function" ? source() : source))());
    try {
      Object.assign(tries, { asked, token: String((await asked) ?? "").trim(), node: this.#node, url: this.#urls[this.#node] });
    } catch (error) {
      this.#token = undefined;
      throw failure(401, "unauthorized", `the token function failed: ${error}`, error);
    }
    if (/[^ -~]/.test(tries.token)) { // the error of Headers would quote it
      this.#token = undefined;
      throw failure(401, "unauthorized", "the token has a line break or another invalid character");
    }
  }

  /** Reports whether another try may help, after the pause that it needs. */
  async #retry(tries, error) {
    if (error.code === 401 && typeof this.#tokenSource === "function") {
      if (this.#token === tries.asked) this.#token = undefined;
      return !tries.renewed && (tries.renewed = true);
    }
    if (!passing(error)) return false;
    tries.renewed = false;
    if (this.#node === tries.node) this.#node = (tries.node + 1) % this.#urls.length;
    const backoff = Math.min(50 * 2 ** tries.failures++, 1e3) * (0.5 + Math.random() / 2);
    const pause = Math.max(backoff, error.details.retry_after_ms ?? 0);
    if (performance.now() + pause >= tries.deadline) return false;
    this.#onRetry?.(error, tries.url);
    await sleep(pause, tries.signal);
    return true;
  }
}

/** One HTTP exchange, which ends on a time-out, on the caller's signal, or when it is closed. */
class Exchange {
  #controller = new AbortController(); #signal; #reader; #reject; timedOut = false;

  constructor(signal) {
    this.#signal = signal;
    signal?.addEventListener("abort", this.close);
    if (signal?.aborted) this.close();
  }

  close = () => {
    this.#signal?.removeEventListener("abort", this.close);
    this.#controller.abort();
    // After a garbage collection, the fetch of some versions of Node 18 ignores its signal.
    this.#reject?.(new Error("closed"));
    this.#reader?.cancel().catch(() => {});
  };

  post({ url, token }, subject, body, more = {}) {
    const headers = new Headers({ "Content-Type": "application/json", ...more });
    if (token) headers.set("Authorization", `Bearer ${token}`);
    const request = { method: "POST", headers, body, redirect: "manual", signal: this.#controller.signal };
    return fetch(`${url}/v1/${encodeURIComponent(subject)}`, request).then((response) => {
      this.#reader = response.body?.getReader();
      if (this.#controller.signal.aborted) this.close();
      return response;
    });
  }

  async text() {
    const decoder = new TextDecoder();
    for (let text = ""; ;) {
      const part = await this.#reader?.read();
      if (!part?.value) return text;
      text += decoder.decode(part.value, { stream: true });
    }
  }

  async within(ms, promise) {
    const timer = setTimeout(() => { this.timedOut = true; this.close(); }, Math.min(ms, 2 ** 31 - 1));
    try {
      return await new Promise((resolve, reject) => { this.#reject = reject; promise.then(resolve, reject); });
    } catch (error) {
      const cause = error?.cause?.errors?.[0] ?? error?.cause; // only Node says why fetch failed
      if (["connect", "getaddrinfo"].includes(cause?.syscall) || UNSENT.test(cause?.code)) {
        throw failure(503, "unreachable", String(cause), error);
      }
      throw failure(504, "no_answer", this.timedOut ? "timed out" : String(cause ?? error), error);
    } finally {
      clearTimeout(timer);
    }
  }

  /** Yields the complete messages of an event stream. */
  async *messages(silence) {
    const decoder = new TextDecoder();
    for (let rest = "", message = {}; ;) {
      const { done, value } = await this.within(silence, this.#reader.read());
      if (done) return;
      const lines = decoder.decode(value, { stream: true }).split("\n");
      lines[0] = rest + lines[0];
      rest = lines.pop();
      for (const line of lines) {
        const field = /^(id|event|data): ?/.exec(line);
        if (field) message[field[1]] = line.slice(field[0].length).trimEnd();
        if (line.trim()) continue;
        yield message;
        message = {};
      }
    }
  }
}

// The store looks for an append's ids before it reports these, so no earlier try was written.
const CONFLICTS = ["wrong_expected_version", "condition_failed", "event_id_conflict"];
// Node's codes for a connection that timed out, or whose certificate it does not accept.
const UNSENT = /^(UND_ERR_CONNECT_TIMEOUT|ERR_TLS_CERT_|CERT_|UNABLE_TO_|(DEPTH_ZERO_)?SELF_SIGNED_CERT|INVALID_(CA|PURPOSE))/;

const failure = (code, name, description, cause) => new QuorateError({ code, name, description }, cause);
const passing = (error) => error instanceof QuorateError && [429, 503, 504].includes(error.code);

/** Returns the error in a reply. A proxy's 5xx does not say whether a node got the request. */
function refusal({ status, headers }, reply) {
  if (reply?.type && reply.error?.name) return new QuorateError(reply.error);
  const [code, name] = status >= 300 && status < 500 ? [status, "http_error"] : [504, "no_answer"];
  const description = `HTTP ${status} without a node's reply`;
  return new QuorateError({ code, name, description, retry_after_ms: 1e3 * headers.get("Retry-After") || 0 });
}

function encode(fields) {
  const body = new TextEncoder().encode(stringify(fields));
  if (body.length > 4 << 20) throw failure(413, "payload_too_large", "the request has more than 4 MiB");
  return body;
}

function nameOf(what, name) {
  if (typeof name !== "string") throw failure(400, "bad_name", `the ${what} name is ${name}; it must be a string`);
  return name;
}

function subjectOf(store, rest) {
  if (nameOf("store", store).includes(".")) throw failure(400, "bad_name", `the store name ${store} has a dot`);
  return `${store}.${rest}`;
}

function readSubject(store, stream, { query }) {
  return subjectOf(store, stream != null ? `read.stream.${nameOf("stream", stream)}` : query ? "read.query" : "read.all");
}

function sleep(ms, signal) {
  return new Promise((resolve) => {
    const wake = () => { clearTimeout(timer); signal?.removeEventListener("abort", wake); resolve(); };
    const timer = setTimeout(wake, signal?.aborted ? 0 : ms);
    signal?.addEventListener("abort", wake);
  });
}

const cut = (text, bytes) => new TextDecoder().decode(new TextEncoder().encode(text).slice(0, bytes), { stream: true });

const NODE_CRYPTO = "node:crypto"; // for Node 18; as a variable, so that bundlers leave it alone
const random = globalThis.crypto ?? (await import(NODE_CRYPTO)).webcrypto;
const randomId = () => Array.from(random.getRandomValues(new Uint8Array(16)), (b) => b.toString(16).padStart(2, "0")).join("");

// A BigInt or a RawJson passes through JSON.parse and JSON.stringify as this prefix and an index.
const MARK = randomId();
const MAX_DEPTH = 200, MAX_DIGITS = 4300; // beyond these, a value is a RawJson

/** As JSON.stringify, and writes a BigInt as a number and a RawJson as its text. Refuses NaN. */
export function stringify(value) {
  const texts = [];
  return JSON.stringify(value, (key, v) => {
    if (typeof v === "number" && !Number.isFinite(v)) { // JSON.stringify would write null
      throw failure(400, "bad_request", `${key || "the value"} is ${v}, which JSON cannot express`);
    }
    return typeof v === "bigint" || v instanceof RawJson ? MARK + (texts.push(v.text ?? v) - 1) : v;
  }).replace(new RegExp(`"${MARK}(\\d+)"`, "g"), (_, index) => texts[index]);
}

/** As JSON.parse, and returns a BigInt or a RawJson for what a plain value cannot hold. */
export function parse(text) {
  const values = [];
  let marked = "", at = 0, depth = 0, opened;
  const mark = (start, end, value) => {
    marked += `${text.slice(at, start)}"${MARK}${values.push(value) - 1}"`;
    at = end;
  };
  for (const { 0: token, index } of text.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"?|[[\]{}]|-?\d[\d.eE+-]*/g)) {
    if (token === "[" || token === "{") {
      if (depth++ === MAX_DEPTH) opened = index;
    } else if (token === "]" || token === "}") {
      if (--depth === MAX_DEPTH) mark(opened, index + 1, new RawJson(text.slice(opened, index + 1)));
    } else if (token[0] !== '"' && depth <= MAX_DEPTH) {
      const value = numberOf(token);
      if (typeof value !== "number") mark(index, index + token.length, value);
    }
  }
  if (!values.length) return JSON.parse(text);
  return JSON.parse(marked + text.slice(at),
    (_, v) => (typeof v === "string" && v.startsWith(MARK) ? values[v.slice(MARK.length)] : v));
}

function numberOf(token) {
  const number = Number(token);
  if (token.length > MAX_DIGITS) return new RawJson(token);
  if (/^-?\d+$/.test(token)) return Number.isSafeInteger(number) ? number : BigInt(token);
  return Math.abs(number) === Infinity || (number === 0 && /^[-0.]*[1-9]/.test(token)) ? new RawJson(token) : number;
}

function tryParse(text) {
  try { return parse(text); } catch { return undefined; }
}
