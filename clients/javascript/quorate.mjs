// A client of Quorate's HTTP API, for Node 18 or later, browsers and workers. It needs no other file.
// quorate.d.mts has its types and their documentation. SPDX-License-Identifier: Apache-2.0

export const NO_STREAM = -1, ANY = -2, STREAM_EXISTS = -4;

// A program may load this module twice, with import and with require. Brands work across the copies.
const KIND = Symbol.for("quorate.kind"), SENT = Symbol.for("quorate.sent");

export class RawJson {
  constructor(text) { this.text = text; }
  get [KIND]() { return "RawJson"; }
  static [Symbol.hasInstance](value) { return value?.[KIND] === "RawJson"; }
}

export class QuorateError extends Error {
  constructor(details, cause = undefined) {
    super(details.description, cause === undefined ? {} : { cause });
    this.code = details.code;
    this.name = details.name;
    this.description = details.description;
    this.actualVersion = details.actual_version;
    this.details = details;
    this.events = undefined;
  }

  get [KIND]() { return "QuorateError"; }
  static [Symbol.hasInstance](value) {
    return this === QuorateError ? value?.[KIND] === "QuorateError" : super[Symbol.hasInstance](value);
  }
}

export function later(ms) {
  if (typeof ms !== "number" || !(ms <= LONGEST_LATER)) {
    throw new RangeError(`later takes milliseconds, for up to 90 days; it got ${ms}`);
  }
  return verdict({ later_ms: Math.ceil(Math.max(ms, 0)) });
}

export function park(reason) {
  return verdict({ park: true, reason: reasonOf(reason ?? "") });
}

// A Map survives the way from a worker, and cannot come from an event's data. As JSON it would look like success.
const verdict = (nack) => Object.assign(new Map([["quorate.nack", nack]]), {
  toJSON: () => refuse("later and park cannot travel as JSON; call them in the consumer's process"),
});
const nackOf = (value) => (tagOf(value) === "Map" ? value.get("quorate.nack") : undefined);
const tagOf = (value) => Object.prototype.toString.call(value).slice(8, -1);

export class Quorate {
  #nodes;

  constructor(urls, options = {}) {
    const given = known("new Quorate", options, "token timeoutMs tryTimeoutMs silenceMs onRetry trace", warn);
    const { token, onRetry, trace } = given;
    const [timeoutMs, tryTimeoutMs, silenceMs] = Object.entries({ timeoutMs: 30e3, tryTimeoutMs: 3e3, silenceMs: 45e3 })
      .map(([name, otherwise]) => duration(name, given[name], otherwise));
    this.#nodes = new Nodes(urls, { token, timeoutMs, tryTimeoutMs, silenceMs, onRetry, trace });
  }

  async append(store, stream, events, expectedVersion = ANY, options = {}) {
    if (!Number.isInteger(expectedVersion) && typeof expectedVersion !== "bigint") {
      throw badRequest(`the expected version is ${expectedVersion}; give an integer, or ANY`);
    }
    if (arguments.length === 4 && arguments[3] === undefined) warn("the expected version is undefined, so any will do; give ANY if you mean that");
    const { conditions, incarnation, signal } = appendOptions(options);
    const route = routeOf(store, "write.append", nameOf("stream", stream));
    return this.#append(route, { events: withIds(events), expected_version: expectedVersion, conditions }, signal, { incarnation });
  }

  read(store, selection = {}) { return this.#read(store, copyOf(selection)); }

  follow(store, selection = {}) {
    const left = new AbortController(), events = this.#follow(store, copyOf(selection), left), end = events.return.bind(events);
    // A generator's own methods would wait for a pending next, and so for the next event.
    events.return = (value) => { left.abort(); return end(value); };
    events.throw = async (error) => { await events.return(); throw error; };
    return events;
  }

  async *#read(store, selection) {
    const { route, fields, signal } = selectionOf(store, selection);
    for (let streams, history, first = true; ; first = false) {
      const page = await this.#nodes.page(route, fields, signal);
      if ((streams ??= page.selection ?? "") !== (page.selection ?? "")) {
        throw failure(409, "position_unknown", "the new token has other streams; read again from the start");
      }
      checkHistory(history, page);
      history = page.history;
      if ((!first || fields.from > 0) && hasGap(fields, page)) console.warn(`quorate: ${JSON.stringify(route.subject)}: ${GAP}`);
      for (const event of page.events ?? []) yield { ...event, incarnation: page.incarnation };
      if (page.end) return;
      fields[selection.stream == null ? "after" : "from"] = page.next;
      fields.incarnation = page.incarnation;
    }
  }

