// Carries out the commands of clients_test.go, which describes them.
import { createInterface } from "node:readline";
import { Quorate, QuorateError, parse, stringify } from "./quorate.mjs";

const clients = new Map(), stops = new Map();

async function run(c, say) {
  const q = clients.get(c.client), stop = new AbortController(), { signal } = stop;
  stops.set(c.call, stop);
  switch (c.op) {
    case "new": {
      const token = c.tokens ? async () => c.tokens.shift() ?? Promise.reject(new Error("no token left")) : c.token;
      const onRetry = (error, url) => say({ retry: url });
      clients.set(c.call, new Quorate(c.urls,
        { token, timeoutMs: c.timeout, tryTimeoutMs: c.try_timeout, silenceMs: c.silence, onRetry }));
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
    case "consume":
      return q.consume(c.store, c.subscription, async (event) => {
        say({ event });
        if (event.type === "Last") stop.abort();
        if (event.type === "Fails" && c.failures-- > 0) throw new Error("€".repeat(200));
      }, { signal });
    case "stop":
      globalThis.gc(); // after which Debian 12's Node 18 ignores the signal of a fetch
      return stops.get(c.target).abort();
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const c = parse(line), say = (fields) => console.log(stringify({ call: c.call, ...fields }));
  run(c, say).then((result) => say({ done: true, result }), (e) => {
    if (!(e instanceof QuorateError)) throw e;
    const error = { code: e.code, name: e.name, description: e.description, actual_version: e.actualVersion };
    say({ done: true, error, unsent: e.events });
  });
}
