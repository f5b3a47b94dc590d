// Quorate from JavaScript, with the stock NATS library and nothing else. Quorate's tests run this
// file only where that library is installed. Elsewhere they check its syntax.
//
//   quorate dev                                # in another terminal
//   npm install --prefix examples/javascript
//   node examples/javascript/example.mjs       # or with NATS_URL=nats://host:4222
//
// Every request and reply is JSON; subjects.md has them all.

import { randomUUID } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import { connect, RequestError, TimeoutError } from "@nats-io/transport-node";

const servers = (process.env.NATS_URL || "nats://127.0.0.1:4222").split(",");
const nc = await connect({ servers, maxReconnectAttempts: -1 });

// Sends a request until it is answered for good. A refusal is thrown, and has a stable name such
// as "wrong_expected_version".
async function ask(subject, body = {}) {
  for (let attempt = 1; ; attempt++) {
    try {
      const reply = (await nc.request(subject, JSON.stringify(body), { timeout: 12_000 })).json();
      if (reply.error) throw Object.assign(new Error(reply.error.description), reply.error);
      return reply;
    } catch (error) {
      const unanswered = error instanceof TimeoutError || error instanceof RequestError;
      if (attempt === 10 || !(unanswered || [429, 503, 504].includes(error.code))) throw error;
    }
    await pause(Math.min(25 * 2 ** attempt, 1000));
  }
}

// Events get their ids before the first try, so that no other try writes them again.
function append(store, stream, events, expected) {
  for (const event of events) event.id ??= randomUUID();
  return ask(`es.${store}.write.append.${stream}`, { events, expected_version: expected });
}

// Yields every event after the position, and waits for more.
async function* follow(store, after) {
  for (;;) {
    const page = await ask(`es.${store}.read.all`, { after, limit: 500, wait_ms: 5000 });
    yield* page.events;
    after = page.next;
  }
}

try {
  await ask("es.config.write.put.jsshop");
  const order = `order-${randomUUID()}`;

  const placed = { type: "OrderPlaced", data: { total: 12 }, tags: ["customer:7"] };
  const result = await append("jsshop", order, [placed], -1); // -1: the stream must not exist
  console.log("version", result.version);

  const again = await append("jsshop", order, [placed], -1); // the same id: written once
  console.log("duplicate", again.duplicate);

  try {
    await append("jsshop", order, [{ type: "OrderPlaced" }], -1);
  } catch (error) {
    if (error.name !== "wrong_expected_version") throw error;
    console.log("refused", error.name, "actual version", error.actual_version);
  }

  await append("jsshop", order, [{ type: "OrderPaid", data: { method: "card" } }], 0);
  for await (const event of follow("jsshop", result.position - 1)) {
    if (event.stream !== order) continue;
    console.log("followed", event.version, event.type, event.data);
    if (event.type === "OrderPaid") break;
  }

  // The subscription remembers what was acknowledged, so each run gets only its own payment.
  const mail = (verb, body) => ask(`es.jsshop.write.subscription.${verb}.mail`, body);
  await mail("create", { query: { items: [{ types: ["OrderPaid"] }] } });
  const { events, id, incarnation } = await mail("fetch", { limit: 10, wait_ms: 5000 });
  // With id and incarnation, a late ack cannot settle the events of a restored store.
  const positions = events.map((event) => event.position);
  const { done } = await mail("ack", { positions, id, incarnation });
  console.log("acknowledged", done);
} finally {
  await nc.close();
}