  async *#follow(store, selection, left) {
    const { route, fields, signal } = selectionOf(store, selection), forget = onAbort(signal, () => left.abort());
    try {
      yield* this.#nodes.follow(route, fields, left.signal);
    } finally {
      forget();
    }
  }

  async update(store, stream, decision) {
    const { signal } = decisionOf("update", decision, "");
    const route = routeOf(store, "write.append", nameOf("stream", stream));
    const fold = new StreamFold(this.#nodes, routeOf(store, "read.stream", stream), decision);
    const { events, reply } = await fold.decide((events) => {
      // A deleted stream still matches its last version.
      const conditions = fold.version === NO_STREAM ? undefined : [{ stream, version: STREAM_EXISTS }];
      const body = { events, expected_version: fold.version, conditions };
      return this.#append(route, body, signal, fold.basis);
    });
    try {
      if (reply) await fold.advance(stream, events, reply);
    } catch (cause) {
      const error = failure(500, "state_unknown", `the events are written, but cannot be folded: ${cause}`, cause);
      throw Object.assign(error, { events });
    }
    return { state: fold.state, events, duplicate: Boolean(reply?.duplicate), version: fold.version, position: fold.position };
  }

  async decide(store, decision) {
    const { stream, signal } = decisionOf("decide", decision, " query stream");
    if (!decision.query) throw new TypeError("decide needs a query, which selects the events that the decision depends on");
    const query = new RawJson(stringify(decision.query)); // the caller may change its object
    const route = routeOf(store, "write.append");
    const fold = new QueryFold(this.#nodes, routeOf(store, "read.query"), decision);
    fold.query = query;
    const { events, reply } = await fold.decide((events) => {
      for (const event of events) if (!("stream" in event)) event.stream = stream;
      for (const event of events) nameOf("stream", event.stream);
      return this.#append(route, { events, conditions: [{ query, after: fold.position }] }, signal, fold.basis);
    });
    return { state: fold.state, events, duplicate: Boolean(reply?.duplicate), position: Math.max(reply?.position ?? 0, fold.position) };
  }

  async consume(stores, subscription, handler, options = {}) {
    const names = "limit signal create erasures concurrency onError";
    const isNew = String(stores).includes("*") || options?.create || options?.erasures;
    await new Consumer(this.#nodes, stores, subscription, handler, known("consume", options, names, isNew ? refuse : warn)).run();
  }

  async request(subject, body = {}, options = {}) {
    const { signal } = known("request", options, "signal", refuseConditions);
    const [store, group, ...rest] = nameOf("subject", subject).split(".");
    const verb = [group, ...rest.splice(0, group === "write" && rest[0] === "subscription" ? 2 : 1)].join(".");
    if (!/^[\w.-]*$/.test(verb)) throw failure(400, "bad_subject", `${verb} is no verb`);
    const route = routeOf(store, verb, rest.length ? nameOf("last", rest.join(".")) : undefined);
    if (/^write\.appends?$/.test(verb)) return this.#nodes.append(route, stringify(body), "once", { signal });
    return this.#nodes.call(route, body, group === "read" ? "read" : "once", { signal });
  }

  async resend(error, options = {}) {
    const { signal } = known("resend", options, "signal", refuse), sent = error?.[SENT];
    if (!sent) throw new TypeError("resend takes the error of append, update or decide");
    return this.#append(sent.route, sent.body, signal, sent.basis, sent.text, error.name === "outcome_unknown");
  }

  // The text is made at once, since the caller may change its objects.
  async #append(route, body, signal, basis, text = stringify(body), unknown = false) {
    const { events } = body;
    try {
      const reply = await this.#nodes.append(route, text, "repeat", { signal, ...basis, unknown, events: events.length });
      reply.ids = events.map((event) => event.id);
      return reply;
    } catch (error) {
      if (error instanceof QuorateError) {
        Object.defineProperty(error, SENT, { value: { route, body, basis, text }, configurable: true }).events = events;
      }
      throw error;
    }
  }
}

// Arguments

const badRequest = (description) => failure(400, "bad_request", description);
const refuse = (problem) => { throw new TypeError(problem); };
const warned = new Set();

function warn(problem) {
  if (warned.size < 100 && warned.size < warned.add(problem).size) console.warn(`quorate: ${problem}`);
}

/** Returns the options, and reports those whose names are not listed. */
function known(call, options, names, report) {
  if (options == null) return {};
  if (typeof options !== "object" || Array.isArray(options) || typeof options.aborted === "boolean") {
    report(`${call} takes its options in an object, with the keys: ${names}`, "", options);
    return {};
  }
  for (const key in options) {
    if (!` ${names} `.includes(` ${key} `)) report(`${call} has no option ${key}; it has: ${names}`, key, options[key]);
  }
  return options;
}

/** Refuses an unknown option that looks like a condition, since the write would ignore it. */
function refuseConditions(problem, key, value) {
  const isCondition = (v) => v instanceof Object && ["version", "query", "after", "items"].some((name) => name in v);
  if (/cond|incar|expect|version|revision|^(stream|query|after|if.*)$/i.test(key) || (!key && typeof value === "number") ||
    [value].flat().some(isCondition)) throw badRequest(`${problem}; nothing was written`);
  warn(problem);
}

function appendOptions(options) {
  const given = Array.isArray(options) ? { conditions: options } : known("append", options, "conditions incarnation signal", refuseConditions);
  const { conditions } = given;
  if (conditions != null && !(Array.isArray(conditions) && conditions.every((c) => c && typeof c === "object"))) {
    throw badRequest("conditions must be an array, as in [{ stream, version }]");
  }
  return given;
}

function decisionOf(call, decision, more) {
  const given = known(call, decision, `initial evolve decide attempts incarnation signal${more}`, refuse);
  for (const name of ["initial", "evolve", "decide"]) {
    if (typeof given[name] !== "function") throw new TypeError(`${call} needs the function ${name}`);
  }
  positive("attempts", given.attempts);
  return given;
}

/** Returns the text of an incarnation, or "" for none. */
function incarnationOf(given) {
  if (!/^\d*$/.test(given ?? "")) throw badRequest(`Store-Incarnation is ${given}; give the incarnation of an event`);
  return String(given ?? "").replace(/^0+/, "");
}

function positive(name, value) {
  if (value !== undefined && !(Number.isInteger(value) && value > 0)) throw new RangeError(`${name} must be 1 or more`);
  return value;
}

/** Returns an option in milliseconds. A value from the environment may be a text, or missing. */
function duration(name, value, otherwise) {
  if (value == null) return otherwise;
  if (value !== "" && Number(value) >= 0) return Number(value);
  warn(`${name} is "${value}", which is no number of milliseconds; ${otherwise} is used`);
  return otherwise;
}

// A generator begins at its first next, and the caller may have changed its object by then.
const copyOf = (selection) => (selection && typeof selection === "object" ? { ...selection } : selection);

function selectionOf(store, selection) {
  if (typeof selection !== "object" || !selection) throw badRequest("give a selection, as in { stream: name }");
  const { stream, signal, ...fields } = selection;
  if (fields.snapshot || fields.snapshot_at != null) {
    throw badRequest("read and follow yield only events, so they would drop the snapshot; use request for it");
  }
  if (stream !== undefined) return { route: routeOf(store, "read.stream", nameOf("stream", stream)), fields, signal };
  if ("stream" in selection) warn("the stream of a read is undefined, so it reads all streams; leave the key out if you mean that");
  return { route: routeOf(store, fields.query ? "read.query" : "read.all"), fields, signal };
}

function nameOf(what, name) {
  if (typeof name !== "string") throw failure(400, "bad_name", `the ${what} name is ${name}; it must be a string`);
  if (!name || /\p{Cs}/u.test(name)) throw failure(400, "bad_name", `the ${what} name is empty, or has half of a surrogate pair`);
  return name;
}

/**
 * A proxy may normalize a path, so a name that it could change travels as a parameter. Other names stay in the
 * path, where nodes of 0.4.0 understand them too.
 */
function routeOf(store, verb, name = undefined) {
  if (!/^[\w-]{1,64}$/.test(nameOf("store", store))) {
    throw failure(400, "bad_name", `the store name ${JSON.stringify(store)} is not 1 to 64 letters, digits, _ or -`);
  }
  const subject = `${store}.${verb}`;
  if (name === undefined) return { store, subject, path: subject };
  const joint = /[\0- %?#;\\]|\/[/.]|[/.]$/.test(name) ? "?name=" : ".";
  return { store, subject: `${subject}.${name}`, path: subject + joint + encodeURIComponent(name) };
}

const EVENT_FIELDS = ["type", "id", "data", "data_base64", "metadata", "tags", "time", "stream"];

/** Returns copies of the events, each with an id. */
function withIds(events) {
  if (!Array.isArray(events) || !events.every((event) => event && typeof event === "object")) {
    throw badRequest("events must be an array, as in [{ type, data }]; [] has none");
  }
  return events.map((given) => {
    const json = given.toJSON?.(), [first, second] = Object.hasOwn(given, "toJSON") ? [json, given] : [given, json];
    const { toJSON, ...copy } = first;
    for (const name of EVENT_FIELDS) { // an instance may have them as getters, or only in its toJSON
      const value = first[name] !== undefined ? first[name] : second?.[name];
      if (value !== undefined) copy[name] = value;
    }
    if (!copy.id) copy.id = randomId();
    return copy;
  });
}

let idsMade = 0;

function randomId() {
  // This is the fastest way in Node. Browsers have it only on secure pages.
  if (globalThis.crypto?.randomUUID) return globalThis.crypto.randomUUID().replaceAll("-", "");
  const words = globalThis.crypto?.getRandomValues(new Uint32Array(4))
    // Node 18 has no global crypto, and a program may have seeded Math.random.
    ?? Uint32Array.of(Math.random() * 2 ** 32, Math.random() * 2 ** 32, performance.timeOrigin * 1e3, idsMade++);
  return words.reduce((text, word) => text + word.toString(16).padStart(8, "0"), "");
}

// Decisions

const PAGE = 1000, ATTEMPTS = 30, RESTARTS = 10;
const OUTDATED = ["wrong_expected_version", "condition_failed", "position_unknown"]; // after these, a decision is taken again

/** Throws unless the page continues one that has ended with this history. */
function checkHistory(history, page) {
  if (history && page.after_history && history !== page.after_history) {
    throw failure(409, "position_unknown", "the store has gone back in time; read again from the start");
  }
}

const GAP = "events at which the read of a stream was to continue have been removed";
const SHORTENED = "update has found a stream whose first events are removed; its state lacks them, even if there is a snapshot";

/** Reports whether the page of a stream begins later than was asked for. */
const hasGap = ({ from, backward, query, from_time: since }, { events, end, last_version: last }) =>
  !backward && !query && !since && (events?.length ? events[0].version > from : end && last >= from);

/** The state that a decision is based on. A subclass's read folds new events, and returns false to start again. */
class Fold {
  constructor(nodes, route, decision) {
    const { signal, attempts, incarnation } = decision; // the caller may change its object
    Object.assign(this, { nodes, route, decision: { signal, attempts, incarnation } });
    for (const name of ["initial", "evolve", "decide"]) this.decision[name] = decision[name].bind(decision);
  }

  async restart() {
    Object.assign(this, { state: await this.decision.initial(), version: NO_STREAM, position: 0 });
    this.incarnation = this.erasures = this.history = undefined;
  }

  get basis() {
    return { incarnation: this.incarnation || this.decision.incarnation, history: this.history };
  }

  async evolve(event) {
    this.accepted = event.taken ?? event.time;
    const state = this.decision.evolve(this.state, Object.assign(event, { incarnation: this.incarnation }));
    this.state = typeof state?.then === "function" ? await state : state;
  }

  async page(fields) {
    const page = await this.nodes.page(this.route, { ...fields, limit: PAGE }, this.decision.signal);
    if ((this.incarnation ??= page.incarnation) !== page.incarnation) throw failure(409, "position_unknown", "the store was recreated");
    if (this.next === (fields.from ?? fields.after)) checkHistory(this.history, page);
    [this.next, this.history] = [page.next, page.history];
    return page;
  }

  async catchUp() {
    for (let restarts = 0; restarts < RESTARTS; restarts++) {
      if (await this.read()) return;
      await this.restart();
    }
    throw failure(409, "position_unknown", `${this.route.subject}: events were removed while they were read, ${RESTARTS} times`);
  }

  async decide(append) {
    await this.restart();
    for (let attempt = 1; ; attempt++) {
      await this.catchUp();
      const required = incarnationOf(this.decision.incarnation);
      if (required && this.incarnation && required !== String(this.incarnation)) {
        throw failure(409, "position_unknown", "the store was recreated or restored since that incarnation");
      }
      const events = withIds(await this.decision.decide(this.state));
      try {
        return { events, reply: events.length ? await append(events) : undefined };
      } catch (error) {
        if (!OUTDATED.includes(error?.name) || attempt >= (this.decision.attempts ?? ATTEMPTS)) throw error;
      }
      await sleep(Math.random() * 2 ** Math.min(attempt + 1, 9), this.decision.signal);
    }
  }
}

class StreamFold extends Fold {
  async read() {
    // Begin at the last known event. If it is gone, so are others that the state includes.
    for (let from = Math.max(this.version, 0); ;) {
      let page;
      try {
        page = await this.page({ from });
      } catch (error) {
        if (!["stream_not_found", "position_unknown"].includes(error?.name)) throw error;
        this.incarnation = error.details.incarnation;
        return error.name === "stream_not_found" && this.version === NO_STREAM;
      }
      const events = page.events ?? [];
      if (this.version !== NO_STREAM && events[0]?.version !== from) return false;
      if (from === this.version && (events[0].taken ?? events[0].time) !== this.accepted) return false; // the store has gone back in time
      for (const event of events) {
        if (event.version <= this.version) continue;
        if (this.version === NO_STREAM && event.version > 0) warn(SHORTENED);
        [this.version, this.position] = [event.version, event.position];
        await this.evolve(event);
      }
      if (page.end) {
        if (this.version === NO_STREAM && page.last_version >= 0) warn(SHORTENED);
        this.version = Math.max(this.version, page.last_version ?? NO_STREAM); // its last events may be gone
        return true;
      }
      from = page.next;
    }
  }

  /** Folds the events that were just appended, as a read would return them. */
  async advance(stream, events, reply) {
    const written = parse(stringify(events)), time = new Date().toISOString();
    // Duplicates may be old, or gone. Only the store knows what it has made of an event's own time.
    if (reply.duplicate || written.some((event) => event.time || event.metadata?.["ce-time"])) {
      const { incarnation } = this;
      await this.catchUp();
      if (incarnation && this.incarnation !== incarnation) throw failure(409, "position_unknown", "the store was recreated");
      return;
    }
    for (const [i, event] of written.entries()) {
      if (!event.tags?.length) delete event.tags;
      await this.evolve({ ...event, stream, time, version: reply.first_version + i, position: reply.first_position + i });
    }
    [this.version, this.position] = [reply.version, reply.position];
  }
}

class QueryFold extends Fold {
  async read() {
    for (;;) {
      let page;
      try {
        page = await this.page({ query: this.query, after: this.position });
      } catch (error) {
        if (error?.name === "position_unknown") return false;
        throw error;
      }
      if (page.selection) throw failure(403, "forbidden", 'decide needs a token whose claim streams is ["*"]; nothing was written');
      const erasures = page.erasures ?? 0; // if it changes, the earlier pages do too
      if ((this.erasures ??= erasures) !== erasures) return false;
      for (const event of page.events ?? []) await this.evolve(event);
      this.position = page.scanned ?? page.next;
      if (page.end) return true;
    }
  }
}

// Consumers

const LONGEST_LATER = 90 * 86400e3, LONGEST_NACK = 3600e3, TRACE_LIFE = 300e3;
const POLL = 250; // between fetches while a store is being handled
const CAREFUL = 10; // after a slow handler, so many of its store's events are handled one to a fetch
const SETTLE = 10e3; // for the tries of an ack or a nack
const SLOW_HANDLER = "the handler has exceeded ack_wait_ms, which uses up an attempt of its event and of those that wait; raise ack_wait_ms";
const RETURNED = "the handler has returned a function, an Observable or an error, which is ignored; its event is acknowledged";
const UNHANDLED = "were not handled, and do not come again with ack: none";
const SETTINGS_CHANGED = "the subscription no longer has the settings of this consumer; restart it if they are the right ones";
// What an update must send to restore the default of each setting.
const SETTINGS = {
  query: { all: true }, ack_wait_ms: 0, max_in_flight: 0, max_attempts: 0, backoff_ms: 0, max_backoff_ms: 0,
  ordered: false, description: "",
};

/** One call of consume. Each store's events of a fetch are handled in order, in a lane. */
class Consumer {
  #lanes = new Map(); #stop = new AbortController(); #failed; #ended; #problems = new Set();
  #revision; #checked; #applied; #idle = true;
  #slow = new Map(); // by store: how many more events are handled one to a fetch
  #running = new Set(); // deliveries whose handlers have not returned in time, until that is reported
  #lastAttempt;

  constructor(nodes, stores, name, handler, { limit = 10, signal, create, erasures, concurrency, onError }) {
    if (typeof handler !== "function") throw new TypeError("consume needs a function that handles an event");
    Object.assign(this, { nodes, stores, name: nameOf("subscription", name), handler, limit, signal, erasures });
    this.concurrency = positive("concurrency", concurrency) ?? 8;
    this.onError = onError ?? ((error, event) => console.warn(
      `quorate: ${name}${event ? `, event ${event.position} of ${event.store}` : ""}:`, event ? error : String(error)));
    this.pattern = nameOf("store", stores).includes("*");
    this.anyNode = this.pattern || Boolean(erasures); // the verbs of the cluster, and not those of the store
    if (create != null) {
      known("create", create, `${Object.keys(SETTINGS).join(" ")} from_time after from_end`, refuse);
      this.create = parse(stringify(create)); // the caller may change its object
    }
  }

  async run() {
    const stop = () => this.#stop.abort(), { signal } = this.#stop, forget = onAbort(this.signal, stop);
    try {
      for (let prepared = false; !signal.aborted;) {
        try {
          if (!prepared) await this.#prepare();
          prepared = true;
          await this.#round();
        } catch (error) {
          if (signal.aborted) break;
          if (!passing(error)) throw error;
          await this.onError(error);
          await sleep(Math.max(error.details.retry_after_ms ?? 0, 1e3), signal);
        }
      }
    } finally {
      stop();
      forget();
      await Promise.all(this.#lanes.values());
    }
    if (this.#failed) throw this.#failed.error;
  }

  #call(verb, body, kind, options = { signal: this.#stop.signal }) {
    const route = this.anyNode ? routeOf("cluster", `write.${verb}`, this.name)
      : routeOf(this.stores, `write.subscription.${verb}`, this.name);
    return this.nodes.call(route, body, kind, options);
  }

  async #prepare() {
    if (this.erasures && !this.pattern && !this.create) { // an erased store cannot say how long its notice must wait
      this.unchanged = { ack_wait_ms: (await this.#config(this.stores))?.ack_wait_ms };
    }
    if (this.anyNode || !this.create) return;
    try {
      this.#applied = stringify((await this.#call("create", this.create, "repeat")).config);
    } catch (error) {
      if (error?.name !== "subscription_exists") throw error;
      const settings = Object.entries(SETTINGS).map(([key, unset]) => [key, this.create[key] ?? unset]);
      this.#applied = stringify((await this.#call("update", { ...Object.fromEntries(settings), ack: "explicit" }, "repeat")).config);
    }
  }

  /** Reports settings of another process. If it restored its own, an old version would undo those of a new one. */
  async #checkSettings() {
    if (!this.#applied || this.#revision === this.#checked) return;
    const found = stringify(await this.#config(this.stores));
    this.#checked = this.#revision;
    if (found && found !== this.#applied) await this.onError(failure(409, "settings_changed", SETTINGS_CHANGED));
  }

  async #round() {
    await this.#checkSettings();
    // Each event may be of another store, and none must wait for a lane.
    const limit = this.pattern ? Math.min(this.limit || Infinity, this.concurrency - this.#lanes.size) : this.limit;
    const request = { limit, wait_ms: this.#idle && !this.#lanes.size ? 10e3 : 0 };
    if (this.anyNode) {
      const { stores, erasures, create, unchanged } = this, only = Boolean(unchanged);
      Object.assign(request, { stores, erasures, config: create ?? unchanged, only_existing: only, keep_existing: only });
      request.except = [...this.#lanes.keys()];
    }
    const batch = await this.#fetch(request), fetched = performance.now();
    this.#idle = !batch.events?.length;
    this.#revision = batch.revision ?? this.#revision;
    // Events that keep failing come last, lest they starve the others. One failure may be that of a slow predecessor.
    const turn = ({ store = this.stores, ack_wait_ms: waitMs = batch.ack_wait_ms, attempt }) =>
      (waitMs ? Math.max(attempt, this.#slow.has(store) ? 2 : 1) : 0);
    const byStore = new Map(), deferred = [], events = (batch.events ?? []).sort((a, b) => turn(a) - turn(b));
    if (!this.#lanes.has(this.#lastAttempt?.store) || fetched > this.#lastAttempt.deadline) this.#lastAttempt = undefined;
    for (const { receipt, ack_wait_ms: waitMs = batch.ack_wait_ms, ...fields } of events) {
      const event = { store: this.stores, incarnation: batch.incarnation, ...fields };
      const { store, position, attempt, incarnation } = event;
      // An event that has waited long is given back, lest its handler run after its deadline.
      const stale = waitMs && byStore.size ? fetched + waitMs / 2 : Infinity;
      const once = !waitMs && (this.anyNode || "revision" in batch); // ack: none; 0.4.0 sends neither field
      const deadline = fetched + (waitMs || Infinity);
      const delivery = { event, receipt, stale, deadline, waitMs, once, store, position, attempt, incarnation, id: batch.id };
      // If an event crashes the process at each attempt, the others of its fetches must not be parked with it.
      const isLast = this.pattern && position && attempt > 1 && attempt === (this.create?.max_attempts || 10);
      if (isLast && (this.#lastAttempt ??= delivery) !== delivery) deferred.push(delivery);
      else (byStore.get(store) ?? byStore.set(store, []).get(store)).push(delivery);
    }
    if (deferred.length) await this.#settle("nack", deferred, { unseen: true });
    for (const [store, deliveries] of byStore) {
      const lane = this.#lane(deliveries).catch((error) => {
        this.#failed ??= { error };
        this.#stop.abort();
      }).finally(() => {
        this.#lanes.delete(store);
        this.#ended?.();
      });
      this.#lanes.set(store, lane);
    }
    await this.#report(batch);
    const room = this.pattern ? this.concurrency : 1;
    while (this.#lanes.size) {
      await within(POLL, new Promise((resolve) => { this.#ended = resolve; }));
      for (const delivery of this.#running) if (performance.now() > delivery.deadline) await this.#reportSlow(delivery);
      if (this.#lanes.size < room) break;
    }
  }

  /** A stop does not abandon a fetch that is answered at once, since its events must be given back. */
  async #fetch(request) {
    try {
      if (!request.wait_ms) return await this.#call("fetch", request, "read", { timeout: this.nodes.tryTimeoutMs });
    } catch (error) {
      if (!passing(error)) throw error;
    }
    return this.#call("fetch", request, "read");
  }

  /** Reports each of the fetch's problems when it appears. */
  async #report({ stuck_stores: stuck = [], unregistered }) {
    const before = this.#problems, problems = [...stuck, ...(unregistered ? [{ store: "", error: unregistered }] : [])];
    this.#problems = new Set(problems.map(({ store }) => store));
    for (const problem of problems) if (!before.has(problem.store)) await this.onError(errorOfStore(problem));
  }

  async #lane(deliveries) {
    try {
      while (deliveries.length && (deliveries[0].once || !this.#stop.signal.aborted && performance.now() < deliveries[0].stale)) {
        // A handler that is slow, or has failed at this event before, could use up the attempts of those that wait.
        if ((deliveries[0].attempt > 1 || this.#slow.has(deliveries[0].store)) && deliveries[1]?.waitMs) {
          await this.#settle("nack", deliveries.splice(1), { unseen: true });
        }
        const next = deliveries.shift(), taken = await this.#handle(next);
        await this.#reportSlow(next);
        if (!taken && next.waitMs) break; // with ack: none, the rest would not come again
      }
    } finally {
      if (deliveries[0]?.once) console.warn(`quorate: ${this.name}: ${deliveries.length} events of ${deliveries[0].store} ${UNHANDLED}`);
      else if (deliveries.length) await this.#settle("nack", deliveries, { unseen: true });
    }
  }

  /** Handles an event, and reports whether its store has taken the verdict. */
  async #handle(delivery) {
    const { event, store, position, attempt } = delivery;
    let result;
    try {
      result = await this.nodes.traced(this.nodes.trace && processing(event, this.name), () => this.#timed(delivery));
    } catch (error) {
      const taken = await this.#settle("nack", [delivery], { reason: reasonOf(error), ...await this.#pause(store, attempt) });
      await this.onError(error, event);
      return taken;
    }
    if (isLazy(result)) {
      await this.#settle("nack", [delivery], { unseen: true });
      throw new TypeError("the handler is a generator, or returns an iterator's map, which does nothing by itself; use an array");
    }
    const nack = nackOf(result);
    if (!nack) return this.#settle("ack", [delivery]);
    // A notice of an erasure can only be delayed.
    return this.#settle("nack", [delivery], position ? nack : { delay_ms: Math.min(nack.later_ms, LONGEST_NACK) });
  }

  /** Calls the handler, and notes whether it is slow. */
  async #timed(delivery) {
    const { store, waitMs, deadline } = delivery, began = performance.now();
    this.#running.add(delivery);
    try {
      return await this.#judge(delivery);
    } finally {
      const now = performance.now(), careful = now - began > (waitMs || Infinity) / 2 ? CAREFUL : this.#slow.get(store) - 1;
      if (careful > 0) this.#slow.set(store, careful);
      else this.#slow.delete(store);
      if (now <= deadline) this.#running.delete(delivery);
    }
  }

  async #reportSlow(delivery) {
    if (this.#running.delete(delivery)) await this.onError(failure(409, "slow_handler", SLOW_HANDLER), delivery.event);
  }

  /** Returns what the handler returns, or the verdict that it throws. */
  async #judge({ event, position }) {
    const { handler } = this;
    if (this.erasures && position && ["$erased", "$dropped"].includes(event.type)) return park("it poses as an erasure");
    let result;
    try {
      result = await handler(event);
      if (Array.isArray(result)) result = await verdictOfAll(result);
    } catch (error) {
      if (!nackOf(error)) throw error;
      result = error;
    }
    if (typeof result === "function" || result instanceof Error || result?.[Symbol.observable ?? "@@observable"]) warn(RETURNED);
    if (nackOf(result)?.park && !position) throw new Error("the notice of an erasure cannot be parked");
    return result;
  }

  /** Returns the subscription's settings, or undefined if the store does not have it. */
  async #config(store, options = { signal: this.#stop.signal }) {
    try {
      return (await this.nodes.call(routeOf(store, "read.subscription", this.name), {}, "read", options)).config;
    } catch (error) {
      if (error?.code !== 404) throw error;
    }
  }

  /** Returns the delay after a failed attempt, unless the subscription has a backoff of its own. */
  async #pause(store, attempt) {
    const config = this.create ?? await this.#config(store, { timeout: this.nodes.tryTimeoutMs })
      .catch(() => ({ max_in_flight: 1 })); // its order may matter
    const hold = config?.max_in_flight === 1 || undefined;
    if (config?.backoff_ms && hold) warn("with a backoff, a max_in_flight of 1 keeps no order; leave out backoff_ms if you need one");
    if (config?.backoff_ms) return {};
    return { delay_ms: Math.min(1e3 * 2 ** (attempt - 1), config?.max_backoff_ms || 60e3, LONGEST_NACK), hold };
  }

  /** Reports whether the store has taken the verdict. If not, the events are delivered again. */
  async #settle(verb, deliveries, how = {}) {
    const [{ id, incarnation, store, event, position, waitMs }] = deliveries, each = (key) => deliveries.map((delivery) => delivery[key]);
    const which = this.anyNode ? { receipts: each("receipt") }
      : { id, incarnation, positions: each("position"), attempts: verb === "nack" ? each("attempt") : undefined };
    let problem;
    try {
      const timeout = how.unseen ? this.nodes.tryTimeoutMs : Math.min(SETTLE, this.nodes.timeoutMs);
      const { failed, done } = await this.#call(verb, { ...which, ...how }, how.unseen ? "once" : "repeat", { timeout });
      const counts = position && (verb === "ack" ? waitMs : how.park || "later_ms" in how);
      if (failed?.length) problem = errorOfStore(failed[0]);
      else if (done === 0 && counts) problem = failure(409, "too_late", `store ${store} no longer waited for the handler`);
    } catch (error) {
      if (["subscription_not_found", "store_not_found"].includes(error?.name)) return false; // the next fetch says so
      // Compat 0.4.0: its nodes know no hold, and keep the order only without a delay.
      if (how.hold && error?.name === "bad_request") return this.#settle(verb, deliveries, { reason: how.reason });
      if (!passing(error)) throw error;
      problem = error;
    }
    if (problem) await this.onError(problem, event);
    return !problem;
  }
}

const isLazy = (value) => /Generator$|Iterator Helper$/.test(tagOf(value));

/** Waits for all of a list, as from items.map(async …). Throws its first error, or returns its most urgent verdict. */
async function verdictOfAll(list) {
  const outcomes = await Promise.allSettled(list.map(async (item) => {
    const result = await item;
    if (result?.status === "rejected" && "reason" in result) {
      if (nackOf(result.reason)) return result.reason;
      warn("the handler has returned a rejection from allSettled, and its event is acknowledged; throw it instead");
    }
    const value = result?.status === "fulfilled" ? result.value : result;
    return Array.isArray(value) ? verdictOfAll(value) : value;
  }));
  const failed = outcomes.find(({ status, reason }) => status === "rejected" && !nackOf(reason));
  if (failed) throw failed.reason;
  const delay = (verdict) => nackOf(verdict).later_ms ?? -1;
  const results = outcomes.map(({ value, reason }) => value ?? reason);
  return results.find(isLazy) ?? results.filter(nackOf).sort((a, b) => delay(a) - delay(b))[0];
}

const errorOfStore = ({ store, error }) =>
  new QuorateError(store ? { ...error, store, description: `store ${store}: ${error.description}` } : error);

function reasonOf(error) {
  let text = "an error without a text";
  try { text = String(error); } catch { /* an object without a prototype */ }
  return new TextDecoder().decode(new TextEncoder().encode(text).slice(0, 256), { stream: true });
}

// Traces

/** Describes the handling of an event. Only a prompt first attempt belongs to the event's own trace. */
function processing({ store, metadata, attempt, due, taken, time }, subscription) {
  const { traceparent, tracestate } = metadata ?? {};
  const cause = typeof traceparent === "string" ? { traceparent, tracestate: typeof tracestate === "string" ? tracestate : undefined } : undefined;
  const continues = Boolean(cause) && attempt === 1 && !due && Date.now() - Date.parse(taken ?? time) < TRACE_LIFE;
  return { kind: "process", store, subscription, events: 1, cause, continues };
}

export function tracing(otel, options = {}) {
  const { linksOnly } = known("tracing", options, "linksOnly", refuse), { trace, context, SpanKind } = otel;
  const kinds = { append: SpanKind.PRODUCER, read: SpanKind.CLIENT, process: SpanKind.CONSUMER };
  return async ({ kind, store, subscription, events, cause, continues }, run) => {
    const [, traceId, spanId, flags] = /^[\da-f]{2}-([\da-f]{32})-([\da-f]{16})-([\da-f]{2})(?:-|$)/.exec(cause?.traceparent) ?? [];
    const traceState = cause?.tracestate ? otel.createTraceState?.(cause.tracestate) : undefined;
    const linked = traceId && { traceId, spanId, traceFlags: parseInt(flags, 16), traceState, isRemote: true };
    const child = linked && continues && !linksOnly;
    const parent = child ? trace.setSpanContext(context.active(), linked) : context.active();
    const attributes = { "messaging.system": "quorate", "messaging.operation.name": kind, "messaging.destination.name": store };
    if (subscription) attributes["messaging.destination.subscription.name"] = subscription;
    if (events > 1) attributes["messaging.batch.message_count"] = events;
    const span = trace.getTracer("quorate").startSpan(kind,
      { kind: kinds[kind], attributes, links: linked ? [{ context: linked }] : [], root: kind === "process" && !child }, parent);
    const own = span.spanContext(), headers = {};
    if (trace.isSpanContextValid(own)) {
      headers.traceparent = `00-${own.traceId}-${own.spanId}-${own.traceFlags.toString(16).padStart(2, "0")}`;
      if (own.traceState?.serialize()) headers.tracestate = own.traceState.serialize();
    }
    try {
      return await context.with(trace.setSpan(parent, span), () => run(headers));
    } catch (error) {
      // Only the name, since the text may have personal data. Every aggregate begins with a missing stream.
      if (kind !== "read" || error?.name !== "stream_not_found") {
        span.setAttribute("error.type", String(error?.name ?? "Error"));
        span.setStatus({ code: otel.SpanStatusCode.ERROR });
      }
      throw error;
    } finally {
      span.end();
    }
  };
}

// Requests

const LONGEST_TIMER = 2 ** 31 - 1, UTF8 = new TextDecoder();
// The store looks for an append's ids before it reports these, so no earlier try was written.
const CONFLICTS = ["wrong_expected_version", "condition_failed", "event_id_conflict"];
const NO_PARAMETERS = /^(only reads take parameters|the request has both parameters and a body)/;
// Node's codes for a connection that timed out, or whose certificate it does not accept.
const UNSENT = /^(UND_ERR_CONNECT_TIMEOUT|ERR_TLS_CERT_|CERT_|UNABLE_TO_|(DEPTH_ZERO_)?SELF_SIGNED_CERT|INVALID_(CA|PURPOSE))/;

const failure = (code, name, description, cause) => new QuorateError({ code, name, description }, cause);
const redirected = () => failure(302, "http_error", "a redirect in place of a node's reply");
const passing = (error) => error instanceof QuorateError && [408, 429, 503, 504].includes(error.code);

/** Sends requests to the nodes, and repeats them where that is safe. */
class Nodes {
  #urls; #node = 0; #token; #reached = false;

  constructor(urls, options) {
    Object.assign(this, options);
    if (typeof urls === "string") urls = urls.split(",");
    if (!Array.isArray(urls) || !urls.length) throw new TypeError("urls must list at least one node");
    this.#urls = urls.map((text, i) => {
      let url;
      try { url = new URL(String(text).trim()); } catch { /* its error quotes the URL, which may have a token */ }
      if (!/^https?:$/.test(url?.protocol) || url.search || url.hash) {
        throw new TypeError(`URL ${i + 1} is not like http://host:5222; a token belongs in the option token`);
      }
      this.token ??= decodeURIComponent(url.password || url.username) || undefined;
      return url.origin + url.pathname.replace(/\/+$/, "");
    });
  }

  traced(operation, run) {
    return this.trace ? this.trace(operation, run) : run();
  }

  page(route, fields, signal) {
    const call = () => this.call(route, fields, "read", { signal });
    return fields.wait_ms ? call() : this.traced({ kind: "read", store: route.store }, call);
  }

  append(route, text, kind, { signal, incarnation, history, unknown, events }) {
    const required = incarnation === undefined ? "" : incarnationOf(incarnation);
    return this.traced({ kind: "append", store: route.store, events }, (trace) => {
      const headers = { ...trace, ...(required && { "Store-Incarnation": required }), ...(history && { "Store-History": history }) };
      return this.call(route, new RawJson(text), kind, { signal, headers, unknown });
    });
  }

  /** kind is "read", "repeat" for a write that is safe to repeat, or "once". unknown: an earlier try may have taken effect. */
  async call({ subject, path }, fields, kind, { signal, headers, timeout = this.timeoutMs, unknown = false }) {
    const body = encode(fields), wait = fields?.wait_ms ?? 0;
    const tries = { failures: 0, deadline: performance.now() + timeout + wait, signal, path };
    let patience = kind === "once" ? timeout : this.tryTimeoutMs;
    try {
      for (;;) {
        signal?.throwIfAborted();
        const exchange = new Exchange(signal);
        try {
          await this.#choose(tries);
          const ms = Math.min(patience + wait, Math.max(tries.deadline - performance.now(), this.tryTimeoutMs));
          // With "error", Node does not copy each request, which saves a fifth. But it hides a redirect's status.
          const redirect = this.#reached && globalThis.process?.versions?.undici ? "error" : "manual";
          const [response, text] = await exchange.within(ms,
            exchange.post(tries, body, headers, redirect).then(async (r) => [r, await exchange.text()]));
          const reply = tryParse(text);
          if (!response.ok || !reply?.type || reply.error) throw this.#refusal(response, reply);
          this.#reached = true;
          if (reply.warning) warn(reply.warning);
          if (unknown) delete reply.done; // an earlier try may have done it
          return reply;
        } catch (error) {
          if (error?.code === 408 && kind === "once") throw error; // a proxy may have passed it on
          if ([408, 504].includes(error?.code) && kind !== "read") unknown = true;
          if (exchange.timedOut) patience = Math.min(2 * patience, this.timeoutMs);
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

  async *follow({ path, subject }, { checkpoint, ...fields }, signal) {
    const tries = { failures: 0, deadline: Infinity, signal, path };
    const headers = { Accept: "text/event-stream", "Last-Event-History": "none" };
    const resumeAfter = (id) => {
      const [incarnation, number, history = "none"] = id.split("-"); // 0.4.0 takes only two parts
      Object.assign(headers, { "Last-Event-ID": `${incarnation}-${number}`, "Last-Event-History": history });
    };
    if (checkpoint != null && checkpoint !== "") {
      const [, id, since] = /^(\d+-\d+(?:-[\w.]+)?)(?:@(.+))?$/.exec(checkpoint) ?? [];
      if (!id) throw badRequest("checkpoint must be that of an event from follow");
      resumeAfter(id);
      fields.from_time = since; // a later one, such as the present, would skip events
    }
    const body = encode(fields), silence = this.silenceMs;
    const since = fields.from_time == null ? "" : `@${parse(stringify(fields)).from_time}`;
    while (!signal?.aborted) {
      const exchange = new Exchange(signal);
      let accepted = false;
      try {
        await this.#choose(tries);
        const response = await exchange.within(silence, exchange.post(tries, body, headers));
        if (!response.ok || !response.headers.get("Content-Type")?.startsWith("text/event-stream")) {
          throw this.#refusal(response, tryParse(await exchange.within(silence, exchange.text())));
        }
        [tries.renewed, this.#reached, accepted] = [false, true, true];
        for await (const message of exchange.messages(silence, subject)) {
          if (signal?.aborted) return;
          if (message.event === "error") throw this.#refusal(response, tryParse(message.data));
          if (message.id?.includes("-")) resumeAfter(message.id);
          if (!message.data) continue;
          tries.failures = 0;
          yield { ...parse(message.data), incarnation: parse(message.id.split("-")[0]), checkpoint: message.id + since };
        }
        throw failure(504, "no_answer", "the node ended the stream");
      } catch (error) {
        exchange.close();
        if (!signal?.aborted && !(await this.#retry(tries, error))) throw error;
        tries.renewed &&= !accepted; // the next token may be one that another request got long ago
      } finally {
        exchange.close();
      }
    }
  }

  /** Chooses the node and the token of the next try. */
  async #choose(tries) {
    Object.assign(tries, { node: this.#node, url: this.#urls[this.#node], asked: undefined });
    const before = this.#token; // a failure, or a call that hangs, counts only for the requests that have waited for it
    if (before?.result ? before.result.error : before?.until <= performance.now() + 5) this.#token = undefined;
    const asked = (this.#token ??= this.#askToken());
    if (!asked.result) {
      await within(Math.min(asked.until, tries.deadline) - performance.now(), asked.done, tries.signal);
      tries.signal?.throwIfAborted();
      Object.assign(tries, { node: this.#node, url: this.#urls[this.#node] });
    }
    const { token, error } = asked.result ?? {};
    if (token !== undefined) return Object.assign(tries, { token, asked });
    throw error?.() ?? failure(503, "no_token", "the token function does not return");
  }

  /** Calls the token function, once for all requests that need its result. */
  #askToken() {
    const asked = { until: performance.now() + this.timeoutMs }, source = this.token;
    const refused = (description, cause) => ({ error: () => failure(401, "unauthorized", description, cause) });
    asked.done = (async () => String((typeof source === "function" ? await source() : await source) ?? "").trim())().then(
      // The error of fetch would quote such a token.
      (token) => (/[^ -~]/.test(token) ? refused("the token has a line break or another invalid character") : { token }),
      (error) => refused(`the token function failed: ${error}`, error),
    ).then((result) => { asked.result = result; });
    return asked;
  }

  /** Reports whether another try may help, after the pause that it needs. */
  async #retry(tries, error) {
    if (error?.code === 401 && tries.asked && typeof this.token === "function") {
      if (this.#token === tries.asked) this.#token = undefined;
      return !tries.renewed && (tries.renewed = true);
    }
    // Compat 0.4.0: its nodes know no parameter name. A proxy rarely changes a path unless it has // or /. in it.
    if (error?.code === 400 && NO_PARAMETERS.test(error.description) && /\?name=(?!.*%2F(%2F|\.))/.test(tries.path)) {
      tries.path = tries.path.replace("?name=", ".");
      return true;
    }
    if (!passing(error)) return false;
    tries.renewed = false;
    if (this.#node === tries.node) this.#node = (tries.node + 1) % this.#urls.length;
    const backoff = Math.min(50 * 2 ** tries.failures++, 1e3) * (0.5 + Math.random() / 2);
    const pause = Math.max(backoff, error.details.retry_after_ms ?? 0);
    if (performance.now() + pause >= tries.deadline) return false;
    this.onRetry?.(error, tries.url);
    await sleep(pause, tries.signal);
    return true;
  }

  /** Returns the error in a reply. A proxy's 5xx does not say whether a node got the request. */
  #refusal({ status, type, headers }, reply) {
    if (reply?.type && reply.error?.name) return new QuorateError(reply.error);
    if (type === "opaqueredirect") return redirected();
    let [code, name] = status >= 300 && status < 500 ? [status, "http_error"] : [504, "no_answer"];
    // Some proxies remove a route while none of its nodes is ready, and some lack their page for a 502.
    if (status === 404 && this.#reached) [code, name] = [504, "no_answer"];
    const description = `HTTP ${status} without a node's reply`;
    return new QuorateError({ code, name, description, retry_after_ms: 1e3 * headers.get("Retry-After") || 0 });
  }
}

/** One HTTP exchange, which ends on a time-out, on the caller's signal, or when it is closed. */
class Exchange {
  #controller = new AbortController(); #forget; #reader; #reject; #complete = false; timedOut = false;

  constructor(signal) { this.#forget = onAbort(signal, this.close); }

  close = () => {
    this.#forget?.();
    if (this.#complete) return; // aborting is slow
    this.#controller.abort();
    // After a garbage collection, the fetch of some versions of Node 18 ignores its signal.
    this.#reject?.(new Error("closed"));
    this.#reader?.cancel().catch(() => {});
  };

  post({ url, token, path }, body, more, redirect = "manual") {
    const headers = new Headers({ "Content-Type": "application/json", ...more });
    if (token) headers.set("Authorization", `Bearer ${token}`);
    // Next.js would cache the reply. Some workers refuse the option cache.
    const request = { method: "POST", headers, body, redirect, window: null, next: { revalidate: 0 }, signal: this.#controller.signal };
    return fetch(`${url}/v1/${path}`, request).then((response) => {
      this.#reader = response.body?.getReader();
      if (this.#controller.signal.aborted) this.close();
      return response;
    });
  }

  async text() {
    const parts = [];
    for (let part; (part = await this.#reader?.read())?.value;) parts.push(part.value);
    this.#complete = true;
    if (parts.length === 1) return UTF8.decode(parts[0]);
    const decoder = new TextDecoder();
    return parts.map((part) => decoder.decode(part, { stream: true })).join("");
  }

  async within(ms, promise) {
    const due = performance.now() + ms, expire = () => { this.timedOut = true; this.close(); };
    // If the event loop was blocked, the reply may only be unread.
    let timer = setTimeout(() => (performance.now() > due + 100 ? (timer = setTimeout(expire, 1e3)) : expire()), Math.min(ms, LONGEST_TIMER));
    try {
      return await new Promise((resolve, reject) => { this.#reject = reject; promise.then(resolve, reject); });
    } catch (error) {
      const cause = error?.cause?.errors?.[0] ?? error?.cause; // only Node says why fetch failed
      if (cause?.message === "unexpected redirect") throw redirected();
      if (["connect", "getaddrinfo"].includes(cause?.syscall) || UNSENT.test(cause?.code) || cause?.message === "bad port") {
        throw failure(503, "unreachable", String(cause), error);
      }
      throw failure(504, "no_answer", this.timedOut ? "timed out" : String(cause ?? error), error);
    } finally {
      clearTimeout(timer);
    }
  }

  /** Yields the complete messages of an event stream. It logs every warning, since each may be about other events. */
  async *messages(silence, subject) {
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
        if (line.startsWith(": warning: ")) console.warn(`quorate: ${JSON.stringify(subject)}: ${line.slice(11).trimEnd()}`);
        if (line.trim()) continue;
        yield message;
        message = {};
      }
    }
  }
}

const watchers = new WeakMap(), nothing = () => {};

/** Calls back once the signal is aborted, and returns what cancels that. Node warns of a signal with 11 listeners. */
function onAbort(signal, callback) {
  if (signal?.aborted) callback();
  if (!signal || signal.aborted) return nothing;
  if (!watchers.has(signal)) watchers.set(signal, new Set());
  const callbacks = watchers.get(signal);
  if (!callbacks.size) signal.addEventListener("abort", callbacks.all = () => [...callbacks].forEach((each) => each()));
  callbacks.add(callback);
  return () => { if (callbacks.delete(callback) && !callbacks.size) signal.removeEventListener("abort", callbacks.all); };
}

/** Waits for the promise, the time or the signal, whichever comes first. */
async function within(ms, promise, signal = undefined) {
  let timer, forget;
  await new Promise((wake) => {
    timer = setTimeout(wake, Math.min(Math.max(ms, 0), LONGEST_TIMER));
    forget = onAbort(signal, wake);
    promise?.then(wake, wake);
  });
  clearTimeout(timer);
  forget();
}

const sleep = (ms, signal) => within(ms, undefined, signal);

// JSON

const MAX_DEPTH = 200, MAX_DIGITS = 4300; // beyond these, a value is a RawJson
const MAX_REQUEST = 4 << 20;

function encode(fields) {
  const body = stringify(fields);
  if (body.length > MAX_REQUEST / 3 && new TextEncoder().encode(body).length > MAX_REQUEST) {
    throw failure(413, "payload_too_large", "the request has more than 4 MiB");
  }
  return body;
}

export function stringify(value) {
  try {
    return textOf(value, "the value");
  } catch (error) {
    const overflow = error instanceof RangeError ? /stack/.test(error.message) : error?.name === "InternalError";
    throw overflow ? badRequest("a value contains itself, or is too deep") : error;
  }
}

/** Returns undefined for a value that JSON.stringify leaves out too. */
function textOf(value, key, converted = false) {
  if (typeof value === "bigint") return String(value); // whatever a library has put into BigInt.prototype.toJSON
  if (typeof value === "number" && !Number.isFinite(value)) throw unfit(key, value);
  if (typeof value !== "object" || !value) return JSON.stringify(value);
  if (value instanceof RawJson) return value.text;
  if (!converted && typeof value.toJSON === "function") {
    const json = value.toJSON(key);
    if (json === null && ("getTime" in value || "isValid" in value)) throw unfit(key, "an invalid date");
    return textOf(json, key, true);
  }
  if (Array.isArray(value)) return `[${Array.from(value, (item) => textOf(item, key) ?? "null").join()}]`;
  if (Object.getPrototypeOf(value) !== Object.prototype) {
    if (JSON.isRawJSON?.(value)) return value.rawJSON;
    const plain = plainOf(value, key);
    if (plain !== value) return textOf(plain, key);
  }
  let text = "";
  for (const name of Object.keys(value)) {
    const item = textOf(value[name], name);
    if (item !== undefined) text += `${text && ","}${JSON.stringify(name)}:${item}`;
  }
  return `{${text}}`;
}

/** Converts or refuses an object whose content is not in its keys. JSON.stringify would write {} for it. */
function plainOf(value, key) {
  const tag = tagOf(value);
  if (["Number", "String", "Boolean", "BigInt"].includes(tag)) return value.valueOf();
  if (tag === "Set") return [...value];
  if (tag === "Error" || tag === "DOMException") return { name: value.name, message: value.message, ...value };
  if (tag === "Map") {
    if ([...value.keys()].some((name) => !["string", "number", "bigint"].includes(typeof name))) {
      throw unfit(key, "a Map whose keys are not texts");
    }
    const object = Object.fromEntries(value);
    if (Object.keys(object).length < value.size) throw unfit(key, "a Map with two keys that are written alike");
    return object;
  }
  if (ArrayBuffer.isView(value) || tag === "ArrayBuffer") throw unfit(key, `bytes (${tag}); give them in Base64`);
  if (tag === "Promise") throw unfit(key, "a Promise; await it");
  const prototype = Object.getPrototypeOf(value), name = value.constructor?.name ?? tag;
  if (Object.keys(value).length) {
    if (hasPrivateFields(prototype)) warn(`the private fields of a ${name} are not stored; give it a toJSON`);
  } else if (tag !== "Object" || hasGetters(prototype) || hasPrivateFields(prototype)) {
    throw unfit(key, `a ${name} without keys or toJSON`);
  }
  return value;
}

/** Reports whether a class has getters other than for an event's type. */
function hasGetters(prototype) {
  const members = Object.entries(Object.getOwnPropertyDescriptors(prototype ?? {}));
  return members.some(([name, { get }]) => get && !["__proto__", "type"].includes(name));
}

const PRIVATE = /this\.#|__classPrivateField|__private(Add|Set)/, isPrivate = new WeakMap(); // also if compiled

function hasPrivateFields(prototype) {
  if (!prototype) return false;
  if (!isPrivate.has(prototype)) {
    isPrivate.set(prototype, PRIVATE.test(prototype.constructor) || hasPrivateFields(Object.getPrototypeOf(prototype)));
  }
  return isPrivate.get(prototype);
}

const unfit = (key, what) => badRequest(`JSON cannot express ${key}, which is ${what}`);

export function parse(text) {
  if (text.length < 2 * MAX_DEPTH && !/\d{16}|\d[eE]/.test(text)) return JSON.parse(text);
  const values = [];
  let marked = "", at = 0, depth = 0, opened;
  // The text has no other number that is out of range, so this cannot be mistaken for one of its values.
  const mark = (start, end, value) => {
    marked += `${text.slice(at, start)}[1e999,${values.push(value) - 1}]`;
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
  return JSON.parse(marked + text.slice(at), (_, v) => (Array.isArray(v) && v[0] === Infinity ? values[v[1]] : v));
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
