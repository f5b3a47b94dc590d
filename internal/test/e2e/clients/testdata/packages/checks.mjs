// Checks what is particular to the client for JavaScript.
import { deepEqual, equal, ok, rejects, throws } from "node:assert/strict";
import { webcrypto } from "node:crypto";
import { getEventListeners, once } from "node:events";
import { existsSync } from "node:fs";
import { createRequire } from "node:module";

// A worker has no random values while it loads a module.
for (const name of ["getRandomValues", "randomUUID"]) Object.defineProperty(webcrypto, name, { value: null, configurable: true });
const { ANY, Quorate, QuorateError, later, stringify, tracing } = await import("quorate");
for (const name of ["getRandomValues", "randomUUID"]) delete webcrypto[name];

const require = createRequire(import.meta.url), required = require("quorate");
deepEqual(Object.keys(required).sort(), Object.keys(await import("quorate")).sort());
ok(existsSync(require.resolve("quorate").replace(/js$/, "d.ts")));
await rejects(require("quorate/testing").startQuorate({ bin: "./none" }), /QUORATE_BIN/);
const node = await require("quorate/testing").startQuorate(), store = await node.createStore(), q = new Quorate(node.url);
await rejects(node.client.request("none.read.info"), QuorateError);

BigInt.prototype.toJSON = function () { return String(this); };
equal(stringify([new Map([["a", new Set([1])]]), 2n ** 64n, new Date(0), new RangeError("x"), { u: undefined }, [undefined], Object(1)]),
  '[{"a":[1]},18446744073709551616,"1970-01-01T00:00:00.000Z",{"name":"RangeError","message":"x"},{},[null],1]');
