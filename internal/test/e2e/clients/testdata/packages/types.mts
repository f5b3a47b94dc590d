// Each line after a directive must not compile.
import { later, Quorate, type Delivery } from "quorate";
import { startQuorate } from "quorate/testing";

type Events = { Placed: { total: number }; Paid: { at?: Date }; Closed: undefined };

export async function use(q: Quorate<Events>, untyped: Quorate) {
  await q.append("s", "x", [{ type: "Placed", data: { total: 1 } }, { type: "Closed" }]);
  await untyped.append("s", "x", [{ type: "Anything" }, { type: "Other", data: 1 }]);
  // @ts-expect-error
  await q.append("s", "x", [{ type: "Placed", data: { total: "1" } }]);
  // @ts-expect-error
  await q.append("s", "x", [{ type: "Placed" }]);
  // @ts-expect-error
  await q.append("s", "x", [{ type: "Plaecd", data: { total: 1 } }]);
  // @ts-expect-error
  await q.append("s", "x", [], -2, { condition: [] });
  for await (const e of q.read("s")) {
    if (e.type === "Placed") e.data.total.toFixed();
    // @ts-expect-error
    if (e.type === "Paid") e.data.at?.getTime(); // it is read as a text
  }
  // @ts-expect-error
  await q.update("s", "x", { initial: () => 0, evolve: (n) => n, decide: () => [{ type: "Placed", data: {} }] });
  const handle = (e: Delivery<Events>) => later(e.attempt);
  await q.consume("s", "w", handle);
  await q.consume("s", "w", (e) => e.type !== "$erased" && e.type !== "$dropped" && handle(e), { erasures: true });
  // @ts-expect-error
  await q.consume("s", "w", handle, { erasures: true });
  // @ts-expect-error
  await q.consume("s", "w", handle, { create: { query: { items: [{ types: ["Plaecd"] }] } } });
  // @ts-expect-error
  await (await startQuorate<Events>()).client.append("s", "x", [{ type: "Other" }]);
}
