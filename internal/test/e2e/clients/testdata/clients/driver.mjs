// Carries out the commands of clientdriver_test.go, which describes them.
import { createInterface } from "node:readline";
import { Quorate, QuorateError, later, park, parse, stringify } from "./quorate.mjs";

const clients = new Map(), stops = new Map(), releases = new Map(), errors = new Map();

async function run(c, say) {
  const q = clients.get(c.client), stop = new AbortController(), { signal } = stop;
  stops.set(c.call, stop);
  const released = new Promise((resolve) => releases.set(c.call, resolve)), held = () => c.hold && released;
  switch (c.op) {
    case "new": {
      const next = (token) => (token === "hangs" ? new Promise(() => {}) : token && token !== "fails" ? token : Promise.reject(new Error("no token")));
      const token = c.tokens ? async () => next(c.tokens.shift()) : c.token;
      const onRetry = (error, url) => say({ retry: url });
      const trace = c.trace && (async (span, run) => {
        try {
          return await run({ traceparent: c.trace });
        } catch (error) {
          span.failed = error.name !== "stream_not_found";
          throw error;
        } finally {
          say({ span });
        }
      });
      clients.set(c.call, new Quorate(c.urls,
        { token, timeoutMs: c.timeout, tryTimeoutMs: c.try_timeout, silenceMs: c.silence, onRetry, trace }));
      return;
    }
    case "append":
      return q.append(c.store, c.stream, c.events, c.expected === "NaN" ? NaN : c.expected, { conditions: c.conditions });
    case "request":
      return q.request(c.subject, c.body === "NaN" ? { expected_version: NaN } : c.body);
    case "read":
      for await (const event of q.read(c.store, c.selection)) {
        say({ event });
        if (--c.take === 0) break;
      }
      return;
    case "follow":
      for await (const event of q.follow(c.store, { ...c.selection, signal })) say({ event });
      return;
    case "update":
    case "decide": {
      const decision = {
        initial: () => 0,
        evolve: (count) => count + 1,
        decide: async (count) => {
          say({ event: { position: count } });
          await held();
          return count >= c.most ? [] : [{ type: "Counted", id: c.id, data: count, tags: [c.stream] }];
        },
        attempts: c.attempts,
        incarnation: c.incarnation,
      };
      return c.op === "update" ? q.update(c.store, c.stream, decision)
        : q.decide(c.store, { ...decision, stream: c.stream, query: { items: [{ tags: [c.stream] }] } });
    }
    case "consume":
      return q.consume(c.store, c.subscription, async (event) => {
        say({ event });
        if (event.type === "Waits") await held();
        if (event.type === "Last") stop.abort();
        if (event.type === "Fails" && c.failures-- > 0) throw new Error("€".repeat(200));
        if (event.type === "Parks") return park("no use");
        if (event.type === "Later" && !event.due) return later(event.data);
      }, { signal, create: c.create, erasures: c.erasures, onError() {} });
    case "resend":
      return q.resend(errors.get(c.target));
    case "release":
      return releases.get(c.target)();
    case "stop":
      globalThis.gc(); // after which Debian 12's Node 18 ignores the signal of a fetch
      return stops.get(c.target).abort();
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const c = parse(line), say = (fields) => console.log(stringify({ call: c.call, ...fields }));
  run(c, say).then((result) => say({ done: true, result }), (e) => {
    if (!(e instanceof QuorateError)) throw e;
    errors.set(c.call, e);
    const error = { code: e.code, name: e.name, description: e.description, actual_version: e.actualVersion };
    say({ done: true, error, unsent: e.events });
  });
}