equal(stringify({ a: 1, toJSON() { return { ...this }; } }), '{"a":1}');
const circle = {};
circle.self = circle;
for (const value of [NaN, new Date("x"), new Uint8Array(1), Promise.resolve(), /x/, new Map([[{}, 1]]), new WeakSet(), circle,
  new Map([[7, "a"], ["7", "b"]]),
  new (class extends (class { #id = 1; toString() { return this.#id; } }) {})(),
  new (class { get hidden() { return 1; } })()]) throws(() => stringify({ value }), { name: "bad_request" });

const events = [{ type: "A" }], taken = { stream: "s", version: -1 }, warnings = [];
console.warn = (text) => warnings.push(text);
await q.append(store, "s", events, ANY, { colour: "red" });
await rejects(q.append(store, "s", events, ANY, [taken]), { name: "condition_failed" });
for (const options of [taken, { condition: taken }, { condtions: [taken] }, { conditions: taken }, { expectedVersion: -1 }]) {
  await rejects(q.append(store, "s", events, ANY, options), { name: "bad_request" });
}
await rejects(q.read(store, { stream: null }).next(), { name: "bad_name" });
await q.read(store, { stream: undefined }).next();
ok(/colour.*,.*undefined/.test(warnings), warnings);
// A node's warning is logged once from replies, and each time from a stream.
for (const prefix of ["a*", "b*"]) await q.request(`${store}.read.streams`, { prefix });
for await (const _ of q.follow(store, { query: { items: [{ types: [], stream_prefixes: ["s"] }] } })) break;
for await (const _ of q.follow(store, { query: { items: [{ types: [], stream_prefixes: ["s"] }] } })) break;
deepEqual(warnings.slice(2).map((text) => text.match(/no wildcards|empty list/)?.[0]), ["no wildcards", "empty list", "empty list"]);
await rejects(q.update(store, "s", { initial: Object, evolve: Object, decide: Array, atempts: 1 }), /no option atempts/);
await rejects(q.update(store, "s", { initial: Object, evolve: Object, decide() {} }), { name: "bad_request" });
await rejects(q.consume("test-*", "w", Object, { erasure: true }), /no option erasure/);
for (const lazy of [function* () {}, () => [(function* () {})()], () => ({ [Symbol.toStringTag]: "Iterator Helper" })]) {
  await rejects(q.consume(store, "w", lazy, { create: {} }), /generator/);
}
const settled = new AbortController();
await q.consume(store, "settled", () => (settled.abort(), Promise.allSettled([Promise.reject(1)])), { create: {}, signal: settled.signal });
ok(/allSettled/.test(warnings.pop()));
const ignored = new AbortController();
await q.consume(store, "ignored", () => (ignored.abort(), { "@@observable"() {} }), { create: {}, signal: ignored.signal });
ok(/an Observable/.test(warnings.pop()));
await rejects(new Quorate("http://127.0.0.1:10080", { timeoutMs: 1, tryTimeoutMs: 60e3 }).append(store, "s", events), { name: "unreachable" });
const postponed = new AbortController();
await q.consume(store, "postponed", () => (postponed.abort(), Promise.allSettled([later(3600e3)])), { create: {}, signal: postponed.signal });
equal((await q.request(`${store}.read.subscription.postponed`)).postponed, 1);
// A handler that hangs is reported while it runs.
const hung = new AbortController();
await q.consume(store, "hangs", () => once(hung.signal, "abort"),
  { create: { ack_wait_ms: 1 }, signal: hung.signal, onError: (error) => error.name === "slow_handler" && hung.abort() });
// If the event loop was blocked beyond the time of a try, the try gets more.
const realFetch = fetch;
globalThis.fetch = async (_, { next }) => {
  equal(next.revalidate, 0);
  const reply = await new Response('{"type":"t"}');
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 150);
  return new Promise((resolve) => setTimeout(resolve, 5, reply));
};
await new Quorate(node.url, { tryTimeoutMs: 1, timeoutMs: 1 }).request("s.read.info");
globalThis.fetch = realFetch;
const tagless = { initial: Object, evolve: (_, e) => e, decide: () => [{ type: "A", tags: [] }] };
equal((await q.update(store, "tagless", tagless)).state.tags, undefined);
// Idle followers end at return, and share one listener of their signal.
const shared = new AbortController().signal, idle = Array.from({ length: 11 }, () => q.follow(store, { stream: "none", signal: shared }));
const pending = idle.map((follower) => follower.next());
equal(getEventListeners(shared, "abort").length, 1);
await Promise.all(idle.map((follower) => follower.return()));
ok((await Promise.all(pending)).every(({ done }) => done));
equal(getEventListeners(shared, "abort").length, 0);
stringify(new (class Price { #cents = 1; currency = "EUR"; toString() { return this.#cents; } })());
ok(/private fields of a Price/.test(warnings.pop()));
await new Quorate(node.url, { timeoutMs: NaN, tryTimeoutMs: "3000" }).request(`${store}.read.info`);
ok(/timeoutMs is "NaN"/.test(warnings.pop()));
await q.append(store, "cut", [...events, ...events, ...events, ...events], undefined);
ok(/version is undefined/.test(warnings.pop()));
const selection = { stream: "cut", limit: 1 }, cut = q.read(store, selection);
selection.stream = "s";
await cut.next();
await q.request(`${store}.write.truncate.cut`, { before: 2 });
equal((await cut.next()).value.version, 2);
ok(/have been removed/.test(warnings.pop()));
await q.request(`${store}.write.truncate.cut`, { before: 4 });
ok((await cut.next()).done);
ok(/have been removed/.test(warnings.pop()));
ok((await q.read(store, { stream: "cut", from: 1 }).next()).done);
ok(/have been removed/.test(warnings.pop()));
await q.update(store, "cut", { initial: Object, evolve: Object, decide: () => [] });
ok(/first events are removed/.test(warnings.pop()));
const reused = { n: 1 }, sent = q.append(store, "reused", [new (class { type = "A"; get data() { return reused; } })()]);
reused.n = 2;
await sent;
deepEqual((await q.read(store, { stream: "reused" }).next()).value.data, { n: 1 });
await rejects(q.update(store, "new", { initial: Object, evolve: JSON.parse, decide: () => events }), { name: "state_unknown" });
const repeated = () => q.update(store, "twice", { initial: () => 0, evolve: (n) => n + 1, decide: () => [{ type: "A", id: "1" }] });
deepEqual([await repeated(), await repeated()].map((d) => [d.state, d.duplicate]), [[1, false], [1, true]]);
for (const incarnation of ["x", NaN]) await rejects(q.append(store, "s", events, ANY, { incarnation }), /Store-Incarnation/);
await q.append(store, "marker", [{ type: "A", id: false, data: new (class { get type() { return "A"; } })() }]);
const timed = { initial: String, evolve: (_, e) => e.time, decide: () => [{ type: "A", time: "2020-01-31T23:30:00-05:00" }] };
equal((await q.update(store, "timed", timed)).state, "2020-02-01T04:30:00.000000Z");
const deciding = q.update(store, "copied", timed);
timed.decide = () => [];
equal((await deciding).events.length, 1);
// A consumer keeps the settings that it was given, and awaits a list.
const listed = await node.createStore(), create = { max_attempts: 1 }, failed = new AbortController();
await q.append(listed, "s", events);
const consuming = q.consume(listed + "*", "list", () => [Promise.reject(new Error("no"))],
  { create, limit: 0, signal: failed.signal, onError: () => failed.abort() });
create.max_attempts = 5;
await consuming;
equal((await q.request(`${listed}.read.subscription.list`)).parked, 1);
const changed = new AbortController(), reports = [];
await q.consume(listed, "changed", async (e) => {
  if (e.position > 1) return;
  await q.request(`${listed}.write.subscription.update.changed`, { description: "other" });
  await q.append(listed, "s", events);
}, { create: {}, signal: changed.signal, onError: (error) => changed.abort(reports.push(error.name)) });
deepEqual(reports, ["settings_changed"]);
equal((await q.request(`${listed}.read.subscription.changed`)).config.description, "other");
throws(() => later(NaN), RangeError);
throws(() => new Quorate("http://app:secret@:1"), (error) => !JSON.stringify([error, error.message]).includes("secret"));

// The verdict of one copy of the module reaches the other, and a handler's append joins its event's trace.
const spans = [], active = new (await import("node:async_hooks")).AsyncLocalStorage();
const startSpan = (name, { root, links }, parent) => {
  const spanId = String(spans.length + 1).padStart(16, "0"), traceId = (!root && parent?.traceId) || spanId + spanId;
  const span = { name, traceId, links: links.length, spanContext: () => ({ traceId, spanId, traceFlags: 0 }), end() {} };
  return spans[spans.push(span) - 1];
};
const traced = new Quorate(node.url, { trace: tracing({
  SpanKind: {}, context: { active: () => active.getStore(), with: (context, run) => active.run(context, run) },
  trace: { getTracer: () => ({ startSpan }), setSpan: (_, span) => span, setSpanContext: (_, c) => c, isSpanContextValid: () => true },
}) });
const other = await node.createStore(), stop = new AbortController();
await traced.append(other, "s", events);
await traced.consume(other, "w", async (e) => {
  if (e.due) return stop.abort();
  if (e.position > 1) return structuredClone(required.later(0));
  await traced.append(other, "s", events, ANY, { incarnation: e.incarnation });
  throws(() => JSON.stringify(later(0)), TypeError);
}, { create: {}, signal: stop.signal });
deepEqual(spans.map((s) => `${s.name} ${s.traceId.at(-1)} ${s.links}`),
  ["append 1 0", "process 1 1", "append 1 0", "process 1 1", "process 5 1"]);
console.log("ok"); // the node ends with this process
